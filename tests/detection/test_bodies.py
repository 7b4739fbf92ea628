"""The mean shape, crops, and training views."""

from dataclasses import replace

import numpy as np
import pytest
from beetles import PARTS, SHAPE, parts_at, render, walk

from retracker.detection.body import (
    CropLimits,
    Pose,
    as_complex,
    as_xy,
    learn_body,
    with_partners,
    with_poses_of,
)
from retracker.detection.crops import cut, wide_views
from retracker.detection.spreading import stretches
from retracker.detection.views import Example, Views, ViewSettings, mirrored_share

LIMITS = CropLimits(max_pixels=45000, min_length=64, margin=0.3)
ANIMALS = walk(6).reshape(-1, 4)
BODY = learn_body(ANIMALS, 128, LIMITS)
SETTINGS = ViewSettings(
    by_hand=1,
    wide=0,
    empty=0,
    covered=0,
    shift=0.03,
    rotation=0.2,
    zoom=0.1,
    shear=0.04,
    arc=0.08,
    ripple=0.02,
    loose=0.5,
    wide_zoom=0.1,
)


def centre_of(weights):
    rows, columns = np.indices(weights.shape) + 0.5
    return np.average(columns + 1j * rows, weights=weights)


@pytest.mark.parametrize("missing", [[], [2], [1, 3]])
def test_a_pose_puts_the_mean_shape_onto_the_labels(missing):
    truth = parts_at(70 + 50j, 0.3)
    labels = truth.copy()
    labels[missing] = np.nan
    assert (
        abs(BODY.pose_of(labels).to_frame(BODY.shape) - truth).max() < 1.5
    )  # the prior on the turn pulls a little


@pytest.mark.parametrize(("factor", "length"), [(1, 64), (3, 96)])
def test_a_body_keeps_its_resolution_unless_it_is_small(factor, length):
    assert learn_body(factor * ANIMALS, 128, LIMITS).length == pytest.approx(length)


def test_a_large_body_is_reduced_to_the_limit():
    assert np.prod(learn_body(40 * ANIMALS, 128, LIMITS).size) == pytest.approx(
        45000, rel=0.1
    )  # sides are rounded


def test_a_single_point_gets_an_upright_crop_around_it():
    body = learn_body(ANIMALS[:, :1], 400, LIMITS)
    assert body.pose_of(np.array([30 + 20j])) == pytest.approx((30 + 20j, 1))


@pytest.mark.parametrize(
    ("parts", "shape", "partners", "is_symmetric"),
    [
        (PARTS, SHAPE, (0, 1, 3, 2), True),
        (("head", "tail", "legL3", "legR3"), SHAPE, (0, 1, 3, 2), True),
        (("head", "tail", "a", "b"), SHAPE, (), False),
        (PARTS, np.array([16, -16, 6 + 14j, -3 + 14j]), (0, 1, 3, 2), False),  # from the side
    ],
)
def test_names_give_the_partners_and_the_shape_their_symmetry(parts, shape, partners, is_symmetric):
    body = with_partners(learn_body(shape + np.arange(3)[:, None], 128, LIMITS), parts)
    assert (body.partners, body.is_symmetric) == (partners, is_symmetric)


MOUSE = np.array([50, -50, 30 - 12j, 31 + 11j, -25 - 15j, -26 + 16j])


@pytest.mark.parametrize(
    ("parts", "shape", "share"),
    [
        ("nose tail ear1 ear2", MOUSE[:4], 0),
        ("nez queue gauche droite", MOUSE[:4] * np.exp(1j), 0),
        ("nose tail earL earR hip1 hip2", MOUSE, 0),
        ("nose tail earL earR hipL hipR", MOUSE, 0.5),
        ("nose tail back", np.array([50, -50, -30j]), 0.5),  # from the side
        ("nose tail head neck", np.array([50, -50, 30 + 2j, 29 - 2j]), 0.5),  # all on the spine
    ],
)
def test_a_body_is_not_mirrored_if_its_names_hide_a_pair(parts, shape, share):
    loose = replace(learn_body(shape + np.arange(3)[:, None], 128, LIMITS), pose_error=0.2, is_upright=False)
    assert mirrored_share(with_partners(loose, parts.split())) == share


