"""The parts of the tracker: coarse matcher, choice, memory, refiner."""

from dataclasses import replace
from unittest.mock import Mock

import pytest
import torch
import torch.nn.functional as F
from compiled import shake

from retracker.geometry.coords import sample, sample_patches
from retracker.models.attention import Attention, softmax_attention
from retracker.models.backbones.cnn import CnnBody
from retracker.models.backbones.xfeat import XFeat, XFeatKeypoints
from retracker.models.coarse import CoarseMatcher
from retracker.models.descriptor import FeatureBooster
from retracker.models.memory import Memory
from retracker.models.network import Choice, expected
from retracker.models.ops import attend_to_past, correlation
from retracker.models.refiner import Refiner, RefinerLevel, fourier
from retracker.models.settings import RedetectionConfig
from retracker.types import CellGrid, Estimate, FeatureLevel, FeaturePyramid, MatchLevel, Noise, TrackState


@pytest.fixture(autouse=True)
def _seed():
    torch.manual_seed(0)


def matcher(position="rope"):
    return CoarseMatcher(16, level=0, heads=2, blocks=1, pool=2, window=1, backend="full", position=position)


def pyramid(rows, columns):
    level = FeatureLevel(map=F.normalize(torch.randn(1, 16, rows, columns), dim=1), stride=8.0, offset=4.0)
    return FeaturePyramid(levels=(level,), height=8 * rows, width=8 * columns)


def match(net, features, xy):
    target = net.encode(features)
    token = sample(target, xy)
    nothing = token.new_zeros(*token.shape[:2], 0, token.shape[-1])
    return net(token, nothing, nothing[..., 0].bool(), xy, target)


@pytest.mark.parametrize("position", ["rope", "sine"])
def test_an_untrained_matcher_is_nearest_neighbour(position):
    net, features = matcher(position), pyramid(6, 9)
    torch.testing.assert_close(net.encode(features).map, features.levels[0].map)
    xy = torch.tensor([[[20.0, 12.0], [60.0, 44.0], [4.0, 4.0]]])  # centres of cells
    cells, grid, found = match(net, features, xy)
    assert cells[..., :-1].argmax(-1).tolist() == [[1 * 9 + 2, 5 * 9 + 7, 0]]
    torch.testing.assert_close(found.xy, xy, atol=0.1, rtol=0)  # expectation over a peaked soft-max
    assert (grid.rows, grid.columns) == (6, 9)


@pytest.mark.parametrize("position", ["rope", "sine"])
def test_cells_of_one_content_are_told_apart_by_their_position_once_it_is_learnt(position):
    net, features = shake(matcher(position), by=0.1), pyramid(4, 6)
    alike = features.map(lambda x: x[..., :1, :1].expand_as(x).contiguous())
    change = net.encode(alike).map - alike.levels[0].map
    differ = (change - change.mean((2, 3), keepdim=True)).abs().amax() > 1e-3
    assert differ == (position == "sine")  # rotations tell queries from keys, which all have one value here


def test_a_sub_cell_match_is_the_expectation_over_the_cells_around():
    scores = torch.full((1, 1, 13), -50.0)  # the last is the dustbin
    scores[0, 0, 5] = scores[0, 0, 6] = 3.0  # columns 1 and 2 of row 1
    grid = CellGrid(rows=3, columns=4, stride=8.0, offset=0.5)
    found = matcher()._estimate(torch.zeros(1, 1, 16), scores, grid)
    torch.testing.assert_close(found.xy, torch.tensor([[[8 * 1.5 + 0.5, 8.5]]]))


def test_the_dustbin_does_not_drift_with_resolution():
    one, four = pyramid(4, 4), pyramid(8, 8)
    same = replace(four.levels[0], map=one.levels[0].map.repeat(1, 1, 2, 2))
    xy, net = torch.tensor([[[12.0, 12.0]]]), matcher()
    chances = [match(net, f, xy)[0].softmax(-1)[..., -1] for f in (one, replace(four, levels=(same,)))]
    torch.testing.assert_close(*chances, atol=1e-4, rtol=1e-3)


def test_choice_prefers_the_previous_position_unless_a_sure_match_disagrees():
    choice = Choice(sure=0.5, far_cells=1.5, random_share=0.2, jitter_px=0.0)
    grid = CellGrid(rows=4, columns=4, stride=8.0, offset=4.0)
    rows = [  # x of the match, its certainty, previous occlusion, dustbin, where to start
        (40.0, 2.0, -1.0, 0.0, 40.0),  # far and sure
        (11.9, 2.0, -1.0, 0.0, 0.0),  # near
        (40.0, -2.0, -1.0, 0.0, 0.0),  # unsure
        (40.0, 2.0, -1.0, 2.0, 0.0),  # in the dustbin
        (4.0, 2.0, 1.0, 0.0, 4.0),  # near, but the point was hidden
    ]
    x, certainty, hidden, dustbin, expected = torch.tensor(rows)[None].unbind(-1)
    cells = torch.cat([torch.ones(1, 5, 1), torch.zeros(1, 5, 15), dustbin[..., None]], dim=-1)
    zero = torch.zeros(1, 5)
    matched = Estimate(xy=torch.stack([x, zero], dim=-1), certainty=certainty, occlusion=zero)
    last = Estimate(xy=torch.zeros(1, 5, 2), certainty=zero, occlusion=hidden)
    assert torch.equal(choice(cells, grid, matched, last, None).xy[..., 0], expected)
    for drawn, start in ((0.15, last), (0.05, matched)):  # both below the random share, 0.2
        noise = Noise(choice=torch.full((1, 5), drawn), jitter=torch.zeros(1, 5, 2), drop=torch.ones(1, 5))
        assert torch.equal(choice(cells, grid, matched, last, noise).xy, start.xy)


