"""Recorded tracks are replayed as they were tracked, and the refiner learns from them."""

from collections import Counter
from copy import deepcopy
from dataclasses import replace
from itertools import product

import numpy as np
import pytest
import torch

from retracker import OnlineTracker, load
from retracker.__main__ import main
from retracker.data.sprites import Sprites
from retracker.media.video import write_video
from retracker.models import ops
from retracker.release.distil.training import SAVE_EVERY
from retracker.training.parts.refiner import clips, examples, training
from retracker.training.parts.refiner.recording import Symmetry, earlier, record, replay
from retracker.types import FeatureLevel, Queries

SOURCE = clips.Source(draw=lambda _: None, num_tracks=6, retention=0.0)


@pytest.fixture(scope="module")
def net():
    return load("tiny")


@pytest.fixture(scope="module")
def clip():
    return Sprites(None, 1, 16, 12, 128, [0.3, 0.3], 3)[0]


@pytest.fixture(scope="module")
def tracks(net, clip):
    return examples.collect(OnlineTracker(net, 96), net.refiner, clip, SOURCE, np.random.default_rng(0))


def test_tracks_one_after_the_other_are_replayed_as_they_were_tracked(net, tracks):
    recording = examples.joined(tracks).recording
    for replayed, tracked in zip(replay(net.refiner, recording), recording.estimates[1:], strict=True):
        # Volumes are kept in float16, and tracking may have computed in int16.
        torch.testing.assert_close(vars(replayed), vars(tracked), atol=0.05, rtol=0)


def test_each_recording_begins_at_its_own_query(net, clip):
    queries = Queries(xy=10 + 5 * torch.arange(20.0).view(10, 2), frame=torch.tensor([3, 1] * 5))
    recordings = record(OnlineTracker(net, 128), clip.video[:5], queries)
    torch.testing.assert_close(torch.stack([track.last.xy[0, 0] for track in recordings]), queries.xy)


def test_labels_are_in_pixels_of_the_working_size(tracks):
    for track in tracks:
        torch.testing.assert_close(track.xy[0, 0], track.recording.last.xy[0, 0])


def test_earlier_frames_come_newest_first():
    assert earlier(torch.tensor([[[1.0], [2.0], [3.0]]]), 2)[0, ..., 0].tolist() == [[0, 0], [1, 0], [2, 1]]


@pytest.mark.parametrize("choices", list(product((False, True), repeat=3)), ids=str)
def test_a_mirrored_volume_is_that_of_the_mirrored_features(tracks, choices):
    def volume(cells, places):
        level = FeatureLevel(map=cells, stride=1.0, offset=-7.0)  # the origin is the map's middle
        patches = ops.sample_patches(level, places[:, 1:], 1).flatten(1, 2)[:, None]
        return ops.correlation(patches, level, places[:, :1], 3)

    torch.manual_seed(0)
    cells = torch.randn(1, 4, 15, 15)
    places = torch.randn(1, 5, 2)
    symmetry = Symmetry(*choices)
    flipped = cells.flip([3] * symmetry.flips_x + [2] * symmetry.flips_y)
    expected = volume(flipped.mT if symmetry.transposes else flipped, symmetry.of_points(places))
    recording = replace(examples.excerpt(tracks[0], 0, 1).recording, volumes=(volume(cells, places),))
    torch.testing.assert_close(symmetry.of_recording(recording, 1).volumes[0], expected, atol=1e-4, rtol=0)


@pytest.mark.parametrize(("lost", "kept"), [(slice(3, None), 3 + examples.LOST_FRAMES), (slice(3, 14), 16)])
def test_a_track_is_cut_only_where_it_is_lost_for_good(tracks, lost, kept):
    track = max(tracks, key=lambda track: track.num_frames)
    xy = track.recording.estimates[-1].xy.clone()
    xy[:, lost] += 50
    track = replace(track, xy=xy, visible=torch.ones_like(track.visible))
    assert examples.until_lost(track).num_frames == kept


def test_a_clip_without_a_visible_point_gives_no_tracks(net, clip):
    empty = replace(clip, visible=torch.zeros_like(clip.visible))
    assert not examples.collect(OnlineTracker(net, 96), net.refiner, empty, SOURCE, np.random.default_rng(0))


def test_repeated_tracks_take_no_more_memory(net, clip):
    source = replace(SOURCE, num_repeats=3)
    repeated = examples.collect(OnlineTracker(net, 96), net.refiner, clip, source, np.random.default_rng(0))
    assert list(Counter(map(id, repeated)).values()) == [3] * SOURCE.num_tracks


