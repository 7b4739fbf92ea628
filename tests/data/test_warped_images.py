"""Clips made from pictures, warped or cut into sprites: labels follow the pixels."""

from dataclasses import replace

import cv2
import numpy as np
import pytest
import torch
from compare import assert_consistent, same
from dots import COLOURS, misses, picture, staggered
from PIL import Image

from retracker.data.augment import Augment, interpolate_flow
from retracker.data.cache import DiskCache
from retracker.data.recordings import NoUsablePoints, in_frame
from retracker.data.sprites import Sprites, composite, sample_queries, sample_sprites, trace
from retracker.data.synthetic.textures import HELD_OUT
from retracker.data.warped_images import (
    MAX_SLOPE,
    Photographs,
    PictureFolder,
    WarpedImages,
    Warping,
    sample_warp,
)
from retracker.geometry.coords import sample_image
from retracker.geometry.homography import thin_plate_moves
from retracker.media.image import write_image
from retracker.media.video_writer import write_video

STRONG = Warping(zoom=1.5, turn=40, scale=0.5, stretch=0.3, shift=0.3, tilt=0.25, bend=0.06)
GENTLE = Warping(zoom=1.2, turn=20, scale=0.2, stretch=0.1, shift=0.1, tilt=0.1, bend=0.03)
DOTS = staggered(150, 210)
PICTURE = picture(DOTS, COLOURS, 150, 210)
# Red is x and green is y, two grey levels a pixel.
RAMPS = torch.from_numpy(np.stack([*2 * np.mgrid[:100, :120][::-1] + 1, np.full((100, 120), 200)])).byte()


def drawn(seed, num_frames, warping=STRONG):
    """The warped picture, tracks in it, and where they are located."""
    rng = np.random.default_rng(seed)
    warped = sample_warp(PICTURE, num_frames, warping, rng)
    return warped, *warped.sample_tracks(100, rng)


def images(root, **changes):
    settings = {"length": 20, "num_frames": 2, "num_points": 40, "size": 64, "seed": 0, "warping": STRONG}
    return WarpedImages(str(root), looks=Augment([]), **settings | {"dense_flow": False} | changes)


