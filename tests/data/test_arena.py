"""Clips of the arena: exact labels, and what each kind is there to show."""

import numpy as np
import pytest
import torch

from retracker.data.arena import Arena
from retracker.data.arena.creatures import anatomy, creatures, dart, meeting, pulse
from retracker.data.arena.figures import KINDS, bounced, roam
from retracker.data.arena.scene import Scene
from retracker.geometry.coords import sample_image


def arena(kind, num_frames=4, held_out=False, size=96):
    return Arena(None, 100, num_frames, 40, size, [1.0, 1.0], 0, [kind], held_out)


def scene(seed, num_frames=48):
    grey = np.full((64, 64, 3), 128, np.uint8)
    return Scene(lambda: grey, np.arange(float(num_frames)), 256, np.random.default_rng(seed))


@pytest.mark.parametrize("kind", KINDS)
def test_a_visible_point_keeps_its_colour_along_its_track(kind):
    along, left_behind = [], []
    for clip in map(arena(kind, num_frames=6, size=160).__getitem__, range(3)):
        last, seen = clip.video[-1:].float(), clip.visible[0] & clip.visible[-1]
        first = sample_image(clip.video[:1].float(), clip.tracks[:1, seen])
        along.append((sample_image(last, clip.tracks[-1:, seen]) - first).abs().flatten())
        left_behind.append((sample_image(last, clip.tracks[:1, seen]) - first).abs().flatten())
    assert torch.cat(along).mean() < 0.7 * torch.cat(left_behind).mean()


@pytest.mark.parametrize("kind", KINDS)
def test_every_query_is_visible_in_its_frame(kind):
    clip = arena(kind)[1]
    assert clip.visible[clip.queries.frame, torch.arange(40)].all()


def test_a_clip_is_a_function_of_its_number():
    assert all(map(torch.equal, arena("swarm")[3].tensors(), arena("swarm")[3].tensors(), strict=True))


def test_validation_clips_are_not_those_of_training():
    assert not torch.equal(arena("swarm")[0].video, arena("swarm", held_out=True)[0].video)


def test_the_bodies_of_a_swarm_look_alike():
    tank = scene(0)
    KINDS["swarm"](tank)
    first, *others = tank.sprites[1:]
    assert len(others) >= 4
    assert all(body.texture is first.texture and body.mask is first.mask for body in others)


def test_some_balls_fly_faster_than_60_pixels_a_frame():
    def fastest(seed):
        court = scene(seed, num_frames=8)
        KINDS["balls"](court)
        return max(np.linalg.norm(np.diff(x.pose[..., 2], axis=0), axis=-1).max() for x in court.sprites)

    assert 60 < max(map(fastest, range(30))) < 100


def test_some_animals_turn_fully():
    assert max(np.ptp(roam(scene(seed), speed=3, agility=0.12)[1]) for seed in range(10)) > 2 * np.pi


def test_a_creature_has_the_same_outline_left_and_right():
    mask = anatomy(scene(0)).mask
    assert mask.any()
    np.testing.assert_array_equal(mask, mask[:, ::-1])


def test_some_creatures_make_a_quarter_turn_in_five_frames():
    headings = np.stack([dart(scene(seed), speed=1.0)[1] for seed in range(10)])
    assert np.abs(headings[:, 5:] - headings[:, :-5]).max() > np.pi / 2


def test_startled_creatures_make_a_quarter_turn_in_one_frame():
    headings = np.stack([dart(scene(seed), speed=1.0, leap=10.0)[1] for seed in range(20)])
    assert np.abs(np.diff(headings)).max() > np.pi / 2


def test_startled_creatures_leap():
    def longest_step(leap):
        paths = np.stack([dart(scene(seed), speed=1.0, leap=leap)[0] for seed in range(20)])
        return np.linalg.norm(np.diff(paths, axis=1), axis=-1).max()

    assert longest_step(leap=0.0) < 10 < longest_step(leap=40.0)


def test_a_point_inside_a_lone_small_creature_stays_visible(monkeypatch):
    def lone_creature(tank):
        creatures(tank)
        body = tank.sprites[-1]
        body.pose[..., :2] *= 12 / np.linalg.norm(body.pose[0, :, 1])
        body.pose[..., 2] = 48 + body.pose[..., 2] % 1
        tank.sprites[1:] = [body]
        tank.has_landmarks = False

    monkeypatch.setattr("retracker.data.arena.KINDS", {"creatures": lone_creature})
    monkeypatch.setattr("retracker.data.arena.GROUND_SHARE", 0.0)
    clips = arena("creatures", num_frames=12)
    assert torch.cat([clips[index].visible for index in range(4)]).float().mean() > 0.995


@pytest.mark.parametrize("pace", [0.5, 1.0, 2.5])
def test_a_burst_adds_up_to_the_same_at_any_frame_rate(pace):
    assert pulse(pace * np.arange(40), moment=9.3, duration=0.35).sum() == pytest.approx(1, abs=1e-3)


def test_some_creatures_rest_and_others_never_do():
    paths = np.stack([dart(scene(seed), speed=1.0)[0] for seed in range(20)])
    rests = (paths[:, 4:] == paths[:, :-4]).all(-1).any(-1)
    assert set(rests.tolist()) == {True, False}


def test_a_resting_creature_does_not_turn():
    paths, headings = map(np.stack, zip(*(dart(scene(seed), speed=1.0) for seed in range(20)), strict=True))
    rests = (paths[:, 1:] == paths[:, :-1]).all(-1)
    assert np.abs(np.diff(headings)[rests]).max() == 0


def test_paths_meet_where_they_were_nearest_in_the_middle_of_the_clip():
    path = np.array([[0.0, 1.0], [0.0, 5.0], [3.0, 0.0], [1.0, 0.0]])
    assert meeting(scene(0), path, np.zeros((4, 2)), miss=0.0).tolist() == [[-3, 1], [-3, 5], [0, 0], [-2, 0]]


def test_a_path_bounces_between_its_walls():
    assert bounced(np.array([[5.0, 9.0], [12.0, 21.0], [-3.0, 30.0]]), 0, 10).tolist() == [
        [5, 9],
        [8, 1],
        [3, 10],
    ]


def test_an_unknown_kind_is_refused():
    with pytest.raises(ValueError, match="expected kinds from swarm, balls"):
        arena("fish")
