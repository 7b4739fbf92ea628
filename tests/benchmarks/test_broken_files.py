"""What is wrong with a benchmark's files or settings is reported in one sentence that names it."""

import pickle
import shutil

import numpy as np
import pytest
from benchmark_files import LIST, tapvid_clip
from benchmarking import open_benchmark
from layouts.tapvid import as_jpeg


def goat(**changed):
    return pickle.dumps({"goat": tapvid_clip(**changed)})


def without_none(parts):
    return {name: part for name, part in parts.items() if part is not None}


def pickled(**parts):
    """Replace parts of a pickled dict; None removes one."""
    return lambda path: path.write_bytes(pickle.dumps(without_none(pickle.loads(path.read_bytes()) | parts)))


def arrays(**parts):
    """The same for an .npz."""
    return lambda path: np.savez(path, **without_none({**np.load(path), **parts}))


def field(number, word):
    """Replace a field in the first line of a list."""

    def change(path):
        words = path.read_text().split(" ")
        path.write_text(" ".join([*words[:number], word, *words[number + 1 :]]))

    return change


def zoom(path):
    np.savetxt(path, np.loadtxt(path) * [[2], [2], [1], [1]])


POINTS, LOST = tapvid_clip()["points"], tapvid_clip()["points"]
LOST[0, 2, 1] = np.nan
INDEX, CAMERA = "0015_0.1_0.3.npz", "500 0 32 0 500 24 0 0 1"
# A file or folder; its new content, None to remove it, or a function that changes it; the message.
BROKEN = {
    "tapvid_davis": [
        ("*.pkl", pickle.dumps({}), "tapvid_davis.pkl: has no videos"),
        ("*.pkl", goat(occluded=np.ones((3, 3), bool)), "no point is visible where queries are taken"),
        ("*.pkl", goat(points=200 * POINTS), r"expected points in \[0, 1\], but visible"),
        ("*.pkl", goat(points=LOST), "video 'goat': point 0 is visible in frame 2, but its"),
    ],
    "robotap": [
        ("*0.pkl", lambda path: path.rename(path.with_stem("robotap_split7")), "7.pkl: is not of Robo")
    ],
    "dynamic_replica": [("009850-3*/trajectories/000007.pth", b"broken", "000007.pth: cannot be read")],
    "pointodyssey": [
        ("scene0/rgbs/rgb_00009.jpg", None, "anno.npz: labels of 16 frames, but .*rgbs has 15"),
        ("scene0/anno.npz", b"broken", "anno.npz"),
    ],
    "egopoints": [("P01_00*/rgbs/*3.jpg", b"broken", "3.jpg: cannot be read as an image")],
    "badja": [
        ("bear.json", b"[{", "bear.json: is not json"),
        ("bear/00003.jpg", b"broken", "00003.jpg: cannot be read as an image"),
        ("bear/00004.png", b"broken", "00004.png: cannot be read as an image"),
    ],
    "megadepth1500": [
        (INDEX, b"nonsense", f"{INDEX}: "),
        (INDEX, pickled(pair_infos=[1]), f"{INDEX}: "),
        ("0022_0.5_0.7.npz", None, "0022_0.5_0.7"),
        ("0015/images/0.jpg", None, "0015/images/0.jpg"),
        ("0015/images/0.jpg", b"P", "0015/images/0.jpg"),
        (INDEX, pickled(poses=[np.eye(4) - np.inf] * 9), f"{INDEX}: .*/000/0-5: expected a rigid pose"),
        (INDEX, pickled(intrinsics=[np.eye(3)] * 9), "no centre of 96 x 64 px; .*0.jpg at its original size"),
    ],
    "scannet1500": [
        ("scene0707_00", None, r"_1500: has no scene0707_00 in \. or scans_test"),
        ("test.npz", b"PK\x03\x04", "test.npz: "),
        ("test.npz", arrays(name=None), "test.npz: expected the arrays name"),
        ("test.npz", arrays(name=np.zeros((2, 3), np.uint16)), r"test.npz: expected name \(M, 4\)"),
        ("test.npz", arrays(name=np.full((2, 4), 707.5)), r"test.npz: expected name \(M, 4\)"),
        ("test.npz", arrays(rel_pose=np.zeros((3, 12))), "test.npz: expected the arrays name"),
        ("intrinsics.npz", arrays(scene0707_00=None), "intrinsics.npz: has no intrinsics of scene0707_00"),
        ("scene0707_00/pose/5.txt", b"0 0 0 0\n" * 4, "pose/5.txt: the camera was lost"),
        ("scene0707_00/pose/0.txt", b"1 2 3", "pose/0.txt: expected 4 x 4 numbers"),
    ],
    "scannet1500 protocol=roma": [
        ("test.npz", arrays(rel_pose=None), "no rel_pose, which protocol roma takes"),
        (
            "test.npz",
            arrays(rel_pose=np.full((2, 12), np.nan)),
            "test.npz: scene0707_00/0-5: expected a rigid",
        ),
        ("scene0707_00/*/intrinsic_color.txt", zoom, "is no centre of 960 x 640 px"),
    ],
    "yfcc": [
        (LIST, b"\n" + b"0 " * 37, f"{LIST}: line 2: expected 38 fields, got 37"),
        (LIST, field(8, "one"), "line 1: expected numbers behind both paths"),
        (LIST, field(2, "4"), "line 1: expected turns of 0 to 3 quarters, got 4 and 0"),
        (LIST, field(13, "nan"), "line 1: expected cameras"),
        (LIST, field(12, "2.0"), "line 1: expected cameras"),
        (LIST, field(22, "2.0"), "line 1: expected a rigid pose"),
        (LIST, f"a b 0 0 {CAMERA} {CAMERA} {'1 0 0 0 0 ' * 3}1".encode(), "line 1: .* no direction"),
        (LIST, b"\n\n", "lists no pair"),
        (LIST, b"\xff\xfe\x00\x00\xd8", "expected lines of text with 38 fields"),
        ("0_0.jpg", None, "has no buckingham_palace/test/images/0_0.jpg in any of yfcc100m, raw_data"),
        ("0_5.jpg", None, "0_5.jpg: no such file"),
        ("0_5.jpg", as_jpeg(np.zeros((480, 640, 3), np.uint8)), r"\(48, 32\) is no centre of 640 x 480 px"),
    ],
    "yfcc1500": [
        ("*.npz", pickled(poses=None), "reichstag.npz: .*has no poses"),
        ("*.npz", pickled(pair_infos=[((0, 2), -1.0)]), "pair 0: is no pair of two views"),
        ("*.npz", pickled(pair_infos=[]), "lists no pair"),
        ("*.npz", pickled(poses=np.zeros((2, 4, 4)).tolist()), "pair 0: is no pair of two views"),
    ],
    "hpatches": [
        ("[iv]_a*", None, "has no sequence i_... or v_..."),
        ("v_*/H_1_4", None, "v_abstract: expected 1.ppm to 6.ppm and .*, has no H_1_4"),
        ("H_1_2", b"1 0 0 0 1 0", "H_1_2: expected the nine numbers of a homography"),
        ("H_1_2", b"1 0 0 0 1 0 0 0 0", "H_1_2: expected a homography that can be inverted"),
        ("2.ppm", b"P6 320 240 255\nno", "2.ppm: cannot be read as an image"),
    ],
}
ROWS = [pytest.param(words, *row, id=f"{words}: {row[-1]}") for words, rows in BROKEN.items() for row in rows]


