"""``retracker match``: what it writes, and lists of pairs."""

import numpy as np
import pytest
import skimage.data
import torch

from retracker.commands.match import read_pairs, stems
from retracker.media.image import read_image, write_image


def test_given_points_are_matched_written_and_printed(folder, run, capsys):
    (folder / "points.csv").write_text("y;x\n20;10,5\n\n40,25;30\n")
    given, found = np.array([[10.5, 20], [30, 40.25]], dtype=np.float32), []
    np.savetxt("bare.txt", given)
    for source in ("--points 10.5,20;30,40.25", "--queries points.csv", "--queries bare.txt"):
        assert run(f"match a.png b.png {source} --save npz --no-rectify") == 0
        arrays = np.load("out/a_b_matches.npz")
        assert arrays["size_a"].tolist() == [64, 64] and arrays["size_b"].tolist() == [48, 64]
        assert arrays["images"].tolist() == ["a.png", "b.png"]
        np.testing.assert_array_equal(arrays["points_a"], given[arrays["index"]])
        found.append(arrays["points_b"])
    np.testing.assert_array_equal(found[1:], found[:-1])
    lines = capsys.readouterr().out.splitlines()
    for row, (x, y) in zip(arrays["index"], found[0], strict=True):
        assert lines[1 + row].startswith(f"({given[row, 0]:g}, {given[row, 1]:g}): ({x:.2f}, {y:.2f}), conf")


@pytest.mark.parametrize(
    ("options", "fewest", "most"),
    [
        ("--grid 3 --match-threshold 1", 0, 0),
        ("--corners 40", 1, 40),
        ("--grid 6 --num 7", 7, 7),
        ("--grid 4 --mutual", 0, 32),
    ],
)
def test_options_say_which_matches_are_kept(run, options, fewest, most):
    assert run(f"match a.png frames/3.png {options} --no-rectify") == 0
    arrays = np.load("out/a_3_matches.npz")
    assert fewest <= len(arrays["points_a"]) == len(arrays["confidence"]) <= most
    assert read_image("out/a_3_matches.png").shape[-1] > 2 * 64


def test_a_geometry_is_printed_written_and_drawn(run, capsys):
    assert run("match a.png a.png --grid 6 --geometry homography --threshold 60 --assume-overlap") == 0
    arrays = np.load("out/a_a_matches.npz")
    assert f"{arrays['inliers'].sum()} inliers (homography, magsac, 60 px)" in capsys.readouterr().out
    assert arrays["inliers"].shape == arrays["confidence"].shape and arrays["matrix"].shape == (3, 3)
    assert (str(arrays["kind"]), float(arrays["threshold_px"])) == ("homography", 60.0)
    assert "rotation" not in arrays
    picture = read_image("out/a_a_matches.png").permute(1, 2, 0)
    assert (picture == torch.tensor([70, 225, 95], dtype=torch.uint8)).all(-1).any()  # an inlier's green
    # PoseLib finds a motion even between an image and itself.
    pose = "--geometry essential --solver poselib --camera-a 60,60,32,32 --threshold 30 --assume-overlap"
    assert run(f"match a.png a.png --grid 6 {pose} --save npz --no-rectify") == 0
    assert np.load("out/a_a_matches.npz")["rotation"].shape == (3, 3)
    assert (
        run("match a.png b.png --points 9,9;20,30 --geometry fundamental --no-rectify --assume-overlap") == 0
    )
    assert "no fundamental geometry: " in capsys.readouterr().out
    arrays = np.load("out/a_b_matches.npz")
    assert len(arrays["inliers"]) == len(arrays["index"]) and not arrays["inliers"].any()
    assert "matrix" not in arrays


@pytest.fixture
def photographs(folder):
    """The start of a command that matches left.png, which overlaps right.png but not other.png."""
    astronaut = skimage.data.astronaut()[::3, ::3]
    coffee = skimage.data.coffee()[::3, ::3]
    for name, image in (("left", astronaut[:, :130]), ("right", astronaut[:, -130:]), ("other", coffee)):
        write_image(folder / f"{name}.png", torch.from_numpy(image).permute(2, 0, 1))
    return "match --ckpt tiny --image-size 160 --no-rectify --save npz left.png"


def test_unrelated_images_get_no_geometry(run, photographs, capsys):
    assert run(f"{photographs} other.png --grid 10 --match-threshold 0 --geometry fundamental") == 0
    assert "no fundamental geometry: the images do not seem to overlap" in capsys.readouterr().out
    assert "matrix" not in np.load("out/left_other_matches.npz")


def test_unrelated_images_get_no_panorama(run, photographs, capsys):
    assert run(f"{photographs} other.png --stitch") == 2
    assert "left.png and other.png: the images do not seem to overlap" in capsys.readouterr().err


