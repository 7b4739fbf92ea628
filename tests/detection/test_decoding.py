"""Choosing among candidates, with and without keyframes, and proposing frames."""

import numpy as np
import pytest
import torch

from retracker import TrackResult, propose
from retracker.detection import decoding
from retracker.detection.body import as_xy
from retracker.detection.decoding import Candidates, along_tree, decode
from retracker.detection.keyframes import identified
from retracker.detection.looking import peaks
from retracker.detection.settings import DecodingSettings, KeyframeSettings
from retracker.detection.skeleton import learn_skeleton
from retracker.detection.somersaults import without_somersaults

SETTINGS = DecodingSettings()
SHAPE = np.array([0, 50, 50 + 40j])  # px, of a body of 100
RIGID = learn_skeleton(np.tile(SHAPE / 100, (5, 1)))
LOOSE = learn_skeleton(SHAPE[None] / 100)  # one label says nothing of offsets


def candidates(num_frames, centres=(0,)):
    """Animals at rest, each part with one sure candidate and one that is far off."""
    centre = np.broadcast_to(np.array(centres, complex), (num_frames, np.shape(centres)[-1]))
    points = centre[..., None, None] + SHAPE[:, None] + [0, 300j]
    probability = np.broadcast_to([0.95, 0.0], points.shape).copy()
    carried = np.full(points.shape, np.nan + 0j)
    return Candidates(
        points=points,
        probability=probability,
        carried=carried,
        centre=centre,
        axis=np.full(centre.shape, 100 + 0j),
        looked=np.ones(centre.shape, bool),
    )


def misled(found, t, part, place):
    """The net prefers a wrong place for a part in one frame."""
    found.points[t, 0, part] = place, SHAPE[part]
    found.probability[t, 0, part] = 0.6, 0.35
    return found


