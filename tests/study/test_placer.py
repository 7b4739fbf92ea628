"""Placing a setup in rendered videos of an arena."""

import shutil
from cmath import rect
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from fractions import Fraction
from math import radians

import av
import cv2
import numpy as np
import pytest
from test_summary import read_csv, tracks_of

from retracker import Circle, Polygon, Scale, Setup, Trial, summarise
from retracker.commands.example import NUM_FRAMES, SEEDS
from retracker.data.arena.open_field import OpenField
from retracker.media.track_formats import write_tracks
from retracker.media.video import last_frame, read_video
from retracker.media.video_writer import write_video
from retracker.study.setup import backgrounds, placer
from retracker.study.setup.backgrounds import background_of, decoded, sampled_frames
from retracker.study.setup.placements import IDENTITY, Finding, Similarity
from retracker.study.setup.placer import Placer
from retracker.study.setup.setups import holds

WIDTH, HEIGHT = 400, 300
EXTENT = complex(WIDTH, HEIGHT)
ARENA = np.array([80 + 60j, 320 + 60j, 320 + 240j, 80 + 240j])
IN_CM = Setup(scale=Scale(unit_per_px=0.1, unit="cm"))
CENTRE = Polygon("centre", [(150, 110), (250, 110), (250, 190), (150, 190)])
WITH_ARENA = Setup(arena=Polygon("arena", [(xy.real, xy.imag) for xy in ARENA]), zones=[CENTRE])
SETUPS = {"arena": WITH_ARENA, "zone": Setup(zones=[CENTRE]), "scale": IN_CM}
TOLERANCE_PX = 0.5  # rendered edges are clean, so a quarter of what real videos are allowed


def about_centre(shift=0j, turn_deg=0.0, zoom=1.0):
    factor = rect(zoom, radians(turn_deg))
    return Similarity(factor, (1 - factor) * EXTENT / 2 + shift)


BUMP = about_centre(24 - 12j, turn_deg=4)


def noise(seed, blur):
    return cv2.GaussianBlur(
        np.random.default_rng(seed).integers(0, 200, (HEIGHT, WIDTH), np.uint8), (0, 0), blur
    )


def room(seed=0, push=0, inset=0, bedding=None, floor=None):
    """An arena with a dark rim, on a mottled table. ``bedding`` is the seed of its grains."""
    image = noise(seed, 2) if floor is None else np.full((HEIGHT, WIDTH), floor, np.uint8)
    left, right, top, bottom = 80 + push + 4 * inset, 320 + push - 4 * inset, 60 + 3 * inset, 240 - 3 * inset
    inside = np.s_[top:bottom, left:right]
    image[inside] = 215 if bedding is None else noise(bedding, 0.8)[inside] + 50
    return cv2.rectangle(image, (left, top), (right, bottom), 20, 4)


def pool(x=200):
    image = cv2.circle(np.full((HEIGHT, WIDTH), 90, np.uint8), (x, 150), 120, 220, -1, cv2.LINE_AA)
    return cv2.circle(image, (x, 150), 120, 20, 4, cv2.LINE_AA)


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


def place(placer, picture, video, setup=WITH_ARENA):
    return placer.place(placer.drawn_on(setup, picture), video, 1.0)


def error_px(motion, expected):
    return abs(motion(ARENA) - expected(ARENA)).max()


def check_camera(placement, expected):
    assert placement.finding is Finding.MOVED and placement.camera == placement.box
    assert error_px(placement.box, expected) < TOLERANCE_PX


def is_unmoved(placement, zoom=1):
    return (placement.finding, placement.camera, placement.box) == (Finding.UNMOVED, *[Similarity(zoom)] * 2)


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
    place(shared, picture, video)
    return video


@pytest.fixture
def matched_pairs(monkeypatch):
    """Counts the pairs that are matched from now on."""
    pairs = []
    proposed_motions = placer.proposed_motions

    def counted(*arguments):
        pairs.append(arguments)
        return proposed_motions(*arguments)

    monkeypatch.setattr(placer, "proposed_motions", counted)
    return pairs


