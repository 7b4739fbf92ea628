"""A clip gives what a stream gives, from any source, and a point what it gives alone."""

from concurrent.futures import ThreadPoolExecutor
from itertools import cycle

import av
import pytest
import torch
from torch import nn

import retracker
from retracker.matching.matcher import grid_points
from retracker.media.resizing import resize, working_size
from retracker.media.sources import FrameStream
from retracker.media.video import read_video
from retracker.media.video_writer import write_video
from retracker.models.descriptor import FeatureBooster
from retracker.models.network import above_threshold
from retracker.stages.encoding import SMALLEST, tracking_size
from retracker.tracking.online import OnlineTracker
from retracker.tracking.queries import Dense, Grid, Mask
from retracker.tracking.video import track
from retracker.types import Estimate, Queries

POINTS = torch.tensor([[20.0, 30.0], [40.5, 12.0], [33.0, 50.0]])


def same(one, other):
    return all(
        torch.equal(getattr(one, name), getattr(other, name)) for name in ("tracks", "visible", "confidence")
    )


def started(model, points=POINTS, **options):
    tracker = OnlineTracker(model, **options)
    tracker.add_queries(points)
    return tracker


def camera(video):
    """Frames in the same memory, as cameras give them."""
    one = video[0].numpy().copy()
    for frame in video:
        one[:] = frame.numpy()
        yield one


# Clips


@pytest.fixture
def two_threads():
    """With which frames are encoded ahead of tracking."""
    before = torch.get_num_threads()
    torch.set_num_threads(2)
    yield
    torch.set_num_threads(before)


@pytest.mark.usefixtures("two_threads")
def test_tracks_depend_neither_on_the_kind_of_source_nor_on_threads(
    model, sample, queries, tmp_path, monkeypatch
):
    monkeypatch.setattr("retracker.tracking.reading.READ_BACK", 2)  # in several blocks
    write_video(tmp_path / "clip.mp4", sample.video, fps=7)
    video, _ = read_video(tmp_path / "clip.mp4")
    torch.set_num_threads(1)
    whole = track(model, video, queries, backward=True)
    torch.set_num_threads(2)
    for source, fps in ((camera(video), None), (tmp_path / "clip.mp4", 7.0)):
        found = track(model, source, queries, backward=True)
        assert same(found, whole) and (found.size, found.fps) == ((64, 64), fps)


@pytest.mark.usefixtures("two_threads")
def test_an_error_in_a_frame_that_is_encoded_ahead_comes_through(model, sample):
    frames = [*sample.video[:3], sample.video[3, :, :32]]
    with pytest.raises(ValueError, match="expected 64 x 64 px like the first frame"):
        track(model, frames, [[0, 20.0, 30.0]])
    with ThreadPoolExecutor(1) as another:  # a server's, which has computed nothing yet
        assert another.submit(torch.get_num_threads).result() == torch.get_num_threads() == 2


@pytest.mark.usefixtures("two_threads")
def test_other_threads_keep_their_number_while_frames_are_encoded_ahead(model, sample):
    with ThreadPoolExecutor(1) as another:
        found = []
        count = lambda: found.append(another.submit(torch.get_num_threads).result())  # noqa: E731
        track(model, list(sample.video), [[0, 20.0, 30.0]], progress=count)
    assert found == [2] * len(sample.video)


def test_only_what_is_needed_of_an_iterator_is_read_and_kept(model, sample):
    source, calls = FrameStream(camera(sample.video)), []
    track(model, source, [[1, 20.0, 30.0]], backward=True, progress=lambda: calls.append(1))
    assert len(source._kept) == 2 and len(calls) == 6 + 2
    assert len(track(model, cycle(sample.video), [[0, 3.0, 3.0]], max_frames=8).tracks) == 8