def memory(period=1, drop=0.1):
    return Memory(3, 4, period, write_threshold=0.5, drop=drop, replace=0.1, replace_px=4.0)


def write_numbers(store, count, sure):
    """Write frames whose features are 0, 1, 2 ...; what the slots hold afterwards, per point."""
    features = pyramid(4, 4)
    state = store.empty((torch.zeros(1, 2, 9, 16),), torch.zeros(1, 2, 16), dim=8, levels=1)
    for i in range(count):
        level = replace(features.levels[0], map=torch.full_like(features.levels[0].map, float(i)))
        matching = MatchLevel(**vars(level), directions=torch.zeros(1, 16, 16), contexts=())
        now = replace(features, levels=(level,), matching=matching)
        state = store.write(state, now, torch.full((1, 2, 2), 16.0), torch.tensor([sure]), radius=1)
    return state


def test_memory_is_written_only_where_sure_and_keeps_how_sure():
    state = write_numbers(memory(), 2, sure=[0.9, 0.4])
    assert state.tokens[0, 0, :, 0].tolist() == [1, 0, 0] and state.tokens[0, 1].eq(0).all()
    torch.testing.assert_close(state.gate[0], torch.tensor([[0.9, 0.9, 0.0], [0.0, 0.0, 0.0]]))
    assert state.patches[0].dtype == torch.float32 and state.written.tolist() == [[2, 0]]
    with torch.autocast("cpu", dtype=torch.bfloat16):
        half = write_numbers(memory(), 1, sure=[0.9, 0.4])
    assert half.patches[0].dtype == half.keys.dtype == torch.bfloat16


@pytest.mark.parametrize(("period", "kept"), [(1, [19, 18, 17]), (3, [19, 17, 14])])
def test_foremost_keeps_the_latest_and_balanced_keeps_spread(period, kept):
    """With period 3 slot 1 moves at writes 0, 3 .. 18; slot 2 at writes 0, 9, 18."""
    assert write_numbers(memory(period), 20, sure=[0.9, 0.9]).tokens[0, 0, :, 0].tolist() == kept


def test_dropping_hides_one_slot_in_the_given_share_of_frames():
    state = write_numbers(memory(), 4, sure=[0.9, 0.9])
    hidden = memory(drop=0.3).drop_slots(state, torch.tensor([[0.15, 0.31]]))
    for kept in (hidden.gate[0] > 0, hidden.patches[0].any(-1).any(-1)[0]):
        assert kept.tolist() == [[True, False, True], [True, True, True]]
    assert state.patches[0].all()


@pytest.mark.parametrize(
    ("build", "given", "message"),
    [
        (matcher, ["learnt"], "coarse.position: expected one of rope, sine, got 'learnt'"),
        (Memory, [3, 0, 3, 0.3, 0.1, 0.05, 4.0], "context and period >= 1, got 3, 0 and 3"),
        (Attention, [16, 2, "fast"], "'fast' is unknown"),
        (XFeatKeypoints, [0], "max_keypoints must be at least 1, got 0"),
        (CnnBody, ["resnet18", [16, 3], [0.5, 0.5]], r"strides \[16, 3\].*descending strides out of \[2, 4"),
        (XFeat, [[32, 16, 8], 8, True], r"channels: expected \[64, c4, c2\]"),
        (FeatureBooster.from_preset, ["ORB+Boost-F"], r"'ORB\+Boost-F' is not .* SIFT\+Boost-F"),
    ],
)
def test_a_part_that_cannot_be_is_refused(build, given, message):
    with pytest.raises(ValueError, match=message):
        build(*given)


def refiner(dense=False):
    return Refiner([1, 2], 16, 2, template_radius=1, target_radius=2, memory_size=3, dense=dense)


@pytest.mark.parametrize("layout", [torch.contiguous_format, torch.channels_last])
def test_correlation_compares_each_cell_of_the_patches_with_each_cell_around_the_point(layout):
    cells = F.normalize(torch.randn(2, 8, 6, 7), dim=1).contiguous(memory_format=layout)
    level = FeatureLevel(map=cells, stride=4.0, offset=2.0)
    patches, xy = torch.randn(2, 20, 18, 8), torch.rand(2, 20, 2) * 40 - 6
    xy[:, 0] = torch.tensor([99.0, -50.0])  # all of its patch lies beyond the border
    around = sample_patches(level, xy, 2)
    expected = torch.einsum("bnsc,bnpc->bnsp", around, patches).flatten(2)
    torch.testing.assert_close(correlation(patches, level, xy, 2), expected, rtol=0, atol=1e-5)