@pytest.fixture
def compare(shared, tmp_path):
    """Place a setup that is drawn on one image in another."""
    return lambda first, second, setup=WITH_ARENA: place(
        shared, still(tmp_path / "first.mp4", first), still(tmp_path / "second.mp4", second), setup
    )


@pytest.mark.parametrize("drawn", SETUPS)
def test_a_bump_is_found_whatever_is_drawn(shared, picture, bumped, drawn):
    check_camera(place(shared, picture, bumped, SETUPS[drawn]), BUMP)


@pytest.mark.parametrize("zoom", [0.8, 1.2])
def test_a_zoom_is_found(compare, zoom):
    check_camera(compare(room(), moved(room(), about_centre(zoom=zoom))), about_centre(zoom=zoom))


@pytest.mark.parametrize("drawn", SETUPS)
def test_other_light_fresh_bedding_and_a_resting_animal_are_no_move(compare, matched_pairs, drawn):
    first, second = with_animal(room(bedding=1), 150, 130), with_animal(room(bedding=2), 190, 160) // 2
    assert is_unmoved(compare(first, second, SETUPS[drawn])) and matched_pairs == []


@pytest.mark.parametrize("other", [(290, 90), (290, 210)], ids=["mirrored", "turned"])
def test_an_animal_that_rests_in_another_corner_of_a_symmetric_box_is_no_move(compare, other):
    assert is_unmoved(compare(with_animal(room(floor=90), 110, 90), with_animal(room(floor=90), *other)))


def test_coarse_fresh_bedding_up_to_the_walls_is_no_move(compare):
    images = np.full((2, HEIGHT, WIDTH), 40, np.uint8)
    for image, grains in zip(images, np.random.default_rng(0).uniform(60, 220, (2, 48, 64)), strict=True):
        image[60:240, 80:320] = cv2.resize(grains, (240, 180), interpolation=cv2.INTER_CUBIC).clip(0, 255)
    assert is_unmoved(compare(*images))


def test_a_plain_video_of_another_shape_is_cropped_and_no_smaller_copy(compare):
    plain = np.full((HEIGHT, WIDTH), 235, np.uint8)
    assert is_unmoved(compare(plain, plain[:200], IN_CM))


def test_a_wall_that_has_given_way_a_little_is_no_move(compare):
    later = room(floor=90)
    later[237:246] = later[234:243]
    assert is_unmoved(compare(room(floor=90), later))


def test_a_tremor_of_the_camera_is_no_move(compare):
    assert is_unmoved(compare(room(), moved(room(), about_centre(0.5 + 0.3j))))


def test_a_smaller_copy_is_placed_by_the_exact_ratio(compare):
    assert is_unmoved(compare(room(), cv2.resize(room(), (200, 150), interpolation=cv2.INTER_AREA)), zoom=0.5)


def test_a_copy_with_wide_pixels_has_not_moved(shared, picture, tmp_path):
    narrow = cv2.resize(room(), (300, HEIGHT), interpolation=cv2.INTER_AREA)
    assert is_unmoved(place(shared, picture, still(tmp_path / "wide.mp4", narrow, aspect=Fraction(4, 3))))


def test_a_time_stamp_does_not_hide_a_bump(compare):
    check_camera(compare(with_stamp(room()), with_stamp(moved(room(), BUMP))), BUMP)


@pytest.mark.parametrize("drawn", ["arena", "zone"])
@pytest.mark.parametrize("beddings", [(None, None), (1, 2)], ids=["bare", "fresh bedding"])
def test_shapes_follow_a_pushed_box_and_the_scale_stays(compare, beddings, drawn):
    placement = compare(room(bedding=beddings[0]), room(push=12, bedding=beddings[1]), SETUPS[drawn])
    assert (placement.finding, placement.camera) == (Finding.BOX_MOVED, IDENTITY)
    assert error_px(placement.box, Similarity(shift=12)) < TOLERANCE_PX


