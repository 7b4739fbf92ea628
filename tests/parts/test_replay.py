"""Recorded tracks are replayed as they were tracked, and the refiner learns from them."""

from collections import Counter
from copy import deepcopy
from dataclasses import replace
from itertools import islice, product

import numpy as np
import pytest
import torch
from small_fitting import fitting_on, part_of

from retracker import OnlineTracker, load
from retracker.__main__ import main
from retracker.checkpoint import build_net
from retracker.commands import part_options
from retracker.commands.arguments import PARSE
from retracker.configuration import compose_config, to_dict
from retracker.data.sprites import Sprites
from retracker.media.video_writer import write_video
from retracker.models import ops, semantics
from retracker.models.refiner import Refiner
from retracker.training.parts.refiner import clips, examples, training
from retracker.training.parts.refiner.recording import Symmetry, record, replay
from retracker.types import CellGrid, FeatureLevel, Queries

ONE_START = {"returns.enabled": False}
SOURCE = examples.Source(num_tracks=6, retention=0.0, label_noise=0.15, num_repeats=1)


@pytest.fixture(scope="module")
def net():
    return load("tiny")


@pytest.fixture(scope="module")
def clip():
    return Sprites(None, 1, 16, 12, 128, [0.3, 0.3], 3)[0]


@pytest.fixture(scope="module")
def tracks(net, clip):
    return examples.collect(
        OnlineTracker(net, 96, config=ONE_START), net.refiner, clip, SOURCE, np.random.default_rng(0)
    )


def test_tracks_one_after_the_other_are_replayed_as_they_were_tracked(net, tracks):
    recording = examples.joined(tracks).recording
    for replayed, tracked in zip(replay(net.refiner, recording), recording.estimates[1:], strict=True):
        # Volumes are kept in float16, and tracking may have computed in int16.
        torch.testing.assert_close(vars(replayed), vars(tracked), atol=0.05, rtol=0)


def test_each_recording_begins_at_its_own_query(net, clip):
    queries = Queries(xy=10 + 5 * torch.arange(20.0).view(10, 2), frame=torch.tensor([3, 1] * 5))
    recordings = record(OnlineTracker(net, 128, config=ONE_START), clip.video[:5], queries)
    torch.testing.assert_close(torch.stack([track.last.xy[0, 0] for track in recordings]), queries.xy)


def test_labels_are_in_pixels_of_the_working_size(tracks):
    for track in tracks:
        torch.testing.assert_close(track.xy[0, 0], track.recording.last.xy[0, 0])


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
    assert not examples.collect(
        OnlineTracker(net, 96, config=ONE_START), net.refiner, empty, SOURCE, np.random.default_rng(0)
    )


def test_repeated_tracks_take_no_more_memory(net, clip):
    source = replace(SOURCE, num_repeats=3)
    repeated = examples.collect(
        OnlineTracker(net, 96, config=ONE_START), net.refiner, clip, source, np.random.default_rng(0)
    )
    assert list(Counter(map(id, repeated)).values()) == [3] * SOURCE.num_tracks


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


@pytest.mark.parametrize(
    ("num_labels", "is_visible", "cause"), [(6, True, "labels of 6 frames"), (16, False, "no point")]
)
def test_labels_of_no_use_are_refused_before_training(clip, tmp_path, num_labels, is_visible, cause):
    write_video(tmp_path / "clip.mp4", clip.video, 10)
    tracks = clip.tracks[:num_labels].numpy()
    np.savez(tmp_path / "clip.npz", tracks=tracks, visible=np.full(tracks.shape[:2], is_visible))
    with pytest.raises(ValueError, match=cause):
        clips.SpedUpVideos(str(tmp_path), 24, 256)


@pytest.mark.parametrize("option", ["--steps=25", "--clips=0", "--lr=0", "--lr=nan"])
def test_an_option_with_which_nothing_is_learnt_is_named(tmp_path, capsys, option):
    assert main(["weights", "refiner", "tiny", str(tmp_path / "out.safetensors"), option]) == 2
    assert option.partition("=")[0] in capsys.readouterr().err


def test_the_refiner_of_dino_is_replayed_as_it_tracked(clip):
    torch.manual_seed(0)
    net = build_net(to_dict(compose_config("train", ["model=dino"]).model), pretrained="none").eval()
    net.load_state_dict(load("tiny").state_dict(), strict=False)
    torch.nn.init.normal_(net.refiner.semantic_token[-1].weight, std=2.0)  # else DINOv2 has no say
    queries = clip.queries.map(lambda x: x[clip.queries.frame == 0])
    [recording, *_] = record(OnlineTracker(net, 64, config=ONE_START), clip.video[:4], queries)
    blind = replace(recording, similarities=tuple(map(torch.zeros_like, recording.similarities)))
    replayed, without = (replay(net.refiner, each)[-1].xy for each in (recording, blind))
    torch.testing.assert_close(replayed, recording.estimates[-1].xy, atol=0.05, rtol=0)
    assert (without - replayed).abs().max() > 0.2