def test_the_back_and_the_paw_of_an_upright_body_are_no_pair():
    body = replace(BODY, shape=np.array([50, -50, -20j, 20j]), is_upright=True)
    assert not with_partners(body, ["nose", "tail", "back", "paw"]).has_unnamed_pair


def in_postures(num_parts, angles):
    """Bodies of 100 px whose parts each stray by 10 px."""
    noise = as_complex(np.random.default_rng(0).normal(0, 10, (len(angles), num_parts, 2)))
    return np.exp(1j * np.asarray(angles))[:, None] * np.linspace(-50, 50, num_parts) + noise


@pytest.mark.parametrize("num_parts", [3, 20])
def test_the_pose_error_is_about_the_scatter_of_fitted_angles(num_parts):
    animals = in_postures(num_parts, np.zeros(300))
    body = learn_body(animals, 128, LIMITS)
    angles = [np.angle(body.pose_of(animal).turn / body.turn) for animal in animals]
    # The fit weighs rigid parts more, which leaves a little more error on the others.
    assert 0.9 < body.pose_error / np.std(angles) < 1.5


@pytest.mark.parametrize(
    ("angles", "is_upright"), [([0] * 20, True), ([0, np.pi] * 10, True), (np.linspace(0, 3, 20), False)]
)
def test_crops_stay_upright_unless_the_labelled_animals_turn(angles, is_upright):
    animals = in_postures(3, angles)
    body = learn_body(animals, 128, LIMITS)
    crops = [body.crop_at(body.pose_of(animal)) for animal in animals]
    assert np.allclose([np.angle(crop.turn) for crop in crops], 0) == is_upright


@pytest.mark.parametrize(("angles", "is_upright"), [([0, np.pi] * 5, True), (np.linspace(0, 3, 10), False)])
def test_an_upright_body_begins_to_turn_when_later_labels_do(angles, is_upright):
    body = learn_body(in_postures(3, np.zeros(20)), 128, LIMITS)
    assert with_poses_of(body, in_postures(3, angles)).is_upright == is_upright


def test_two_points_that_may_look_alike_are_never_shown_mirrored():
    assert (
        mirrored_share(with_partners(learn_body(in_postures(2, np.zeros(9)), 128, LIMITS), ["a", "b"])) == 0
    )


def test_a_rigid_body_that_was_labelled_in_one_direction_may_still_turn():
    body = learn_body(parts_at(np.arange(5), np.zeros(5)), 128, LIMITS)
    assert body.crop_at(Pose(0j, 1j * body.turn)).turn == pytest.approx(1j * body.turn)


@pytest.mark.parametrize(("size", "expected"), [(1 / 16, 1 / 2), (2, 2)])
def test_a_loose_body_that_looks_short_is_hardly_enlarged(size, expected):
    body = replace(BODY, pose_error=0.2)
    assert body.crop_at(Pose(0j, size * body.turn)).turn == pytest.approx(expected * body.turn)


@pytest.mark.parametrize(("pose_error", "is_reversed"), [(0.0, False), (0.2, True)])
def test_only_a_loose_body_is_taught_in_reversed_crops(pose_error, is_reversed):
    views = Views([], replace(BODY, pose_error=pose_error), SETTINGS, [])
    crops = [views.disturbed(Pose(0j, 1 + 0j), np.random.default_rng(seed)) for seed in range(40)]
    assert any(crop.turn.real < 0 for crop in crops) == is_reversed


@pytest.mark.parametrize("turn", [1, 0.5j, 2.2 - 2j])
def test_a_crop_shows_a_spot_where_its_pose_says(turn):
    rows, columns = np.indices((200, 300)) + 0.5
    spot, pose = 151.3 + 90.8j, Pose(145 + 95j, turn)
    image = (
        (255 * np.exp(-(abs(columns + 1j * rows - spot) ** 2) / 32)).astype(np.uint8)[..., None].repeat(3, -1)
    )
    assert centre_of(cut(image, pose, (96, 80))[..., 0]) - (40 + 48j) == pytest.approx(
        pose.to_crop(spot), abs=0.05
    )


