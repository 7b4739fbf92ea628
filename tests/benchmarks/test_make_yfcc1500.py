"""retracker data prepare yfcc1500: our part of the public list, which is read as the whole is."""

import shutil

import numpy as np
import pytest
import torch
from benchmark_files import LIST, SCENES
from benchmarking import open_benchmark

from retracker.__main__ import main


@pytest.fixture
def make(root_of, tmp_path):
    """Run the command on a list with one line per (scene, number); pair 0 has the images of a real line."""
    line = (root_of("yfcc") / LIST).read_text().splitlines()[6].split(" ", 1)[1]

    def run(pairs, end=""):
        lines = [f"{scene}/test/images/{6 + number}_0.jpg {line}\n" for scene, number in pairs]
        (tmp_path / "public.txt").write_text("".join(lines) + end)
        paths = [str(tmp_path / "public.txt"), "--out", str(tmp_path / "yfcc1500")]
        return main(["data", "prepare", "yfcc1500", *paths])

    return run


def test_the_first_375_of_each_scene_are_read_as_the_lines_they_were_made_from(make, root_of, tmp_path):
    assert make([(scene, number) for number in range(380) for scene in SCENES]) == 0
    files = sorted((tmp_path / "yfcc1500").iterdir())
    assert [file.name for file in files] == [f"{scene}.npz" for scene in SCENES]
    index = np.load(files[2], allow_pickle=True)  # as numpy reads LoFTR's
    assert index["dataset_name"] == "yfcc" and index["pair_infos"][374:] == [((748, 749), -1.0)]
    assert index["image_paths"][::2] == [f"reichstag/test/images/{6 + number}_0.jpg" for number in range(375)]
    assert index["poses"][748] == np.eye(4).tolist() and index["exif_rot"][748:] == [1, 2]
    shutil.copytree(root_of("yfcc"), tmp_path, dirs_exist_ok=True)
    ours, public = open_benchmark("yfcc1500", tmp_path), open_benchmark("yfcc", tmp_path)
    assert len(ours) == 1500 and ours.title.startswith("YFCC-1500 (375 x 4, ours) (superglue_yfcc")
    assert "not to be compared" in ours.protocol["selection"]
    assert public.protocol["selection"] == "the public list"
    parts = [(pair.pose_0to1, *pair.images, *pair.intrinsics) for pair in (ours.read(0), public.read(6))]
    assert all(map(torch.equal, *parts, strict=True))


@pytest.mark.parametrize(
    ("scenes", "end", "message"),
    [
        (SCENES, "", "expected at least 375 pairs of buckingham_palace, got 1"),
        (["reichstag"], "", f"expected pairs of {', '.join(SCENES)}, got reichstag"),
        ([], "half a line", "line 1: expected"),
    ],
)
def test_another_list_is_refused_and_nothing_written(make, tmp_path, scenes, end, message, capsys):
    assert make([(scene, 0) for scene in scenes], end) == 2 and not (tmp_path / "yfcc1500").exists()
    [told] = capsys.readouterr().err.splitlines()
    assert told.startswith(f"retracker data prepare: {tmp_path / 'public.txt'}: {message}")
