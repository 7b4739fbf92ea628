"""Points carried from view to view by depth: against rendered scenes, whose flow is exact, and by hand."""

from dataclasses import replace

import numpy as np
import pytest
import torch
from pair_layouts import still, true_flow, true_places

from retracker.data.augment import pixel_grid
from retracker.data.recordings import DEPTH_EDGE, NoUsablePoints
from retracker.data.supervision import negative_clip, query_points, supervised_clip, warp_by_depth
from retracker.geometry.camera import relative_pose, resize_depth, scale_intrinsics
from retracker.types import PairSample

HEIGHT, WIDTH = 64, 96


def pair_of(depth0, depth1, camera0, camera1, pose):
    """Two views of one size, the second one grey level brighter."""
    image, size = torch.zeros(3, *depth0.shape, dtype=torch.uint8), torch.tensor(depth0.shape)
    first = {"image0": image, "size0": size, "depth0": depth0, "intrinsics0": camera0}
    second = {"image1": image + 1, "size1": size, "depth1": depth1, "intrinsics1": camera1}
    return PairSample(**first, **second, pose_0to1=pose, name="pair")


def rendered_pair(truth, size=(HEIGHT, WIDTH)):
    """Two frames of a rendered scene, put at another size as a reader does it."""
    depths = [resize_depth(truth.depth[t], *size, DEPTH_EDGE).float() for t in (0, 5)]
    cameras = [scale_intrinsics(truth.intrinsics[t], (HEIGHT, WIDTH), size) for t in (0, 5)]
    return pair_of(*depths, *cameras, relative_pose(truth.poses[0], truth.poses[5]))


@pytest.mark.parametrize("seed", [13, 17])
def test_labels_and_dense_flow_are_those_of_the_rendered_scene(seed):
    truth = still(seed)
    pair, true = rendered_pair(truth), true_flow(truth)
    expected, seen = pixel_grid(HEIGHT, WIDTH) + true.displacement[0].flatten(0, 1), true.valid[0].flatten()
    clip = supervised_clip(pair, pixel_grid(HEIGHT, WIDTH), dense=True)
    visible, labelled, located = clip.visible[1], clip.labelled[1], clip.located[1]
    assert torch.equal(visible[labelled], seen[labelled])
    assert (clip.tracks[1] - expected).norm(dim=-1)[visible].max() < 1e-3
    # Unknown: where the four pixels around a place straddle an edge. At 96 px that is a wide band.
    assert labelled.float().mean() > 0.9 and (labelled | ~located).all() and (located | ~visible).all()
    assert torch.equal(clip.flow.valid[1].flatten(), visible) and clip.flow.valid[0].all()
    assert torch.equal(clip.flow.absent[1].flatten(), labelled & ~visible)
    moved, change = clip.tracks[1] - clip.tracks[0], clip.flow.displacement[1].flatten(0, 1)
    torch.testing.assert_close(change[visible], moved[visible], atol=1e-4, rtol=0)
    assert not clip.flow.displacement[0].any() and not change[~visible].any()
    # The unit of length does not matter.
    pose = pair.pose_0to1.clone()
    pose[:3, 3] *= 1000
    large = replace(pair, depth0=pair.depth0 * 1000, depth1=pair.depth1 * 1000, pose_0to1=pose)
    other = supervised_clip(large, pixel_grid(HEIGHT, WIDTH), dense=False)
    torch.testing.assert_close(clip.tracks, other.tracks, atol=1e-4, rtol=0)
    assert torch.equal(clip.visible, other.visible) and torch.equal(clip.labelled, other.labelled)


@pytest.mark.parametrize("size", [(128, 192), (43, 64)])
def test_resized_views_tell_the_same(size):
    truth = still(17)
    clip = supervised_clip(rendered_pair(truth, size), pixel_grid(*size), dense=False)
    ratio = torch.tensor([size[1] / WIDTH, size[0] / HEIGHT])
    places, seen = true_places(truth, pixel_grid(*size) / ratio)
    visible = clip.visible[1]
    assert visible.float().mean() > 0.5 and seen[visible].float().mean() > 0.999
    # In pixels of the stored view: between those, curved surfaces are taken for planes.
    assert (clip.tracks[1] / ratio - places).norm(dim=-1)[visible & seen].max() < 0.05


def wall(depth0=4.0, depth1=4.0, x=0.0, z=0.0):
    """Two views of a wall, of 20 x 30 px; camera 1 stands ``x`` to the right and ``z`` ahead of camera 0."""
    camera = torch.tensor([[100.0, 0, 15], [0, 100, 10], [0, 0, 1]], dtype=torch.float64)
    pose = torch.eye(4, dtype=torch.float64)
    pose[0, 3], pose[2, 3] = -x, -z
    return pair_of(*(torch.full((20, 30), depth) for depth in (depth0, depth1)), camera, camera, pose)


def edge(side):
    """A wall that is 7.5 % farther away in one view from column 15 on."""
    depth = torch.full((20, 30), 4.0)
    depth[:, 15:] = 4.3
    return replace(wall(), **{f"depth{side}": depth})


