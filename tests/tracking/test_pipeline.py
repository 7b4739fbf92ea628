"""The pipeline as a whole: stages can be switched off, and hidden points have a reason."""

import pytest
import torch
from skimage import data

from retracker import OnlineTracker, Reason, load, track
from retracker.backends.slots import balanced_group_size
from retracker.cpu.accelerate import can_accelerate

COFFEE, ASTRONAUT = (torch.from_numpy(x).permute(2, 0, 1) for x in (data.coffee(), data.astronaut()))
# The camera pans, so that points leave on the left; on their way some pass behind a wall.
VIDEO = torch.stack([COFFEE[:, 120:248, 150 + 7 * t : 310 + 7 * t] for t in range(8)])
VIDEO[..., 60:95] = 128
POINTS = torch.cartesian_prod(torch.linspace(10, 150, 8), torch.linspace(15, 115, 4))
QUERIES = torch.nn.functional.pad(POINTS, (1, 0))


@pytest.fixture(scope="module")
def tiny():
    return load("tiny")


@pytest.fixture(scope="module")
def whole(tiny):
    return track(tiny, VIDEO, QUERIES, image_size=144)


def run(net, **options):
    return track(net, VIDEO, QUERIES, image_size=144, **options)


@pytest.mark.parametrize(
    "switch",
    ["motion.enabled", "redetection.enabled", "patches.enabled", "patches.follow", "verifier.enabled"],
)
def test_switching_a_stage_off_changes_the_tracks(tiny, whole, switch):
    assert not torch.equal(run(tiny, config={switch: False}).tracks, whole.tracks)


def test_an_override_leaves_the_model_as_it_is(tiny, whole):
    run(tiny, config={"redetection.enabled": False, "visibility.threshold": 0.9})
    assert torch.equal(run(tiny).tracks, whole.tracks)


def test_the_verifier_switched_off_is_no_verifier(tiny):
    without = load("tiny")
    without.verifier = None
    assert torch.equal(run(tiny, config={"verifier.enabled": False}).confidence, run(without).confidence)


def test_exactly_the_hidden_points_have_a_reason(whole):
    assert torch.equal(whole.reason == Reason.VISIBLE, whole.visible)


def test_points_that_have_left_the_frame_are_outside(tiny):
    result = run(tiny, config={"redetection.enabled": False})  # else some are being tried inside the frame
    assert (result.reason[-1, POINTS[:, 0] < 20] == Reason.OUTSIDE).all()


def test_a_point_that_is_not_taken_for_occluded_is_lost(tiny, whole):
    lost = run(tiny, config={"visibility.occluded_probability": 1.0}).reason
    assert torch.equal(lost, whole.reason.masked_fill(whole.reason == Reason.OCCLUDED, Reason.LOST))


def test_what_only_the_verifier_hides_is_vetoed(tiny):
    strict = load("tiny")
    strict.verifier.head[-1].bias[1] = -1000.0
    no_spots = {"spots.enabled": False}  # it does not veto a spot that only the spotter follows
    found = run(tiny, config=no_spots | {"verifier.enabled": False}).visible
    assert torch.equal(run(strict, config=no_spots).reason[1:] == Reason.VETOED, found[1:])


def test_a_point_is_not_tracked_before_its_query(tiny):
    reasons = track(tiny, VIDEO[:3], [[2, 30.0, 30.0]], image_size=96).reason
    assert reasons[:, 0].tolist() == [Reason.NOT_TRACKED, Reason.NOT_TRACKED, Reason.VISIBLE]


def test_what_only_a_cut_hides_is_marked_so(tiny):
    video = torch.cat([VIDEO[:2], ASTRONAUT[None, :, :128, :160].expand(2, -1, -1, -1)])
    trusting = {"visibility.threshold": 0.0}
    with_cuts = track(tiny, video, QUERIES, image_size=96, config=trusting)
    without = track(tiny, video, QUERIES, image_size=96, config=trusting | {"cuts.enabled": False})
    assert without.visible.all()
    assert (with_cuts.reason[2:] == Reason.CUT).all()