def test_a_query_is_exact_in_its_frame_and_hidden_before(model, sample, queries):
    birth = torch.tensor([0, 1, 2, 3, 4, 5, 0, 2, 3])
    queries[:, 0] = birth
    result, everyone = track(model, sample.video, queries.numpy()), torch.arange(9)
    assert torch.equal(result.tracks[birth, everyone], queries[:, 1:])
    assert result.visible[birth, everyone].all() and (result.confidence[birth, everyone] == 1).all()
    before = torch.arange(6)[:, None] < birth
    assert not result.visible[before].any() and (result.confidence[before] == 0).all()
    assert torch.equal(result.tracks[0, 1:6], queries[1:6, 1:])  # waiting at its own position


def test_backward_tracking_is_forward_tracking_of_the_reversed_clip(model, sample, queries):
    queries[:, 0] = torch.tensor([3, 3, 3, 3, 5, 5, 0, 0, 0])
    result, forward = (track(model, sample.video, queries, backward=backward) for backward in (True, False))
    before = torch.arange(6)[:, None] < queries[:, 0]
    mirrored = torch.cat([5 - queries[:, :1], queries[:, 1:]], dim=1)
    reverse = track(model, sample.video.flip(0), mirrored)
    assert torch.equal(result.tracks[before], reverse.tracks.flip(0)[before])
    assert torch.equal(result.confidence[before], reverse.confidence.flip(0)[before])
    assert torch.equal(result.tracks[~before], forward.tracks[~before])


@pytest.mark.parametrize("backward", [False, True])
def test_chunks_and_the_order_of_queries_change_no_track(model, sample, queries, backward):
    whole = track(model, sample.video, queries, backward=backward)
    assert same(whole, track(model, sample.video, queries, backward=backward, points_per_chunk=4))
    order = torch.randperm(9, generator=torch.Generator().manual_seed(0))
    mixed = track(model, sample.video, queries[order], backward=backward)
    assert torch.equal(whole.tracks[:, order], mixed.tracks) and torch.equal(
        whole.queries[order], mixed.queries
    )


@pytest.mark.parametrize(("most", "frames"), [(None, 0), (None, 8), (4, 3)])
def test_what_was_tracked_before_a_stop_is_kept(model, sample, queries, most, frames):
    queries[:, 0] = torch.tensor([0, 0, 0, 5, 0, 2, 2, 3, 3])
    options, answers = {"backward": True, "points_per_chunk": most}, iter([False] * frames)
    found = track(model, sample.video, queries, stop=lambda: next(answers, True), **options)
    whole = track(model, sample.video, queries, backward=True)
    assert len(found.tracks) == min(6, frames)
    done = found.confidence > 0
    assert torch.equal(found.tracks[done], whole.tracks[: len(done)][done])
    assert not found.visible[~done].any() and found.tracks.isfinite().all()
    assert frames == 0 or done[0].sum() >= 3


def test_layouts_lay_out_points_by_the_frames_size(model, sample):
    grid = track(model, sample.video[:1], Grid(3), backward=True)
    assert torch.equal(grid.tracks[0], grid_points(64, 64, 3)) and grid.visible.all()
    assert Dense(4).points(9, 6).tolist() == [[1.5, 1.5], [5.5, 1.5], [1.5, 5.5], [5.5, 5.5]]
    assert len(Dense().points(3, 5)) == 15 and Dense(100).points(2, 3).tolist() == [[2.5, 1.5]]
    mask = torch.zeros(64, 64, dtype=torch.bool)
    mask[10:20, 30:50] = True
    inside = Mask(mask.numpy(), spacing=5).points(64, 64)
    assert len(inside) == 8 and mask[inside[:, 1].long(), inside[:, 0].long()].all()
    assert track(model, sample.video, torch.zeros(0, 3), backward=True).tracks.shape == (6, 0, 2)


