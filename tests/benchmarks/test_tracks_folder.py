"""Users' own labelled videos: right, wrong, sure and corrections, in cases worked by hand."""

import math
from contextlib import nullcontext

import numpy as np
import pytest
import torch
from benchmarking import method, open_benchmark, score, tracked
from skimage import data

from retracker.__main__ import main
from retracker.benchmarks.baselines import stay
from retracker.benchmarks.corrections import from_several_clicks, regular_keyframes
from retracker.benchmarks.failures import longest_failures
from retracker.benchmarks.watched import worst_stretch
from retracker.media.image import write_image
from retracker.types import FrameTracks, Tracks

PHOTO = torch.from_numpy(data.gravel()).expand(3, -1, -1)


def write_clip(folder, name, speed=3.0, num_frames=11, **arrays):
    """One point on a photograph that moves to the right, with a tolerance of 4 pixels."""
    (folder / name).mkdir(parents=True)
    for t in range(num_frames):
        left = 300 - round(speed * t)
        write_image(folder / name / f"{t}.png", PHOTO[:, 80:144, left : left + 96])
    tracks = np.array([[[20.0 + speed * t, 30.0]] for t in range(num_frames)])
    labels = {"tracks": tracks, "visible": np.ones((num_frames, 1), bool), "tolerance": 4.0} | arrays
    np.savez(folder / f"{name}.npz", **{key: value for key, value in labels.items() if value is not None})
    return folder


class Resting:
    """An online tracker whose points never move."""

    def __call__(self, video, queries):
        return stay(video, queries)

    def online(self):
        self.points, self.count = {}, 0
        return nullcontext(self)

    def add_queries(self, xy):
        ids = torch.arange(self.count, self.count + len(xy))
        self.points |= dict(zip(ids.tolist(), xy, strict=True))
        self.count += len(xy)
        return ids

    def remove_queries(self, ids):
        for key in ids.tolist():
            del self.points[key]

    def step(self, _):
        ones, xy = torch.ones(len(self.points)), torch.stack(list(self.points.values()))
        return FrameTracks(
            tracks=xy, visible=ones.bool(), confidence=ones, ids=torch.tensor(list(self.points))
        )


def test_a_resting_point_is_right_then_doubtful_then_wrong(tmp_path):
    scores = score(open_benchmark("tracks_folder", write_clip(tmp_path, "a")), method=Resting())
    # It is 3, 6, 9 ... 30 pixels away.
    assert [scores[name] for name in ("right", "wrong", "sure")] == pytest.approx([0.1, 0.8, 0.8])


@pytest.mark.parametrize(("is_labelled", "expected"), [(True, 1.0), (False, math.nan)])
def test_a_point_returns_if_it_was_labelled_as_hidden(tmp_path, is_labelled, expected):
    visible = np.arange(11)[:, None] != 5
    root = write_clip(tmp_path, "a", speed=0.0, visible=visible, labelled=visible | is_labelled)
    scores = score(open_benchmark("tracks_folder", root), method=Resting())
    assert scores["average_jaccard_redetection"] == pytest.approx(expected, nan_ok=True)


@pytest.mark.parametrize(("every", "delta"), [(1, 7 / 50), (2, 3 / 25), (5, math.nan)])
def test_dense_labels_get_the_metrics_of_tapvid(tmp_path, every, delta):
    """At 256 x 256 it is 3.7, 7.5, 11.2, 14.9 ... pixels away, and so within 3, 2, 1 and 1 thresholds."""
    labelled = np.arange(11)[:, None] % every == 0
    root = write_clip(tmp_path, "a", speed=1.4, labelled=labelled)
    scores = score(open_benchmark("tracks_folder", root), method=stay)
    assert scores["average_pts_within_thresh"] == pytest.approx(delta, nan_ok=True)
    assert (scores["occlusion_accuracy"] == 1) == (scores["average_jaccard"] > 0) == (every < 5)


def test_a_point_is_corrected_after_three_misses(tmp_path):
    scores = score(open_benchmark("tracks_folder", write_clip(tmp_path, "a")), method=Resting())
    assert scores["corrections"] == pytest.approx(0.2)  # it misses frames 2 to 4, and 7 to 9


def test_a_tracker_of_whole_videos_is_not_corrected(tmp_path):
    scores = score(open_benchmark("tracks_folder", write_clip(tmp_path, "a")), method=stay)
    assert scores["right"] == pytest.approx(0.1) and math.isnan(scores["corrections"])


@pytest.mark.parametrize("name", ["lucas_kanade", "lucas_kanade_plain", "retracker"])
def test_real_trackers_follow_a_photograph_without_corrections(tmp_path, name):
    benchmark = open_benchmark("tracks_folder", write_clip(tmp_path, "a", num_frames=5))
    scores = score(benchmark, method=method("tracker", name))
    assert (scores["right"], scores["corrections"]) == (1, 0)