def test_a_snapshot_keeps_the_overrides(tiny):
    tracker = OnlineTracker(tiny, config={"patches.rounds": 1})
    other = OnlineTracker(tiny)
    other.restore(tracker.snapshot())
    assert other.config.patches.rounds == 1


def test_a_reset_goes_back_from_a_snapshots_settings_to_the_trackers_own(tiny):
    tracker = OnlineTracker(tiny)
    tracker.restore(OnlineTracker(tiny, config={"patches.rounds": 1}).snapshot())
    tracker.reset()
    assert tracker.config == tiny.tracking


def test_patches_can_be_switched_off_in_a_stream(tiny):
    tracker = OnlineTracker(tiny, image_size=96)
    tracker.add_queries(POINTS[5:6])
    tracker.step(VIDEO[0])
    tracker.subpixel = False
    assert tracker.step(VIDEO[0]).tracks.tolist() == [pytest.approx(POINTS[5].tolist(), abs=1)]


def test_a_snapshot_of_version_5_goes_on_with_the_models_settings_and_all_its_slots(tiny):
    tracker = OnlineTracker(tiny, image_size=96, group_size=16)
    tracker.add_queries(POINTS[:16])
    tracker.step(VIDEO[0])
    tracker.remove_queries(range(3, 16))  # version 5 held tensors for free slots, too
    older = tracker.snapshot() | {"version": 5}
    del older["config"]
    other = OnlineTracker(tiny, config={"patches.follow": False})
    other.restore(older)
    assert torch.equal(other.step(VIDEO[1]).tracks, tracker.step(VIDEO[1]).tracks)


@pytest.mark.parametrize("name", ["tiny", "tiny-v3"])
def test_a_track_is_the_same_to_the_bit_while_others_come_and_go(name):
    alone, crowd = (OnlineTracker(load(name), image_size=96) for _ in range(2))
    others = 120 * torch.rand(100, 2, generator=torch.Generator().manual_seed(0))
    alone.add_queries(POINTS[::4])
    crowd.add_queries(others[:5])
    ids = crowd.add_queries(POINTS[::4])
    for t, frame in enumerate(VIDEO):
        if t == 2:
            late = crowd.add_queries(others)
        if t == 5:
            crowd.remove_queries(late[20:])
        expected, actual = alone.step(frame), crowd.step(frame)
        for field in ("tracks", "visible", "confidence", "reason"):
            assert torch.equal(getattr(actual, field)[ids], getattr(expected, field)), (t, field)


@pytest.mark.parametrize(
    ("threads", "count", "size"), [(2, 100, 104), (2, 150, 80), (2, 500, 256), (1, 600, 200)]
)
def test_many_points_are_shared_evenly_among_the_cores(threads, count, size):
    torch.set_num_threads(threads)
    assert balanced_group_size(count) == size


def test_a_track_in_a_large_group_is_the_same_to_the_bit(tiny, whole):
    crowd = track(tiny, VIDEO[:4], QUERIES.repeat(7, 1), image_size=144)
    assert torch.equal(crowd.tracks[:, -32:], whole.tracks[:4])


def test_few_points_take_few_slots_with_the_cpu_backend(tiny):
    def state_bytes(count):
        tracker = OnlineTracker(tiny, image_size=64)
        tracker.add_queries(POINTS[:count])
        tracker.step(VIDEO[0])
        return tracker.state_bytes()

    assert state_bytes(32) == (4 if can_accelerate(tiny) else 1) * state_bytes(3)


def test_the_weights_own_threshold_reports_what_they_report(tiny, whole):
    assert torch.equal(run(tiny, visible_threshold=tiny.visible_threshold).visible, whole.visible)


def test_without_subpixel_the_network_runs_alone(tiny):
    assert not OnlineTracker(tiny, subpixel=False).config.turning.enabled
