"""Marks and trails are where the points are, in the style that is asked for."""

from dataclasses import replace

import numpy as np
import pytest
import torch

from retracker.visualize.colouring import COLOURS, CameraMotion, estimate_motion
from retracker.visualize.drawing import DARK, LUMA, rainbow
from retracker.visualize.tracks import TrackPainter, TrackStyle

BLACK = torch.zeros(3, 60, 80, dtype=torch.uint8)


def still(*places, num_frames=1):
    tracks = torch.tensor(places).reshape(1, -1, 2).expand(num_frames, -1, -1)
    return tracks, torch.ones(tracks.shape[:2], dtype=torch.bool)


def walk(num_frames=9, y=30.5):
    """One point that walks from x = 8.5 to 72.5."""
    x = torch.linspace(8.5, 72.5, num_frames)
    return torch.stack([x, torch.full_like(x, y)], dim=-1)[:, None], torch.ones(num_frames, 1).bool()


def painted(tracks, visible, t, first=None, confidence=None, image=BLACK, **style):
    style = TrackStyle(**{"legend": False, **style})
    return TrackPainter(tracks, visible, first, style, confidence).draw(image, t)


@pytest.mark.parametrize(
    ("zoom", "xy", "hidden"),
    [(1, (41.3, 33.8), "dot"), (1, (12.75, 44.1), "ring"), (3, (41.3, 33.8), "ring")],
)
def test_a_mark_is_centred_on_its_position_at_every_zoom(zoom, xy, hidden):
    tracks, visible = still(xy)
    light = painted(tracks, ~visible, 0, zoom=zoom, hidden=hidden, dimming=0.0).double().sum(0)
    y, x = torch.meshgrid(*(torch.arange(side) + 0.5 for side in light.shape), indexing="ij")
    centre = torch.stack([(x * light).sum(), (y * light).sum()]) / light.sum()
    torch.testing.assert_close(centre / zoom, torch.tensor(xy).double(), atol=0.1, rtol=0)


def test_hidden_points_are_hollow_filled_or_left_out_with_their_trail():
    tracks, visible = walk()
    visible[8] = False
    pictures = {hidden: painted(tracks, visible, 8, hidden=hidden) for hidden in ("ring", "dot", "skip")}
    middle = {hidden: int(picture[:, 30, 72].sum()) for hidden, picture in pictures.items()}
    assert middle["dot"] > 300 > middle["ring"] and pictures["ring"].any() and not pictures["skip"].any()


@pytest.mark.parametrize(("trail", "reached"), [(0, 72), (2, 56), (None, 8)])
def test_a_trail_reaches_back_as_far_as_asked_and_ends_in_the_mark(trail, reached):
    row = painted(*walk(), 8, trail=trail)[:, 30].sum(0)
    lit = row.nonzero().flatten()
    assert abs(int(lit.min()) - reached) <= 5
    assert len(lit) == int(lit.max() - lit.min()) + 1  # without a gap up to the mark


def test_a_trail_fades_begins_at_birth_and_stops_where_the_point_was_hidden():
    tracks, visible = walk()
    row = painted(tracks, visible, 8, trail=8)[:, 30].float().amax(0)
    assert row[10] < row[30] < row[50]
    visible[2] = False
    broken = painted(tracks, visible, 8, trail=8)[:, 30].float().amax(0)
    assert broken[20] == 0 and broken[50] == row[50]
    born = torch.tensor([4])
    assert painted(tracks, visible, 8, first=born, trail=None)[:, 30, :36].sum() == 0
    assert painted(tracks, visible, 3, first=born).sum() == 0


def test_drawing_changes_a_copy_and_only_where_there_are_points():
    video = torch.randint(0, 256, (3, 60, 80), dtype=torch.uint8)
    before = video.clone()
    assert torch.equal(painted(*still((1e9, -1e9), (np.nan, 5.0)), 0, image=video, dimming=0.0), video)
    assert painted(*still((30.0, 5.0)), 0, image=video).shape == video.shape and torch.equal(video, before)


