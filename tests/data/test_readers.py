"""What is particular to each data set: what its masks mean, and how its files may lie or be wrong."""

import gzip
import json
import pickle
import re
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import layouts.dynamic_replica
import numpy as np
import pytest
import torch
from layouts import egopoints, kubric, pointodyssey, tracks_folder
from layouts.tapvid import as_jpeg
from layouts.tiny import two_points, write_pictures

from retracker.data import safe_pickle
from retracker.data.datasets.kubric import KEpic, Kubric
from retracker.data.datasets.tapvid import TapVid
from retracker.data.datasets.tracks_folder import PseudoLabels, TracksFolder
from retracker.media.video_writer import write_video

ONES = np.ones((3, 2), bool)


def mask(text):
    """A mask (T,N), a word for each frame."""
    return np.array([[int(digit) for digit in word] for word in text.split()])


def tiny(num_frames=3):
    """Two points that are always visible; frame t has the grey level 10 t."""
    frames = torch.arange(0, 10 * num_frames, 10, dtype=torch.uint8).view(-1, 1, 1, 1).expand(-1, 3, 6, 8)
    tracks = torch.from_numpy(two_points(num_frames))
    return SimpleNamespace(video=frames, tracks=tracks, visible=torch.ones(num_frames, 2, dtype=torch.bool))


def edited(layout, root, num_frames=3, **changed):
    """A data set of one tiny recording, some of whose arrays are replaced; None removes one."""
    layout.write(root, [tiny(num_frames)])
    path = min(root.rglob("*.np[yz]"))
    arrays = {name: array for name, array in (safe_pickle.load(path) | changed).items() if array is not None}
    np.savez(path, **arrays) if path.suffix == ".npz" else np.save(path, arrays)
    return layout.open(root)


k_epic, odyssey = partial(edited, kubric.K_EPIC), partial(edited, pointodyssey.LAYOUT)
cotracker, alltracker = partial(edited, kubric.COTRACKER), partial(edited, kubric.ALLTRACKER)
ego, own = partial(edited, egopoints.LAYOUT, num_frames=6), partial(edited, tracks_folder.LAYOUT)


def pseudo_labels(root, hidden, **changed):
    own(root, **changed)
    return PseudoLabels(str(root), hidden=hidden)


def video(grey=0, **changed):
    points = np.array([[[0.25, 0.5]] * 3, [[0.5, 0.25]] * 3], np.float32)
    frames = np.stack([np.full((6, 8, 3), grey + t, np.uint8) for t in range(3)])
    return {"video": frames, "points": points, "occluded": ~ONES.T} | changed


def tapvid(root, content=None, subset="davis", file="tapvid_davis.pkl", **changed):
    root.mkdir(parents=True, exist_ok=True)
    (root / file).write_bytes(pickle.dumps({"goat": video(**changed)} if content is None else content))
    return TapVid(str(root), subset=subset)


def dynamic_replica(root, listed=None, **changed):
    """``changed`` are tensors of frame 1; ``listed`` replaces the list of frames."""
    layouts.dynamic_replica.write(root, [tiny()])
    (path,) = root.rglob("000001.pth")
    torch.save(torch.load(path) | changed, path)
    if listed is not None:
        (root / "train/frame_annotations_train.jgz").write_bytes(listed)
    return layouts.dynamic_replica.LAYOUT.open(root)


def listing(*sequences, camera="left"):
    """Frame 0 of each sequence."""
    paths = {name: {"path": f"{name}_left/trajectories/000000.pth"} for name in sequences}
    frame = {"frame_number": 0, "camera_name": camera}
    entries = [frame | {"sequence_name": name, "trajectories": path} for name, path in paths.items()]
    return gzip.compress(json.dumps(entries).encode())


def moved(t, n, xy):
    tracks = two_points().astype(np.float32)
    tracks[t, n] = xy
    return tracks


ALL = "11 11 11"
EGO = {  # visible; out of view; occluded; located only; not annotated; out of view in spite of a position
    "trajs_2d": two_points(6)[:, :1],
    "valids": mask("1 0 0 1 0 1"),
    "visibs": mask("1 0 0 0 0 1"),
    "vis_valids": mask("1 1 1 0 0 1"),
    "out_of_view": mask("0 1 0 0 0 1"),
    "occluded": mask("0 0 1 0 0 0"),
}
SOME, NO_DEPTH = mask("11 10 11"), mask("11 20 11")
KNOWN = {"valids": mask("11 01 11")}
PARTLY = {"point_visibs": mask("11 10 01"), "point_xys_valid": mask("11 10 10")}
OUT_OF_THE_FRAME = {"coords": moved(2, 0, (-40, 3)).swapaxes(0, 1)}