def test_a_few_points_of_overlapping_images_get_a_geometry(run, photographs):
    points = "68,34;82,50;60,115;100,120;120,60;90,150"
    assert run(f"{photographs} right.png --points {points} --geometry homography") == 0
    assert "matrix" in np.load("out/left_right_matches.npz")


def test_a_warp_is_written_and_drawn(run):
    assert run("match a.png b.png --grid 2 --warp --warp-grid 3 --no-rectify") == 0
    arrays = np.load("out/a_b_warp.npz")
    assert arrays["positions"].shape == arrays["flow"].shape == (3, 3, 2)
    np.testing.assert_allclose(arrays["start"] + arrays["flow"], arrays["positions"], atol=1e-4)
    np.testing.assert_allclose(arrays["start"][0, 0], [64 / 6, 64 / 6], rtol=1e-6)
    height, width = read_image("out/a_b_warp.png").shape[1:]
    assert width > 3 * 360 and height > 360


def test_an_image_of_one_colour_is_printed_and_no_mistake(run, capsys):
    assert run("match grey.png a.png --points 5,6 --geometry homography --warp --warp-grid 2") == 0
    output = capsys.readouterr().out
    assert "0 matches of grey.png in a.png" in output and "(5, 6): not found\n" in output
    assert output.count("is of one colour: there is nothing in it to match") == 1
    assert len(np.load("out/grey_a_matches.npz")["points_a"]) == 0
    assert not np.load("out/grey_a_warp.npz")["certainty"].any()


def test_a_list_goes_on_after_a_broken_pair_and_says_so(folder, run, capsys):
    lines = ["../a.png ../b.png  # near", "", "../a.png ../nowhere.png", "../text.png ../a.png", "../a.png"]
    (folder / "lists").mkdir()
    (folder / "frames/3.png").replace(folder / "b.png")  # images of one size need no search over scales
    (folder / "lists" / "pairs.txt").write_text("\n".join([*lines, "../b.png ../a.png", "../a.png ../b.png"]))
    assert run("match --pairs lists/pairs.txt --grid 3 --save npz --no-rectify") == 2
    captured = capsys.readouterr()
    errors = captured.err.strip().splitlines()
    assert [error.split(": ")[1] for error in errors] == [f"lists/pairs.txt, line {n}" for n in (3, 4, 5)]
    assert "nowhere.png: no such file" in errors[0] and "text.png: cannot be read" in errors[1]
    assert "expected two images, A B, got 1" in errors[2] and "3 of 6 pairs matched" in captured.out
    written = sorted(path.name for path in (folder / "out").iterdir())
    assert written == ["a_b_2_matches.npz", "a_b_matches.npz", "b_a_matches.npz"]
    assert run("match --pairs pairs.txt --grid 2 --save npz --no-rectify") == 0


@pytest.mark.parametrize(
    ("line", "names"),
    [
        ("pics\\a.png pics\\b.png\r", ["pics/a.png", "pics/b.png"]),
        ("shot#1.png shot#2.png # near", ["shot#1.png", "shot#2.png"]),
        ('"#1.png" "my pics\\b.png"', ["#1.png", "my pics/b.png"]),
        ("my a.png\tmy b.png", ["my a.png", "my b.png"]),
        ('"my a.png"\tb.png\t# near', ["my a.png", "b.png"]),
        ("my\\ a.png pics/'my b.png'", ["my a.png", "pics/my b.png"]),
        ("it's.png bob's.png", ["it's.png", "bob's.png"]),
        ("my a.png;my b.png # near", ["my a.png", "my b.png"]),
        ('"a.png", "b.png"', ["a.png", "b.png"]),
        ("a,1.png b.png", ["a,1.png", "b.png"]),
        ("odd\\name.png b.png", ["odd\\name.png", "b.png"]),
    ],
)
def test_names_of_a_list_are_what_stands_there(tmp_path, line, names):
    (tmp_path / "odd\\name.png").touch()
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        (tmp_path / "pairs.txt").write_bytes(f"{line}\n".encode(encoding))
        [pair] = read_pairs(tmp_path / "pairs.txt")
        assert pair.paths() == [tmp_path / name for name in names]


def test_results_of_a_list_have_names_of_their_own(tmp_path):
    (tmp_path / "pairs.txt").write_text("# nothing\nx/a.png b.png\ny/a.jpg b.png  # two\na_b_2.png")
    lines = read_pairs(tmp_path / "pairs.txt")
    assert [line.number for line in lines] == [2, 3, 4] and stems(lines) == ["a_b", "a_b_2", "a_b_2_2"]
    (tmp_path / "pairs.txt").write_bytes("a.png b.png\nbüro.png b.png".encode("cp1252"))
    with pytest.raises(ValueError, match="pairs.txt, line 2: expected text in UTF-8"):
        read_pairs(tmp_path / "pairs.txt")
