"""The verifier: what it may change of a track, and what it is trained on."""

from dataclasses import replace

import pytest
import torch

from retracker import OnlineTracker, load, track
from retracker.benchmarks.tracking import queries_txy
from retracker.configuration import compose_config
from retracker.data.sprites import Sprites
from retracker.stages.verifier.net import Verifier
from retracker.train import build_module
from retracker.training.parts.verifier import record


@pytest.fixture(scope="module")
def clip():
    clip = Sprites(None, 1, num_frames=6, num_points=104, size=96, pace=[2.0, 2.0], seed=1)[0]
    assert len(clip.queries.frame.unique()) > 1
    return clip


@pytest.fixture(scope="module")
def found(clip):
    return track(load("tiny"), clip.video, queries_txy(clip))


@pytest.fixture(scope="module")
def recorded(clip):
    return record(load("tiny"), clip)


def test_training_sees_the_tracks_that_users_get(clip, found, recorded):
    xy = 96 * load("tiny").verifier(recorded.evidence)[0] / recorded.evidence.extent
    for slot, point in enumerate(clip.queries.frame.argsort(stable=True)):
        after, valid = clip.queries.frame[point] + 1, recorded.valid[:, slot]
        torch.testing.assert_close(xy[valid, slot], found.tracks[after:, point], atol=1e-3, rtol=0)
        torch.testing.assert_close(96 * recorded.xy[valid, slot], clip.tracks[after:, point])


def test_a_track_does_not_depend_on_its_slot(clip, found):
    flipped = track(load("tiny"), clip.video, queries_txy(clip).flip(0))
    assert torch.equal(flipped.tracks.flip(1), found.tracks)
    assert torch.equal(flipped.confidence.flip(1), found.confidence)


def test_a_snapshot_holds_its_state(clip):
    one, other = OnlineTracker(load("tiny")), OnlineTracker(load("tiny"))
    one.add_queries(clip.queries.xy)
    for frame in clip.video[:3]:
        one.step(frame)
    other.restore(one.snapshot())
    assert torch.equal(one.step(clip.video[3]).confidence, other.step(clip.video[3]).confidence)


def test_it_can_only_hide_points_and_never_in_their_query_frame(clip):
    def visible(**options):
        alone = {"returns.enabled": False}  # the gate may bring back a point that the verifier has hidden
        return track(net, clip.video, queries_txy(clip), config=alone, **options).visible

    net, age = load("tiny"), torch.arange(6)[:, None] - clip.queries.frame
    net.verifier.head[-1].bias[1] = -1000.0
    assert torch.equal(visible(), age == 0) and torch.equal(visible(visible_threshold=0), age >= 0)
    net.verifier.head[-1].bias[1] = 1000.0
    agreed, net.verifier = visible(), None
    assert torch.equal(agreed, visible()) and not agreed[age > 0].all()


def test_a_patch_that_fits_perfectly_keeps_its_position(recorded):
    evidence = replace(recorded.evidence, ncc=torch.ones_like(recorded.evidence.ncc))
    assert torch.equal(Verifier(8)(evidence)[0], evidence.aligned)


def test_training_a_tracker_leaves_the_verifier_out():
    assert build_module(compose_config("train", ["ckpt=tiny"]), fresh=True).net.verifier is None
    with pytest.raises(ValueError, match="weights verifier"):
        build_module(compose_config("train", ["+model.verifier.dim=8"]), fresh=True)