@pytest.mark.parametrize(
    ("make", "labels", "visible", "labelled", "located"),
    [
        (k_epic, {"visibs": SOME} | KNOWN, "11 00 11", "11 01 11", "11 01 11"),
        (odyssey, {"visibs": SOME, "valids": None}, "11 10 11", ALL, ALL),
        (odyssey, {"visibs": None, "visibilities": NO_DEPTH}, "11 00 11", "11 01 11", "11 01 11"),
        (odyssey, KNOWN, *["11 01 11"] * 3),
        (odyssey, {"trajs_2d": moved(1, 0, np.nan)}, *["11 01 11"] * 3),
        (odyssey, {"trajs_2d": moved(1, 0, 3e6)}, *["11 01 11"] * 3),
        (ego, EGO, "1 0 0 0 0 0", "1 1 1 0 0 1", "1 0 0 1 0 0"),
        (cotracker, {"visibility": mask("110 011").astype(bool)}, "01 00 10", ALL, ALL),  # it means hidden
        (cotracker, OUT_OF_THE_FRAME, "11 11 01", ALL, ALL),
        (alltracker, PARTLY, "11 10 00", "11 10 10", "11 10 10"),
        (own, {"visible": SOME, "labelled": SOME}, "11 10 11", "11 10 11", ALL),
        (pseudo_labels, {"hidden": False, "visible": SOME}, "11 10 11", "11 10 11", ALL),
        (pseudo_labels, {"hidden": True, "visible": SOME}, "11 10 11", ALL, ALL),
        (tapvid, {"occluded": mask("010 100").astype(bool)}, "10 01 11", ALL, "10 01 11"),
        (dynamic_replica, {"verts_inds_vis": torch.tensor([True, False])}, "11 10 11", ALL, ALL),
    ],
)
def test_each_mask_means_what_its_authors_say(tmp_path, make, labels, visible, labelled, located):
    sample = make(tmp_path, **labels)[0]
    for name, expected in {"visible": visible, "labelled": labelled, "located": located}.items():
        assert getattr(sample, name).tolist() == mask(expected).astype(bool).tolist(), name


SHAPES = "annot.npz: expected tracks of (frames, points, 2)"
CUT = [as_jpeg(np.zeros((64, 64, 3), np.uint8))[:200]] * 3
THREE = {"traj_2d": torch.ones(3, 3), "verts_inds_vis": torch.ones(3, dtype=torch.bool)}
LONGER = {"trajs_2d": two_points(4), "visibs": np.ones((4, 2)), "valids": np.ones((4, 2))}


@pytest.mark.parametrize(
    ("make", "labels", "words"),
    [
        (k_epic, {"trajs_2d": np.zeros((3, 2, 3))}, SHAPES),
        (k_epic, {"trajs_2d": np.zeros((3, 4))}, SHAPES),
        (k_epic, {"visibs": np.ones((3, 5))}, SHAPES),
        (k_epic, {"trajs_2d": np.full((3, 2, 2), "5")}, SHAPES),
        (k_epic, {"visibs": None, "valids": None}, "annot.npz: has no array 'visibs', only trajs_2d"),
        (k_epic, LONGER, "annot.npz: labels of 4 frames, but"),
        (cotracker, {"visibility": 3}, "0000.npy: expected a dict with an array 'visibility', got coords"),
        (cotracker, {"surprise": np.load}, "0000.npy: asks for"),
        (tapvid, {"content": 3}, "tapvid_davis.pkl: expected a dict or list of videos, got a int"),
        (tapvid, {"content": [3]}, "tapvid_davis.pkl: video 0 is no dict of video, points and occluded"),
        (tapvid, {"points": np.zeros((2, 4, 2))}, "tapvid_davis.pkl: video 'goat' has 3 frames, but points"),
        (tapvid, {"video": CUT}, "frame 0 of video 'goat': cannot"),
        (tapvid, {"subset": "tapvid"}, "expected as subset one of davis, rgb_stacking, kinetics, robotap"),
        (tapvid, {"subset": "kinetics"}, "expected files like 0000_of_0000.pkl in it"),
        (dynamic_replica, {"traj_2d": torch.ones(3, 3)}, "000001.pth: cannot be read as the trajectories"),
        (dynamic_replica, {"img": torch.ones(6, 8, 3)}, "000001.pth: cannot be read as the trajectories"),
        (dynamic_replica, THREE, "000001.pth: labels of shape (3, 3), expected (2, 3)"),
        (dynamic_replica, {"listed": listing("b")}, "has none of the 1 sequences of camera 'left'"),
        (dynamic_replica, {"listed": listing("b", camera="right")}, "lists no trajectories of"),
        (dynamic_replica, {"listed": gzip.compress(b"3")}, "frame_annotations_train.jgz: cannot be read"),
        (dynamic_replica, {"listed": listing("b")[:-20]}, "frame_annotations_train.jgz: cannot be read"),
    ],
)
def test_files_that_do_not_fit_are_named_in_one_sentence(tmp_path, make, labels, words):
    with pytest.raises(ValueError, match=re.escape(words)) as caught:
        make(tmp_path, **labels)[0]
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize("layout", [kubric.K_EPIC, tracks_folder.LAYOUT])
def test_frames_are_in_order_and_what_a_desktop_leaves_behind_is_none(tmp_path, layout):
    layout.write(tmp_path, [tiny(12)])
    for t, frame in enumerate(sorted(tmp_path.rglob("*.??g"))):
        frame.rename(frame.with_stem(str(t)))
    (labels,) = tmp_path.rglob("*.npz")
    for beside, name in ((frame, "._0.png"), (frame, "Thumbs.db"), (labels, f"._{labels.name}")):
        beside.with_name(name).write_bytes(b"resources")
    (clip,) = layout.open(tmp_path)
    assert clip.video[:, 0, 0, 0].tolist() == list(range(0, 120, 10))