def test_a_query_after_the_first_fragment_of_a_fragmented_file_is_tracked(model, sample, tmp_path):
    path = tmp_path / "fragmented.mp4"
    with av.open(str(path), "w", options={"movflags": "frag_keyframe"}) as container:
        stream = container.add_stream(
            "libx264", rate=10, options={"g": "2"}, height=64, width=64, pix_fmt="yuv420p"
        )
        for picture in sample.video:
            frame = av.VideoFrame.from_ndarray(picture.permute(1, 2, 0).numpy(), format="rgb24")
            container.mux(stream.encode(frame))
        container.mux(stream.encode())
    assert track(model, path, [[5, 3.0, 3.0]]).visible[5].all()
    with pytest.raises(ValueError, match="query 0 is in frame 6, after the end: the video has 6 frames"):
        track(model, path, [[6, 3.0, 3.0]])


# Streams


def test_the_stream_equals_the_clip_to_the_bit_and_the_nets_own_pass(model, sample, wide):
    frames, move = wide
    order = sample.queries.frame.argsort(stable=True)
    birth, xy = sample.queries.frame[order], sample.queries.xy[order]
    whole = model(sample.video[None], Queries(xy=xy[None], frame=birth[None])).detach()
    table = torch.cat([birth[:, None], move(xy)], dim=-1)
    clip, small, large = (
        track(model, frames, table),
        OnlineTracker(model, subpixel=False),
        OnlineTracker(model),
    )
    for t, frame in enumerate(frames):
        small.add_queries(xy[birth == t])
        large.add_queries(table[birth == t, 1:])
        found, alive = large.step(frame), int((birth <= t).sum())
        assert torch.equal(found.tracks, clip.tracks[t, :alive])
        assert torch.equal(found.visible, clip.visible[t, :alive])
        found = small.step(sample.video[t].permute(1, 2, 0).numpy())
        # Groups of another size round otherwise, and a net of random weights magnifies that in each frame.
        torch.testing.assert_close(found.tracks, whole.tracks[0, t, :alive], atol=1e-2, rtol=0)
        torch.testing.assert_close(found.confidence, whole.confidence[0, t, :alive], atol=1e-4, rtol=0)


def test_a_point_alone_is_to_the_bit_the_point_among_others(model, sample):
    company = 64 * torch.rand(200, 2, generator=torch.Generator().manual_seed(0))
    alone = started(model, POINTS[:1])
    among = started(model, torch.cat([company[:150], POINTS[:1], company[150:]]))
    for frame in sample.video:
        one, many = alone.step(frame), among.step(frame)
        assert torch.equal(one.tracks[0], many.tracks[150])
        assert torch.equal(one.confidence[0], many.confidence[150])


def test_points_come_and_go_and_leave_the_others_as_they_are(model, sample):
    calm, busy = started(model), started(model, torch.cat([torch.full((3, 2), 5.0), POINTS]))
    fresh = OnlineTracker(model)
    for t, frame in enumerate(sample.video):
        if t == 1:
            busy.remove_queries([0, 1, 2, 2])
        if t == 2:  # in a slot that was used before
            assert busy.add_queries([[9.0, 9.0]]).tolist() == [6]
            fresh.add_queries([[9.0, 9.0]])
        expected, found, late = calm.step(frame), busy.step(frame), fresh.step(frame)
        mine = (found.ids >= 3) & (found.ids < 6)
        assert torch.equal(found.tracks[mine], expected.tracks)
        assert torch.equal(found.visible[mine], expected.visible)
        assert torch.equal(found.tracks[found.ids == 6], late.tracks)
    with pytest.raises(ValueError, match="point 7 is not being followed"):
        busy.remove_queries([3, 7])
    assert busy.step(frame).ids.tolist() == [3, 4, 5, 6]


def test_every_frame_is_encoded_once_and_the_state_does_not_grow(model, sample, monkeypatch):
    encode, calls = model.encode, []
    monkeypatch.setattr(model, "encode", lambda images: (calls.append(len(images)), encode(images))[1])
    tracker = OnlineTracker(model, group_size=4)
    tracker.step(sample.video[0])
    assert calls == []
    tracker.add_queries(torch.full((9, 2), 20.0))  # three groups
    sizes = set()
    for t in range(18):
        tracker.step(sample.video[t % 6]).tracks.mul_(2)  # which may be written into
        sizes.add(tracker.state_bytes())
    assert calls == [1] * 18 and len(sizes) == 1 and sizes != {0}


