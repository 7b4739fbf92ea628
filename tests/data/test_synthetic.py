"""The renderer: frames, tracks, visibility, flow, depth and light must all describe the same geometry."""

from dataclasses import replace

import pytest
import torch
import torch.nn.functional as F
from compare import assert_consistent, same
from hydra.utils import instantiate
from layouts.truth import with_ideal_sensor

from retracker.configuration import compose_config
from retracker.data.augment import pixel_grid
from retracker.data.datasets.synthetic import Synthetic, SyntheticPosed, SyntheticVal, validation_settings
from retracker.data.rays.shot import raycast
from retracker.data.supervision import warp_by_depth
from retracker.data.synthetic import ClipSettings, posed, textures
from retracker.data.synthetic import scene as geometry
from retracker.data.synthetic.clip import render_one, sample_clip
from retracker.data.synthetic.content import GROUPS
from retracker.data.synthetic.scene import (
    DirectionalLight,
    pixel_centres,
    pose,
    render_frames,
    scene_flow,
)
from retracker.data.synthetic.seeds import RESERVED, training_seed
from retracker.geometry.coords import sample_image

HEIGHT, WIDTH = 72, 96


def small(difficulty="hard", **changes):
    settings = {"num_frames": 6, "num_points": 24, "height": HEIGHT, "width": WIDTH} | changes
    return ClipSettings(difficulty=difficulty, **settings)


def test_a_clip_depends_on_its_seed_alone():
    settings = small("train", shaded=0.5, grey=0.5, num_frames=3)
    clip, other, again = (render_one(seed, settings) for seed in (0, 1, 0))
    assert same(clip, again) and not torch.equal(clip.video, other.video)
    assert clip.labelled.shape == (3, 24) and clip.labelled.all()
    assert_consistent(clip)


@pytest.mark.parametrize("group", GROUPS)
def test_a_visible_pixel_keeps_its_colour_when_followed(group):
    """With an ideal sensor, colour along a flow vector agrees, up to resampling of the fine texture."""
    scene, *_ = sample_clip(0, small(group))
    video, flow = render_frames(with_ideal_sensor(scene)).float(), scene_flow(scene, 1, [3])
    target = pixel_grid(HEIGHT, WIDTH) + flow.displacement.flatten(1, 2).float()
    found, valid = sample_image(video[3][None], target)[0].T.view(3, HEIGHT, WIDTH), flow.valid[0]
    error = (found - video[1]).abs().mean(0)[valid]
    astray = (found - video[1].roll(4, -1)).abs().mean(0)[valid]
    assert valid.float().mean() > 0.3 and error.mean() < 0.6 * astray.mean() + 1
    assert error.median() < 0.1 * video[1][:, valid].std() + 1.5


def test_dense_flow_agrees_with_tracks_and_visibility():
    clip = render_one(3, small("medium", dense_flow=True, first_frame_share=1.0))
    flow = clip.flow
    assert flow.valid[0].float().mean() > 0.99 and flow.displacement[0].abs().max() < 1e-3
    assert not (flow.valid & flow.absent).any()
    step = sample_image(flow.displacement[5:].permute(0, 3, 1, 2), clip.queries.xy[None])[0]
    assert (clip.queries.xy + step - clip.tracks[5]).norm(dim=-1)[clip.visible[5]].median() < 0.05
    around = sample_image(flow.valid[:, None].float(), clip.queries.xy.expand(6, -1, -1))[..., 0]
    assert clip.visible[around > 0.99].all() and clip.visible[around < 0.01].unique().tolist() == [False]