@pytest.mark.parametrize("choices", list(product((False, True), repeat=3)), ids=str)
def test_mirrored_similarities_are_those_of_the_mirrored_frame(choices):
    grid = CellGrid(rows=15, columns=15, stride=1.0, offset=-7.0)  # the origin is its middle
    torch.manual_seed(0)
    maps = torch.randn(1, 1, semantics.NUM_LOOKS, 15, 15)
    xy = torch.randn(1, 1, 2)
    symmetry = Symmetry(*choices)
    flipped = maps.flip([4] * symmetry.flips_x + [3] * symmetry.flips_y)
    flipped = flipped.mT if symmetry.transposes else flipped
    expected = semantics.around(flipped.flatten(3), grid, symmetry.of_points(xy))
    actual = symmetry.of_similarities(semantics.around(maps.flatten(3), grid, xy))
    torch.testing.assert_close(actual, expected, atol=1e-4, rtol=0)


def test_points_that_depend_on_each_other_are_not_replayed(net):
    joint = deepcopy(net)
    joint.refiner.independent_points = False
    recipe = training.RefinerFit(**dict.fromkeys(training.RefinerFit.__dataclass_fields__))
    with pytest.raises(ValueError, match="replays each track by itself"):
        recipe(joint, None)


def test_a_refiner_that_reads_more_than_is_recorded_is_refused(net, clip):
    class Peeking(Refiner):
        def forward(self, state, features, start):
            estimates, *others = super().forward(state, features, start)
            return tuple(replace(x, xy=x.xy + features.height / 50) for x in estimates), *others

    peeking = deepcopy(net)
    peeking.refiner.__class__ = Peeking
    tracks = examples.collect(
        OnlineTracker(peeking, 96, config=ONE_START), peeking.refiner, clip, SOURCE, np.random.default_rng(0)
    )
    with pytest.raises(ValueError, match="a Peeking cannot be replayed"):
        training.check_replay(peeking.refiner, tracks)


@pytest.mark.parametrize(
    ("options", "added"), [([], set()), (["--textures=a"], {"warped"}), (["--labels=b"], {"labelled"})]
)
def test_textures_and_labels_each_add_a_dataset(options, added):
    overrides = part_options.refiner(PARSE["weights"](["refiner", "tiny", "out.safetensors", *options]))
    rendered = {"creatures", "figures", "sprites", "pairs", "rooms"}
    assert compose_config("train", overrides).data.train.keys() == rendered | added


def test_a_video_of_two_frames_keeps_both(clip, tmp_path):
    write_video(tmp_path / "clip.mp4", clip.video[:2], 10)
    np.savez(tmp_path / "clip.npz", tracks=clip.tracks[:2].numpy(), visible=clip.visible[:2].numpy())
    assert len(clips.SpedUpVideos(str(tmp_path), 24, 256).draw(np.random.default_rng(0)).video) == 2


def test_the_part_trains_the_refiner_and_changes_nothing_else(net, clip, tmp_path):
    part = part_of("refiner", "clips=1", "rows=2", "training.steps=3", "training.optimizer.refresh=2")
    before, after = net.state_dict(), part(net, fitting_on([clip], tmp_path)).state_dict()
    assert {name.split(".")[0] for name in before if not before[name].equal(after[name])} == {"refiner"}


@pytest.fixture
def failing_after(monkeypatch):
    """Lets every start fail after so many steps; returns the steps at which they start."""

    def patch(num_steps):
        def losses(_part, net, _reference, _fitting, done):
            starts.append(done)
            for _ in range(num_steps):
                yield net.refiner.levels[0].head.bias.sum()
            raise ValueError("too many clips")

        starts = []
        monkeypatch.setattr(training.RefinerFit, "losses", losses)
        return starts

    return patch


def test_a_stopped_run_goes_on_with_fewer_clips(failing_after, tmp_path):
    starts = failing_after(100)
    words = ["weights", "refiner", "tiny", str(tmp_path / "out.safetensors"), "--steps=110"]
    assert [main([*words, f"--clips={count}"]) for count in (9, 3)] == [2, 0]
    assert starts == [0, 100]


def test_a_short_run_still_warms_up_after_the_steps_that_are_undone(failing_after, net, clip, tmp_path):
    failing_after(30)
    part = part_of("refiner", "training.steps=200", "training.check_every=30", "training.optimizer.lr=0.001")
    with pytest.raises(ValueError, match="too many"):
        part(net, fitting_on([clip], tmp_path))
    [state] = torch.load(tmp_path / "refiner/last.ckpt")["optimizer_states"]
    assert state["param_groups"][0]["lr"] == pytest.approx(0.001 * 31 / 51)


def test_the_rows_of_a_batch_hold_whole_tracks(tracks):
    track = max(tracks, key=lambda track: track.num_frames)
    pieces = [examples.excerpt(track, 0, length) for length in (5, 12)]
    rows = islice(training.random_rows(pieces, 1, np.random.default_rng(0)), 20)
    assert {row.num_frames for row in rows} == {5, 10, 12}
