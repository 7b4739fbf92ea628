"""Clips of sprites: labels follow the pixels, whatever the pictures."""

from dataclasses import replace

import cv2
import numpy as np
import pytest
import torch
from compare import same
from PIL import Image

from retracker.data.recordings import in_frame, positions_at
from retracker.data.sprites import Sprites, composite, sample_queries, sample_sprites, trace
from retracker.geometry.coords import sample_image

CLIPS = Sprites(root=None, length=3, num_frames=4, num_points=20, size=64, pace=[1.0, 2.0], seed=0)


@pytest.mark.parametrize(("seed", "shutter"), [(0, 0.0), (1, 0.0), (2, 0.3)])
def test_a_visible_point_keeps_its_colour_and_an_occluded_one_does_not(seed, shutter):
    rng = np.random.default_rng(seed)

    def clouds():
        return cv2.resize(rng.integers(256, size=(16, 16, 3), dtype=np.uint8), (300, 300))

    sprites = sample_sprites(clouds, np.arange(3) * 3.0, 160, rng)
    sprites = [replace(sprite, light=np.ones_like(sprite.light)) for sprite in sprites]
    frames, owners = map(np.stack, zip(*(composite(sprites, t, 160, shutter) for t in range(3)), strict=True))
    birth, xy = sample_queries(sprites, frames, owners, 600, rng)
    tracks, visible = map(torch.from_numpy, trace(sprites, owners, birth, xy))
    video = torch.from_numpy(frames).permute(0, 3, 1, 2)

    def change(shift, chosen):
        colours = sample_image(video, torch.cat([tracks[:1], tracks[1:] + torch.tensor(shift)]))
        return (colours[2] - colours[0]).abs().mean(-1)[chosen & in_frame(tracks, video)[2]].median()

    for shift in ((0.5, 0), (-0.5, 0), (0, 0.5), (0, -0.5)):
        assert change((0, 0), visible[2]) < change(shift, visible[2])
    assert change((0, 0), ~visible[2]) > 5 * change((0, 0), visible[2])


@pytest.mark.parametrize("shape", [(1, 1), (90, 7, 4), (900, 500, 3)])
def test_a_clip_is_a_function_of_seed_index_and_pictures(shape, tmp_path):
    Image.fromarray(np.full(shape, 200, np.uint8)).save(tmp_path / "picture.png")
    clips = replace(CLIPS, root=str(tmp_path))
    clip = clips[1]
    assert same(clip, replace(clips)[1]) and clip.video.shape == (4, 3, 64, 64)
    for other in (clips[0], CLIPS[1], replace(clips, seed=1)[1]):
        assert not torch.equal(clip.video, other.video)
    assert torch.equal(clip.queries.xy, positions_at(clip.tracks, clip.queries.frame))
    assert clip.visible[clip.queries.frame, torch.arange(20)].all()


def test_mistakes_are_named(tmp_path):
    mistakes = {"2 frames": {"num_frames": 1}, "pace": {"pace": [2, 1]}, "no image": {"root": str(tmp_path)}}
    for words, change in mistakes.items():
        with pytest.raises(ValueError, match=words):
            replace(CLIPS, **change)
