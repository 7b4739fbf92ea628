"""What is particular to each data set: what its masks mean, and how its files may lie or be wrong."""

import gzip
import json
import pickle
import re
from pathlib import Path

import numpy as np
import pytest
import torch
from layouts.tapvid import as_jpeg
from layouts.tiny import two_points, write_pictures

from retracker.data.datasets.dynamic_replica import DynamicReplica
from retracker.data.datasets.egopoints import EgoPoints
from retracker.data.datasets.kubric import KEpic, Kubric
from retracker.data.datasets.pointodyssey import PointOdyssey
from retracker.data.datasets.tapvid import TapVid
from retracker.data.datasets.tracks_folder import PseudoLabels, TracksFolder
from retracker.media.video import write_video

FRAMES = ["0.png", "1.png", "2.png"]
ONES = np.ones((3, 2), bool)


def mask(text):
    """A mask (T,N), a word for each frame."""
    return np.array([[int(digit) for digit in word] for word in text.split()])


def save(path, arrays):
    path.parent.mkdir(parents=True, exist_ok=True)
    np.savez(path, **{name: array for name, array in arrays.items() if array is not None})


def k_epic(root, **arrays):
    write_pictures(root / "train/P01/rgbs", FRAMES)
    save(root / "train/P01/annot.npz", {"trajs_2d": two_points(), "visibs": ONES, "valids": ONES} | arrays)
    return KEpic(str(root), split="train")


def pointodyssey(root, file="anno.npz", **arrays):
    write_pictures(root / "train/ani/rgbs", FRAMES)
    save(root / "train/ani" / file, {"trajs_2d": two_points()} | arrays)
    return PointOdyssey(str(root), split="train")


def egopoints(root, **masks):
    write_pictures(root / "P01_start_1_end_6/rgbs", [f"{t}.jpg" for t in range(6)])
    save(root / "P01_start_1_end_6/annot.npz", {"trajs_2d": two_points(6)[:, :1]} | masks)
    return EgoPoints(str(root))


def cotracker(root, name="0001", **labels):
    write_pictures(root / name / "frames", FRAMES)
    labels = {"coords": two_points().swapaxes(0, 1), "visibility": ~ONES.T} | labels
    np.save(root / name / f"{Path(name).name}.npy", labels, allow_pickle=True)
    return Kubric(str(root), split=None)


def alltracker(root, **labels):
    write_pictures(root / "part/0001/frames", FRAMES)
    np.save(root / "part/0001/annot.npy", {"point_xys": two_points()} | labels, allow_pickle=True)
    return Kubric(str(root), split=None)


def tracks_folder(root, reader=TracksFolder, name="a", **arrays):
    write_pictures(root / name, FRAMES)
    save(root / f"{name}.npz", {"tracks": two_points(), "visible": ONES} | arrays)
    return reader(str(root))


def pseudo_labels(root, hidden, **arrays):
    return tracks_folder(root, lambda path: PseudoLabels(path, hidden=hidden), **arrays)


def video(grey=0, **changed):
    points = np.array([[[0.25, 0.5]] * 3, [[0.5, 0.25]] * 3], np.float32)
    frames = np.stack([np.full((6, 8, 3), grey + t, np.uint8) for t in range(3)])
    return {"video": frames, "points": points, "occluded": ~ONES.T} | changed


def tapvid(root, content=None, subset="davis", file="tapvid_davis.pkl", **changed):
    root.mkdir(parents=True, exist_ok=True)
    (root / file).write_bytes(pickle.dumps({"goat": video(**changed)} if content is None else content))
    return TapVid(str(root), subset=subset)


def entry(sequence, t, camera="left", trajectories=True):
    path = f"{sequence}_{camera}/trajectories/{t:06d}.pth"
    found = {"sequence_name": sequence, "frame_number": t, "camera_name": camera, "meta": "x"}
    return found | {"trajectories": {"path": path} if trajectories else None}


def dynamic_replica(root, entries=None, visible=ONES, **changed):
    """Listed backwards, both cameras mixed, and one sequence of a part that was not downloaded."""
    folder = root / "train/a_left/trajectories"
    folder.mkdir(parents=True, exist_ok=True)
    for t, xy in enumerate(torch.from_numpy(two_points()).float()):
        frame = {"img": torch.full((6, 8, 3), 10 * t, dtype=torch.uint8), "traj_2d": xy}
        frame |= {"verts_inds_vis": torch.from_numpy(visible[t])} | (changed if t == 1 else {})
        torch.save(frame, folder / f"{t:06d}.pth")
    if entries is None:
        entries = [entry("a", t, camera) for t in (2, 1, 0) for camera in ("right", "left")] + [entry("b", 0)]
    path = root / "train/frame_annotations_train.jgz"
    path.write_bytes(gzip.compress(json.dumps(entries).encode()))
    return DynamicReplica(str(root), split="train", camera="left")