def test_the_textures_are_also_warped_into_pairs(clip, tmp_path):
    write_video(tmp_path / "clip.mp4", clip.video, 10)
    pairs = [source for source in clips.mixture(str(tmp_path), None) if source.num_repeats > 1]
    names = {source.draw(np.random.default_rng(0)).name.split("/")[0] for source in pairs}
    assert names == {"sprites", "warped_images"}


def head_gradient(net, batch):
    refiner = deepcopy(net.refiner).requires_grad_()
    examples.replay_loss(refiner, batch).backward()
    return refiner.levels[-1].head.bias.grad


def test_the_loss_pulls_positions_towards_their_labels(net, tracks):
    batch = examples.joined(tracks)
    batch = replace(batch, xy=batch.reference[-1].xy + torch.tensor([2.0, -2.0]))
    assert (-head_gradient(net, batch)[:2]).sign().tolist() == [1, -1]


def test_without_labels_the_starting_refiner_has_nothing_to_learn(net, tracks):
    batch = examples.joined(tracks)
    batch = replace(batch, labelled=torch.zeros_like(batch.labelled))
    torch.testing.assert_close(head_gradient(net, batch), torch.zeros(4))


def test_the_command_trains_the_refiner_and_changes_nothing_else(net, clip, tmp_path, monkeypatch):
    monkeypatch.setattr(training, "BATCH_FRAMES", 1)
    monkeypatch.setattr(training, "BATCHES_PER_STEP", 1)
    write_video(tmp_path / "clip.mp4", clip.video, 10)
    np.savez(tmp_path / "clip.npz", tracks=clip.tracks.numpy(), visible=clip.visible.numpy())
    out = tmp_path / "out.safetensors"
    main(["weights", "refiner", "tiny", str(out), f"--labels={tmp_path}", "--clips=2", "--steps=26"])
    before, after = net.state_dict(), load(out).state_dict()
    assert {name.split(".")[0] for name in before if not before[name].equal(after[name])} == {"refiner"}


@pytest.mark.parametrize(
    ("num_labels", "is_visible", "cause"), [(6, True, "labels of 6 frames"), (16, False, "no point")]
)
def test_labels_of_no_use_are_refused_before_training(clip, tmp_path, num_labels, is_visible, cause):
    write_video(tmp_path / "clip.mp4", clip.video, 10)
    tracks = clip.tracks[:num_labels].numpy()
    np.savez(tmp_path / "clip.npz", tracks=tracks, visible=np.full(tracks.shape[:2], is_visible))
    with pytest.raises(ValueError, match=cause):
        clips.mixture(None, str(tmp_path))


def test_a_video_of_two_frames_keeps_both(clip, tmp_path):
    write_video(tmp_path / "clip.mp4", clip.video[:2], 10)
    np.savez(tmp_path / "clip.npz", tracks=clip.tracks[:2].numpy(), visible=clip.visible[:2].numpy())
    videos, *_ = clips.mixture(None, str(tmp_path))
    assert len(videos.draw(np.random.default_rng(0)).video) == 2


def test_a_stopped_run_goes_on_with_fewer_clips(tracks, tmp_path, monkeypatch):
    def losses(net, _reference, _sources, capacity, steps_done):
        starts.append(steps_done)
        for _ in range(20):
            yield [examples.replay_loss(net.refiner, tracks[0])]
        raise ValueError(f"{capacity} clips are too many")

    starts = []
    monkeypatch.setattr(training, "step_losses", losses)
    monkeypatch.setitem(SAVE_EVERY, "refiner", 20)
    for count in (9, 3):
        main(
            [
                "weights",
                "refiner",
                "tiny",
                str(tmp_path / "out.safetensors"),
                "--steps=26",
                f"--clips={count}",
            ]
        )
    assert starts == [0, 20]


def test_a_short_run_still_warms_up_after_the_steps_that_are_undone(tracks, tmp_path, monkeypatch):
    def losses(net, *_):
        for _ in range(30):
            yield [examples.replay_loss(net.refiner, tracks[0])]
        raise ValueError("stopped")

    monkeypatch.setattr(training, "step_losses", losses)
    monkeypatch.setitem(SAVE_EVERY, "refiner", 30)
    main(["weights", "refiner", "tiny", str(tmp_path / "out.safetensors"), "--steps=200", "--lr=0.001"])
    [group] = torch.load(tmp_path / "out.resume")["optimizer"]["param_groups"]
    assert group["lr"] == pytest.approx(0.001 * 31 / 51)


@pytest.mark.parametrize("option", ["--steps=25", "--clips=0", "--lr=0", "--lr=nan"])
def test_an_option_with_which_nothing_is_learnt_is_named(tmp_path, capsys, option):
    assert main(["weights", "refiner", "tiny", str(tmp_path / "out.safetensors"), option]) == 2
    assert option.partition("=")[0] in capsys.readouterr().err
