"""tools/transfer.py: forward and back, and pairs with known truth."""

import json

import numpy as np
import pytest
import torch
import transfer
from benchmarking import tracked

from retracker.benchmarks.baselines import stay
from retracker.media.video import write_video

POINTS = torch.tensor([[10.0, 20.0], [30.0, 5.0], [60.0, 40.0]])
VIDEO = torch.zeros(9, 3, 48, 64, dtype=torch.uint8)


def drift(step, lost=()):
    """A tracker that moves every point by ``step`` px a frame, and hides those that are ``lost``."""

    def track(video, queries):
        answer = tracked(queries[:, 1:] + torch.arange(len(video))[:, None, None] * torch.tensor(step))
        answer.visible[-1, list(lost)] = False
        return answer

    return track


@pytest.fixture(scope="module")
def clip(tmp_path_factory):
    path, random = tmp_path_factory.mktemp("clip") / "clip.mp4", torch.Generator().manual_seed(0)
    write_video(path, torch.randint(255, (3, 48, 64), generator=random).byte().expand(7, -1, -1, -1), fps=10)
    return path


def test_what_drifts_both_ways_ends_twice_as_far_away():
    found = transfer.cycle(drift([1.0, 0.5], lost=[1]), VIDEO[:4], POINTS)
    torch.testing.assert_close(found.error[0], torch.tensor([6.0, 3.0]).norm())
    # The second is hidden, the third would leave the frame forward (63 px) and is still inside.
    assert found.kept.tolist() == [True, False, True]
    scores = found.scores()
    assert round(scores["survived %"], 1) == 66.7 and round(scores["moved px"], 2) == 3.35
    found = transfer.cycle(drift([1.0, 0.0]), VIDEO, POINTS)
    assert found.kept.tolist() == [True, True, False] and found.scores()["survived %"] == 0  # 16 px away
    assert transfer.cycle(stay, VIDEO, POINTS).scores()["survived %"] == 100


def test_the_drift_of_static_points_counts_even_if_they_return():
    answers = iter([drift([0.5, 0.0]), drift([-0.5, 0.0])])
    found = transfer.cycle(lambda *asked: next(answers)(*asked), VIDEO[:4], POINTS)
    expected = found.scores() | {"still points": 2, "still off px": 1.5, "still <1 px %": 0}
    assert found.error.max() < 1e-5
    assert transfer.scores_of(found, POINTS[:, 0] < 50) == pytest.approx(expected, nan_ok=True)


@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        (["CLIP", "--still", "60,44,61,45", "--frames", "2"], "clip.mp4: --still: no point of the grid lies"),
        (["--still", "0,0,9,9"], "--still: of clips, and none is given"),
        (["CLIP", "--image-size", "-4"], "--image-size: expected a positive number, got -4"),
        (["CLIP@6", "--frames", "4"], "ends before frame 10"),
        (["--still", "5,0,4,9"], "--still"),
    ],
)
def test_invalid_settings_are_refused_before_tracking(clip, small_ckpt, tmp_path, capsys, words, sentence):
    command = [*(word.replace("CLIP", str(clip)) for word in words), "--ckpt", str(small_ckpt)]
    try:
        assert transfer.main([*command, "--out", str(tmp_path / "out")]) == 2
    except SystemExit as ended:
        assert ended.code == 2
    assert sentence in capsys.readouterr().err and not (tmp_path / "out").exists()


def test_ground_truth_of_pairs_is_read_in_raster_pixels(tmp_path):
    points = torch.tensor([[0.5, 0.5], [1.5, 0.5], [0.5, 1.5], [1.5, 1.5]])
    where, known = transfer.by_disparity(points, np.array([[2.0, np.inf], [0.0, 1.5]]))
    assert known.tolist() == [True, False, False, True]
    assert where[0].tolist() == [-1.5, 0.5] and where[3].tolist() == [0.0, 1.5]
    path = tmp_path / "H.xml"
    path.write_text("<H><rows>3</rows><data> 2 0 0\n 0 2 0 0 0 1</data></H>")  # counts from pixel centres
    where, _ = transfer.by_homography(torch.tensor([[0.5, 0.5], [3.5, 1.5]]), transfer.opencv_matrix(path))
    assert where.tolist() == [[0.5, 0.5], [6.5, 2.5]]


def test_a_perfect_answer_of_a_pair_is_100_and_truth_outside_the_second_image_does_not_count():
    image = torch.zeros(3, 50, 100, dtype=torch.uint8)

    def truth(points):
        return points + torch.tensor([30.0, 0.0]), torch.ones(len(points), dtype=torch.bool)

    scores = transfer.measure_pair(image, image, truth, drift([30.0, 0.0]), 10)
    assert scores["delta_avg"] == 100 and scores["points"] == 70
    worse = transfer.measure_pair(image, image, truth, drift([29.0, 0.0]), 10)
    assert worse["<2 px %"] == 0  # 2.56 px of the raster


def test_the_command_writes_tables_and_pictures(clip, small_ckpt, tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(transfer, "WIDTH", 200)  # so that no heading is wrapped
    options = f"--frames 2 --grid 3 --still 0,0,20,21 --still 25,4,40,30 --ckpt {small_ckpt}".split()
    assert transfer.main([f"{clip}@1", *options, "--out", str(tmp_path / "out")]) == 0
    report = json.loads((tmp_path / "out" / "results.json").read_text(), parse_constant=pytest.fail)
    assert set(report["clips"]["clip from 1"]) == {"stay", "lucas_kanade", "ReTracker"}
    assert report["clips"]["clip from 1"]["stay"]["still points"] == 3
    assert report["pairs"]["motorcycle"]["stay"]["delta_avg"] < 30
    assert (tmp_path / "out" / "clip_from_1.png").exists()
    printed = capsys.readouterr().out
    assert all(word in printed for word in ("survived %", "cycle error px", "half within px", "ReTracker"))
