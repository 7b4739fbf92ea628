"""DINOv2 runs only on its references: which frames, where its tokens go, and what stays true of tracks."""

import io
import logging
from copy import deepcopy
from itertools import islice

import cv2
import numpy as np
import pytest
import torch
from skimage import data
from small_net import small_dino_net, small_net
from stand_in_gpu import GPU, StandInGpu

import retracker
from retracker import OnlineTracker
from retracker.checkpoint import save_safetensors
from retracker.geometry.coords import tile_centres
from retracker.media.sources import open_frames
from retracker.models.backbones.dino import DinoBody
from retracker.stages.config import TrackingConfig
from retracker.stages.dino.settings import EVERY_FRAME
from retracker.stages.dino.step import between_dino_references, carry
from retracker.tracking import online
from retracker.tracking.carrying import TokenCarrier
from retracker.tracking.driver import Driver
from retracker.tracking.journal import Journal, RecordedTracker
from retracker.tracking.keyframes import Keyframes
from retracker.tracking.snapshot import with_checksum

pytestmark = pytest.mark.usefixtures("shallow")

SIZE = 64, 64
FOURTH = TrackingConfig().override({"dino.every": 4})


def pan(photo, num_frames):
    """What the frames show moves 2 pixels left and 1 up in each."""
    image = torch.from_numpy(cv2.resize(photo, (128, 96), interpolation=cv2.INTER_AREA)).permute(2, 0, 1)
    return torch.stack([image[:, t : t + SIZE[0], 2 * t : 2 * t + SIZE[1]] for t in range(num_frames)])


VIDEO = pan(data.astronaut(), 11)
POINTS = torch.tensor([[30.0, 30.0], [40.5, 20.25]])


@pytest.fixture
def model():
    return small_dino_net(every=4)


@pytest.fixture
def dino_runs(monkeypatch):
    """Grows by one with each run of the transformer."""
    runs = []
    original = DinoBody.tokens
    monkeypatch.setattr(DinoBody, "tokens", lambda body, image: runs.append(1) or original(body, image))
    return runs


def dino_references_of(video):
    carrier = TokenCarrier()
    references = []
    for t, frame in enumerate(video):
        carrier.see(frame, SIZE, FOURTH)
        if carrier.reference.displacement is None:
            references.append(t)
    return references


def streamed(tracker, frames):
    return torch.stack([tracker.step(frame).tracks for frame in frames])


def started(model, **options):
    tracker = OnlineTracker(model, group_size=8, **options)
    tracker.add_queries(POINTS)
    return tracker


def tracked(model, video, queries, **options):
    return retracker.track(model, video, queries, group_size=8, **options).tracks


def test_a_pan_has_a_dino_reference_in_every_fourth_frame():
    assert dino_references_of(VIDEO) == [0, 4, 8]


def test_a_cut_brings_a_dino_reference_and_puts_off_no_other():
    assert dino_references_of([*VIDEO[:6], *pan(data.coffee(), 5)]) == [0, 4, 6, 8]


def test_a_change_that_the_flow_does_not_explain_brings_a_dino_reference():
    covered = VIDEO[:4].clone()
    covered[2:, :, :, :32] = 255
    assert dino_references_of(covered)[:2] == [0, 2]


def test_frames_without_any_flow_are_all_dino_references():
    assert dino_references_of(torch.zeros(3, 3, *SIZE, dtype=torch.uint8)) == [0, 1, 2]


def test_tokens_move_with_what_they_show():
    carrier = TokenCarrier()
    for frame in VIDEO[:4]:
        carrier.see(frame, SIZE, FOURTH)
    padded = 80, 96  # the tokens of 16 x 16 pixels reach beyond the frame
    own_positions = tile_centres(padded, 5, 6).permute(2, 0, 1)[None]
    shift = (carry(carrier.reference, own_positions, 16.0) - own_positions)[0, :, 1:3, 1:3]
    expected = torch.tensor([6.0, 3.0])[:, None, None].expand_as(shift)
    torch.testing.assert_close(shift, expected, atol=0.2, rtol=0)  # the flow's own error, in three frames


@pytest.mark.parametrize("options", [{}, {"subpixel": False}])
def test_the_transformer_runs_only_for_its_references(model, dino_runs, options):
    streamed(started(model, **options), VIDEO)
    assert len(dino_runs) == 3


def test_the_transformer_does_not_run_before_the_first_query(model, dino_runs):
    tracked(model, VIDEO, [[9, 30, 30]])
    assert len(dino_runs) == 1


