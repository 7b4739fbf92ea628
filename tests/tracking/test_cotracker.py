"""Co-tracker's predictors: its scripts run, and get the tracks of our trackers."""

import pytest
import torch
from small_net import small_net

from retracker.checkpoint import load, save_safetensors
from retracker.tracking import cotracker
from retracker.tracking.cotracker import CoTrackerOnlinePredictor, CoTrackerPredictor, grid_with_margin
from retracker.tracking.video import track


@pytest.fixture
def net():
    """What ``model`` is made of: these tests do not depend on its size."""
    net = small_net()
    net.visible_threshold = 0.2
    return net


@pytest.fixture
def batch(sample):
    """The clip and the reversed one, as co-tracker takes them."""
    return torch.stack([sample.video, sample.video.flip(0)]).float()


def test_a_batch_is_tracked_clip_by_clip(model, sample, batch, queries):
    queries = queries.round().clamp(max=63)
    tracks, visible = CoTrackerPredictor(model)(batch, queries=queries.expand(2, -1, -1))
    for n, video in enumerate((sample.video, sample.video.flip(0))):
        expected = track(model, video, queries)
        assert torch.equal(tracks[n], expected.tracks) and torch.equal(visible[n], expected.visible)
    again, _ = CoTrackerPredictor(model)(sample.video[None], queries=queries[None].long())
    assert torch.equal(tracks[:1], again)


def test_the_predictors_grid_starts_in_its_frame_and_stays_in_the_mask(model, batch):
    tracker = CoTrackerPredictor(model)
    tracks, visible = tracker(batch[:1], grid_size=4, grid_query_frame=2, backward_tracking=True)
    assert tracks.shape == (1, 6, 16, 2) and visible[0, 2].all()
    assert tracks[0, 2, [0, -1]].tolist() == [[1.0, 1.0], [63.0, 63.0]]
    mask = torch.zeros(1, 1, 64, 64)
    mask[..., :32] = 1  # the left half
    masked, _ = tracker(batch[:1], grid_size=4, segm_mask=mask)
    assert masked.shape[2] == 8 and (masked[0, 0, :, 0] < 32).all()
    for height, width in ((10, 900), (900, 10)):
        points = grid_with_margin(height, width, 4)
        assert (points > 0).all() and (points < torch.tensor([width, height])).all()
        assert len(points.unique(dim=0)) == 16


def test_a_batch_takes_one_mask_or_one_for_each_video(model, batch):
    tracker, batch, left = CoTrackerPredictor(model), batch[:, :2], torch.zeros(1, 1, 64, 64)
    left[..., :32] = 1
    for masks in (left, torch.cat([left, 1 - left])):
        tracks, _ = tracker(batch, grid_size=4, segm_mask=masks)
        assert torch.equal(tracks[1:], tracker(batch[1:], grid_size=4, segm_mask=masks[-1:])[0])
    with pytest.raises(ValueError, match=r"the masks keep \[8, 16\] points"):
        tracker(batch, grid_size=4, segm_mask=torch.cat([left, left + 1]))


def test_without_queries_or_a_grid_every_pixel_is_tracked_row_by_row(model, batch, monkeypatch):
    clip = batch[:1, :3, :, :9, :12]
    monkeypatch.setattr(cotracker, "POINTS_AT_ONCE", 50)  # more than one pass, the last of them not full
    tracks, visible = CoTrackerPredictor(model)(clip, grid_query_frame=1, backward_tracking=True)
    assert tracks.shape == (1, 3, 9 * 12, 2) and visible.shape == (1, 3, 9 * 12)
    assert tracks[0, 1].reshape(9, 12, 2)[2, 5].tolist() == [5.5, 2.5]
    alone = track(model, clip[0].byte(), [[1, 5.5, 2.5]], backward=True)
    assert torch.equal(alone.tracks[:, 0], tracks[0, :, 2 * 12 + 5])


def test_a_checkpoint_is_loaded_by_either_name_and_windows_are_taken(tmp_path):
    net = load("tiny")
    save_safetensors(net, net.config, tmp_path / "mine.safetensors")
    for predicts in (
        CoTrackerPredictor(checkpoint=tmp_path / "mine.safetensors"),
        CoTrackerPredictor(str(tmp_path / "mine.safetensors")),
        CoTrackerPredictor(checkpoint="tiny", offline=True, v2=False, window_len=60),
        CoTrackerOnlinePredictor(),
    ):
        assert torch.equal(predicts.model.coarse.temperature, net.coarse.temperature)
    with pytest.raises(ValueError, match="got both"):
        CoTrackerPredictor(net, checkpoint="tiny")
    torch.save({"model": {"a.weight": torch.zeros(1)}}, tmp_path / "scaled_offline.pth")
    with pytest.raises(ValueError, match="not a ReTracker checkpoint"):
        CoTrackerPredictor(checkpoint=tmp_path / "scaled_offline.pth")