def moved(t, n, xy):
    tracks = two_points().astype(np.float32)
    tracks[t, n] = xy
    return tracks


ALL = "11 11 11"
EGO = {  # visible; out of view; occluded; located only; not annotated; out of view in spite of a position
    "valids": mask("1 0 0 1 0 1"),
    "visibs": mask("1 0 0 0 0 1"),
    "vis_valids": mask("1 1 1 0 0 1"),
    "out_of_view": mask("0 1 0 0 0 1"),
    "occluded": mask("0 0 1 0 0 0"),
}
SOME = mask("11 10 11")
KNOWN = {"valids": mask("11 01 11")}
PARTLY = {"point_visibs": mask("11 10 01"), "point_xys_valid": mask("11 10 10")}
OUT_OF_THE_FRAME = {"coords": moved(2, 0, (-40, 3)).swapaxes(0, 1)}


@pytest.mark.parametrize(
    ("make", "labels", "visible", "labelled", "located"),
    [
        (k_epic, {"visibs": SOME} | KNOWN, "11 00 11", "11 01 11", "11 01 11"),
        (pointodyssey, {"visibs": SOME}, "11 10 11", ALL, ALL),
        (pointodyssey, {"visibilities": mask("11 20 11")}, "11 00 11", "11 01 11", "11 01 11"),  # 2: no depth
        (pointodyssey, {"visibs": ONES} | KNOWN, *["11 01 11"] * 3),
        (pointodyssey, {"visibs": ONES, "trajs_2d": moved(1, 0, np.nan)}, *["11 01 11"] * 3),
        (pointodyssey, {"visibs": ONES, "trajs_2d": moved(1, 0, 3e6)}, *["11 01 11"] * 3),
        (egopoints, EGO, "1 0 0 0 0 0", "1 1 1 0 0 1", "1 0 0 1 0 0"),
        (cotracker, {"visibility": mask("110 011").astype(bool)}, "01 00 10", ALL, ALL),  # it means hidden
        (cotracker, OUT_OF_THE_FRAME, "11 11 01", ALL, ALL),
        (alltracker, PARTLY, "11 10 00", "11 10 10", "11 10 10"),
        (tracks_folder, {"visible": SOME, "labelled": SOME}, "11 10 11", "11 10 11", ALL),
        (pseudo_labels, {"hidden": False, "visible": SOME}, "11 10 11", "11 10 11", ALL),
        (pseudo_labels, {"hidden": True, "visible": SOME}, "11 10 11", ALL, ALL),
        (tapvid, {"occluded": mask("010 100").astype(bool)}, "10 01 11", ALL, "10 01 11"),
        (dynamic_replica, {"visible": SOME.astype(bool)}, "11 10 11", ALL, ALL),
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
        (cotracker, {"visibility": 3}, "0001.npy: expected a dict with an array 'visibility', got coords"),
        (cotracker, {"surprise": np.load}, "0001.npy: asks for"),
        (tapvid, {"content": 3}, "tapvid_davis.pkl: expected a dict or list of videos, got a int"),
        (tapvid, {"content": [3]}, "tapvid_davis.pkl: video 0 is no dict of video, points and occluded"),
        (tapvid, {"points": np.zeros((2, 4, 2))}, "tapvid_davis.pkl: video 'goat' has 3 frames, but points"),
        (tapvid, {"video": CUT}, "frame 0 of video 'goat': cannot"),
        (tapvid, {"subset": "tapvid"}, "expected as subset one of davis, rgb_stacking, kinetics, robotap"),
        (tapvid, {"subset": "kinetics"}, "expected files like 0000_of_0000.pkl in it"),
        (dynamic_replica, {"traj_2d": torch.ones(3, 3)}, "000001.pth: cannot be read as the trajectories"),
        (dynamic_replica, {"img": torch.ones(6, 8, 3)}, "000001.pth: cannot be read as the trajectories"),
        (dynamic_replica, THREE, "000001.pth: labels of shape (3, 3), expected (2, 3)"),
        (dynamic_replica, {"entries": [entry("b", 0)]}, "has none of the 1 sequences of camera 'left'"),
        (dynamic_replica, {"entries": [entry("a", 0, trajectories=False)]}, "lists no trajectories of"),
        (dynamic_replica, {"entries": 3}, "frame_annotations_train.jgz: cannot be read"),
    ],
)
def test_files_that_do_not_fit_are_named_in_one_sentence(tmp_path, make, labels, words):
    with pytest.raises(ValueError, match=re.escape(words)) as caught:
        make(tmp_path, **labels)[0]
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize("make", [k_epic, tracks_folder])
def test_frames_are_in_order_and_what_a_desktop_leaves_behind_is_none(tmp_path, make):
    make(tmp_path)
    folder, labels = next(tmp_path.rglob("0.png")).parent, next(tmp_path.rglob("*.npz"))
    for leftover in (folder / "._0.png", folder / "Thumbs.db", labels.with_name(f"._{labels.name}")):
        leftover.write_bytes(b"resources")
    clips = make(tmp_path)
    assert len(clips) == 1 and clips.num_frames(0) == 3
    write_pictures(folder, [f"{t}.png" for t in range(12)])
    with np.load(labels) as arrays:
        save(labels, {name: np.repeat(array, 4, 0) for name, array in arrays.items()})
    assert clips.read(0, [2, 10]).video[:, 0, 0, 0].tolist() == [20, 100]