@pytest.mark.parametrize(
    ("num_frames", "place", "skeleton"),
    [(1, 90 + 40j, RIGID), (1, SHAPE[1], LOOSE), (5, 90 + 40j, LOOSE)],
    ids=["by the skeleton", "since another part is there", "by the frames around it"],
)
def test_the_second_candidate_wins(num_frames, place, skeleton):
    points, _ = decode(misled(candidates(num_frames), num_frames // 2, 2, place), skeleton, SETTINGS)
    assert points[num_frames // 2, 0, 2] == pytest.approx(SHAPE[2])


def test_without_such_a_reason_the_first_candidate_stays():
    points, _ = decode(misled(candidates(1), 0, 2, 90 + 40j), LOOSE, SETTINGS)
    assert points[0, 0, 2] == pytest.approx(90 + 40j)


def test_an_overruled_net_is_not_confident():
    _, confidence = decode(misled(candidates(5), 2, 2, 90 + 40j), RIGID, SETTINGS)
    assert confidence[2, 0, 2] < 0.6 < 0.9 < confidence[0, 0, 2]


def test_messages_along_a_tree_give_the_exact_marginals():
    rng = np.random.default_rng(0)
    evidence, links = rng.random((1, 1, 4, 3)), list(rng.random((3, 1, 1, 3, 3)))
    joint = np.einsum("a,b,c,d,ab,bc,bd->abcd", *evidence[0, 0], *(link[0, 0] for link in links))
    belief = (evidence * along_tree(evidence, np.array([[0, 1], [1, 2], [1, 3]]), links))[0, 0]
    marginals = [np.einsum(f"abcd->{axis}", joint) / joint.sum() for axis in "abcd"]
    np.testing.assert_allclose(belief / belief.sum(-1, keepdims=True), marginals)


def test_chunks_do_not_show(monkeypatch):
    found = misled(misled(candidates(50), 19, 2, 90 + 40j), 20, 1, 20j)
    whole = decode(found, LOOSE, SETTINGS)
    monkeypatch.setattr(decoding, "CHUNK", 20)
    np.testing.assert_allclose(decode(found, LOOSE, SETTINGS), whole, atol=1e-4)


def test_peaks_lie_between_cells_and_come_by_their_sums():
    maps = torch.zeros(1, 1, 12, 12)
    maps[0, 0, 0, 0], maps[0, 0, 8, 5], maps[0, 0, 8, 6] = 0.4, 0.35, 0.15
    cells, sums = peaks(maps, 2, 2)
    torch.testing.assert_close(cells[0, 0], torch.tensor([[5.3, 8.0], [0.0, 0.0]]))
    torch.testing.assert_close(sums[0, 0], torch.tensor([0.5, 0.4]))


def test_keyframes_undo_a_swap_where_the_animals_were_nearest():
    apart = 100 * np.array([5, 4, 3, 1, 2, 3, 4])
    found = candidates(7, np.column_stack([apart, -apart]))
    first_head = np.array([1, *[np.nan] * 5])
    named = identified(found, {0: 500 * first_head + 0j, 6: -400 * first_head + 0j}, KeyframeSettings())
    assert named.centre[:, 0].tolist() == [500, 400, 300, -100, -200, -300, -400]


def test_proposals_are_doubtful_and_differ_in_posture():
    postures = np.repeat([SHAPE, [0, 50, 100], [0, 50, 20j], SHAPE], 10, axis=0)
    confidence = torch.tensor([0.98, 0.4, 0.6, 0.001]).repeat_interleave(10)[:, None].expand(-1, 3)
    result = TrackResult(
        tracks=torch.tensor(as_xy(postures)).float(), visible=confidence > 0.5, confidence=confidence
    )
    assert [t // 10 for t in propose(result, 2)] == [1, 2]
    assert max(propose(result, 100)) == 29  # not where the animal is absent


def test_frames_with_labels_or_keyframes_are_not_proposed():
    result = TrackResult(
        tracks=torch.zeros(4, 1, 2),
        visible=torch.ones(4, 1, dtype=torch.bool),
        confidence=torch.full((4, 1), 0.4),
        frames=torch.tensor([10, 12, 14, 16]),
        keyframes=torch.tensor([[0.0, 12, 0, 0]]).double(),
    )
    assert propose(result, 4, labelled={16}) == [10, 14]


def test_proposals_for_a_single_point_are_spread_over_its_doubtful_stretches():
    confidence = torch.where(torch.arange(1000) % 200 < 20, 0.4, 0.98)[:, None]
    result = TrackResult(tracks=torch.zeros(1000, 1, 2), visible=confidence > 0.5, confidence=confidence)
    assert [t // 200 for t in propose(result, 5)] == [0, 1, 2, 3, 4]


def test_a_keyframe_on_a_lost_animal_renames_no_other():
    found = candidates(3, [0, 2000])
    found.probability[:, 1] = 0
    named = identified(found, {1: np.array([*[np.nan] * 3, 400, np.nan, np.nan]) + 0j}, KeyframeSettings())
    assert named.centre[0].tolist() == [0, 2000]


def turned(rows, probability=0.4, angles=np.pi):
    """Forty frames of two animals, of which the second is turned in some."""
    found = candidates(40, (0, 500))
    found.axis[rows, 1] *= np.exp(1j * angles)
    found.points[rows, 1] += 70
    found.probability[rows, 1, :, 0] = probability
    return found


@pytest.mark.parametrize("rows", [[20], [20, 21, 22], [0, 1], [38, 39], [18, 19, 21, 22]])
def test_a_faint_animal_that_is_briefly_reversed_is_not_seen(rows):
    is_seen = without_somersaults(turned(rows)).probability.any((2, 3))
    assert np.argwhere(~is_seen).tolist() == [[t, 1] for t in rows]


def test_a_reversed_animal_rests_where_it_was():
    assert (without_somersaults(turned([0, 20, 21])).points == candidates(40, (0, 500)).points).all()


@pytest.mark.parametrize(
    "found",
    [turned(np.s_[20:], angles=np.linspace(1, 20, 20).clip(max=3.1)), turned([20], probability=0.95)],
    ids=["it turns round quickly", "it is seen clearly"],
)
def test_an_animal_that_has_turned_stays_seen(found):
    assert without_somersaults(found).probability.any((2, 3)).all()
