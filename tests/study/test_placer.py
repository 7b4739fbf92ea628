"""Placing a setup in rendered videos of an arena."""

import re
import shutil
from cmath import rect
from concurrent.futures import ThreadPoolExecutor
from fractions import Fraction
from io import BytesIO
from math import radians

import av
import cv2
import numpy as np
import pytest

from retracker.commands.example import NUM_FRAMES, SEEDS
from retracker.data.arena.open_field import OpenField
from retracker.media.video import write_video
from retracker.study.setup import backgrounds, placer
from retracker.study.setup.backgrounds import background_of
from retracker.study.setup.edge_fit import Edges, trusted_placement
from retracker.study.setup.placements import UNMOVED, Placement
from retracker.study.setup.placer import Placer

WIDTH, HEIGHT = 400, 300
EXTENT = complex(WIDTH, HEIGHT)
ARENA = np.array([80 + 60j, 320 + 60j, 320 + 240j, 80 + 240j])
NOWHERE = np.zeros(0, complex)
TOLERANCE_PX = 0.5  # rendered edges are clean, so a quarter of what real videos are allowed


def about_centre(shift=0j, turn_deg=0.0, zoom=1.0):
    factor = rect(zoom, radians(turn_deg))
    return Placement(factor, (1 - factor) * EXTENT / 2 + shift)


BUMP = about_centre(24 - 12j, turn_deg=4)


def room(seed=0, push=0):
    """A plain arena with a dark rim, on a mottled table."""
    noise = np.random.default_rng(seed).integers(0, 200, (HEIGHT, WIDTH), np.uint8)
    image = cv2.GaussianBlur(noise, (0, 0), 2)
    corners = (80 + push, 60), (320 + push, 240)
    cv2.rectangle(image, *corners, 215, -1)
    return cv2.rectangle(image, *corners, 20, 4)


def moved(image, placement):
    factor = complex(placement.factor)
    shift = placement(0.5 + 0.5j) - (0.5 + 0.5j)
    matrix = np.array([[factor.real, -factor.imag, shift.real], [factor.imag, factor.real, shift.imag]])
    return cv2.warpAffine(image, matrix, (WIDTH, HEIGHT), borderMode=cv2.BORDER_REPLICATE)


def with_animal(image, x, y):
    return cv2.ellipse(image.copy(), (x, y), (30, 14), 0, 0, 360, 25, -1)


def with_stamp(image):
    image = cv2.rectangle(image.copy(), (0, 0), (260, 24), 0, -1)
    return cv2.putText(image, "2026-03-11 12:00:00", (4, 18), cv2.FONT_HERSHEY_SIMPLEX, 0.6, 255)


def write(path, frames, codec="libx264", key_every=250, aspect=Fraction(1)):
    with av.open(str(path), "w") as file:
        stream = file.add_stream(codec, rate=30, height=frames[0].shape[0], width=frames[0].shape[1])
        stream.codec_context.gop_size = key_every
        stream.codec_context.sample_aspect_ratio = aspect
        for frame in frames:
            file.mux(stream.encode(av.VideoFrame.from_ndarray(frame, format="gray")))
        file.mux(stream.encode())
    return path


def still(path, image, **options):
    return write(path, [image] * 3, **options)


def error_px(placement, expected):
    assert placement is not None
    return abs(placement(ARENA) - expected(ARENA)).max()


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("placer")


@pytest.fixture(scope="module")
def picture(folder):
    return still(folder / "picture.mp4", with_animal(room(), 150, 130))


@pytest.fixture(scope="module")
def shared(folder):
    return Placer(folder / "cache")


@pytest.fixture(scope="module")
def bumped(folder, shared, picture):
    """A video whose matches are in the shared cache."""
    video = still(folder / "bumped.mp4", moved(room(), BUMP))
    shared.find(picture, video, ARENA)
    return video