@pytest.mark.parametrize("number", [np.float16, ">f4", np.uint8, np.int64])
def test_labels_may_be_of_any_type_of_number(tmp_path, number):
    tracks = np.floor(two_points())
    sample = k_epic(tmp_path, trajs_2d=tracks.astype(number), visibs=SOME.astype(number))[0]
    assert (sample.tracks.numpy() == tracks).all() and (sample.visible.numpy() == SOME).all()


def test_folders_are_searched_and_archives_are_to_be_unpacked(tmp_path):
    k_epic(tmp_path)
    (tmp_path / "train/P01").rename(tmp_path / "train/P01.07")
    (tmp_path / "train").rename(tmp_path / "v1.2")
    assert [clip.folder for clip in KEpic(str(tmp_path), split="v1.2").clips] == ["v1.2/P01.07"]
    (tmp_path / "val").mkdir()
    (tmp_path / "val/0001.tar.gz").touch()
    with pytest.raises(ValueError, match=r"/val: expected <seq>/rgbs .*found none; .* 0001.tar.gz: unpack"):
        KEpic(str(tmp_path), split="val")


def test_kubrics_layouts_are_told_apart_and_a_divided_set_needs_a_split(tmp_path):
    for name in ("0001", "0002/0002"):  # the second: an archive unpacked into a folder of its own
        cotracker(tmp_path / "valid", name)
    alltracker(tmp_path / "valid", point_visibs=ONES, point_xys_valid=ONES)
    with pytest.raises(ValueError, match="is divided into valid; choose one as split"):
        Kubric(str(tmp_path), split=None)
    names = [sample.name for sample in Kubric(str(tmp_path), split="valid")]
    assert names == [f"kubric/valid/{name}" for name in ("0001", "0002/0002", "part/0001")]


@pytest.mark.parametrize("name", ["a.07", "2026.01.05/a", "day 1/ä b"])
def test_a_clip_of_a_folder_may_be_a_video_file_of_any_name(tmp_path, name):
    assert tracks_folder(tmp_path / "frames", name=name)[0].name == f"tracks_folder/{name}"
    path = tmp_path / "films" / name
    save(Path(f"{path}.npz"), {"tracks": two_points(), "visible": ONES})
    write_video(Path(f"{path}.MP4"), torch.zeros(3, 3, 16, 24, dtype=torch.uint8), fps=10)
    for other in (".csv", ".jpg", ".json", ".txt"):
        Path(f"{path}{other}").write_bytes(b"notes")
    sample = TracksFolder(str(tmp_path / "films"))[0]
    assert sample.video.shape == (3, 3, 16, 24) and sample.name == f"tracks_folder/{name}"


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


def test_dynamic_replica_is_the_left_camera_of_what_is_there_in_order(tmp_path):
    clips = dynamic_replica(tmp_path)
    assert len(clips) == 1 and clips.num_frames(0) == 3 and clips.num_listed == 2
    assert clips[0].name == "dynamic_replica/train/a" and clips[0].video[:, 0, 0, 0].tolist() == [0, 10, 20]
    path = tmp_path / "train/frame_annotations_train.jgz"
    path.write_bytes(path.read_bytes()[:-20])
    with pytest.raises(ValueError, match=r"frame_annotations_train.jgz: cannot be read"):
        DynamicReplica(str(tmp_path), split="train", camera="left")