@pytest.mark.parametrize("tracker", [Resting(), stay])
def test_a_tracker_that_cannot_join_keyframes_starts_anew_at_each(tmp_path, tracker):
    benchmark = open_benchmark("tracks_folder", write_clip(tmp_path, "a"), "benchmark.keyframe_every=4")
    scores = score(benchmark, method=tracker)
    # Frames 0, 4 and 8 are given, and do not count. In the others it is 3, 6, 9, 3, 6, 9, 3, 6 pixels away.
    assert (scores["right"], scores["wrong"]) == (3 / 8, 2 / 8)


def test_retracker_is_given_all_keyframes(tmp_path):
    """The photograph stands still, so only the later keyframe can bend the track before it."""
    tracks = np.array([[[20.0, 30.0]], [[20.0, 30.0]], [[20.0, 30.0]], [[20.0, 32.0]], [[20.0, 32.0]]])
    write_clip(tmp_path, "a", speed=0.0, num_frames=5, tracks=tracks)
    item = (benchmark := open_benchmark("tracks_folder", tmp_path, "benchmark.keyframe_every=4")).read(0)
    assert benchmark.run_method(method("tracker", "retracker"), item).tracks[3, 0, 1] > 31


def test_a_keyframe_waits_for_the_next_label():
    visible = torch.tensor([0, 1, 1, 1, 0, 0, 1, 1, 1, 1], dtype=torch.bool)[:, None]
    assert regular_keyframes(visible, 3).nonzero()[:, 0].tolist() == [1, 6, 9]


def test_clicks_are_spread_over_the_first_half_of_each_points_labels():
    visible = torch.tensor([[0, 1, 1, 0, 1, 1, 1, 1, 1, 1], [0, 0, 0, 0, 0, 0, 0, 0, 1, 0]]).bool().T
    assert from_several_clicks(visible, 4).int().argmax(0).tolist() == [1, 2, 4, 5, 8, 8, 8, 8]


def test_each_of_several_clicks_is_scored_from_its_own_frame(tmp_path):
    benchmark = open_benchmark("tracks_folder", write_clip(tmp_path, "a"), "benchmark.clicks=2")
    scores = score(benchmark, method=Resting())
    # Frames 0 and 2 are clicked, and 10 and 8 follow. After each click one is right and one is doubtful.
    assert (scores["right"], scores["wrong"]) == pytest.approx((2 / 18, 14 / 18))


def test_several_clicks_keep_their_points_label_and_number(tmp_path):
    tracks = np.tile([[10.0, 30.0], [np.nan, np.nan], [50.0, 30.0]], (11, 1, 1))
    write_clip(tmp_path, "a", tracks=tracks, visible=np.ones((11, 3), bool))
    item = open_benchmark("tracks_folder", tmp_path, "benchmark.clicks=2").read(0)
    assert (item.ids, item.queries.xy[:, 0].tolist()) == ((0, 0, 2, 2), [10, 10, 50, 50])


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        *(([f"clicks={value}"], "whole number of 1 or more") for value in (0, 1.0, "true")),
        (["clicks=2", "keyframe_every=4"], "cannot be combined"),
    ],
)
def test_wrong_clicks_are_refused(tmp_path, overrides, message):
    with pytest.raises(ValueError, match=message):
        open_benchmark("tracks_folder", write_clip(tmp_path, "a"), *(f"benchmark.{x}" for x in overrides))


def test_frames_without_a_label_do_not_count(tmp_path):
    tracks = np.full((11, 1, 2), np.nan)
    tracks[[4, 5, 9], 0] = [[32, 30], [35, 30], [47, 30]]
    scores = score(open_benchmark("tracks_folder", write_clip(tmp_path, "a", tracks=tracks)), method=stay)
    assert (scores["right"], scores["wrong"]) == (0.5, 0.5)


def test_each_kind_counts_alike(tmp_path):
    for name, speed in (("still/a", 0.0), ("still/b", 0.0), ("fast/c", 9.0)):
        write_clip(tmp_path, name, speed, num_frames=3)
    benchmark = open_benchmark("tracks_folder", tmp_path)
    assert benchmark.summarise([score(benchmark, i, stay) for i in range(3)])["right"] == 0.5


@pytest.mark.parametrize(
    ("overrides", "tolerance"), [((), math.sqrt(64 * 96) / 32), (("benchmark.tolerance=7",), 7)]
)
def test_the_tolerance_of_a_clip_that_has_none(tmp_path, overrides, tolerance):
    write_clip(tmp_path, "a", num_frames=2, tolerance=None)
    assert open_benchmark("tracks_folder", tmp_path, *overrides).read(0).tolerance == pytest.approx(tolerance)