def test_a_still_video_has_the_tracks_of_dinov2_on_every_frame(model):
    still = VIDEO[:1].expand(4, -1, -1, -1)
    expected = streamed(started(model, config=EVERY_FRAME), still)
    torch.testing.assert_close(streamed(started(model), still), expected, atol=1e-3, rtol=0)


def test_the_tracks_of_this_net_depend_on_the_dino_references(model):
    """Else the tests below would hold for any references of DINOv2."""
    expected = streamed(started(model, config=EVERY_FRAME), VIDEO)
    assert not torch.equal(streamed(started(model), VIDEO), expected)


@pytest.mark.parametrize("others", [[[0, 20, 20]], [[3, 20, 20], [7, 20, 40]], [[10, 20, 20]]])
def test_a_track_does_not_depend_on_when_other_points_are_given(model, others):
    alone, among = (tracked(model, VIDEO, [[5, 30, 30], *rest], backward=True) for rest in ([], others))
    assert torch.equal(among[:, :1], alone)


def test_a_track_does_not_depend_on_a_point_that_was_removed(model):
    def later_track(first_points):
        tracker = OnlineTracker(model, group_size=8)
        ids = tracker.add_queries(first_points)
        streamed(tracker, VIDEO[:2])
        tracker.remove_queries(ids)
        streamed(tracker, VIDEO[2:6])
        tracker.add_queries(POINTS)
        return streamed(tracker, VIDEO[6:])

    assert torch.equal(later_track(POINTS), later_track(POINTS[:0]))


def test_the_past_does_not_see_the_future(model):
    assert torch.equal(tracked(model, VIDEO[:7], [[1, 30, 30]]), tracked(model, VIDEO, [[1, 30, 30]])[:7])


def test_a_stream_has_the_tracks_of_the_clip_also_with_threads_to_spare(model):
    torch.set_num_threads(2)
    queries = torch.column_stack([torch.zeros(2), POINTS])
    assert torch.equal(streamed(started(model), VIDEO), tracked(model, VIDEO, queries))


def test_frames_may_be_encoded_first(model):
    tracker = started(model)
    encoded = [tracker.encode(frame) for frame in VIDEO]
    assert torch.equal(streamed(tracker, encoded), streamed(started(model), VIDEO))


def test_the_encoding_of_a_tracker_that_runs_dinov2_on_every_frame_is_refused(model):
    with pytest.raises(ValueError, match="expected the frame itself"):
        started(model).step(OnlineTracker(model, config=EVERY_FRAME).encode(VIDEO[0]))


@pytest.mark.parametrize("kind", [lambda video: video, iter], ids=["clip", "iterator"])
def test_tracking_backward_is_tracking_the_reversed_video(model, kind):
    backward = tracked(model, kind(VIDEO), [[5, 30, 30]], backward=True)[:6]
    assert torch.equal(backward, tracked(model, VIDEO.flip(0), [[5, 30, 30]])[5:].flip(0))


def test_the_frames_that_lead_into_a_backward_pass_are_counted(model):
    keyframes = Keyframes(xy=POINTS[:1], frame=torch.tensor([3]), point=torch.tensor([0]))
    steps = Driver(OnlineTracker(model, group_size=8), open_frames(VIDEO)).track(keyframes, backward=True)
    assert len(list(steps)) == steps.total == 11 + 7


@pytest.mark.parametrize(
    ("frames", "every", "expected"),
    [(range(5, 6), 4, range(4, 7)), (range(3, 8), 4, range(11)), (range(5, 6), 1, range(5, 6))],
)
def test_an_excerpt_reaches_from_a_dino_reference_forward_to_one_backward(frames, every, expected):
    assert between_dino_references(frames, 11, every) == expected


def test_a_correction_gives_the_track_through_both_keyframes(model):
    options = {"names": ["nose"], "group_size": 8}
    result = retracker.track(model, VIDEO, [[3, 30, 30]], **options)
    corrected = retracker.correct(model, VIDEO, result, "nose", [8, 20, 25], group_size=8)
    expected = tracked(model, VIDEO, [[3, 30, 30], [8, 20, 25]], names=["nose", "nose"])
    assert torch.equal(corrected.tracks, expected)