@pytest.fixture
def folder(tmp_path):
    """Three images and a video at various depths, among files that are none."""
    for n, name in enumerate(["a.png", "deep/v1.0/b.png", "deep/c.PNG"]):
        write_image(tmp_path / name, RAMPS // (n + 1))
    write_video(tmp_path / "deep/d.mp4", RAMPS[None].expand(5, -1, -1, -1), 25)
    (tmp_path / "labels.json").write_text("{}")
    (tmp_path / ".hidden.png").write_text("no image")
    return tmp_path


@pytest.mark.parametrize("seed", range(4))
def test_each_frame_of_a_pair_is_warped_and_a_clip_starts_unwarped_and_moves_smoothly(seed):
    pair, (clip, tracks, located) = drawn(seed, 2)[0].warp, drawn(seed, 24)
    assert pair.spline.abs().amax((1, 2)).all() and pair.homography.diff(dim=0).abs().max() > 1
    spline, homography = clip.warp.spline[0], clip.warp.homography[0]
    torch.testing.assert_close(spline, torch.zeros_like(spline))
    torch.testing.assert_close(homography[:2, :2], homography[0, 0].repeat(2).diag())
    assert located.float().mean() > 0.5 and located.any(0).all()
    assert tracks[:, located.all(0)].diff(dim=0, n=2).norm(dim=-1).max() < 0.08


def test_dots_of_the_picture_are_found_where_the_warp_says():
    errors = []
    for seed in range(12):
        warped, *_ = drawn(seed, 3, GENTLE)
        tracks, known = warped.warp.find(torch.from_numpy(DOTS))
        errors.append(misses(warped.render(160), tracks * 160, known, 11))
    errors = torch.cat(errors)
    # A bent disc's centroid is not quite its centre's image.
    assert len(errors) > 100 and errors.norm(dim=-1).max() < 0.2 and errors.mean(0).abs().max() < 0.02


@pytest.mark.parametrize("seed", range(4))
def test_dense_flow_leads_where_the_tracks_are(seed):
    warped, tracks, located = drawn(seed, 3)
    flow = warped.flow(64)
    assert not flow.displacement[0].any() and not flow.absent[0].any()
    assert flow.absent[1:].any() and not (flow.absent & flow.valid).any()
    for t in range(3):
        change, valid = interpolate_flow(flow.displacement[t], flow.valid[t], tracks[0] * 64)
        error = (change - (tracks[t] - tracks[0]) * 64).norm(dim=-1)[valid & located[0] & located[t]]
        assert len(error) and error.median() < 0.02 and error.max() < 1  # nearest pixel at the border


def test_nothing_folds_and_every_point_is_found_again_however_strong_the_bend():
    warping = Warping(zoom=1, turn=0, scale=0, stretch=0, shift=0, tilt=0.3, bend=2.0)
    for warped in (drawn(seed, 2, warping)[0] for seed in range(10)):
        xy = torch.rand(500, 2, dtype=torch.float64) * 1.8 - 0.4
        _, slope = thin_plate_moves(xy, warped.warp.centres, warped.warp.spline)
        assert slope.flatten(2).norm(dim=-1).max() < 1.05 * MAX_SLOPE  # between the points that are checked
        source, ahead = warped.warp.source(xy)
        back, known = warped.to_frames(slice(None), source)
        assert (ahead & known).all() and (back - xy).abs().max() < 1e-7


def test_the_nth_clip_depends_on_the_seed_and_n_alone_and_its_labels_are_consistent(folder):
    settings = {"num_frames": 3, "dense_flow": True}
    clips, cache = images(folder, **settings), DiskCache(str(folder / ".cache"), limit_gb=1)
    assert clips.files == ["a.png", "deep/c.PNG", "deep/d.mp4", "deep/v1.0/b.png"]
    assert not torch.equal(images(folder, seed=1)[0].tracks[0, 0], clips[0].tracks[0, 0])
    shown = [clips[n] for n in range(8)]
    assert len({clip.name.split("#")[0] for clip in shown}) > 2
    for index in (7, 0):  # in any order; decoded pictures may come from the cache
        assert same(images(folder, cache=cache, **settings)[index], shown[index])
    for clip in shown:
        assert clip.video.shape == (3, 3, 64, 64) and clip.flow.valid.shape == (3, 64, 64)
        assert clip.visible.any(0).sum() > 10
        assert_consistent(clip)


def test_points_lie_on_the_picture_not_beyond_it(tmp_path):
    write_image(tmp_path / "white.png", torch.full((3, 90, 90), 255, dtype=torch.uint8))
    clips = list(images(tmp_path, length=10))
    assert sum((clip.video == 0).any() for clip in clips) > 3
    for clip in clips:  # half as bright on the very edge
        assert (sample_image(clip.video.float(), clip.tracks)[clip.visible] > 100).all()


@pytest.mark.parametrize("name", ["a.png", "deep/d.mp4"])
@pytest.mark.parametrize("content", [b"", b"nonsense" * 20])
def test_a_broken_file_is_named_and_the_others_are_read(folder, name, content):
    clips, broken = images(folder, size=8, num_points=4), 0
    (folder / name).write_bytes(content)
    for index in range(20):
        try:
            assert not clips[index].name.startswith(f"warped_images/{name}")
        except ValueError as error:
            broken += 1
            assert name in str(error)
    assert 0 < broken < 20


def test_a_wrong_root_or_index_and_a_clip_without_a_point_are_named(folder):
    with pytest.raises(FileNotFoundError, match="nowhere"):
        images(folder / "nowhere")
    with pytest.raises(IndexError, match="clip 20"):
        images(folder)[20]
    with pytest.raises(NoUsablePoints, match="no point is"):
        list(images(folder, warping=replace(STRONG, shift=30.0)))


def test_pictures_are_those_of_a_folder_or_photographs_some_of_them_held_out(folder):
    pictures = PictureFolder(str(folder))
    assert pictures.names == ["a.png", "deep/c.PNG", "deep/v1.0/b.png"]
    assert (pictures.read(0) == RAMPS.permute(1, 2, 0).numpy()).all()
    held_out, others = (Photographs(held_out=held_out) for held_out in (True, False))
    assert held_out.names == [f"scikit-image/{name}" for name in HELD_OUT]
    assert not set(held_out.names) & set(others.names)
    assert held_out.read(0).dtype == np.uint8 and held_out.read(0).shape[2] == 3


@pytest.mark.parametrize(("seed", "shutter"), [(0, 0.0), (1, 0.0), (2, 0.3)])
def test_a_visible_point_of_a_sprite_keeps_its_colour_and_an_occluded_one_does_not(seed, shutter):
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


@pytest.mark.parametrize(
    ("settings", "expected"),
    [({}, {0, 2, 4, 6, 8}), ({"num_stills": 2}, {0, 8}), ({"num_stills": 20}, set(range(9)))],
)
def test_sprites_are_cut_from_so_many_frames_of_a_video(settings, expected, tmp_path, monkeypatch):
    monkeypatch.setattr("retracker.data.sprites.PHOTO_SHARE", 0)
    brightness = torch.arange(9, dtype=torch.uint8) * 30
    write_video(tmp_path / "fade.mp4", brightness.view(-1, 1, 1, 1).repeat(1, 3, 32, 32), fps=10)
    clips = Sprites(str(tmp_path), 1, 2, num_points=1, size=64, pace=[1.0, 2.0], seed=0, **settings)
    rng = np.random.default_rng(0)
    assert {round(clips._picture(rng).mean() / 30) for _ in range(100)} == expected


@pytest.mark.parametrize("shape", [(1, 1), (90, 7, 4), (900, 500, 3)])
def test_a_clip_of_sprites_is_a_function_of_seed_index_and_pictures(shape, tmp_path):
    Image.fromarray(np.full(shape, 200, np.uint8)).save(tmp_path / "picture.png")
    clips = Sprites(str(tmp_path), length=3, num_frames=4, num_points=20, size=64, pace=[1.0, 2.0], seed=0)
    clip = clips[1]
    assert (
        same(clip, replace(clips)[1])
        and clip.video.shape == (4, 3, 64, 64)
        and clip.visible.any(0).sum() == 20
    )
    for other in (clips[0], replace(clips, root=None)[1], replace(clips, seed=1)[1]):
        assert not torch.equal(clip.video, other.video)
    assert_consistent(clip)
