"""What each reader of posed pairs does with the oddities of its own format."""

import gc
import pickle
import re

import numpy as np
import pytest
import torch
from compare import same
from pair_layouts import megadepth, megadepth_d2net, rgb, scannet, still, write_h5, write_jpg

from retracker.commands.data import open_data_set
from retracker.data.cache import DiskCache
from retracker.data.recordings import NoUsablePoints

UNDISTORTED = "train/Undistorted_SfM/0001/images/0.jpg"
ORIGINAL = f"train/{megadepth.DEPTHS}/0001/dense0/imgs/0.jpg"


def written(module, root):
    """Write a layout; returns what opens it, with settings of its index."""
    module.write(root, [still(13), still(17)])
    usual = module.LAYOUT.settings.get("index", {})
    return lambda index=(), **settings: module.LAYOUT.open(root, index=usual | dict(index), **settings)


def test_an_original_image_stands_in_if_it_is_as_large_as_its_depth(tmp_path):
    pairs = written(megadepth, tmp_path)()
    whole = pairs[0]
    (tmp_path / ORIGINAL).parent.mkdir()
    (tmp_path / UNDISTORTED).rename(tmp_path / ORIGINAL)
    assert same(pairs[0], whole)
    write_jpg(tmp_path / ORIGINAL, rgb(still(13), 0)[:, 2:])
    with pytest.raises(ValueError, match=r"images/0\.jpg.*imgs/0\.jpg.*\(64, 94\).*\(64, 96\)"):
        pairs[0]
    (tmp_path / ORIGINAL).unlink()
    with pytest.raises(FileNotFoundError, match=UNDISTORTED):
        pairs[0]


def test_depth_is_resized_to_its_image_and_a_mask_is_no_depth(tmp_path):
    pairs, file = written(megadepth, tmp_path)(), tmp_path / megadepth.LAYOUT.a_file
    whole = pairs[0]
    write_h5(file, still(13).depth[0].numpy().repeat(3, 0).repeat(3, 1))
    torch.testing.assert_close(pairs[0].depth0, whole.depth0)
    assert torch.equal(pairs[0].intrinsics0, whole.intrinsics0)
    write_h5(file, np.random.default_rng(0).integers(0, 3, (64, 96)))
    with pytest.raises(NoUsablePoints, match="no depth is known"):
        pairs[0]


def test_pairs_are_chosen_by_scene_and_overlap_and_kept_by_the_cache(tmp_path):
    opened, cache = written(megadepth, tmp_path), DiskCache(str(tmp_path / "cache"), 1)
    for index, scenes in (
        ({"without": ["0133", "0001"]}, ["0042"]),  # in all their bins
        ({"min_overlap": 0.0}, ["0001", "0001", "0042", "0042"]),
        ({"max_overlap": 0.25}, ["0001", "0042"]),
    ):
        pairs = opened(index, cache=cache)
        assert [pairs.scene(i) for i in range(len(pairs))] == scenes
    assert all(same(opened(cache=cache)[0], opened()[0]) for _ in range(2))
    (tmp_path / megadepth.LIST).write_text("0042_0.1_0.3.npz\n\n")  # files may be named, too
    assert len(opened()) == 1


@pytest.mark.parametrize(
    ("index", "content", "words"),
    [
        ({"without": []}, None, "has no index of scene 0133_0.1_0.3"),
        ({"without": [15, 22]}, None, "index.without: expected a list of names in quotes"),
        ({"without": "0015"}, None, "index.without: expected a list of names in quotes"),
        ({"min_overlap": 0.3}, None, "no pair"),
        ({"min_overlap": 0.3, "max_overlap": 0.2}, None, "min_overlap <= max_overlap"),
        ({"max_pairs": 0}, None, "max_pairs of at least 1"),
        ({"scenes": "nowhere.txt"}, None, "nowhere.txt: no such list of scenes"),
        ({"scenes": "blank.txt"}, None, "blank.txt: names no scene"),
        ({}, [1, 2], "0001_0.1_0.3.npz: is no index"),
        ({}, {"pair_infos": [((0, 9), 0.2)], "image_paths": ["a"]}, "0001_0.1_0.3.npz: is no index"),
        ({}, {"pair_infos": print}, "0001_0.1_0.3.npz: asks for builtins.print"),
    ],
)
def test_a_wrong_selection_or_index_is_named_and_garbage_is_collected_again(tmp_path, index, content, words):
    opened = written(megadepth, tmp_path)
    (tmp_path / "blank.txt").write_text("\n\n")
    if content:
        (tmp_path / megadepth.INDEX).write_bytes(pickle.dumps(content))
    with pytest.raises((FileNotFoundError, ValueError), match=re.escape(words)):
        opened(index)
    assert gc.isenabled()


def test_loftrs_index_finds_depth_where_glue_factory_has_it(tmp_path):
    opened = written(megadepth, tmp_path)
    whole = opened()[0]
    megadepth_d2net.move_depths(tmp_path / "train")
    assert same(opened()[0], whole)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_list_of_scenes_may_be_saved_on_windows(tmp_path, encoding):
    opened = written(megadepth, tmp_path)
    (tmp_path / megadepth.LIST).write_text("0001_0.1_0.3\r\n0042_0.1_0.3\r\n", encoding)
    assert len(opened()) == 2


