"""What a notebook's user meets: short results, pictures in the page, torch.hub, and the example."""

import ast
import base64
import io
import json
import re
from dataclasses import replace
from pathlib import Path

import pytest
import torch
from PIL import Image

import retracker
from retracker.matching.matcher import Matches, Warp
from retracker.media.video import probe, read_video
from retracker.results import rendering

ROOT = Path(__file__).parents[1]
VIDEO = torch.zeros(5, 3, 48, 64, dtype=torch.uint8)


@pytest.fixture
def result():
    tracks = torch.tensor([[[10.0 + 3 * t, 20], [40, 30]] for t in range(5)])
    visible = torch.tensor([[True, t > 0] for t in range(5)])
    return retracker.TrackResult(
        tracks=tracks, visible=visible, confidence=visible.float(), size=(48, 64), fps=30.0
    )


@pytest.fixture
def matches():
    points = torch.rand(9, 2, generator=torch.Generator().manual_seed(0)) * 40
    return Matches(points_a=points, points_b=points + 2, confidence=torch.ones(9), index=torch.arange(9))


def played(shown, path):
    """Write the video of a page to a file."""
    [encoded] = re.findall(r'<video src="data:video/mp4;base64,([^"]+)"', shown._repr_html_())
    path.write_bytes(base64.b64decode(encoded))
    return path


def run_notebook(path):
    """Run the cells in this process. Returns their variables, and the last value of each by its id."""
    variables, values = {}, {}
    for cell in json.loads(path.read_text(encoding="utf-8"))["cells"]:
        if cell["cell_type"] == "code":
            module = ast.parse("".join(cell["source"]))
            last = ast.unparse(module.body.pop()) if isinstance(module.body[-1], ast.Expr) else "None"
            exec(compile(module, cell["id"], "exec"), variables)
            values[cell["id"]] = eval(last, variables)
    return variables, values


def test_the_example_goes_from_a_video_to_a_detector_and_g(tmp_path, monkeypatch, from_hub):
    from_hub("timm/resnet18.a1_in1k")
    monkeypatch.chdir(tmp_path)
    variables, values = run_notebook(ROOT / "examples/throw.ipynb")
    assert values["g"].value == pytest.approx(-9.81, rel=0.01)
    found, mirrored = variables["found"], (variables["result"].tracks[:, 0] - torch.tensor([320, 0])).abs()
    assert found.visible.all()
    assert (found.tracks[:, 0] - mirrored).norm(dim=-1).max() < 6  # half the ball's radius
    assert all(values[cell]._repr_png_() for cell in ("fit", "trajectory", "matches"))
    assert probe(played(values["draw"], tmp_path / "drawn.mp4")).num_frames == 24


def test_results_print_one_line(result, matches):
    motion = retracker.measure(result, angles=[(0, 1)])
    warp = Warp(positions=torch.zeros(1, 2, 2), certainty=torch.eye(1, 2), size_a=(48, 64), size_b=(9, 9))
    geometry = retracker.verify(matches.points_a, matches.points_b, "homography")
    assert list(map(repr, (result, motion, motion.angles[0], matches, warp, geometry))) == [
        "<TrackResult: 2 points in 5 frames of 64 x 48 px at 30 fps, 90% visible>",
        "<Measurement: 2 points in 5 frames, in px and s, angle 0-1>",
        "<Angle 0-1 in 5 frames>",
        "<Matches: 9 pairs of points, median confidence 1.00>",
        "<Warp: 2 x 1 tiles of an image of 64 x 48 px, 50% matched>",
        "<Geometry: 9 inliers of 9 matches (homography, magsac, 3 px)>",
    ]


def test_empty_results_print_too(result, matches):
    assert "in 0 frames" in repr(result.map(lambda x: x[:0]))
    assert repr(matches[matches.confidence < 0]) == "<Matches: 0 pairs of points>"


def test_a_single_match_prints_too(matches):
    first = {name: values[0] for name, values in vars(matches).items()}
    vars(matches).update(first)  # matches[0], which the tests' checks of shapes would refuse
    assert repr(matches) == "<Matches: 1 pair of points, median confidence 1.00>"


def test_the_video_in_the_page_is_that_of_the_file(result, tmp_path):
    assert result.draw(VIDEO, tmp_path / "file.mp4") is None
    in_page = played(result.draw(VIDEO), tmp_path / "page.mp4")
    assert torch.equal(read_video(in_page)[0], read_video(tmp_path / "file.mp4")[0])


def test_a_long_and_large_video_does_not_swell_the_notebook(result, tmp_path, monkeypatch):
    monkeypatch.setattr(rendering, "INLINE_FRAMES", 2)
    with pytest.warns(UserWarning, match="the first 2 of 5 frames"):
        shown = retracker.measure(replace(result, size=(300, 1440))).draw(VIDEO.new_zeros(5, 3, 300, 1440))
    assert read_video(played(shown, tmp_path / "page.mp4"))[0].shape == (2, 3, 150, 720)


def test_the_picture_of_matches_in_the_page_is_that_of_the_file(matches, tmp_path):
    geometry = retracker.verify(matches.points_a, matches.points_b, "homography")
    matches.draw(VIDEO[0], VIDEO[1], tmp_path / "matches.png", geometry)
    verified, plain = (matches.draw(VIDEO[0], VIDEO[1], geometry=given) for given in (geometry, None))
    assert verified._repr_png_() == (tmp_path / "matches.png").read_bytes() != plain._repr_png_()


def test_a_warp_shows_three_panels():
    warp = Warp(positions=torch.ones(2, 2, 2), certainty=torch.ones(2, 2), size_a=(48, 64), size_b=(48, 64))
    assert Image.open(io.BytesIO(warp.draw(VIDEO[0], VIDEO[1])._repr_png_())).width // 480 == 3


def test_the_hub_offers_the_network_and_both_predictors():
    names = ("tracker", "retracker_offline", "retracker_online")
    network, offline, online = (torch.hub.load(str(ROOT), name, source="local") for name in names)
    assert type(offline) is retracker.CoTrackerPredictor and type(network) is type(offline.model)
    assert type(online) is retracker.CoTrackerOnlinePredictor