@pytest.mark.parametrize("colour", COLOURS)
@pytest.mark.parametrize(("num_frames", "num_points"), [(1, 3), (4, 0), (3, 2)])
def test_every_colouring_takes_any_number_of_points_and_frames(colour, num_frames, num_points):
    tracks = torch.rand(num_frames, num_points, 2) * 50
    visible = torch.ones(num_frames, num_points, dtype=torch.bool)
    never = torch.full((num_points,), num_frames)
    style = {"colour": colour, "compensate": True, "trail": None}
    for born in (None, never):
        picture = painted(tracks, visible, num_frames - 1, born, visible.float(), **style)
        assert bool(picture.any()) == (born is None and num_points > 0)


def test_colours_tell_confidence_time_direction_and_distance():
    tracks, visible = walk()
    sure = torch.linspace(0, 1, 9)[:, None]
    for colour in ("confidence", "time"):  # from blue to yellow
        picture = painted(tracks, visible, 8, None, sure, colour=colour, trail=None)[:, 30].int()
        assert picture[2, 20] > picture[1, 20] - 20 and picture[0, 72] > 150 > picture[2, 72]
    with pytest.raises(ValueError, match="expected confidence beside the tracks"):
        painted(tracks, visible, 0, colour="confidence")
    both = torch.cat([tracks, torch.full((9, 1, 2), 10.5)], dim=1), visible.expand(-1, 2)
    right = painted(*both, 4, colour="motion", trail=0)
    left = painted(both[0].flip(0), both[1], 4, colour="motion", trail=0)[:, 30, 40].tolist()
    assert right[:, 10, 10].tolist() == [255, 255, 255] and right[0, 30, 40] > 180 > 60 > right[1, 30, 40]
    assert left[0] == 0 and left[2] > 150
    travel, _ = TrackPainter(tracks, visible, torch.tensor([3]), TrackStyle(colour="travel")).scene.flow
    assert travel[:, 0, 0].tolist() == pytest.approx([0, 0, 0, 0, 8, 16, 24, 32, 40])


@pytest.mark.parametrize("colour", COLOURS[1:])
def test_a_legend_stands_in_the_corner_unless_it_is_not_wanted_or_does_not_fit(colour):
    large = torch.full((3, 300, 400), 200, dtype=torch.uint8)
    shown, bare, tiny, bare_tiny = (
        painted(*walk(), 8, None, torch.ones(9, 1), image, colour=colour, legend=legend)
        for image in (large, large[:, :24, :60])
        for legend in (True, False)
    )
    different = (shown != bare).any(0).nonzero()
    assert len(different) > 500 and different[:, 0].min() > 200 and different[:, 1].min() > 150
    assert torch.equal(tiny, bare_tiny)


@pytest.mark.parametrize(("count", "numbered"), [(1, False), (3, True), (11, True), (12, False)])
def test_few_points_have_their_numbers_beside_them(count, numbered):
    tracks, seen = still(*[(60.0, 60.0)] * (count - 1), (np.nan, np.nan))  # and one is nowhere
    tracks = tracks if count > 1 else torch.full((1, 1, 2), 60.0)
    image = torch.zeros(3, 120, 120, dtype=torch.uint8)
    plain, labelled = (painted(tracks, seen, 0, image=image, legend=legend) for legend in (False, True))
    assert torch.equal(plain, labelled) != numbered


def test_points_may_have_colours_of_their_own_and_those_by_position_are_light():
    painter = TrackPainter(*still((20.5, 20.5), (60.5, 20.5)), style=TrackStyle(dimming=0, legend=False))
    painter.scene = replace(painter.scene, colours=np.array([[200.0, 10.0, 30.0], [0.0, 250.0, 0.0]]))
    assert painter.draw(BLACK, 0)[:, 20, [20, 60]].T.tolist() == [[200, 10, 30], [0, 250, 0]]
    places = np.stack(np.meshgrid(np.arange(0.5, 64, 4), np.arange(0.5, 48, 2)), axis=-1).reshape(-1, 2)
    for some in (places, places[:11]):  # a dark colour would get a light rim, and a dot look like a ring
        colours = np.array(rainbow(some, 48, 64), float)
        assert (colours @ LUMA > DARK).all() and len(np.unique(colours, axis=0)) > len(some) / 4


