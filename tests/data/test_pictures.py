"""Warped pictures: what a label says is what the picture's own coordinates say."""

from dataclasses import replace

import numpy as np
import pytest
import torch
from compare import same
from dots import COLOURS, found, picture

from retracker.data.augment import Augment, interpolate_flow
from retracker.data.cache import DiskCache
from retracker.data.pictures import (
    MAX_SLOPE,
    Photographs,
    PictureFolder,
    WarpedImages,
    Warping,
    centres_of_pixels,
    flow_of_warp,
    render_warp,
    sample_tracks,
    sample_warp,
)
from retracker.data.recordings import NoUsablePoints, in_frame
from retracker.data.synthetic.textures import HELD_OUT
from retracker.geometry.coords import sample_image
from retracker.geometry.homography import thin_plate_moves
from retracker.media.image import write_image
from retracker.media.video import write_video

STRONG = Warping(zoom=1.5, turn=40, scale=0.5, stretch=0.3, shift=0.3, tilt=0.25, bend=0.06)
GENTLE = Warping(zoom=1.2, turn=20, scale=0.2, stretch=0.1, shift=0.1, tilt=0.1, bend=0.03)
PICTURE = (150, 210)  # height, width


def drawn(seed, num_frames, warping=STRONG):
    rng = np.random.default_rng(seed)
    return sample_warp(PICTURE, num_frames, warping, rng), rng


def images(root, **changes):
    settings = {"length": 20, "num_frames": 2, "num_points": 40, "size": 64, "seed": 0, "warping": STRONG}
    return WarpedImages(str(root), looks=Augment([]), **settings | {"dense_flow": False} | changes)


def ramps():
    """A picture whose red is its x and whose green is its y, two grey levels a pixel."""
    y, x = np.mgrid[:100, :120] + 0.5
    return torch.from_numpy(np.stack([2 * x, 2 * y, 0 * x + 200])).round().to(torch.uint8)


