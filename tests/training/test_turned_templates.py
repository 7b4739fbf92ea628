"""In training, templates turn between frames as they do in tracking."""

import pytest
import torch
import torch.nn.functional as F
from skimage import data

from retracker import load
from retracker.training.turning import TurnTemplates
from retracker.types import Queries

SIZE, NUM_FRAMES = 128, 13
FACE = F.interpolate(
    torch.from_numpy(data.astronaut()[:320, 70:390]).permute(2, 0, 1)[None].float(), SIZE, mode="area"
)
POINTS = torch.cartesian_prod(*[torch.tensor([-20.0, 0, 20])] * 2)  # from the centre


def turning_clip(degrees):
    angles = torch.linspace(0, degrees, NUM_FRAMES).deg2rad()
    cos, sin, zero = angles.cos(), angles.sin(), 0 * angles
    back = torch.stack([cos, sin, zero, -sin, cos, zero], -1).view(-1, 2, 3)
    grid = F.affine_grid(back, (NUM_FRAMES, 3, SIZE, SIZE), align_corners=False)
    video = F.grid_sample(FACE.expand(NUM_FRAMES, -1, -1, -1), grid, align_corners=False)
    return video.byte(), SIZE / 2 + POINTS @ back[-1, :, :2]


def predict(net, videos, **stages):
    xy = (SIZE / 2 + POINTS).expand(len(videos), -1, -1)
    return net(torch.stack(videos), Queries(xy=xy, frame=torch.zeros(xy.shape[:2]).long()), **stages)


@pytest.fixture
def tiny():
    return load("tiny")


@torch.no_grad()
def test_the_network_keeps_points_that_turn_only_with_turned_templates(tiny):
    video, last = turning_clip(135)
    plain, turned = predict(tiny, [video]), predict(tiny, [video], between_frames=TurnTemplates(tiny))
    right = [int(((x.tracks[0, -1] - last).norm(dim=-1) < 4).sum()) for x in (plain, turned)]
    assert right[0] < 5 < right[1]


@torch.no_grad()
def test_each_clip_of_a_batch_turns_by_itself(tiny):
    videos = [turning_clip(degrees)[0] for degrees in (90, -90)]
    together = predict(tiny, videos, between_frames=TurnTemplates(tiny))
    alone = predict(tiny, videos[1:], between_frames=TurnTemplates(tiny))
    torch.testing.assert_close(together.tracks[1:], alone.tracks, atol=0.01, rtol=0)


def test_recomputing_frames_leaves_the_gradient_as_it_is(tiny):
    def gradient():
        prediction = predict(tiny, [turning_clip(135)[0][:6]], between_frames=TurnTemplates(tiny))
        return torch.autograd.grad(prediction.tracks[:, -1].sum(), tiny.backbone.fuse4.weight)

    tiny.backbone.fuse4.requires_grad_()
    kept = gradient()
    tiny.recompute(encode=0, follow=2)
    torch.testing.assert_close(gradient(), kept)


def test_no_gradient_reaches_the_frames_before_a_cut(tiny):
    maps = []
    tiny.backbone.fuse4.requires_grad_().register_forward_hook(lambda _layer, _given, out: maps.append(out))
    tiny.detach_after = 3
    prediction = predict(tiny, [turning_clip(135)[0][:8]], between_frames=TurnTemplates(tiny))
    [gradient] = torch.autograd.grad(prediction.tracks[:, -1].sum(), maps)
    assert gradient.flatten(1).any(1).tolist() == [False] * 6 + [True] * 2


@pytest.mark.parametrize("name", ["tiny-v4", "tiny"])
def test_a_network_that_does_not_turn_is_refused(name):
    net = load(name)
    net.tracking = net.tracking.override({"turning.enabled": name == "tiny-v4"})
    with pytest.raises(ValueError, match="start from weights that turn"):
        TurnTemplates(net)
