"""Models whose points see each other: how they say so, and how the tracker treats them."""

from dataclasses import replace

import numpy as np
import pytest
import torch
from stand_in_gpu import GPU, StandInGpu
from test_returns import QUERIES, RETURN, share_found

from retracker import Grid, OnlineTracker, load, match, track
from retracker.backends import slots
from retracker.matching.pair import EncodedPair, ImageEncoder
from retracker.models.coarse import CoarseMatcher
from retracker.models.refiner import Refiner
from retracker.tracking import passes
from retracker.tracking.independence import check_independence

PARTS = ("coarse", "choice", "refiner", "memory")


class Herding(Refiner):
    """It moves each point toward the mean motion of the living ones."""

    share = 0.5

    def counted(self, state):
        return state.alive

    def forward(self, state, features, start):
        (*earlier, found), *others = super().forward(state, features, start)
        motion, counted = found.xy - state.last.xy, self.counted(state)[..., None]
        mean = (motion * counted).sum(1, keepdim=True) / counted.sum(1, keepdim=True).clamp(min=1)
        return (*earlier, replace(found, xy=found.xy + self.share * (mean - motion))), *others


class Unmasked(Herding):
    def counted(self, state):
        return torch.ones_like(state.alive)


class Sharing(CoarseMatcher):
    """It gives each point a little of its neighbour's token."""

    def forward(self, token, *others):
        return super().forward(token + 1e-3 * token.roll(1, dims=1), *others)


class Shaky(Refiner):
    independent_points = True

    def forward(self, state, features, start):
        return super().forward(state, features, replace(start, xy=start.xy + torch.randn_like(start.xy)))


def subclassed(part, **attributes):
    part.__class__ = type("Mine", (type(part),), attributes)


def test_our_points_are_independent(net):
    assert net.independent_points is True
    assert load("tiny").independent_points is True


@pytest.mark.parametrize("name", [*PARTS, ""])
def test_a_subclass_that_sees_points_has_to_state_independence_itself(net, name):
    part = net.get_submodule(name)
    subclassed(part)
    assert net.independent_points is False
    subclassed(part, independent_points=True)
    assert net.independent_points is True
    subclassed(part, independent_points=False)
    assert net.independent_points is False


@pytest.mark.parametrize("name", ["backbone", "descriptor"])
def test_a_part_that_sees_only_frames_need_state_nothing(net, name):
    subclassed(net.get_submodule(name))
    assert net.independent_points is True


@pytest.mark.parametrize("bf16", [False, True])
def test_the_check_accepts_our_networks(net, bf16):
    with torch.autocast("cpu", enabled=bf16):
        for ours in (net, load("tiny")):
            check_independence(ours)


@pytest.mark.parametrize(
    ("name", "kind", "share"),
    [("refiner", Herding, 0.5), ("refiner", Herding, 1e-3), ("coarse", Sharing, None)],
)
def test_the_check_refuses_a_false_claim_however_weakly_points_interact(name, kind, share):
    net = load("tiny")
    part = net.get_submodule(name)
    part.__class__, part.share = kind, share
    check_independence(net)
    part.independent_points = True
    with pytest.raises(ValueError, match="depend on each other.*independent_points = False"):
        check_independence(net)


def test_the_check_takes_noise_for_no_interaction_and_uses_up_no_random_numbers(model):
    model.refiner.__class__ = Shaky
    before = torch.get_rng_state()
    check_independence(model)
    assert torch.equal(torch.get_rng_state(), before)


def test_the_check_compiles_nothing(model):
    model.compile(backend=lambda *_: pytest.fail("it is compiled"))
    check_independence(model)
    assert model.compiled


@pytest.fixture
def herd(model):
    model.refiner.__class__ = Herding
    return model


def refined_states(net):
    """A list that gets the state of each call of the refiner."""
    states = []
    net.refiner.register_forward_pre_hook(lambda _, inputs: states.append(inputs[0]))
    return states


def living(states):
    return [int(state.alive.sum()) for state in states]


@pytest.mark.parametrize(
    ("options", "sizes"),
    [({}, [121]), ({"group_size": 100}, [100, 21]), ({"points_per_chunk": 70}, [70, 51])],
)
def test_all_points_form_one_group_unless_the_user_splits_them(herd, sample, options, sizes):
    states = refined_states(herd)
    track(herd, sample.video[:1], Grid(11), **options)
    assert living(states) == sizes


@pytest.mark.parametrize("compiled", [False, True])
def test_later_points_join_the_group_and_removed_ones_leave_it(herd, sample, compiled):
    herd.compiled = compiled
    states, tracker = refined_states(herd), OnlineTracker(herd)
    for frame, (num_new, removed) in zip(
        sample.video, [(100, []), (9, []), (0, [3, 108]), (0, []), (1, [0]), (200, [])], strict=True
    ):
        tracker.remove_queries(removed)
        tracker.add_queries(torch.full((num_new, 2), 30.0))
        tracker.step(frame)
    assert living(states) == [100, 109, 107, 107, 107, 307]
    if compiled:  # each number of slots takes minutes
        assert [state.alive.shape[1] for state in states] == [104, 208, 208, 208, 208, 312]