@pytest.fixture
def folder(tmp_path):
    """Three images and a video at various depths, among files that are none."""
    for n, name in enumerate(["a.png", "deep/v1.0/b.png", "deep/c.PNG"]):
        write_image(tmp_path / name, (ramps().int() // (n + 1)).to(torch.uint8))
    write_video(tmp_path / "deep/d.mp4", ramps()[None].expand(5, -1, -1, -1), 25)
    (tmp_path / "labels.json").write_text("{}")
    (tmp_path / ".hidden.png").write_text("no image")
    return tmp_path


@pytest.mark.parametrize("num_frames", [2, 12])
def test_all_frames_agree_on_what_a_point_is(num_frames):
    for seed in range(6):
        warp, rng = drawn(seed, num_frames)
        tracks, located = sample_tracks(warp, PICTURE, 100, rng)
        source, ahead = warp.source(tracks)
        shown = located & ahead
        assert shown.float().mean() > 0.5 and shown.any(0).all()
        first = source[shown.int().argmax(0), torch.arange(source.shape[1])]
        assert (source - first).norm(dim=-1)[shown].max() < 1e-6  # px of the picture


def test_what_is_said_to_be_out_of_view_is_nowhere_in_the_frame():
    warping = Warping(zoom=1.5, turn=40, scale=0.2, stretch=0.1, shift=0.3, tilt=0.05, bend=0.03)
    for seed in range(4):
        warp, rng = drawn(seed, 2, warping)
        tracks, located = sample_tracks(warp, PICTURE, 100, rng)
        inside, (source, _) = located & ((tracks >= 0) & (tracks < 1)).all(-1), warp.source(tracks)
        first = source[inside.int().argmax(0), torch.arange(source.shape[1])]
        pixels, _ = warp.source(centres_of_pixels(32))  # T P 2
        flow = flow_of_warp(warp, PICTURE, 32)
        assert flow.absent[1].any() and not (flow.absent & flow.valid).any() and not flow.absent[0].any()
        for t, gone in (
            (0, first[~inside[0]]),
            (1, first[~inside[1]]),
            (1, pixels[0, flow.absent[1].flatten()]),
        ):
            step = pixels[t].unflatten(0, (32, 32)).diff(dim=1).norm(dim=-1).max()
            # A point within the frame is at most 0.8 px off some centre.
            assert (torch.cdist(gone, pixels[t]) > 0.3 * step).all()


def test_dots_of_the_picture_are_found_where_the_warp_says():
    n = len(COLOURS)
    dots = np.stack([np.linspace(25, 185, n), (np.arange(n) * 3 % n + 0.9) * 150 / (n + 0.6)], -1)
    still, errors = picture(dots, COLOURS, *PICTURE), []
    for seed in range(12):
        warp, _ = drawn(seed, 3, GENTLE)
        video = render_warp(still, warp, 160)
        tracks, known = warp.find(torch.from_numpy(dots))
        for t, n in known.nonzero().tolist():
            centre = found(video[t], tracks[t, n] * 160, 11) if tracks[t, n].abs().max() < 2 else None
            errors += [] if centre is None else [centre - tracks[t, n] * 160]
    errors = torch.stack(errors)
    # A bent disc's centroid is not quite its centre's image.
    assert len(errors) > 100 and errors.norm(dim=-1).max() < 0.2 and errors.mean(0).abs().max() < 0.02


def test_dense_flow_leads_where_the_tracks_are():
    for seed in range(4):
        warp, rng = drawn(seed, 3)
        flow = flow_of_warp(warp, PICTURE, 64)
        tracks, located = sample_tracks(warp, PICTURE, 100, rng)
        start = tracks[0] * 64
        assert not flow.displacement[0].any()
        for t in range(3):
            change, valid = interpolate_flow(flow.displacement[t], flow.valid[t], start)
            both = valid & located[0] & located[t]
            error = (start + change - tracks[t] * 64).norm(dim=-1)[both]
            assert both.any() and error.median() < 0.02 and error.max() < 1  # nearest pixel at the border


def test_nothing_folds_however_strong_the_bend():
    warping = Warping(zoom=1, turn=0, scale=0, stretch=0, shift=0, tilt=0.3, bend=2.0)
    for seed in range(10):
        warp, _ = drawn(seed, 2, warping)
        places = torch.rand(500, 2, dtype=torch.float64) * 1.8 - 0.4
        _, slope = thin_plate_moves(places, warp.centres, warp.spline)
        assert slope.flatten(2).norm(dim=-1).max() < 1.05 * MAX_SLOPE  # between the places looked at
        source, ahead = warp.source(places)
        back, known = warp.find(source)
        assert (ahead & known).all() and (back - places).abs().max() < 1e-7


def test_a_clip_starts_with_the_picture_as_it_is_and_moves_smoothly_a_pair_does_not():
    for seed in range(5):
        warp, rng = drawn(seed, 24)
        torch.testing.assert_close(warp.spline[0], torch.zeros_like(warp.spline[0]))
        linear = warp.homography[0, :2, :2]
        torch.testing.assert_close(linear, torch.eye(2, dtype=torch.float64) * linear[0, 0])
        tracks, located = sample_tracks(warp, PICTURE, 50, rng)
        assert tracks[:, located.all(0)].diff(dim=0, n=2).norm(dim=-1).max() < 0.08
        pair, _ = drawn(seed, 2)
        assert pair.spline.abs().amax((1, 2)).all() and (pair.homography.diff(dim=0).abs().max() > 1)


@pytest.mark.parametrize("num_frames", [2, 5])
def test_the_nth_clip_depends_on_the_seed_and_n_alone_and_its_labels_are_consistent(folder, num_frames):
    settings = {"num_frames": num_frames, "dense_flow": True}
    clips, cache = images(folder, **settings), DiskCache(str(folder / ".cache"), limit_gb=1)
    assert clips.files == ["a.png", "deep/c.PNG", "deep/d.mp4", "deep/v1.0/b.png"]
    assert not torch.equal(images(folder, seed=1)[0].tracks[0, 0], clips[0].tracks[0, 0])
    shown = [clips[n] for n in range(8)]
    assert len({clip.name.split("#")[0] for clip in shown}) > 2
    for index in (7, 0):  # in any order; decoded pictures may come from the cache
        assert same(images(folder, cache=cache, **settings)[index], shown[index])
    for clip in shown:
        assert clip.video.shape == (num_frames, 3, 64, 64) and clip.flow.valid.shape == (num_frames, 64, 64)
        assert (clip.located & clip.labelled & in_frame(clip.tracks, clip.video))[clip.visible].all()
        points = torch.arange(clip.tracks.shape[1])
        assert len(points) > 10 and clip.visible[clip.queries.frame, points].all()


def test_points_lie_on_the_picture_not_beyond_it(tmp_path):
    write_image(tmp_path / "white.png", torch.full((3, 90, 90), 255, dtype=torch.uint8))
    clips, black = images(tmp_path), 0
    for clip in (clips[index] for index in range(10)):
        black += int((clip.video == 0).any())
        video = clip.video.float()
        here = torch.stack([sample_image(video[t][None], clip.tracks[t][None])[0] for t in (0, 1)])
        assert (here[clip.visible] > 100).all()  # half, on the very edge
    assert black > 3


@pytest.mark.parametrize("name", ["a.png", "deep/d.mp4"])
@pytest.mark.parametrize("content", [b"", b"nonsense" * 20])
def test_a_broken_file_is_named_and_the_others_are_read(folder, name, content):
    clips = images(folder)
    (folder / name).write_bytes(content)
    broken = 0
    for index in range(20):
        try:
            assert not clips[index].name.startswith(f"warped_images/{name}")
        except ValueError as error:
            broken += 1
            assert name in str(error)
    assert 0 < broken < 20


def test_a_clip_that_shows_nothing_is_unusable_and_no_failure(folder):
    away = replace(STRONG, shift=30.0)  # far beyond the picture, for most of them
    with pytest.raises(NoUsablePoints, match="no point is visible"):
        list(images(folder, warping=away, num_points=1))


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda root: images(root / "empty"), "empty: has no image"),
        (lambda root: PictureFolder(str(root / "empty")), "has no image"),
        (lambda root: images(root / "nowhere"), "nowhere"),
        (lambda root: images(root, num_frames=1), "2 frames"),
        (lambda root: images(root)[20], "clip 20"),
        (lambda _: replace(STRONG, tilt=0.5), "tilt"),
    ],
)
def test_a_folder_without_pictures_and_settings_without_sense_are_refused(folder, make, message):
    (folder / "empty").mkdir()
    with pytest.raises((ValueError, OSError, IndexError), match=message):
        make(folder)


def test_pictures_are_those_of_a_folder_or_photographs_some_of_them_held_out(folder):
    pictures = PictureFolder(str(folder))
    assert [pictures.name(i) for i in range(len(pictures))] == ["a.png", "deep/c.PNG", "deep/v1.0/b.png"]
    assert (pictures.read(0) == ramps().permute(1, 2, 0).numpy()).all()
    held_out, others = (Photographs(held_out=held_out) for held_out in (True, False))
    names = [{pictures.name(i) for i in range(len(pictures))} for pictures in (held_out, others)]
    assert not names[0] & names[1] and names[0] == {f"scikit-image/{name}" for name in HELD_OUT}
    assert held_out.read(0).dtype == np.uint8 and held_out.read(0).shape[2] == 3