@pytest.mark.parametrize("drawn", SETUPS)
def test_a_smaller_box_is_no_zoom(compare, drawn):
    placement = compare(room(), room(inset=5), SETUPS[drawn])
    assert (placement.finding, placement.camera, placement.box) == (Finding.OTHER_BOX, IDENTITY, IDENTITY)


@pytest.mark.parametrize("beddings", [(None, None), (1, 2)], ids=["bare", "fresh bedding"])
def test_a_box_on_a_plain_floor_does_not_tell_its_size_from_a_zoom(compare, beddings):
    placement = compare(room(floor=90, bedding=beddings[0]), room(floor=90, inset=5, bedding=beddings[1]))
    assert (placement.finding, placement.camera) == (Finding.LOST, IDENTITY)


@pytest.mark.parametrize("flip", [np.fliplr, np.flipud, lambda image: np.fliplr(moved(image, BUMP))])
def test_a_mirrored_video_is_known_although_its_box_is_symmetric(compare, flip):
    placement = compare(room(), flip(room()).copy())
    assert (placement.finding, placement.camera) == (Finding.MIRRORED, IDENTITY)
    assert holds(IN_CM, placement.finding) and not holds(WITH_ARENA, placement.finding)


def test_the_tutorials_arena_has_not_moved_although_its_floor_is_new(shared, tmp_path):
    fields = [OpenField(NUM_FRAMES, np.random.default_rng(seed)) for seed in SEEDS[:2]]
    for n, field in enumerate(fields):
        write_video(tmp_path / f"{n}.mp4", field.frames(), 25)
    centre = Setup(zones=[Circle("centre", (144, 144), 60)])
    assert is_unmoved(place(shared, tmp_path / "0.mp4", tmp_path / "1.mp4", centre))


def test_another_arena_is_not_placed(compare):
    assert compare(room(), cv2.circle(room(seed=1), (200, 150), 155, 180, -1)).finding is Finding.LOST


def test_a_white_box_is_not_placed_in_another_scene(compare):
    assert compare(np.full((HEIGHT, WIDTH), 235, np.uint8), room()).finding is Finding.LOST


def test_the_setup_does_not_follow_an_animal_in_a_white_box(compare):
    white = np.full((HEIGHT, WIDTH), 235, np.uint8)
    assert is_unmoved(compare(with_animal(white, 150, 130), with_animal(white, 170, 140)))


def test_a_round_pool_without_marks_keeps_its_setup(compare):
    assert is_unmoved(compare(with_animal(pool(), 150, 130), with_animal(pool(), 240, 170)))


def test_a_round_rim_alone_cannot_tell_how_a_pool_has_turned(compare):
    assert compare(pool(), pool(x=220)).finding is Finding.LOST
    around_the_middle = Setup(
        arena=Circle("arena", (200, 150), 120), zones=[Circle("centre", (200, 150), 40)]
    )
    assert compare(pool(), pool(x=220), around_the_middle).box(200 + 150j) == pytest.approx(
        220 + 150j, abs=0.5
    )


@pytest.mark.parametrize("turn_deg", [35, 180])
def test_a_turn_that_a_symmetric_arena_could_feign_is_not_followed(compare, turn_deg):
    assert not holds(WITH_ARENA, compare(room(), moved(room(), about_centre(turn_deg=turn_deg))).finding)


@pytest.mark.parametrize("num_before", [2, 11, 15])
@pytest.mark.parametrize("later", [moved(room(), BUMP), room(push=12)], ids=["camera", "box"])
def test_a_bump_in_the_middle_is_found_and_placed_as_the_longer_part(
    shared, picture, tmp_path, later, num_before
):
    video = write(tmp_path / "bump.mp4", [room()] * num_before + [later] * (18 - num_before))
    placement = place(shared, picture, video)
    assert (placement.finding, placement.box == IDENTITY) == (Finding.BUMPED, num_before > 9)
    assert is_unmoved(shared.place(shared.drawn_on(WITH_ARENA, picture), video, 1.0, (None, num_before - 1)))


