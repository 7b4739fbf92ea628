"""Many points: passes that fit into the free memory, an estimate of the time, or a quick refusal."""

from itertools import count

import pytest
import torch

import retracker
from retracker import memory
from retracker.media.sources import open_frames
from retracker.tracking import passes
from retracker.tracking.keyframes import group_by_name
from retracker.tracking.queries import parse_queries

GRID = retracker.Grid(5)


@pytest.fixture
def free(monkeypatch):
    """Sets how many bytes are free, on a computer for which a few points are many."""
    monkeypatch.setattr(passes, "MANY_POINTS", 10)
    monkeypatch.setattr(passes, "TRIAL_POINTS", 8)
    return lambda size: monkeypatch.setattr(passes, "free_memory", lambda _: size)


def plan(model, video, queries, names=None, chunk=None, *, backward=False):
    keyframes, _ = group_by_name(parse_queries(queries, (64, 64)), names)
    tracker = retracker.OnlineTracker(model)
    return passes.plan_passes(tracker, open_frames(video), keyframes, chunk, backward=backward, apart=False)


@pytest.mark.parametrize(
    "call",
    [
        lambda model, video: retracker.track(model, video, retracker.Grid(10**6)),
        lambda model, video: retracker.track(model, video, retracker.Grid(10**200)),
        lambda model, video: retracker.match(model, video[0], video[1], grid=10**6),
        lambda model, video: retracker.CoTrackerPredictor(model)(video[None], grid_size=10**6),
    ],
)
def test_a_grid_that_cannot_fit_is_refused_before_it_is_made(model, sample, call):
    with pytest.raises(ValueError, match=r"000 points.* need about .* GB of memory, but .* use at most"):
        call(model, sample.video)


def test_the_length_of_the_video_counts(model, sample):
    endless = sample.video[:1].expand(10**9, -1, -1, -1)
    with pytest.raises(ValueError, match=r"4,096 points in 1,000,000,000 frames .* or fewer frames"):
        retracker.track(model, endless, retracker.Dense(1))


def test_little_memory_means_more_passes_and_the_same_tracks(model, sample, free):
    video = sample.video[:2]
    whole = retracker.track(model, video, GRID)
    free(1)
    assert list(map(len, plan(model, video, GRID).chunks)) == [8, 8, 8, 1]
    assert torch.equal(retracker.track(model, video, GRID).tracks, whole.tracks)


def test_an_iterator_is_tracked_in_one_pass_or_refused(model, sample, free):
    free(10**10)
    assert len(retracker.track(model, iter(sample.video[:2]), GRID).tracks) == 2
    free(10**5)
    with pytest.raises(ValueError, match=r"25 points at once need .* a video that can be read again"):
        retracker.track(model, iter(sample.video), GRID)


def test_the_time_is_that_of_the_trial_scaled_to_all_points_and_frames(model, sample, free, monkeypatch):
    free(10**10)
    monkeypatch.setattr(passes, "perf_counter", count(step=100.0).__next__)
    # 100 s to encode a frame, and 100 s for 8 points: 2 * (100 + 25 * 12.5) s.
    with pytest.warns(UserWarning, match="tracking 25 points: about 14 min") as caught:
        retracker.track(model, sample.video[:2], GRID)
    assert caught[0].filename == __file__


@pytest.mark.parametrize("backward", [False, True])
@pytest.mark.parametrize("chunk", [None, 1])
def test_the_planned_steps_are_those_that_progress_counts(model, sample, chunk, backward):
    rows, names = [[2, 9, 9], [4, 9, 9], [5, 20, 20], [0, 30, 30]], ["a", "a", "b", "c"]
    steps = count()
    options = {"names": names, "points_per_chunk": chunk, "backward": backward}
    retracker.track(model, sample.video, rows, progress=steps.__next__, **options)
    assert plan(model, sample.video, rows, names, chunk, backward=backward).steps == next(steps)


@pytest.mark.parametrize(
    ("line", "folder", "limit", "key"),
    [
        ("0::/job/step", "job", "memory.max", "anon"),
        ("4:memory:/a", "memory", "memory.limit_in_bytes", "total_rss"),
    ],
)
def test_the_limit_of_a_container_or_a_job_counts(tmp_path, monkeypatch, line, folder, limit, key):
    (tmp_path / "own").write_text(f"{line}\n")
    (tmp_path / folder).mkdir()
    (tmp_path / folder / limit).write_text("5000\n")
    (tmp_path / folder / "memory.stat").write_text(f"file 3000\n{key} 1200\n")
    monkeypatch.setattr(memory, "CGROUPS", tmp_path)
    monkeypatch.setattr(memory, "OWN_CGROUPS", tmp_path / "own")
    assert memory.free_memory() == 3800