@pytest.mark.parametrize("frame", [(50, 60), (480, 640), (300, 2000)])
def test_wide_views_cover_the_frame(frame):
    corners = (np.linspace(0, frame[1], 40) + 1j * np.linspace(0, frame[0], 40)[:, None]).ravel()
    seen = abs(as_xy(np.array([view.to_crop(corners) for view in wide_views(BODY, frame)])))
    assert (seen <= np.array(BODY.size[::-1]) / 2 + 1e-6).all(-1).any(0).all()


@pytest.mark.parametrize("pose_error", [0.0, 0.15])
@pytest.mark.parametrize("seed", range(8))
def test_labels_follow_a_view_that_is_bent_and_mirrored(seed, pose_error):
    animal = parts_at([80 + 60j], [1.0])
    example = Example(image=render(animal), points=animal, name="")
    body = replace(with_partners(BODY, PARTS), pose_error=pose_error, size=(192, 192))
    view = Views([example], body, SETTINGS, []).draw(np.random.default_rng(seed))
    red, green, _ = view.video[0].numpy().astype(float)
    head, tail, left, _ = as_complex(view.tracks[0, :4].numpy())
    assert (
        abs(centre_of((red - green).clip(0)) - head) < 1
    )  # a bent disc's centre is not quite that of its pixels
    assert ((left - tail) / (head - tail)).imag < 0


@pytest.mark.parametrize(
    ("budget", "expected"),
    [(0, [(0, 6), (8, 13), (98, 101)]), (20, [(0, 13), (98, 101)]), (200, [(0, 101)])],
)
def test_the_shortest_gaps_between_labels_are_tracked_within_the_budget(budget, expected):
    assert [(x.start, x.stop) for x in stretches([10, 0, 3, 100], 101, 2, budget)] == expected


def test_a_few_frames_of_another_size_are_scaled_like_the_others():
    animals = np.concatenate([ANIMALS, 3 * ANIMALS[:2]])
    body = learn_body(animals, 128, LIMITS)
    assert abs(body.pose_of(animals[-1]).turn / body.turn) == pytest.approx(
        3, rel=0.05
    )  # the prior pulls a little


def test_a_single_point_is_not_taught_as_absent_where_it_is():
    animal = parts_at([80 + 60j], [1.0])
    example = Example(image=render(animal), points=animal[:, :1], name="")
    views = Views([example], learn_body(ANIMALS[:, :1], 128, LIMITS), SETTINGS, [])
    for view in (views.empty_view(example, np.random.default_rng(seed)) for seed in range(20)):
        red, green, _ = view.video[0].int()
        assert view.visible[0, 0] or (red - green).max() < 100


def test_a_guide_places_the_crop_of_single_corrections_and_is_no_target():
    animal = parts_at([80 + 60j], [1.0])
    head = np.where([True, False, False, False], animal, np.nan)
    hidden = np.array([[False, True, False, False]])
    example = Example(image=render(animal), points=head, name="", hidden=hidden, guide=animal)
    view = Views([example], BODY, SETTINGS, []).draw(np.random.default_rng(0))
    assert view.labelled[0, :4].tolist() == [True, True, False, False]
    assert view.visible[0, :4].tolist() == [True, False, False, False]


def test_the_background_is_learnt_from_the_fullest_frames_of_each_recording():
    def example(recording, num_labels):
        points = np.where(np.arange(8).reshape(2, 4) < num_labels, ANIMALS[:2], np.nan)
        return Example(image=render([]), points=points, name=f"{recording} {num_labels}", recording=recording)

    examples = [example("pair", 8), example("pair", 4), example("alone", 4), example("corrected", 3)] * 3
    examples.append(example("corrected once", 4))
    assert [each.name for each in Views(examples, BODY, SETTINGS, []).whole] == ["pair 8", "alone 4"] * 3