# The motion of the camera, which trails can leave out.


def camera(t):
    """From the world to frame t: a turn, a zoom and a pan, about (160, 120)."""
    angle, scale = 0.01 * t, 1.01**t
    turn = scale * np.array([[np.cos(angle), -np.sin(angle)], [np.sin(angle), np.cos(angle)]])
    centre = np.array([160.0, 120.0])
    return turn, centre - turn @ centre + np.array([3.0, -1.5]) * t


def filmed(num_frames=20, num_still=40, num_movers=1):
    """Points of the background, then some that move, as the camera sees them. [T N 2]"""
    rng = np.random.default_rng(0)
    world = np.repeat(rng.uniform((20, 20), (300, 220), (1, num_still + num_movers, 2)), num_frames, axis=0)
    world[:, num_still:] += np.arange(num_frames)[:, None, None] * np.array([-4.0, 2.0])
    tracks = np.stack([xy @ camera(t)[0].T + camera(t)[1] for t, xy in enumerate(world)])
    return tracks, np.ones(tracks.shape[:2], bool)


@pytest.mark.parametrize("num_still", [12, 40])
def test_the_background_is_where_the_camera_shows_it(num_still):
    tracks, visible = filmed(num_still=num_still)
    motion = CameraMotion(tracks, visible, unit=1)
    for source, target in ((0, 19), (19, 0), (5, 17)):
        expected = motion.compensate(tracks[source], source, target)
        np.testing.assert_allclose(expected[:num_still], tracks[target, :num_still], atol=0.05)
        # The mover's way in the world, as the target frame shows it.
        own = camera(target)[0] @ np.array([-4.0, 2.0]) * (target - source)
        np.testing.assert_allclose(tracks[target, -1] - expected[-1], own, atol=0.1)


def test_noise_does_not_add_up_and_points_that_come_and_go_carry_the_motion_on():
    tracks, visible = filmed(num_frames=60, num_still=200)
    noisy = tracks + np.random.default_rng(1).normal(0, 0.2, tracks.shape)
    found = CameraMotion(noisy, visible, unit=1).compensate(tracks[0], 0, 59)
    assert np.abs(found[:200] - tracks[59, :200]).max() < 1.0
    for n in range(200):
        visible[:30, n] = np.abs(np.arange(30) - n // 7) < 8  # no point is there all the time
    found = CameraMotion(tracks[:30], visible[:30], unit=1).compensate(tracks[0], 0, 29)
    np.testing.assert_allclose(found[:200], tracks[29, :200], atol=0.1)


def test_a_camera_stands_still_where_few_points_say_otherwise():
    rng = np.random.default_rng(2)
    tracks = np.repeat(rng.uniform(10, 200, (1, 60, 2)), 10, axis=0) + rng.normal(0, 0.05, (10, 60, 2))
    tracks[:, :20] += 2.0 * np.arange(10)[:, None, None]  # a third walks
    chaos = rng.uniform(0, 300, (10, 60, 2))
    for paths in (tracks, chaos):
        motion = CameraMotion(paths, np.ones((10, 60), bool), unit=1)
        np.testing.assert_allclose(motion.compensate(paths[0], 0, 9), paths[0], atol=1e-9)
    assert estimate_motion(chaos[0, :7], chaos[1, :7], unit=1)[1] == 0


def test_a_camera_that_pans_leaves_no_trails_but_those_of_what_moves():
    def light(num_movers, *, compensate):
        """How much the last frame changes by its trails."""
        tracks, visible = (torch.from_numpy(part) for part in filmed(num_movers=num_movers))
        image = torch.zeros(3, 240, 320, dtype=torch.uint8)
        style = {"compensate": compensate, "dimming": 0.0, "size": 0.5, "image": image}
        with_trails, without = (painted(tracks, visible, 19, trail=trail, **style).int() for trail in (12, 0))
        return int((with_trails - without).abs().sum())

    assert light(0, compensate=True) < 0.01 * light(0, compensate=False)
    assert light(1, compensate=True) > 5000