@pytest.mark.parametrize("seed", [3, 8])
def test_a_shade_is_the_cosine_of_light_and_normal(seed):
    """Normals are taken from depth alone, by central differences."""
    scene = with_ideal_sensor(sample_clip(seed, small(num_frames=3))[0])
    direction = F.normalize(torch.tensor([0.3, -0.5, -0.8], dtype=torch.float64), dim=0)
    light = DirectionalLight(direction=direction, ambient=0.0, gloss=0.0)
    white = [torch.full_like(texture, 255) for texture in scene.textures]
    shade = render_frames(replace(scene, light=light, textures=white))[0, 0] / 255
    shot, (x, y) = pose(scene, scene.time[:1]), pixel_centres(scene)

    def points(right, down):
        depth, focal = raycast(shot, x + right, y + down)[0][0], shot.focal[0]
        view = [(x + right - WIDTH / 2) / focal, (y + down - HEIGHT / 2) / focal, torch.ones(())]
        return torch.stack([part * depth for part in view], dim=-1)  # H W 3

    normal = torch.linalg.cross(points(0, 0.1) - points(0, -0.1), points(0.1, 0) - points(-0.1, 0))
    expected = (F.normalize(normal, dim=-1) @ direction).clamp(min=0)
    assert expected.std() > 0.05
    assert ((shade - expected).abs() < 1 / 255).double().mean() > 0.9  # but on rims, where samples differ


def test_light_and_sensor_change_frames_as_asked_for():
    scene = with_ideal_sensor(sample_clip(7, small(shaded=1.0))[0])
    lights = (scene.light, replace(scene.light, ambient=1.0, gloss=0.0), None)
    lit, ambient, plain = (render_frames(replace(scene, light=light)).float() for light in lights)
    assert lit.mean() < plain.mean() and torch.equal(ambient, plain)
    grey = Synthetic(3, "train", 4, 5, 48, 1, grey=1.0)[2]
    assert grey.video.shape == (4, 3, 48, 48) and torch.equal(grey.video[:, 0], grey.video[:, 1])


def steps(**changes):
    """The fastest step of each point in some clips, px."""
    found = [sample_clip(seed, small("medium", num_points=60, **changes))[2] for seed in range(2)]
    return torch.cat([tracks.diff(dim=0).norm(dim=-1).amax(0) for tracks in found])


def test_a_locked_camera_sees_the_background_stand_still_and_frames_may_lie_apart():
    locked, free = steps(locked=1.0), steps()
    still = locked < 1e-3
    assert 0.2 < still.float().mean() < 0.9 and (free > 1e-3).all()
    assert 0.5 < locked[~still].median() / free.median() < 3
    assert steps(num_frames=2, frame_stride=12.0).median() > 2 * steps(num_frames=2).median()


def test_textures_are_as_weak_and_as_often_photographs_as_asked_for(monkeypatch):
    def contrast(**changes):
        tiles = [tile for seed in range(2) for tile in sample_clip(seed, small(**changes))[0].textures]
        return torch.stack([tile.float().std(dim=(1, 2)).amax() for tile in tiles])

    assert (contrast(weak=1.0, weak_walls=1.0) < 16).all()  # grey levels
    some = contrast(weak=1.0, weak_walls=0.0) < 16
    assert some.any() and not some.all()
    drawn = []
    monkeypatch.setattr(textures, "_photograph", lambda n, *_: drawn.append(0) or torch.rand(3, n, n))
    for share in (0.0, 1.0):
        sample_clip(3, small(photo_share=share, weak=0.0))
        assert bool(drawn) == bool(share)


def test_queries_gather_beside_rims():
    """Of queries of frame 0, against the map of what each of its pixels shows."""
    beside = []
    for share in (0.0, 0.9):
        settings = small("medium", num_points=40, first_frame_share=1.0, rim_share=share)
        scene, queries, *_ = sample_clip(0, settings)
        shown = raycast(pose(scene, scene.time[:1]), *pixel_centres(scene))[1].surface[0].double()
        around = F.pad(shown[None], (4, 4, 4, 4), mode="replicate")[0].unfold(0, 9, 1).unfold(1, 9, 1)
        column, row = queries.xy.long().unbind(-1)
        beside.append((around != shown[..., None, None]).flatten(2).any(-1)[row, column].float().mean())
    assert beside[1] > 0.7 and beside[1] > beside[0] + 0.2