def test_a_query_outside_the_first_frame_is_named_and_other_frames_are_refused(model, sample):
    tracker = started(model, [[3.0, 3.0], [100.0, 3.0]])
    with pytest.raises(ValueError, match=r"query 1 at \(100, 3\) lies outside .*; remove_queries"):
        tracker.step(sample.video[0])
    tracker.remove_queries([1])
    assert tracker.step(sample.video[0]).ids.tolist() == [0]
    with pytest.raises(ValueError, match=r"expected a frame of 64 x 64 px like the first, got 32 x 64 px"):
        tracker.step(sample.video[0, :, :, :32])
    with pytest.raises(ValueError, match="uint8"):
        tracker.step(sample.video[0].float())


# Snapshots


@pytest.mark.parametrize("subpixel", [True, False])
def test_a_snapshot_goes_on_to_the_bit_from_a_file_in_another_tracker(model, sample, tmp_path, subpixel):
    tracker = started(model, group_size=2, subpixel=subpixel)
    tracker.step(sample.video[0])
    tracker.remove_queries([0])
    tracker.step(sample.video[1])
    tracker.add_queries([[10.0, 10.0]])  # not born yet
    torch.save(tracker.snapshot(), tmp_path / "kept.pt")
    expected = [tracker.step(frame) for frame in sample.video[2:]]
    kept, other = torch.load(tmp_path / "kept.pt", weights_only=True), OnlineTracker(model)
    for _ in range(2):  # it is not written into
        other.restore(kept)
        for frame, was in zip(sample.video[2:], expected, strict=True):
            found = other.step(frame)
            assert same(found, was) and found.ids.tolist() == [1, 2, 3]
    assert other.add_queries([[1.0, 1.0]]).tolist() == [4]


def test_a_snapshot_of_other_weights_or_of_nothing_is_refused(model, sample):
    tracker = OnlineTracker(model)
    tracker.restore(OnlineTracker(model).snapshot())  # without points
    tracker.add_queries(POINTS)
    tracker.step(sample.video[0])
    kept = tracker.snapshot()
    for wrong, message in (
        ({"size": None}, "expected what OnlineTracker.snap"),
        (kept | {"version": 0}, "version"),
    ):
        with pytest.raises(ValueError, match=message):
            tracker.restore(wrong)
    with torch.no_grad():
        model.coarse.temperature += 1
    with pytest.raises(ValueError, match="other weights"):
        tracker.restore(kept)
    assert len(tracker.step(sample.video[1]).ids) == 3  # as it was
    for name in ("tiny-v1", "tiny-v2", "tiny-v3", "tiny-fast"):
        earlier = OnlineTracker(retracker.load(name)).snapshot()
        with pytest.raises(ValueError, match=rf"retracker\.load\('{name}'\)"):
            OnlineTracker(retracker.load("tiny")).restore(earlier)


def test_the_working_size_is_the_snapshots_even_if_the_net_would_choose_another(model, sample):
    model.image_size, model.most_enlarged = 256, None
    tracker = started(model)
    tracker.step(sample.video[0])
    kept, expected = tracker.snapshot(), tracker.step(sample.video[1])
    model.most_enlarged = 1.25  # as after retracker weights calibrate: the weights are the same
    tracker.restore(kept)
    assert same(tracker.step(sample.video[1]), expected)
    del kept["small"], kept["previous"]  # as in early ones: the net chooses
    tracker.restore(kept | {"version": 3})
    assert not same(tracker.step(sample.video[1]), expected)


# Sizes