def test_d2_net_leaves_out_listed_scenes_that_have_no_file_unless_all_do(tmp_path):
    opened = written(megadepth_d2net, tmp_path)
    (tmp_path / "scenes.txt").write_text("0004\n0042")
    with pytest.warns(UserWarning, match="no index of scene 0004; 1 of 2 listed scenes are left out"):
        assert opened({"scenes": "scenes.txt"}).scenes == ["0042"]
    with pytest.raises(FileNotFoundError, match="no index of scene 0004"):
        opened({"scenes": "scenes.txt", "without": ["0042"]})


@pytest.mark.parametrize(
    ("module", "folder"), [(megadepth_d2net, "scene_info"), (scannet, "index/scene_data/train")]
)
def test_what_macos_leaves_beside_an_index_is_no_index(tmp_path, module, folder):
    opened = written(module, tmp_path)
    (tmp_path / folder / "._0001.npz").write_bytes(b"resources")
    assert len(opened()) == 2


def test_d2_net_validates_on_clips_of_the_scenes_that_disk_lists(tmp_path):
    written(megadepth_d2net, tmp_path)
    (tmp_path / "valid_scenes_disk.txt").write_text(f"{megadepth.SCENES[1]}\n")
    [clip] = open_data_set("megadepth_d2net_val", str(tmp_path), [])
    assert megadepth.SCENES[1] in clip.name and len(clip.video) == 2 and clip.visible[1].any()


def test_d2_net_limits_overlap_and_scale_and_its_images_may_lie_in_the_root(tmp_path):
    opened = written(megadepth_d2net, tmp_path)
    for ratio, max_pairs, num_pairs in ((np.inf, None, 4), (2.0, None, 2), (3.0, None, 4), (3.0, 1, 2)):
        pairs = opened({"min_overlap": 0.05, "max_pairs": max_pairs}, max_scale_ratio=ratio)
        assert len(pairs) == num_pairs and pairs.name(0).endswith("/0-5")
    assert open_data_set("megadepth_d2net", str(tmp_path), ["images=", "index.scenes=null"])[0].image0.any()
    for name, value in {"max_scale_ratio": 0.5, "size": 51.5, "images": None}.items():
        with pytest.raises(ValueError, match=name):
            opened(**{name: value})


def test_scannets_lost_cameras_are_unusable_and_intrinsics_gain_half_a_pixel(tmp_path):
    opened = written(scannet, tmp_path)
    np.savez(tmp_path / "index/intrinsics.npz", scene0000_00=[[578, 0, 319.5], [0, 578, 239.5], [0, 0, 1]])
    pairs = opened()  # as large as the depth maps
    assert pairs[0].intrinsics0.tolist() == [[578, 0, 320], [0, 578, 240], [0, 0, 1]]
    with pytest.raises(ValueError, match=r"intrinsics\.npz.*scene0012_01"):
        pairs[1]
    (tmp_path / scannet.POSE).write_text("\n".join(["-inf -inf -inf -inf"] * 4))
    with pytest.raises(NoUsablePoints, match="scene0000_00/0-5"):
        pairs[0]


@pytest.mark.parametrize(("side", "shape"), [(3, (9,)), (3, (1, 9)), (3, (3, 3)), (4, (4, 4)), (4, (16,))])
def test_scannets_intrinsics_may_be_a_row_or_a_matrix(tmp_path, side, shape):
    opened, camera = written(scannet, tmp_path), np.eye(side)
    camera[:2, :3] = [[578, 0, 319.5], [0, 579, 239.5]]
    np.savez(tmp_path / "index/intrinsics.npz", scene0000_00=camera.reshape(shape))
    assert opened()[0].intrinsics0.tolist() == [[578, 0, 320], [0, 579, 240], [0, 0, 1]]


def test_an_index_of_scannet_without_scores_is_taken_whole(tmp_path):
    opened = written(scannet, tmp_path)
    np.savez(tmp_path / scannet.INDEX, name=np.uint16([[0, 0, 0, 5], [0, 0, 5, 0]]))
    assert len(opened()) == 3


def test_pairs_of_a_scan_are_evenly_spaced(tmp_path):
    opened, names = written(scannet, tmp_path), np.uint16([[0, 0, i, i + 1] for i in range(100)])
    np.savez(tmp_path / scannet.INDEX, name=names, score=np.float16([0.3, 0.7] * 50))
    pairs = opened({"max_pairs": 5})
    assert [*map(pairs.name, range(5))] == [f"scannet/scene0000_00/{i}-{i + 1}" for i in (1, 25, 49, 73, 99)]
    assert len(pairs) == 6 and pairs.scene(4) == "scene0000" and pairs.scene(5) == "scene0012"
    with pytest.raises(ValueError, match="no score"):
        opened({"min_score": 0.9})
