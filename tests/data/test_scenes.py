"""Random 3-D scenes: their frames and their labels must describe the same geometry."""

from dataclasses import replace

import numpy as np
import pytest
import torch
import torch.nn.functional as F
from compare import assert_consistent, same
from motion_statistics import statistics
from PIL import Image

import retracker
from retracker.configuration import build_data, compose_config
from retracker.data import datamodule
from retracker.data.augment import pixel_grid
from retracker.data.rays.cpu import on_cpu
from retracker.data.rays.rendering import Sensor, render
from retracker.data.rays.shot import dense_flow, follow
from retracker.data.recordings import labelled_clip
from retracker.data.scenes.clips import Scenes, choose_points
from retracker.geometry.coords import sample_image

SMALL = ["data=scenes", "model.image_size=48", "data.window.num_frames=3", "+clip_points=8"]


def scenes(*, root=None, num_frames=4, size=64, pace=1.0, seed=0, gap_share=0.0, **fields):
    return Scenes(root, 100, num_frames, 64, size, [pace, pace], seed, gap_share, **fields)


def test_a_clip_depends_on_the_seed_and_its_number_alone():
    clip, dataset = scenes()[3], scenes()
    others = dataset[2], scenes(seed=1)[3], scenes(held_out=True)[3]
    assert same(clip, dataset[3]) and not any(torch.equal(clip.video, other.video) for other in others)


@pytest.mark.parametrize("index", range(6))
def test_each_point_is_labelled_and_visible_at_its_query(index):
    clip = scenes(gap_share=0.5)[index]
    assert clip.video.shape == (4, 3, 64, 64) and clip.labelled.shape == (4, 64) and clip.labelled.all()
    assert clip.visible.gather(0, clip.queries.frame[None]).all() and clip.queries.frame.max() <= 1
    assert_consistent(clip)


def test_under_constant_light_a_visible_point_keeps_its_colour_and_a_hidden_one_does_not():
    errors = {True: [], False: []}
    for index in range(8):
        film, rng = scenes(num_frames=2, size=128, pace=6.0).film(index)
        shot = replace(film.shot, exposure=None)
        video = render(shot, film.paints, None, Sensor(gain=torch.ones(2, 3))).float()
        xy, visible, inside = (x[:, 0] for x in follow(shot, choose_points(film, 400, rng)[0]))
        error = sample_image(video, xy.float()).diff(dim=0)[0].abs().mean(-1)
        for is_visible, found in errors.items():
            found.append(error[inside[1] & (visible[1] == is_visible)])
    kept, lost = map(torch.cat, errors.values())
    assert kept.median() < 2.5 and len(lost) > 200 and lost.median() > 20  # grey levels, after resampling


def test_the_frames_are_most_alike_exactly_along_the_flow():
    """Half a pixel between the renderer's convention and that of the labels would show."""
    errors = torch.zeros(5)
    shifts = torch.tensor([[0, 0], [0.2, 0], [-0.2, 0], [0, 0.2], [0, -0.2]])
    for index in range(4):
        clip = scenes(num_frames=2, pace=4.0, dense_flow=True)[index]
        video, valid = clip.video.float(), clip.flow.valid[1].flatten()
        xy = (pixel_grid(64, 64) + clip.flow.displacement[1].flatten(0, 1)).reshape(-1, 2)[valid]
        found = sample_image(video[1:].expand(5, -1, -1, -1), xy + shifts[:, None])
        errors += (found - video[0].flatten(1).T[valid]).abs().mean((1, 2))
    assert errors.argmin() == 0


def test_the_packaged_tracker_has_no_offset_from_the_labels():
    net, offsets = retracker.load("tiny"), []
    for index in range(6):
        clip = scenes(num_frames=2, size=192)[index]
        found = retracker.track(net, clip.video, F.pad(clip.queries.xy, (1, 0))).tracks
        offsets.append((found[1] - clip.tracks[1])[clip.visible[1]])
    assert torch.cat(offsets).median(0).values.norm() < 0.05  # px


def test_a_gap_leaves_the_points_elsewhere():
    def largest_steps(gap_share):
        clips = (scenes(num_frames=6, gap_share=gap_share)[index] for index in range(6))
        steps = torch.stack([clip.tracks.diff(dim=0).norm(dim=-1).quantile(0.75, dim=1) for clip in clips])
        return steps.amax(1) / steps.median(1).values

    assert largest_steps(0.0).max() < 2 and largest_steps(1.0).median() > 4


def test_a_pairs_flow_is_that_of_its_points():
    film, rng = scenes(num_frames=2, pace=8.0).film(1)
    xy, visible, _ = (x[:, 0].float() for x in follow(film.shot, choose_points(film, 64, rng)[0]))
    flow = dense_flow(film.shot, 0, [1]).displacement.permute(0, 3, 1, 2).float()
    error = (xy[0] + sample_image(flow, xy[:1])[0] - xy[1]).norm(dim=-1)
    assert error[visible[1] > 0].median() < 0.05


def test_textures_come_from_a_folder(tmp_path):
    Image.new("RGB", (50, 30), (250, 10, 120)).save(tmp_path / "pink.png")
    textures = scenes(root=str(tmp_path)).film(0)[0].shot.textures
    assert [250, 10, 120] in [texture.float().mean((1, 2)).round().tolist() for texture in textures]


def test_a_gpu_renders_the_clips_of_its_training_and_is_released_afterwards(monkeypatch):
    class Process(list):
        def __call__(self, *scene):
            self.append("clip")
            return on_cpu(*scene)

        def close(self):
            self.append("closed")

    asked = Process(["started"])
    monkeypatch.setattr(datamodule, "render_process", lambda _: asked)
    data = build_data(compose_config("train", SMALL))
    on_cores = data.stream[0]
    data.prepare_for(torch.device("cuda", 0))
    assert same(data.stream[0], on_cores)
    data.teardown("fit")
    assert asked == ["started", "clip", "closed"]


@pytest.mark.parametrize("experiment", ["scenes", "gate"])
def test_recipes_draw_clips_and_pairs_of_scenes(experiment):
    overrides = [f"+experiment={experiment}", *SMALL[:-1], "++clip_points=8", "data.block=1"]
    stream = build_data(compose_config("train", overrides)).stream
    shapes = {tuple(stream[position].tracks.shape) for position in range(10)}
    assert shapes == {(3, 8, 2), (2, 8, 2)} and np.allclose(stream.weights.sum(0), [9, 1])


def test_statistics_count_a_point_from_where_it_is_first_visible():
    visible = torch.tensor([[1, 1, 0, 0, 1, 0], [0, 0, 1, 1, 1, 1]]).T > 0
    tracks = torch.arange(6.0)[:, None, None] * torch.tensor([[1.0, 0.0], [0.0, 1.0]]) + 1
    clip = labelled_clip(torch.zeros(6, 3, 64, 128, dtype=torch.uint8), tracks, visible, name="two")
    steps, shares, lengths = statistics([clip]).values()
    assert steps == [2, 4, 4, 4] and shares == pytest.approx([30]) and lengths == [2, 1]


def test_scenes_fit_into_the_batches_of_another_mixture():
    overrides = ["data=rendered", "+dataset@data.train.scenes=scenes", *SMALL[1:]]
    data = build_data(compose_config("train", overrides))
    names, clips = zip(*map(data.stream.with_source, range(6)), strict=True)
    assert {"scenes"} < set(names) and data.collate(clips).video.shape == (6, 3, 3, 48, 48)