@pytest.mark.parametrize(("words", "pattern", "change", "message"), ROWS)
def test_a_broken_file_is_named_in_one_sentence(root_of, words, pattern, change, message, tmp_path):
    name, *overrides = words.split()
    root = shutil.copytree(root_of(name), tmp_path / "root")
    for path in list(root.rglob(pattern)):
        if change is None:
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        else:
            change(path) if callable(change) else path.write_bytes(change)
    with pytest.raises((ValueError, OSError), match=message) as told:
        open_benchmark(name, root, *overrides).read(0)
    assert "\n" not in str(told.value)


@pytest.mark.parametrize(
    ("name", "override", "message"),
    [
        ("tapvid_davis", "subset=davos", "expected as subset one of davis, rgb_stacking, kinetics, robotap"),
        ("tapvid_davis", "query_mode=last", "query_mode: expected one of first, strided, got 'last'"),
        ("tapvid_davis", "resolution=0", "resolution: expected native, "),
        ("pointodyssey", "resolution=[384]", "resolution: expected native, "),
        ("kubric_val", "max_tracks=0", "expected max_tracks of 1 or more, got 0"),
        ("dynamic_replica", "choose=all", "choose: expected even or random, got 'all'"),
        ("synthetic_val", "groups=[odd]", "synthetic_val has the groups easy, medium, hard; got"),
        ("synthetic_pose", "groups=[easy,odd]", "has the groups easy, medium, hard.*got .'easy', 'odd'."),
        ("synthetic_pose", "pairs=0", "at least one pair"),
        ("photo_homographies", "folder=/no/such/folder", "/no/such/folder"),
        ("photo_homographies", "size=[320]", "expected a size .width, height. in px"),
        ("photo_homographies", "changes.strong.warping.bend=0.1", "expected bend 0"),
        ("scannet1500", "protocol.pose.thresholds_px=[]", "expected positive thresholds_px"),
        ("scannet1500", "protocol.pose.runs=0", "at least one run"),
        ("scannet1500", "protocol.pose.runs=2", "would all be the same"),
        ("scannet1500", "protocol.pose.distance=algebraic", "distance squared or mean"),
        ("scannet1500", "protocol.pose.failure_deg=10.0", "failure_deg of at least 90"),
        ("scannet1500", "protocol.pose.pixels=raster", "pixels exact or official"),
        ("scannet1500", "protocol.pose.scannet_cameras=file", "scannet_cameras files or relative"),
        ("scannet1500", "protocol.pose.solver.confidence=1.0", "expected method RANSAC or USAC_MAGSAC"),
    ],
)
def test_an_invalid_setting_is_refused(name, override, message, tmp_path):
    with pytest.raises((ValueError, OSError), match=message):
        open_benchmark(name, tmp_path, override if "protocol." in override else f"benchmark.{override}")