MIDDLE = (15.25, 10.5)
ROUNDED = (15.25 - 30 + 1e-7) * 4 / 100  # to 30 - 1e-7 px, in 32 bits the border itself
VISIBLE, HIDDEN, OUTSIDE, UNKNOWN = (1, 1, 1), (0, 1, 1), (0, 1, 0), (0, 0, 0)  # visible, labelled, located


@pytest.mark.parametrize(
    ("pair", "point", "expected"),
    [
        (wall(x=0.1), MIDDLE, VISIBLE),
        (wall(depth1=3.0, x=0.1), MIDDLE, HIDDEN),
        (wall(depth1=5.0), MIDDLE, UNKNOWN),  # a surface behind the point contradicts its depth
        (wall(depth1=0.0), MIDDLE, UNKNOWN),
        (wall(depth0=0.0, x=9.0), MIDDLE, UNKNOWN),  # not even that it is outside
        (wall(x=1.0), MIDDLE, OUTSIDE),
        (wall(x=ROUNDED), MIDDLE, OUTSIDE),
        (wall(x=ROUNDED + 1e-6), MIDDLE, VISIBLE),
        (wall(z=6.0), MIDDLE, OUTSIDE),  # behind the camera: it would project into the image
        (wall(z=4.0), MIDDLE, OUTSIDE),  # depth 0: a division by zero
        (replace(wall(x=0.1), size1=torch.tensor([20, 12])), MIDDLE, OUTSIDE),  # the rest is padding
        (edge(0), (15.0, 10.0), UNKNOWN),
        (edge(1), (15.0, 10.0), UNKNOWN),
        (edge(0), (14.0, 10.0), VISIBLE),
        (edge(1), (14.0, 10.0), VISIBLE),
        (wall(depth1=3.9), MIDDLE, VISIBLE),  # 2.5 % nearer: within the tolerance
    ],
)
def test_what_is_known_of_a_point_in_view_1(pair, point, expected):
    clip = supervised_clip(pair, torch.tensor([point]), dense=False)
    assert (clip.visible[1].item(), clip.labelled[1].item(), clip.located[1].item()) == expected
    assert clip.tracks.isfinite().all() and torch.equal(clip.tracks[0], clip.queries.xy)
    assert torch.equal(clip.video[1], clip.video[0] + 1) and clip.queries.frame.tolist() == [0]


def test_a_point_moves_by_the_parallax_and_must_lie_in_view_0():
    clip = supervised_clip(wall(x=0.1), torch.tensor([MIDDLE]), dense=False)  # 100 * 0.1 / 4 px to the left
    torch.testing.assert_close(clip.tracks[1], torch.tensor([[12.75, 10.5]]))
    with pytest.raises(ValueError, match="outside of view 0"):
        supervised_clip(replace(wall(), size0=torch.tensor([20, 15])), torch.tensor([MIDDLE]), dense=False)


def test_dense_flow_says_what_is_absent_and_nothing_of_padding():
    pair = replace(wall(x=0.2), size0=torch.tensor([12, 10]))  # all moves 5 px to the left
    flow = supervised_clip(pair, torch.tensor([[8.0, 8.0]]), dense=True).flow
    assert flow.absent[1, :12, :5].all() and not flow.absent[1, :, 5:].any() and not flow.absent[0].any()
    # A pixel whose place is at the border itself has no four depths around it: nothing is known of it.
    assert flow.valid[1, 1:11, 6:10].all() and not flow.valid[1, :, :5].any()
    assert not (flow.valid | flow.absent)[:, 12:].any() and not (flow.valid | flow.absent)[:, :, 10:].any()


def test_views_of_different_scenes_have_no_match():
    pair, points = wall(), torch.tensor([[3.0, 4.0], [20.5, 7.25]])
    pair.depth0[:4] = 0  # the sky of one scene is like that of another
    clip = negative_clip(pair, points, dense=True)
    assert clip.visible.tolist() == clip.located.tolist() == [[True, True], [False, False]]
    assert clip.labelled.all() and clip.tracks.isfinite().all() and torch.equal(clip.tracks[0], points)
    absent = clip.flow.absent[1]
    assert absent[4:].all() and not absent[:4].any() and not clip.flow.valid[1].any()


def test_query_points_lie_where_depth_is_known_and_smooth():
    pair = rendered_pair(still(13))
    pair.depth0[:, :40] = 0
    points = query_points(pair, 500, np.random.default_rng(3))
    assert points.shape == (500, 2) and (points[:, 0] >= 40.5).all()
    assert (points <= torch.tensor([WIDTH - 0.5, HEIGHT - 0.5])).all()
    assert len(points.frac().unique()) > 400  # between pixels, too
    found = warp_by_depth(pair, points, tolerance=0.05)
    assert (found.visible | found.hidden | found.outside).float().mean() > 0.9
    with pytest.raises(NoUsablePoints, match="pair: view 0 has no place"):
        query_points(wall(depth0=0.0), 3, np.random.default_rng(3))