@pytest.mark.parametrize("taken_before", [0, 1, 3, 4, 6])
def test_a_snapshot_goes_on_to_the_bit(model, taken_before):
    tracker = OnlineTracker(model, group_size=8)
    for t in range(taken_before):
        tracker.add_queries(POINTS if t == 3 else POINTS[:0])
        tracker.step(VIDEO[t])
    tracker.add_queries(POINTS)
    file = io.BytesIO()
    torch.save(tracker.snapshot(), file)
    restored = OnlineTracker(model, config=EVERY_FRAME)
    restored.restore(torch.load(io.BytesIO(file.getvalue())))
    assert torch.equal(streamed(restored, VIDEO[taken_before:]), streamed(tracker, VIDEO[taken_before:]))


def test_a_snapshot_of_version_11_goes_on_with_dinov2_on_every_frame():
    model = small_dino_net()
    tracker = started(model)
    streamed(tracker, VIDEO[:2])
    older = tracker.snapshot() | {"version": 11}
    del older["look"], older["config"]["dino"]
    restored = OnlineTracker(model)
    restored.restore(with_checksum(older))
    assert torch.equal(streamed(restored, VIDEO[2:5]), streamed(tracker, VIDEO[2:5]))


def test_a_snapshot_with_a_dino_reference_of_another_size_is_refused(model):
    tracker = started(model)
    streamed(tracker, VIDEO[:2])
    snapshot = tracker.snapshot()
    snapshot["look"]["image"] = snapshot["look"]["image"][:, 1:]
    with pytest.raises(ValueError, match=r"damaged: look\.image"):
        tracker.restore(with_checksum(snapshot))


@pytest.mark.parametrize("num_steps", [2, 7, 12, 15])
def test_a_run_that_was_stopped_goes_on_to_the_bit(model, tmp_path, num_steps):
    keyframes = Keyframes(xy=POINTS[:1], frame=torch.tensor([3]), point=torch.tensor([0]))

    def steps_with(journal):
        driver = Driver(RecordedTracker(model, group_size=8), open_frames(VIDEO), journal=journal)
        return driver.track(keyframes, backward=True)

    journal = Journal(tmp_path)
    list(islice(steps_with(journal), num_steps))
    journal.save()
    assert torch.equal(steps_with(Journal(tmp_path)).finish().tracks, steps_with(None).finish().tracks)


def test_a_gpu_gives_the_tracks_of_the_cpu(model):
    expected = streamed(started(model), VIDEO[:6])
    on_gpu = deepcopy(model)
    with StandInGpu():
        actual = streamed(started(on_gpu.to(GPU)), VIDEO[:6])
    torch.testing.assert_close(actual, expected, atol=0.05, rtol=0)  # as in test_gpu.py


def test_carrying_costs_a_gpu_one_more_copy_in_a_frame(model):
    def stalls(config):
        tracker = started(model, config=config)
        streamed(tracker, VIDEO[:3])  # constants are copied once
        counts = []
        for frame in VIDEO[3:6]:
            gpu.stalls.clear()
            tracker.step(frame)
            counts.append(len(gpu.stalls))
        return np.array(counts)

    with StandInGpu() as gpu:
        model.to(GPU)
        assert (stalls(None) - stalls(EVERY_FRAME)).tolist() == [1, 1, 1]


def test_pairs_are_matched_with_dinov2_on_both_images(model):
    actual, expected = (retracker.match(net, *VIDEO[:2], grid=3) for net in (model, small_dino_net()))
    assert torch.equal(actual.points_b, expected.points_b)


def test_weights_store_the_setting(model, tmp_path):
    save_safetensors(model, model.config, tmp_path / "net.safetensors")
    assert OnlineTracker(retracker.load(tmp_path / "net.safetensors")).dino_every == 4


def test_the_default_adds_nothing_to_the_settings_by_which_stored_runs_are_known():
    assert TrackingConfig().to_dict().keys() - TrackingConfig().to_stored().keys() == {"dino", "returns"}


def test_weights_without_dinov2_say_that_the_setting_does_nothing(caplog):
    online.warn_once.cache_clear()
    with caplog.at_level(logging.WARNING):
        OnlineTracker(small_net(), config={"dino.every": 4})
    assert "dino.every does nothing" in caplog.text


def test_late_points_get_the_carried_tokens_of_their_frame(model):
    video = VIDEO[:4]
    late, timely = started(model), started(model)
    streamed(late, video[:2])
    late.add_late_queries(POINTS + 3, video[1])
    timely.step(video[0])
    timely.add_queries(POINTS + 3)
    timely.step(video[1])
    torch.testing.assert_close(streamed(late, video[2:]), streamed(timely, video[2:]), atol=1e-3, rtol=0)