@pytest.fixture
def matched_pairs(monkeypatch):
    """Counts the pairs that are matched from now on."""
    pairs = []
    match_backgrounds = placer.match_backgrounds

    def counted(*arguments):
        pairs.append(arguments)
        return match_backgrounds(*arguments)

    monkeypatch.setattr(placer, "match_backgrounds", counted)
    return pairs


@pytest.mark.parametrize("near", [ARENA, ARENA[:1], ARENA[:2], NOWHERE], ids=len)
def test_a_bump_is_found_from_any_number_of_places(shared, picture, bumped, near):
    assert error_px(shared.find(picture, bumped, near), BUMP) < TOLERANCE_PX


@pytest.mark.parametrize("zoom", [0.8, 1.2])
def test_a_zoom_is_found(shared, picture, tmp_path, zoom):
    expected = about_centre(zoom=zoom)
    video = still(tmp_path / "zoomed.mp4", moved(room(), expected))
    assert error_px(shared.find(picture, video, ARENA), expected) < TOLERANCE_PX


def test_other_light_and_an_animal_that_rests_elsewhere_are_no_move(shared, picture, tmp_path):
    video = still(tmp_path / "dark.mp4", with_animal(room(), 190, 160) // 2)
    assert shared.find(picture, video, ARENA) is UNMOVED


def test_a_smaller_copy_is_placed_by_the_exact_ratio(shared, picture, tmp_path):
    video = still(tmp_path / "half.mp4", cv2.resize(room(), (200, 150), interpolation=cv2.INTER_AREA))
    assert shared.find(picture, video, ARENA) == Placement(0.5)


def test_a_copy_with_wide_pixels_has_not_moved(shared, picture, tmp_path):
    narrow = cv2.resize(room(), (300, HEIGHT), interpolation=cv2.INTER_AREA)
    video = still(tmp_path / "wide.mp4", narrow, aspect=Fraction(4, 3))
    assert shared.find(picture, video, ARENA) is UNMOVED


def test_a_time_stamp_does_not_hide_a_bump(shared, tmp_path):
    first = still(tmp_path / "first.mp4", with_stamp(room()))
    second = still(tmp_path / "second.mp4", with_stamp(moved(room(), BUMP)))
    assert error_px(shared.find(first, second, ARENA), BUMP) < TOLERANCE_PX


def test_a_pushed_arena_is_not_outvoted_by_its_surroundings(shared, picture, tmp_path):
    video = still(tmp_path / "pushed.mp4", room(push=12))
    assert error_px(shared.find(picture, video, ARENA), Placement(shift=12)) < TOLERANCE_PX


def test_the_tutorials_arena_has_not_moved_although_its_floor_is_new(shared, tmp_path):
    fields = [OpenField(NUM_FRAMES, np.random.default_rng(seed)) for seed in SEEDS[:2]]
    for n, field in enumerate(fields):
        write_video(tmp_path / f"{n}.mp4", field.frames(), 25)
    centre = np.array([75 + 75j, 213 + 75j, 213 + 213j, 75 + 213j])
    assert shared.find(tmp_path / "0.mp4", tmp_path / "1.mp4", centre) == UNMOVED


def test_another_arena_is_not_placed(shared, picture, tmp_path):
    pool = cv2.circle(room(seed=1), (200, 150), 155, 180, -1)
    assert shared.find(picture, still(tmp_path / "pool.mp4", pool), ARENA) is None


def test_a_white_box_is_not_placed(shared, picture, tmp_path):
    white = still(tmp_path / "white.mp4", np.full((HEIGHT, WIDTH), 235, np.uint8))
    assert shared.find(white, picture, ARENA) is None


def test_the_setup_does_not_follow_an_animal_in_a_white_box(shared, tmp_path):
    white = np.full((HEIGHT, WIDTH), 235, np.uint8)
    first = still(tmp_path / "first.mp4", with_animal(white, 150, 130))
    second = still(tmp_path / "second.mp4", with_animal(white, 170, 140))
    assert shared.find(first, second, ARENA) is None


def fit_to(start, normal, placement):
    """Judge perfect matches of clear edges."""
    edges = Edges(start=start, gradient=10 * normal, end=placement(start))
    return trusted_placement(edges, NOWHERE, np.array([EXTENT, EXTENT]), [UNMOVED])


def test_a_round_rim_alone_cannot_tell_how_a_pool_has_turned():
    normal = np.exp(2j * np.pi * np.arange(100) / 100)
    assert fit_to(EXTENT / 2 + 120 * normal, normal, Placement(shift=20)) is None


@pytest.mark.parametrize(("turn_deg", "is_placed"), [(15, True), (90, False), (180, False)])
def test_a_turn_that_a_symmetric_arena_could_feign_is_doubtful(turn_deg, is_placed):
    x, y, angle = np.random.default_rng(0).random((3, 200))
    placement = fit_to(WIDTH * x + 1j * HEIGHT * y, np.exp(2j * np.pi * angle), about_centre(0, turn_deg))
    assert (placement is not None) == is_placed


def test_a_renamed_video_is_placed_alike_from_the_cache(shared, picture, bumped, tmp_path, matched_pairs):
    renamed = tmp_path / "renamed.mp4"
    shutil.copy(bumped, renamed)
    redrawn = ARENA / 2
    placement = Placer(picture.parent / "cache").find(picture, renamed, redrawn)
    assert (placement, matched_pairs) == (shared.find(picture, bumped, redrawn), [])


def cut_off(path):
    return path.read_bytes()[:500]


def with_a_wrong_header(path):
    """Stored without compression, so that one changed byte makes an array shorter."""
    archive = BytesIO()
    with np.load(path) as arrays:
        np.savez(archive, **arrays)
    return re.sub(rb"('shape': \()\d", rb"\1 ", archive.getvalue(), count=1)


@pytest.mark.parametrize("damaged", [cut_off, with_a_wrong_header])
def test_a_damaged_cache_is_computed_again(shared, picture, bumped, tmp_path, damaged):
    for path in (picture.parent / "cache").iterdir():
        (tmp_path / path.name).write_bytes(damaged(path))
    assert Placer(tmp_path).find(picture, bumped, ARENA) == shared.find(picture, bumped, ARENA)


def test_threads_match_a_pair_once_though_the_folder_cannot_be_written(picture, bumped, matched_pairs):
    in_memory = Placer(picture / "below_a_file")
    with ThreadPoolExecutor(3) as threads:
        list(threads.map(lambda _: in_memory.find(picture, bumped, ARENA), range(3)))
    assert len(matched_pairs) == 1


def test_the_picture_itself_needs_no_matching(picture, tmp_path, matched_pairs):
    assert (Placer(tmp_path).find(picture, picture, ARENA), matched_pairs) == (UNMOVED, [])


@pytest.mark.parametrize("content", [None, b"", b"no video" * 100], ids=["missing", "empty", "text"])
def test_an_unreadable_video_is_an_error_that_names_it(shared, picture, tmp_path, content):
    video = tmp_path / "broken.mp4"
    if content is not None:
        video.write_bytes(content)
    with pytest.raises((ValueError, OSError), match="broken"):
        shared.find(picture, video, ARENA)


def walk():
    return [with_animal(np.full((96, 320), 200, np.uint8), x, 48) for x in range(0, 320, 4)]


@pytest.mark.parametrize(("name", "key_every"), [("a.mp4", 250), ("a.mp4", 8), ("a.ts", 8), ("a.h264", 8)])
def test_a_walking_animal_is_not_in_the_background(tmp_path, name, key_every):
    video = write(tmp_path / name, walk(), key_every=key_every)
    assert background_of(video).image.min() > 150


@pytest.mark.parametrize(("name", "codec"), [("a.mp4", "libx264"), ("a.avi", "mpeg4"), ("a.mkv", "libx264")])
def test_a_video_with_many_key_frames_is_not_read_through(tmp_path, monkeypatch, name, codec):
    video = write(tmp_path / name, walk(), codec, key_every=8)
    monkeypatch.setattr(backgrounds, "count_frames", lambda _: pytest.fail("the whole file is read"))
    background_of(video)