@pytest.mark.parametrize("number", [np.float16, ">f4", np.uint8, np.int64])
def test_labels_may_be_of_any_type_of_number(tmp_path, number):
    tracks = np.floor(two_points())
    sample = k_epic(tmp_path, trajs_2d=tracks.astype(number), visibs=SOME.astype(number))[0]
    assert (sample.tracks.numpy() == tracks).all() and (sample.visible.numpy() == SOME).all()


def test_folders_are_searched_and_archives_are_to_be_unpacked(tmp_path):
    k_epic(tmp_path)
    (tmp_path / "train/P00_01").rename(tmp_path / "train/P01.07")
    (tmp_path / "train").rename(tmp_path / "v1.2")
    assert [clip.folder for clip in KEpic(str(tmp_path), split="v1.2").clips] == ["v1.2/P01.07"]
    (tmp_path / "val").mkdir()
    (tmp_path / "val/0001.tar.gz").touch()
    with pytest.raises(ValueError, match=r"/val: expected <seq>/rgbs .*found none; .* 0001.tar.gz: unpack"):
        KEpic(str(tmp_path), split="val")


def test_kubrics_layouts_are_told_apart_and_a_divided_set_needs_a_split(tmp_path):
    for folder in ("valid", "valid/0001"):  # the second: an archive unpacked into a folder of its own
        kubric.write_cotracker(tmp_path / folder, [tiny()])
    kubric.write_alltracker(tmp_path / "valid", [tiny()])
    with pytest.raises(ValueError, match="is divided into valid; choose one as split"):
        Kubric(str(tmp_path), split=None)
    names = [sample.name for sample in Kubric(str(tmp_path), split="valid")]
    assert names == [f"kubric/valid/{name}" for name in ("0000", "0001/0000", "chunk_00/0000")]


@pytest.mark.filterwarnings("ignore:.*also reads lbm")
def test_kubrics_training_split_is_all_that_is_not_held_out(tmp_path):
    for folder in ("lbm", "train/chunk/archive", "valid", "test"):
        kubric.write_cotracker(tmp_path / folder, [tiny()])
    folders = [clip.folder for clip in Kubric(str(tmp_path), split="train").clips]
    assert folders == ["lbm/0000", "train/chunk/archive/0000"]


def test_kubrics_training_split_leaves_out_what_a_version_holds_out(tmp_path):
    for folder in ("lbm/train", "lbm/val"):
        kubric.write_cotracker(tmp_path / folder, [tiny()])
    assert [clip.folder for clip in Kubric(str(tmp_path), split="train").clips] == ["lbm/train/0000"]


def test_kubrics_training_split_names_what_it_reads_beside_the_folder_train(tmp_path):
    for folder in ("train", "holdout"):
        kubric.write_cotracker(tmp_path / folder, [tiny()])
    with pytest.warns(UserWarning, match="also reads holdout"):
        Kubric(str(tmp_path), split="train")