@pytest.mark.parametrize("width", [40, 96, 250])
def test_resizing_scales_raster_positions_by_the_pure_ratio(width):
    """On a ramp a pixel's value says where its centre was; the border apart, where the filter is cut off."""
    ramp = (torch.arange(120) * 2 + 1).to(torch.uint8).expand(3, 30, 120)  # twice the raster x of each centre
    expected = 2 * (torch.arange(width) + 0.5) * 120 / width
    inner = slice(width // 20, -width // 20)
    torch.testing.assert_close(
        resize(ramp, (20, width))[0, 10, inner].float(), expected[inner], atol=0.51, rtol=0
    )


def test_small_films_are_enlarged_no_more_than_the_net_wants(model, sample):
    height, width = working_size(1080, 1920, 256)
    assert abs(height * width / 256**2 - 1) < 0.01 and abs(width / height - 16 / 9) < 0.02
    model.image_size, model.most_enlarged = 256, None
    assert tracking_size(model, (100, 100), None) == (256, 256)
    model.most_enlarged = 1.25
    assert tracking_size(model, (180, 180), None) == (225, 225)
    assert tracking_size(model, (40, 160), None) == (SMALLEST // 2, 2 * SMALLEST)
    assert tracking_size(model, (480, 640), None) == working_size(480, 640, 256)
    assert tracking_size(model, (100, 100), 256) == (256, 256)  # an explicit size is taken
    sizes = []
    model.backbone.register_forward_pre_hook(lambda _, given: sizes.append(tuple(given[0].shape[-2:])))
    track(model, sample.video[:1], Grid(1))
    track(model, sample.video[:1], Grid(1), image_size=96)
    assert sizes == [(SMALLEST, SMALLEST), (96, 96)]


# Nets and thresholds


FRAME = torch.zeros(3, 64, 64, dtype=torch.uint8)
USES = {
    "track": lambda net: retracker.track(net, FRAME[None], [[0, 5.0, 5.0]]),
    "OnlineTracker": retracker.OnlineTracker,
    "CoTrackerPredictor": retracker.CoTrackerPredictor,
    "CoTrackerOnlinePredictor": retracker.CoTrackerOnlinePredictor,
    "match": lambda net: retracker.match(net, FRAME, FRAME),
    "PairMatcher": retracker.PairMatcher,
    "warp": lambda net: retracker.warp(net, FRAME, FRAME),
}


@pytest.mark.parametrize("use", USES.values(), ids=USES)
def test_a_net_that_tracks_no_points_is_refused_by_its_name(use):
    with pytest.raises(ValueError, match=r"^model: .* a FeatureBooster does not \(see retracker boost\)$"):
        use(FeatureBooster.from_preset("ORB+Boost-B"))
    with pytest.raises(ValueError, match=r"^model: .* which a Conv2d does not$"):
        use(nn.Conv2d(3, 3, 1))


@pytest.mark.parametrize(("subpixel", "backward"), [(True, False), (False, True)])
def test_a_threshold_decides_who_is_visible_and_moves_nobody(model, sample, queries, subpixel, backward):
    model.visible_threshold = 0.2  # of these random weights' points it calls most visible, and some hidden
    own, every, none = (
        track(model, sample.video, queries, backward, subpixel=subpixel, visible_threshold=limit)
        for limit in (None, 0, 1)
    )
    for found in (every, none):
        assert torch.equal(found.tracks, own.tracks) and torch.equal(found.confidence, own.confidence)
    t, birth = torch.arange(len(sample.video))[:, None], queries[:, 0].long()
    assert torch.equal(every.visible, (t >= birth) | torch.tensor(backward))
    assert torch.equal(none.visible, t == birth)
    assert none.visible.sum() < own.visible.sum() <= every.visible.sum()
    kept, other = OnlineTracker(model, visible_threshold=0).snapshot(), OnlineTracker(model)
    other.restore(kept)
    assert other.visible_threshold == 0


def test_at_0_every_point_is_visible_and_at_1_none_however_sure():
    for certainty in (-200.0, 200.0):  # whose probabilities round to 0 and 1
        sure = torch.full((1, 1), certainty)
        found = Estimate(xy=torch.zeros(1, 1, 2), certainty=sure, occlusion=-sure)
        assert above_threshold(found, 0) and not above_threshold(found, 1)