def test_a_frame_not_yet_remembered_is_not_attended_to():
    query, key, value = torch.randn(3, 1, 2, 16)
    keys, values = torch.randn(2, 1, 2, 4, 2, 8)
    filled = torch.tensor([[[True, True, False, False], [False, False, False, False]]])
    found = attend_to_past(query, key, value, keys, values, filled)
    q, k, v = (x[0].unflatten(-1, (2, 1, 8)) for x in (query, key, value))  # 2 points, 2 heads
    k, v = (torch.cat([now, x[0].transpose(1, 2)], dim=2) for now, x in ((k, keys), (v, values)))
    expected = softmax_attention(q, k, v, F.pad(filled, (1, 0), value=True)[0, :, None, None])
    torch.testing.assert_close(found[0], expected.flatten(1), rtol=1e-4, atol=1e-4)


def test_the_dense_head_starts_with_a_patch_that_moves_as_a_whole():
    part = refiner(dense=True)
    level = FeatureLevel(map=F.normalize(torch.randn(1, 8, 8, 8), dim=1), stride=4.0, offset=2.0)
    offsets = part.dense(torch.randn(1, 2, 16), level)
    assert part.level_of_iteration == (0, 1, 1)
    assert torch.equal(offsets["dense"], offsets["dense_offsets"].expand(1, 2, -1, -1))
    assert offsets["dense_offsets"][0].tolist() == [-4.0, -4.0]


def test_fourier_features_tell_displacements_apart_up_to_their_reach():
    steps = torch.linspace(-15.9, 15.9, 319)[:, None]
    distance = torch.cdist(fourier(steps), fourier(steps)) + 10 * torch.eye(319)
    assert distance.min() > 0.01


@pytest.mark.parametrize(
    ("certainty", "near", "distant", "expected"),
    [(-5, -2, -1, 28), (-5, -8, -1, 124), (-5, -4, -4, 4), (5, -2, -1, 4)],
    ids=["the nearer of two", "a much better one", "none is plausible", "not lost"],
)
def test_a_lost_point_is_redetected_nearby(certainty, near, distant, expected):
    cells, logit = torch.full((1, 1, 17), -30.0), torch.full((1, 1), float(certainty))
    cells[..., 3], cells[..., 15], cells[..., 16] = near, distant, 0
    last = Estimate(xy=torch.full((1, 1, 2), 4.0), certainty=logit, occlusion=-logit)
    choice = Choice(sure=0.5, far_cells=1.5, random_share=0.0, jitter_px=0.0, redetect=True)
    start = choice(cells, CellGrid(rows=1, columns=16, stride=8.0, offset=4.0), last, last, None)
    assert start.xy.tolist() == [[[expected, 4]]]


def test_a_point_is_expected_to_go_on_unless_it_jumped_or_is_unsure():
    certainty = torch.tensor([[5.0, 5.0, -5.0]])
    last = Estimate(xy=torch.zeros(1, 3, 2), certainty=certainty, occlusion=-certainty)
    state = Mock(TrackState, last=last, velocity=torch.tensor([[[3.0, -4], [17, 0], [3, -4]]]))
    grid = CellGrid(rows=4, columns=4, stride=8.0, offset=4.0)
    found = expected(state, grid, RedetectionConfig(max_speed_cells=2.0))
    assert found.xy.tolist() == [[[3, -4], [0, 0], [0, 0]]]


def test_a_centred_level_takes_each_correlation_map_less_its_own_mean():
    level = RefinerLevel(
        1, 8, 2, template_radius=0, target_radius=1, memory_size=1, peaks=False, centred=True
    )
    maps = torch.stack([torch.arange(9.0), torch.full((9,), 0.7)], dim=-1)  # of the template, and of a memory
    centred = level._centre(maps.view(1, 1, 18)).view(9, 2)
    torch.testing.assert_close(centred, torch.stack([torch.arange(-4.0, 5), torch.zeros(9)], dim=-1))


@pytest.mark.parametrize(("feature_scale", "survives"), [(1.0, False), (16.0, True)])
def test_scaled_features_survive_the_first_steps_of_a_large_matcher(feature_scale, survives):
    """Of the size of ``base``. The loss asks the same of every cell, as the start of a training does."""
    net = CoarseMatcher(256, 0, 8, blocks=4, pool=2, window=1, backend="full", feature_scale=feature_scale)
    level = FeatureLevel(map=F.normalize(torch.randn(1, 256, 4, 4), dim=1), stride=8.0, offset=4.0)
    features = FeaturePyramid(levels=(level,), height=32, width=32)
    optimiser = torch.optim.Adam(net.parameters(), lr=5e-4)
    for _ in range(3):
        optimiser.zero_grad()
        net.encode(features).map.sum().backward()
        optimiser.step()
    kept = F.cosine_similarity(net.encode(features).map, level.map).mean()
    assert bool(kept > 0.5) == survives, kept