@pytest.mark.parametrize("group", GROUPS)
def test_validation_clips_hold_what_their_group_promises(group):
    _, queries, tracks, visible = sample_clip(*validation_settings(group, 0))
    promised, birth = GROUPS[group], queries.frame
    assert tracks.shape == (48, 64, 2) and birth.unique().numel() >= 12
    step = tracks.diff(dim=0).norm(dim=-1)[visible[1:] & visible[:-1]] / 256
    assert 0.2 * promised.speed < step.quantile(0.95) and step.max() <= promised.speed + 1e-6
    alive = torch.arange(48)[:, None] >= birth
    inside = ((tracks >= 0) & (tracks < 256)).all(-1)
    run = longest = torch.zeros(64, dtype=torch.long)
    for covered in inside & ~visible & alive:
        run = (run + 1) * covered
        longest = torch.maximum(longest, run)
    returns = ((~inside & alive).cummax(0).values & visible).any(0)
    assert longest.max() <= promised.occlusion[1]
    assert group == "easy" or (longest >= promised.occlusion[0]).float().mean() >= 0.25
    assert group != "hard" or returns.float().mean() >= 0.15


def test_training_and_validation_never_meet():
    data, quick = SyntheticVal(["easy", "hard"], quick=False), SyntheticVal(["easy"], quick=True)
    assert len(data) == 16 and quick.clips == data.clips[: len(quick)]
    drawn = {training_seed(stream, index) for stream in range(5) for index in range(500)}
    assert len(drawn) == 2500 and min(drawn) >= RESERVED
    assert max(validation_settings("hard", 7)[0], posed.validation_seed("hard", 999_999)) < RESERVED


@pytest.mark.parametrize("difficulty", ["easy", "hard"])
def test_depth_and_cameras_lead_where_the_surfaces_are(difficulty):
    scene = posed.posed_scene(training_seed(3, 0), difficulty, 256)
    # Pixel centres: there the depth is that of the very ray, and not interpolated.
    steps = torch.arange(8, 256, 16, dtype=torch.float64) + 0.5
    xy = torch.cartesian_prod(steps, steps)
    _, points = raycast(pose(scene, scene.time[:1]), *xy[:, None].unbind(-1))
    true, visible, _ = geometry.trace_points(scene, points.map(torch.flatten), scene.time[1:])
    found = warp_by_depth(SyntheticPosed(1, difficulty, 256, 3)[0], xy.float(), 0.02)
    both = found.visible & visible[0, 0]
    assert both.sum() > 40 and (found.visible & ~visible[0, 0]).sum() <= 0.03 * both.sum()
    assert (found.xy - true[0, 0]).norm(dim=-1)[both].quantile(0.95) < 0.02  # px


def test_views_of_a_harder_pair_lie_farther_apart_and_still_show_the_same():
    turns = []
    for difficulty in posed.GROUPS:
        pairs = list(SyntheticPosed(3, difficulty, 32, 3))
        cosines = torch.stack([(pair.pose_0to1[:3, :3].trace() - 1) / 2 for pair in pairs])
        turns.append(cosines.clamp(-1, 1).acos().rad2deg().median())
        scene = posed.posed_scene(posed.validation_seed(difficulty, 0), difficulty, 32)
        assert min(posed.overlap(scene, 0), posed.overlap(scene, 1)) >= posed.GROUPS[difficulty].overlap
    assert 3 < turns[0] < turns[1] < turns[2] < 75
    assert same(SyntheticPosed(9, difficulty, 32, 3)[2], pairs[2]) and not same(pairs[1], pairs[2])


@pytest.mark.parametrize("experiment", ["matching", "joint", "joint data=joint_mix model=base"])
def test_no_training_of_matching_renders_photographs_that_are_held_out(experiment, monkeypatch):
    cfg = compose_config("train", f"+experiment={experiment}".split())
    rendered = [part for part in cfg.data.train.values() if part._target_.endswith(".Synthetic")]
    shown = set()
    monkeypatch.setattr(textures, "_photograph", lambda _size, photographs, _rng: shown.update(photographs))
    for part in rendered:
        with pytest.raises(AttributeError):  # the first picture is None
            instantiate(part, length=1, num_frames=2, size=32, photo_share=1.0)[0]
    assert rendered and shown and not shown & set(textures.HELD_OUT)