def demo(online, video, queries):
    """The answers to the calls that co-tracker's online_demo.py makes: chunks overlap by half."""
    step, last = online.step, len(video) - 1
    chunks = [video[:end][-2 * step :] for end in range(step, len(video), step)]
    chunks.append(video[-(last % step) - step - 1 :])
    first = online(chunks[0][None].float(), is_first_step=True, queries=queries)
    return first, *(online(chunk[None].float()) for chunk in chunks[1:])


@pytest.mark.parametrize("num_frames", [5, 6, 7, 8])
def test_the_online_demo_gives_the_tracks_of_the_whole_clip(model, sample, queries, num_frames):
    video = torch.cat([sample.video, sample.video.flip(0)])[:num_frames]
    queries[:, 0] = torch.tensor([0, 1, 2, 3, 4, 4, 0, 2, 9])  # the last one is never reached
    online = CoTrackerOnlinePredictor(model, window_len=4)
    first, *chunks = demo(online, video, queries=queries[None])
    assert online.step == 2 and first == (None, None)
    expected, (tracks, visible) = track(model, video, queries[:8]), chunks[-1]
    assert torch.equal(tracks[0, :, :8], expected.tracks)
    assert torch.equal(visible[0, :, :8], expected.visible)
    assert torch.equal(tracks[0, :, 8], queries[8:, 1:].expand(num_frames, 2)) and not visible[0, :, 8].any()
    for early, _ in chunks:  # never changed afterwards
        assert torch.equal(early, tracks[:, : early.shape[1]])


def test_hubs_way_of_calling_the_online_predictor_works_too(model, batch):
    online = CoTrackerOnlinePredictor(model, window_len=4)
    for _ in range(2):  # another video begins anew
        online(video_chunk=batch, is_first_step=True, grid_size=2)
        for start in range(0, batch.shape[1] - online.step, online.step):
            tracks, visible = online(video_chunk=batch[:, start : start + online.step * 2])
        assert tracks.shape == (2, 6, 4, 2) and visible.shape == (2, 6, 4)
    whole, _ = CoTrackerPredictor(model)(batch, grid_size=2)
    assert torch.equal(tracks, whole)


def test_a_chunk_without_a_first_step_or_behind_a_gap_is_refused(model, batch):
    video, online = batch[:1], CoTrackerOnlinePredictor(model, window_len=4)
    with pytest.raises(ValueError, match="expected a first step with 1 videos before, it had 0"):
        online(video)
    online(video, is_first_step=True)
    online(video[:, :1])
    with pytest.raises(ValueError, match="a chunk that begins by frame 1, got one from frame 2"):
        online(video[:, 2:])


@pytest.mark.parametrize(("gain", "offset"), [(1, 0), (0.4, 0.55), (4, -2)])
def test_small_floats_are_read_as_track_reads_them(model, sample, queries, gain, offset):
    video = sample.video / 255 * gain + offset
    tracks, _ = CoTrackerPredictor(model)(video[None], queries=queries[None])
    assert torch.equal(tracks[0], track(model, video, queries).tracks)


def test_chunks_from_0_to_1_give_the_tracks_of_those_from_0_to_255(model, sample, queries):
    video = sample.video.clone()
    video[2:] //= 100  # so dark that a chunk alone would not tell its range
    online = CoTrackerOnlinePredictor(model, window_len=4)
    whole, shares = (demo(online, frames, queries[None])[-1][0] for frames in (video, video / 255))
    assert torch.equal(whole, shares)


@pytest.mark.parametrize("is_online", [False, True])
def test_queries_beyond_the_frame_stay_hidden_and_change_no_other_track(model, batch, is_online):
    def predict(queries):
        if not is_online:
            return CoTrackerPredictor(model)(batch[:1], queries=queries[None])
        online = CoTrackerOnlinePredictor(model)
        online(batch[:1], is_first_step=True, queries=queries[None])
        return online(batch[:1])

    queries = torch.tensor([[0, 30, 20], [1, -0.25, 40], [0, -7, 20], [2, 30, 900]])
    (tracks,), (visible,) = predict(queries)
    (inner,), (is_seen,) = predict(torch.tensor([[0.0, 30, 20], [1, 0, 40]]))
    torch.testing.assert_close(tracks[:, :2], inner + torch.tensor([[0, 0], [-0.25, 0]]))
    assert torch.equal(visible[:, :2], is_seen) and visible[1, 1]
    assert (tracks[:, 2:] == queries[2:, 1:]).all() and not visible[:, 2:].any()
    with pytest.raises(ValueError, match=r"query 1 at \(inf, 3\): expected finite"):
        predict(torch.tensor([[0, -7, 20], [0, torch.inf, 3]]))
