"""retracker data prepare megadepth on a tree in MegaDepth's layout, whose overlaps are counted by hand."""

import shutil
import struct

import numpy as np
import pytest
import torch
from pair_layouts import megadepth, megadepth_d2net, rgb, still, write_h5, write_jpg
from scipy.spatial.transform import Rotation

from retracker.__main__ import main

# Which 3-D points each of the four views sees. View 3 sees much but has no depth.
POINTS = [list(range(10)), list(range(8, 18)), [9, 10, 11, 12, 30, 31, 32, 33, 34, 35], list(range(20))]
# Overlap (i, j): views 0 and 1 share points 8 9 of ten each; 0 and 2 only 9; 1 and 2 share 9 10 11 12.
OVERLAPS = {(0, 1): 0.2, (1, 0): 0.2, (0, 2): 0.1, (2, 0): 0.1, (1, 2): 0.4, (2, 1): 0.4}
FRAMES = (0, 5, 2, 3)


def place(view, point):
    return 1.5 * point + view, 2.0 * point + 0.25


@pytest.fixture
def tree(tmp_path):
    """One model as text in scene 0001, and in binary in scene 0002."""
    root, truth, count = tmp_path / "train", still(13), struct.pack("<Q", len(FRAMES))
    files = {"cameras.txt": "# Cameras\n", "images.txt": "# Images\n"}
    files |= {"cameras.bin": count, "images.bin": count}
    for view, t in enumerate(FRAMES):
        pose, camera = truth.poses[t].numpy(), truth.intrinsics[t, [0, 1, 0, 1], [0, 1, 2, 2]].tolist()
        motion = [*np.roll(Rotation.from_matrix(pose[:3, :3]).as_quat(), 1), *pose[:3, 3]]
        points = [(3.5, 4.5, -1), *((*place(view, point), point) for point in POINTS[view])]  # -1: no point
        files["cameras.txt"] += f"{view + 7} PINHOLE 96 64 {' '.join(map(str, camera))}\n"
        files["images.txt"] += f"{view + 1} {' '.join(map(str, motion))} {view + 7} {t}.jpg\n"
        files["images.txt"] += " ".join(f"{x} {y} {point}" for x, y, point in points) + "\n"
        files["cameras.bin"] += struct.pack("<IiQQ4d", view + 7, 1, 96, 64, *camera)
        files["images.bin"] += struct.pack(
            "<I7dI6sQ", view + 1, *motion, view + 7, b"%d.jpg" % t, len(points)
        )
        files["images.bin"] += b"".join(struct.pack("<ddq", *point) for point in points)
        for scene in ("0001", "0002") if view < 3 else ():
            write_h5(root / megadepth.DEPTHS / scene / f"dense0/depths/{t}.h5", truth.depth[t].numpy())
            write_jpg(root / "Undistorted_SfM" / scene / "images" / f"{t}.jpg", rgb(truth, t))
    for name, content in files.items():
        folder = root / "Undistorted_SfM" / ("0001/sparse-txt" if name.endswith("txt") else "0002/sparse")
        folder.mkdir(exist_ok=True)
        (folder / name).write_bytes(content.encode() if name.endswith("txt") else content)
    return root


def run(root, *options, smallest_depth="0"):
    words = [str(root), "--out", str(root.parent / "index"), "--smallest-depth", smallest_depth, *options]
    return main(["data", "prepare", "megadepth", *words])


@pytest.mark.parametrize("scene", ["0001", "0002"])
def test_overlaps_are_those_counted_by_hand_and_loftr_can_load_them(tree, scene):
    assert run(tree) == 0
    low, middle = (np.load(path, allow_pickle=True) for path in sorted(tree.parent.rglob(f"{scene}_*.npz")))
    infos = low["pair_infos"] + middle["pair_infos"]
    assert {views: overlap for views, overlap, _ in infos} == pytest.approx(OVERLAPS)
    assert {views for views, *_ in middle["pair_infos"]} == {(1, 2), (2, 1)}
    assert low["image_paths"][3] is low["depth_paths"][3] is None
    np.testing.assert_allclose(low["poses"], still(13).poses[list(FRAMES)], atol=1e-12)
    for (i, j), _, (y0, x0, y1, x1) in infos:
        point = (x0 - i) / 1.5
        assert point in POINTS[i] and point in POINTS[j]
        assert (x0, y0) == place(i, point) and (x1, y1) == place(j, point)


def test_our_reader_takes_what_it_writes(tree):
    for scene in ("0002", "0001"):  # the list keeps the scenes of earlier runs
        assert run(tree, "--scenes", scene) == 0
    pairs = megadepth.LAYOUT.open(tree.parent, index={"min_overlap": 0.15})
    assert len(pairs) == 8 and pairs.name(0) == "megadepth/0001/0-5" and pairs.scene(7) == "0002"
    assert all(torch.equal(pairs[index].intrinsics1, still(13).intrinsics[5]) for index in (0, 4))


def test_depth_may_lie_where_glue_factory_has_it(tree):
    megadepth_d2net.move_depths(tree)
    assert run(tree) == 0
    pairs = megadepth.LAYOUT.open(tree.parent)
    assert len(pairs) == 12 and pairs[0].depth0.any()


def test_small_depth_files_are_no_depth(tree):
    assert run(tree, smallest_depth="1000000") == 0
    assert list((tree.parent / "index").rglob("*.npz")) == []
    assert (tree.parent / "index/trainvaltest_list/train_list.txt").read_text() == ""


@pytest.mark.parametrize(
    ("scene", "file", "content"),
    [
        ("0001", "images.txt", b"1 2 3\n\n"),
        ("0001", "cameras.txt", b"7 RADIAL 96 64 1 2 3 4 5\n"),
        ("0001", "cameras.txt", b"# none\n"),
        ("0002", "images.bin", b"\x09" + b"\0" * 40),
        ("0002", "cameras.bin", b"\x01"),
        ("0002", "cameras.bin", None),  # no model at all
    ],
)
def test_a_broken_model_is_one_line_and_exit_code_2(tree, capsys, scene, file, content):
    (path,) = (tree / "Undistorted_SfM" / scene).rglob(file)
    shutil.rmtree(tree / "Undistorted_SfM") if content is None else path.write_bytes(content)
    assert run(tree, "--scenes", scene) == 2
    said = capsys.readouterr().err
    assert said.count("\n") == 1 and (content is None or file.split(".")[0][:-1] in said)