@pytest.mark.parametrize(
    ("arrays", "message"),
    [
        ({"tolerance": [1, 2]}, "one number of pixels"),
        ({"visible": np.zeros((2, 1))}, "no point is labelled"),
    ],
)
def test_labels_that_cannot_be_scored_are_named(tmp_path, arrays, message):
    with pytest.raises(ValueError, match=f"a.npz.*{message}"):
        open_benchmark("tracks_folder", write_clip(tmp_path, "a", num_frames=2, **arrays)).read(0)


def test_edited_labels_make_another_evaluation(tmp_path):
    before = open_benchmark("tracks_folder", write_clip(tmp_path, "a", num_frames=2)).protocol
    np.savez(tmp_path / "a.npz", tracks=np.zeros((2, 1, 2)), visible=np.ones((2, 1)))
    assert open_benchmark("tracks_folder", tmp_path).protocol != before


def test_the_worst_stretch_shows_where_a_track_goes_wrong(tmp_path, monkeypatch):
    monkeypatch.setattr("retracker.benchmarks.watched.STRETCH", 4)
    benchmark = open_benchmark("tracks_folder", write_clip(tmp_path, "a"))
    item = benchmark.read(0)
    answer = tracked(item.tracks + 20 * (torch.arange(11) >= 5)[:, None, None])
    assert worst_stretch(item, answer) == range(4, 8)
    assert benchmark.picture(item, answer, tmp_path / "01_a").name == "01_a_frames_4-7.mp4"


def test_failures_run_across_frames_without_a_label_and_the_longest_comes_first():
    labelled = torch.tensor([1, 1, 1, 1, 0, 1, 1], dtype=torch.bool)[:, None]
    missed = torch.tensor([0, 1, 0, 1, 0, 1, 0], dtype=torch.bool)[:, None]
    assert [failure.shown() for failure in longest_failures(missed, labelled, [0])] == [[2, 3, 5], [0, 1]]


def test_a_failure_that_several_clicks_share_is_shown_once():
    missed = torch.arange(6)[:, None] >= torch.tensor([3, 2, 5])
    failures = longest_failures(missed, torch.ones_like(missed), ids=[7, 7, 8])
    assert [failure.point for failure in failures] == [1, 2]


def test_the_command_lists_each_video_and_draws_the_failures_of_the_worst(tmp_path):
    write_clip(tmp_path / "videos", "slow", speed=0.0, num_frames=3)
    write_clip(tmp_path / "videos", "fast", speed=3.0, num_frames=3)
    words = [f"data_root={tmp_path / 'videos'}", f"paths.output_dir={tmp_path / 'out'}", "tracker=stay"]
    assert main(["eval", "benchmark=tracks_folder", *words]) == 0
    table = (tmp_path / "out/table.md").read_text()
    assert table.index("| *fast* |") < table.index("| stay | 50.0 |") < table.index("| *slow* |")
    assert [path.name for path in (tmp_path / "out/worst").glob("*.png")] == ["01_fast_failures.png"]


def test_the_truth_of_rendered_clips_is_right_everywhere():
    benchmark = open_benchmark("arena_val", "nowhere", "quick=true", "benchmark.kinds=[balls]")
    item = benchmark.read(0)
    scores = benchmark.score(item, tracked(item.tracks, item.visible))
    assert (scores["right"], scores["wrong"]) == (1, 0)


def lost_in_frame_7(video, queries):
    """Follows the point of ``write_clip``, but knows that it loses it for good in frame 7 if given before."""
    time = torch.arange(len(video))[:, None]
    tracks = queries[:, 1:] + (time - queries[:, 0])[..., None] * torch.tensor([3.0, 0.0])
    visible = (time < 7) | (queries[:, 0] >= 7)
    return Tracks(tracks=tracks, visible=visible, confidence=torch.where(visible, 0.95, 0.1))


def test_the_reviewer_corrects_where_the_list_says(tmp_path):
    benchmark = open_benchmark("tracks_folder", write_clip(tmp_path, "a"), "benchmark.review=true")
    scores = score(benchmark, method=lost_in_frame_7)
    # The list leads to frame 8 and then 7. Even keyframes must be in every frame to hit frame 7: 1 to 10.
    assert (scores["right"], scores["right_listed"]) == pytest.approx((0.6, 0))
    assert (scores["corrections_by_list"], scores["corrections_evenly"]) == (2, 10)


def test_after_the_list_the_reviewer_halves_the_longest_gap(tmp_path):
    benchmark = open_benchmark(
        "tracks_folder", write_clip(tmp_path, "a", num_frames=3), "benchmark.review=true"
    )
    scores = score(benchmark, method=Resting())  # it is confident, and 6 pixels off in the last frame
    assert scores["corrections_by_list"] == 1