def test_kubric_with_a_training_split_alone_needs_no_choice(tmp_path):
    kubric.write_cotracker(tmp_path / "train", [tiny()])
    assert [sample.name for sample in Kubric(str(tmp_path), split=None)] == ["kubric/train/0000"]


def test_k_epics_archive_may_be_unpacked_into_its_root(tmp_path):
    kubric.write_k_epic(tmp_path / "k_epic", [tiny()])
    egopoints.write(tmp_path / "ego_points", [tiny()])
    assert [clip.folder for clip in KEpic(str(tmp_path), split="train").clips] == ["k_epic/train/P00_01"]


@pytest.mark.parametrize("name", ["a.07", "2026.01.05/a", "day 1/ä b"])
def test_a_clip_of_a_folder_may_be_frames_or_a_video_file_of_any_name(tmp_path, name):
    write_pictures(tmp_path / "frames" / name, ["0.png", "1.png", "2.png"])
    write_video(tmp_path / f"films/{name}.MP4", tiny().video, fps=10)
    for other in (".csv", ".jpg", ".json", ".txt"):
        (tmp_path / f"films/{name}{other}").write_bytes(b"notes")
    for root in (tmp_path / "frames", tmp_path / "films"):
        np.savez(root / f"{name}.npz", tracks=two_points(), visible=ONES)
        (clip,) = TracksFolder(str(root))
        assert clip.video.shape == (3, 3, 6, 8) and clip.name == f"tracks_folder/{name}"


def test_tapvid_points_are_multiplied_by_width_and_height_and_nothing_else(tmp_path):
    tapvid(tmp_path / "tapvid_davis", {"goat": video(), "car": video(100)})
    clips = TapVid(str(tmp_path), subset="davis")  # in its usual folder
    assert [clips.title(i) for i in range(2)] == ["goat", "car"]  # as in the file: the benchmark's order
    assert clips[0].tracks[0].tolist() == [[2.0, 3.0], [4.0, 1.5]]
    assert clips.read(1, [2, 0]).video[:, 0, 0, 0].tolist() == [102, 100]


@pytest.mark.parametrize(("form", "container"), [(np.array, list), (tuple, dict)])
def test_kinetics_is_shards_of_jpeg_files_of_which_only_those_asked_for_are_read(tmp_path, form, container):
    for shard, grey in enumerate((10, 110)):
        frames = [as_jpeg(np.full((6, 8, 3), grey + t, np.uint8)) for t in range(3)]
        videos = {f"id{grey}": video(video=form([b"broken", *frames[1:]]))}
        content = videos if container is dict else list(videos.values())
        clips = tapvid(tmp_path, content, "kinetics", f"{shard:04d}_of_0010.pkl")
    titles = ["id10", "id110"] if container is dict else ["0000_of_0010/0000", "0001_of_0010/0000"]
    assert [clips.title(i) for i in range(2)] == titles
    assert np.allclose(clips.read(1, [2, 1]).video[:, 0, 3, 4].tolist(), [112, 111], atol=1)


@pytest.mark.skipif(not Path("/proc/self/status").exists(), reason="memory is measured as Linux tells it")
def test_of_a_long_video_few_frames_are_in_memory_at_once(tmp_path):
    frames = np.resize(np.arange(251, dtype=np.uint8), (256, 256, 256, 3))  # 48 MB
    points = np.random.default_rng(0).random((1, 256, 2), np.float32)
    content = {"cup": {"video": frames, "points": points, "occluded": np.zeros((1, 256), bool)}}
    clips, held = tapvid(tmp_path, content, "robotap", "robotap_split0.pkl"), []

    def small(frame):
        held.append(int(re.search(r"VmRSS:\s*(\d+)", Path("/proc/self/status").read_text())[1]))  # kB
        return frame[:8, :8]

    small(frames[0])
    found = clips.annotated(0, range(256), small)
    assert max(held) - held[0] < 16 * 2**10
    np.testing.assert_array_equal(found.video.permute(0, 2, 3, 1).numpy(), frames[:, :8, :8])
    np.testing.assert_array_equal(found.points, points.swapaxes(0, 1).astype(np.float64))  # as stored


def test_dynamic_replica_is_the_sequences_that_were_downloaded(tmp_path):
    clips = dynamic_replica(tmp_path, listing("009850-3_obj_source", "absent"))
    assert [clip.name for clip in clips] == ["dynamic_replica/train/009850-3_obj_source"]
    assert clips.num_listed == 2