@pytest.mark.parametrize(
    "odd", [room() // 8, cv2.circle(room(), (150, 150), 140, 160, -1)], ids=["dark", "hand"]
)
def test_a_frame_that_differs_is_no_bump(shared, picture, tmp_path, odd):
    video = write(tmp_path / "odd.mp4", [odd] * 4 + [room()] * 14)
    assert is_unmoved(place(shared, picture, video))


def test_a_bump_is_found_although_a_large_animal_walks_through_a_plain_box(shared, tmp_path):
    box = cv2.rectangle(np.full((HEIGHT, WIDTH), 200, np.uint8), (25, 25), (375, 275), 60, 4)
    walk = [
        cv2.ellipse(box.copy(), (90 + 25 * t, 70 + 20 * t), (60, 22), 20 * t, 0, 360, 25, -1)
        for t in range(9)
    ]
    video = write(
        tmp_path / "walk.mp4", walk[:5] + [moved(frame, about_centre(9 + 5j)) for frame in walk[5:]]
    )
    assert shared.view(video).is_bumped and not shared.view(write(tmp_path / "still.mp4", walk)).is_bumped


def test_a_camera_that_is_carried_is_placed_as_it_begins_and_is_not_bumped(shared, picture, tmp_path):
    shifts = np.cumsum([0, 6 + 4j, 2j, 9, -3, 4j, -2, 3, 5j])
    video = write(tmp_path / "carried.mp4", [moved(room(), about_centre(shift)) for shift in shifts])
    assert is_unmoved(place(shared, picture, video))


def test_the_most_usual_video_is_the_first_of_those_that_agree(shared, picture, bumped, tmp_path):
    same, other = still(tmp_path / "same.mp4", room()), still(tmp_path / "other.mp4", noise(5, 4))
    assert shared.most_usual([bumped, picture, same, other]) == picture
    assert shared.most_usual([picture, other]) is None


def test_a_renamed_video_is_placed_alike_from_the_cache(shared, picture, bumped, tmp_path, matched_pairs):
    renamed = shutil.copy(bumped, tmp_path / "renamed.mp4")
    redrawn = Setup(zones=[Circle("nest", (100, 100), 20)])
    placement = place(Placer(picture.parent / "cache"), picture, renamed, redrawn)
    assert (placement, matched_pairs) == (place(shared, picture, bumped, redrawn), [])


@pytest.mark.parametrize(
    "damaged", [lambda text: text[:60], lambda text: text.replace("[", "[[0], "), lambda _: "[1]"]
)
def test_a_damaged_cache_is_computed_again(shared, picture, bumped, tmp_path, damaged):
    for path in (picture.parent / "cache").iterdir():
        (tmp_path / path.name).write_text(damaged(path.read_text()))
    assert place(Placer(tmp_path), picture, bumped) == place(shared, picture, bumped)


def test_threads_match_a_pair_once_though_the_folder_cannot_be_written(picture, bumped, matched_pairs):
    in_memory = Placer(picture / "below_a_file")
    with ThreadPoolExecutor(3) as threads:
        list(threads.map(lambda _: place(in_memory, picture, bumped), range(3)))
    assert len(matched_pairs) == 1


def test_the_picture_itself_needs_no_matching(picture, tmp_path, matched_pairs):
    assert is_unmoved(place(Placer(tmp_path), picture, picture)) and matched_pairs == []


@pytest.mark.parametrize("content", [None, b"", b"no video" * 100], ids=["missing", "empty", "text"])
def test_an_unreadable_video_is_an_error_that_names_it(shared, picture, tmp_path, content):
    video = tmp_path / "broken.mp4"
    if content is not None:
        video.write_bytes(content)
    with pytest.raises((ValueError, OSError), match="broken"):
        place(shared, picture, video)


def walk():
    return [with_animal(np.full((96, 320), 200, np.uint8), x, 48) for x in range(0, 320, 4)]


@pytest.mark.parametrize(("name", "key_every"), [("a.mp4", 250), ("a.mp4", 8), ("a.ts", 8), ("a.h264", 8)])
def test_a_walking_animal_is_not_in_the_background(tmp_path, name, key_every):
    video = write(tmp_path / name, walk(), key_every=key_every)
    assert decoded(background_of(sampled_frames(video))).min() > 150


@pytest.mark.parametrize(("name", "codec"), [("a.mp4", "libx264"), ("a.avi", "mpeg4"), ("a.mkv", "libx264")])
def test_a_video_with_many_key_frames_is_not_read_through(tmp_path, monkeypatch, name, codec):
    video = write(tmp_path / name, walk(), codec, key_every=8)
    monkeypatch.setattr(backgrounds, "count_frames", lambda _: pytest.fail("the whole file is read"))
    sampled_frames(video)


def study_of(folder, **videos):
    """Each video is given by its frames, and by the places of one point in them."""
    for name, (frames, places) in videos.items():
        video = write(folder / f"{name}.mp4", frames)
        result = tracks_of(places[:, None], names=("mouse",), size=(HEIGHT, WIDTH), fps=1.0)
        write_tracks(folder / f"{name}_tracks.npz", result, "npz", str(video))
    return folder


def test_positions_without_axes_and_visits_follow_the_placing_of_the_setup(tmp_path):
    places = np.full(3, 200 + 150j)
    videos = {"a": ([room()] * 3, places), "b": ([moved(room(), BUMP)] * 3, BUMP(places))}
    study = study_of(tmp_path, **videos, c=([noise(5, 4)] * 3, places))
    summary = summarise(study, replace(WITH_ARENA, scale=IN_CM.scale, video=tmp_path / "a.mp4"))
    summary.save_positions(tmp_path / "positions.csv")
    summary.save_visits(tmp_path / "visits.csv")
    xy = [(float(row["x"]), float(row["y"])) for row in read_csv(tmp_path / "positions.csv") if row["x"]]
    np.testing.assert_allclose(xy, [(20, 15)] * 6, atol=0.1 * TOLERANCE_PX)
    assert [visit["visit"] for visit in read_csv(tmp_path / "visits.csv")] == ["1", "1", ""]


@pytest.mark.parametrize(("end", "row"), [(np.s_[:2], 0), (np.s_[-2:], -1)], ids=["first", "last"])
def test_a_bump_near_an_end_empties_only_the_numbers_that_it_can_change(tmp_path, end, row):
    frames, places = np.array([room()] * 60), np.full(60, 240 + 150j)
    frames[end], places[end] = moved(room(), BUMP), BUMP(places[end])  # the point seems to leave the zone
    study, setup = study_of(tmp_path, a=(frames, places)), replace(WITH_ARENA, video=tmp_path / "a.mp4")
    summary = summarise(study, setup, bin_s=10)
    seconds = [one["time_in_centre_s"] for one in summary.rows]
    assert np.isnan(seconds.pop(row)) and seconds == [10] * 5
    assert any("near the beginning or the end" in note for note in summary.notes)
    within = summarise(study, replace(setup, trial=Trial(start_s=5, duration_s=50)))
    assert (within.rows[0]["time_in_centre_s"], within.notes) == (50, [])


def test_a_hand_at_the_very_beginning_is_no_bump(shared, tmp_path):
    frames = [cv2.circle(room(), (150, 150), 140, 160, -1)] + [room()] * 39
    assert shared.view(write(tmp_path / "hand.mp4", frames))[2:] == (False, ())


@pytest.mark.parametrize("name", ["a.mp4", "a.ts", "a.h264"])
def test_the_last_frame_is_found_whether_or_not_the_format_can_seek(tmp_path, name):
    video = write(tmp_path / name, walk(), key_every=12)
    assert last_frame(video).equal(read_video(video)[0][-1])