@pytest.mark.parametrize(("kind", "compiled"), [(Herding, False), (Herding, True), (Unmasked, False)])
@pytest.mark.parametrize("group_size", [None, 20])
def test_removed_points_and_free_slots_steer_no_other(model, sample, kind, compiled, group_size):
    model.refiner.__class__, model.compiled = kind, compiled
    points = Grid(4).points(64, 64)

    def followed(points, removed, group_size):
        tracker = OnlineTracker(model, group_size=group_size, subpixel=False)
        tracker.add_queries(points)
        tracker.step(sample.video[0])
        tracker.remove_queries(removed)
        return torch.stack([tracker.step(frame).tracks for frame in sample.video[1:4]])

    alone = followed(points[1::2], [], 8)
    assert (followed(points, [], group_size)[:, 1::2] - alone).abs().max() > 0.01
    # Other numbers of rows round differently.
    torch.testing.assert_close(followed(points, range(0, 16, 2), group_size), alone, atol=1e-3, rtol=0)


@pytest.mark.parametrize("compiled", [False, True])
def test_a_snapshot_of_a_group_that_has_grown_and_shrunk_goes_on_alike(herd, sample, compiled):
    herd.compiled = compiled
    tracker, restored = OnlineTracker(herd), OnlineTracker(herd)
    for t in range(2):
        tracker.add_queries(Grid(8).points(64, 64) + t)
        tracker.step(sample.video[t])
    tracker.remove_queries([5, 127])
    restored.restore(tracker.snapshot())
    for each in (tracker, restored):
        each.add_queries(Grid(10).points(64, 64))
    assert torch.equal(tracker.step(sample.video[2]).tracks, restored.step(sample.video[2]).tracks)


def test_on_a_gpu_the_points_form_one_group_too(herd, sample):
    states = refined_states(herd)
    with StandInGpu():
        tracker = OnlineTracker(herd.to(GPU))
        for t in range(2):
            ids = tracker.add_queries(Grid(8).points(64, 64))
            tracker.step(sample.video[t])
            tracker.remove_queries(ids[:2])
        assert living(states) == [64, 126]


def test_the_cpu_backend_keeps_the_points_together():
    net = load("tiny")
    net.refiner.__class__ = Herding
    fast = track(net, RETURN[:2], Grid(17), subpixel=False)
    net.fast_cpu = False
    plain = track(net, RETURN[:2], Grid(17), subpixel=False)
    assert (fast.tracks - plain.tracks).norm(dim=-1)[1].median() < 0.05  # it computes in 16 bits


def test_points_that_do_not_fit_together_are_refused_rather_than_split(herd, sample, monkeypatch):
    monkeypatch.setattr(passes, "MANY_POINTS", 10)
    monkeypatch.setattr(passes, "TRIAL_POINTS", 8)
    refusal = r"depend on each other, and 25 of them at once need .* use at most \d+ at a time"
    with monkeypatch.context() as patch, pytest.raises(ValueError, match=refusal):
        patch.setattr(passes, "free_memory", lambda _: 10**6)
        track(herd, sample.video, Grid(5))
    monkeypatch.setattr(slots, "free_memory", lambda _: 5 * 10**6)
    with pytest.raises(ValueError, match=refusal):
        track(herd, sample.video, Grid(5))
    with pytest.raises(ValueError, match=refusal):
        match(herd, *sample.video[:2], grid=5, rectify=False)


def test_the_points_of_a_pair_are_matched_together(herd, sample):
    states = refined_states(herd)
    match(herd, *sample.video[:2], grid=11, rectify=False)
    assert living(states) == [121, 121]
    assert not len(match(herd, *sample.video[:2], points=np.zeros((0, 2)), rectify=False))


def test_the_points_of_one_warp_are_matched_in_the_company_of_all(herd, sample):
    encoder = ImageEncoder(herd, None, kept_images=2)
    pair = EncodedPair(encoder, *map(encoder.open, sample.video[:2]))
    xy, chosen = Grid(4).points(64, 64), torch.tensor([2, 7])
    assert torch.equal(pair.find_some(xy, chosen, 0).xy, pair.find(xy, 0).xy[chosen])


def test_a_lost_point_starts_again_among_the_others_as_they_were():
    net = load("tiny")
    net.refiner.__class__, net.refiner.share, net.fast_cpu = Herding, 0.0, False
    states = refined_states(net)
    sliding = [
        np.vstack([frame[:-12], np.roll(frame[-12:], 2 * t, axis=1)]) for t, frame in enumerate(RETURN)
    ]
    tracker = OnlineTracker(net)
    tracker.add_queries(np.r_[QUERIES[:, 1:], [[100.5, 170.5]]])
    num_second_tries = 0
    for frame in sliding:
        states.clear()
        assert tracker.step(frame).visible[-1]
        first, *second = states
        for again in second:
            num_second_tries += 1
            assert again.alive.all() and again.velocity[0, -1, 0] > 1
            assert torch.equal(again.last.xy[0, -1], first.last.xy[0, -1])
    assert num_second_tries and share_found(track(net, RETURN, QUERIES)) > 2 / 3
