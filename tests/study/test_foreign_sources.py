"""What DeepLabCut and SLEAP write beside their positions: the analysed frames, corrections and identities."""

import os
import pickle
import sys
from collections import OrderedDict
from itertools import product
from pathlib import Path

import h5py
import numpy as np
import pytest
from test_foreign_results import (  # noqa: F401 -- fixtures
    ANALYSIS,
    ONE,
    PAIR,
    SLOW,
    SLP,
    TABLE,
    WITH_FPS,
    distances,
    folder,
    notes,
    tracks_in,
    video,
    write,
)

from retracker import read_labels, summarise
from retracker.study.results.slots import alternates, num_exchanges

sys.path.append(str(Path(__file__).parents[1] / "media"))
from foreign_files import (
    NUM_FRAMES,
    SCORER,
    data_frame,
    sleap_labels,
    walk,
    write_csv,
    write_h5,
    write_metadata,
    write_sleap,
)

# ruff: noqa: F811 -- the fixtures are arguments, too

PICKLE = f"mouse1{SCORER}_meta.pickle"
CROP = [2, 90, 12, 50]  # left, right, top, bottom
IN_CROP = {"": walk() - [2, 12, 0]}
FIRST_NOSE = [18.5, 20.5]
ENGINES = ["tensorflow", "pytorch"]


# DeepLabCut's metadata.


@pytest.mark.parametrize(
    ("engine", "crop", "zoom"),
    [
        *product(ENGINES, [None, CROP, [2, 640, 12, 480]], [1]),
        *product(ENGINES, [None], [0.5, 2]),
        ("tensorflow", CROP, 2),  # PyTorch does not record the size of frames that it crops
    ],
)
def test_positions_are_in_the_videos_pixels(folder, engine, crop, zoom):
    cells = (IN_CROP if crop else ONE)[""] * [zoom, zoom, 1] + np.array([0.5, 0.5, 0]) * (zoom - 1)
    write(folder / TABLE, {"": cells})
    write_metadata(folder / PICKLE, (64 * zoom, 96 * zoom), crop and [zoom * side for side in crop], engine)
    tracks = tracks_in(folder)
    assert (tracks.tracks[0, 0].tolist(), tracks.size) == (FIRST_NOSE, (64, 96))
    labels = read_labels(folder / TABLE, folder / "mouse1.mp4")
    assert labels.queries[0].tolist() == [0, *FIRST_NOSE] and labels.size in (None, (64, 96))


def test_labels_get_the_crop_of_a_pickle_that_is_put_beside_them_later(folder):
    write(table := (folder / TABLE).with_suffix(".h5"), IN_CROP)
    assert read_labels(table).queries[0].tolist() == [0, 16.5, 8.5]
    write_metadata(folder / PICKLE, (64, 96), CROP)
    labels = read_labels(table)
    assert labels.queries[0].tolist() == [0, *FIRST_NOSE] and "starts at (2, 12)" in labels.description


def test_labels_outside_their_crop_are_refused(folder):
    write(folder / TABLE, ONE)
    write_metadata(folder / PICKLE, (64, 96), [30, 60, 0, 64])
    with pytest.raises(ValueError, match="positions outside the crop"):
        read_labels(folder / TABLE, folder / "mouse1.mp4")


@pytest.mark.parametrize(
    ("table", "metadata"),
    [
        *(
            (f"mouse1{SCORER}{added}.csv", PICKLE)
            for added in ("_filtered", "_el", "_sk_tr_filtered", " copy")
        ),
        ("mouse1.csv", PICKLE),
        (TABLE, f"mouse1{SCORER}includingmetadata.pickle"),
    ],
)
def test_every_table_of_an_analysis_has_its_crop(folder, table, metadata):
    write_csv(folder / table, IN_CROP)
    write_metadata(folder / metadata, (64, 96), CROP)
    assert tracks_in(folder).tracks[0, 0].tolist() == FIRST_NOSE


def test_a_resized_copy_is_named(folder):
    write(folder / TABLE, SLOW)
    write_metadata(folder / PICKLE, (32, 48))
    assert "a copy of mouse1.mp4 at another size" in notes(folder)


def test_a_stitched_table_has_its_crop(folder):
    animals = {name: cells - [2, 12, 0] for name, cells in PAIR.items()}
    write_h5(folder / f"mouse1{SCORER}_el.h5", data_frame(animals), key="tracks")
    write_metadata(folder / PICKLE, (64, 96), CROP, "pytorch")
    assert tracks_in(folder).tracks[0, ::3].tolist() == [FIRST_NOSE, [18.5, 40.5]]


@pytest.mark.parametrize("other", [PICKLE.replace("50000", "5000"), PICKLE.replace("mouse1", "mouse")])
def test_the_crop_of_another_analysis_is_not_applied(folder, other):
    write(folder / TABLE, ONE)
    write_metadata(folder / other, (64, 96), CROP)
    assert tracks_in(folder).tracks[0, 0].tolist() == FIRST_NOSE


def test_without_the_video_the_crop_and_the_size_are_known(tmp_path):
    write(tmp_path / TABLE, IN_CROP)
    write_metadata(tmp_path / PICKLE, (64, 96), CROP)
    tracks = tracks_in(tmp_path)
    assert (tracks.tracks[0, 0].tolist(), tracks.size) == (FIRST_NOSE, (64, 96))


@pytest.mark.parametrize(
    ("stated", "cause"),
    [
        ({"size": (64, 80)}, "was made for frames of"),
        ({"size": (96, 64), "engine": "pytorch"}, "was made for frames of"),
        ({"size": (128, 192), "crop": [50, 150, 0, 60], "engine": "pytorch"}, "does not lie within"),
        ({"size": (64, 96), "crop": [30, 60, 0, 64]}, "positions outside the crop"),
        ({"size": (64, 96), "nframes": 15}, "was made for 15 frames, but the video has 30"),
        ({"size": (0, 0)}, "cannot be read"),
        ({"size": (64, 96), "cropping": Path("yes")}, "cannot be read"),
    ],
)
def test_a_table_that_does_not_fit_the_video_has_no_numbers(folder, stated, cause):
    write(folder / TABLE, {"": walk()[: stated.get("nframes")]})
    write_metadata(folder / PICKLE, **stated)
    with pytest.raises(ValueError, match=cause):
        summarise(folder)


@pytest.mark.parametrize("content", [b"", b"\x80\x05}", pickle.dumps([1]), pickle.dumps({"data": 1})])
def test_a_damaged_pickle_is_named_without_its_folder(folder, content):
    write_csv(folder / "mouse1.csv", ONE)
    (folder / PICKLE).write_bytes(content)
    with pytest.raises(ValueError, match=f"mouse1.mp4: {PICKLE}, which states the crop"):
        summarise(folder)


class Number(int):
    """ruamel.yaml reads the numbers of config.yaml as such objects."""


class Settings(OrderedDict):
    pass


class Names(list):
    pass


class Call:
    def __init__(self, *call):
        self.call = call

    def __reduce__(self):
        return self.call


@pytest.mark.parametrize("protocol", [2, 4, 5])
def test_the_objects_in_a_pickle_are_passed_over_and_not_run(folder, protocol):
    left = Number(CROP[0])
    left.width = 1
    network = Settings(parts=Names("ab"), path=Path("a"), call=Call(os.mkdir, (str(folder / "ran"),)))
    write(folder / TABLE, IN_CROP)
    write_metadata(folder / PICKLE, (64, 96), [left, *CROP[1:]], protocol=protocol, network=network)
    assert (tracks_in(folder).tracks[0, 0].tolist(), (folder / "ran").exists()) == (FIRST_NOSE, False)


# Proofreading.


def proofread(frames, *, keeps_predictions=True):
    """The predictions are of a slow walk, and a person has moved them to a fast one in these frames."""
    labels = sleap_labels({"ann": walk(1)})
    for t in frames:
        [predicted] = labels[t].instances
        corrected = sys.modules["sleap_io"].Instance.from_numpy(
            walk()[t, :, :2], labels.skeleton, track=predicted.track
        )
        labels[t].instances = [predicted, corrected] if keeps_predictions else [corrected]
    return labels


def is_corrected(folder, t):
    return tracks_in(folder).tracks[t, 0, 0] == walk()[t, 0, 0] + 0.5


@pytest.mark.parametrize(
    ("name", "raw"),
    [
        ("mouse1.mp4.predictions copy.slp", SLP),
        ("a.predictions.slp", SLP),
        ("proofread/labels.v002.slp", SLP),
        ("labels.v001.slp", ANALYSIS),
        ("labels.v001.slp", f"mouse1{SCORER}_filtered.csv"),
        (ANALYSIS, "labels.v002.000_mouse1.analysis.h5"),
    ],
)
def test_a_proofread_file_comes_before_raw_predictions(folder, name, raw):
    write(folder / raw, {"ann": walk(1)})
    write_sleap(folder / name, proofread([4]))
    assert is_corrected(folder, 4) and f"{raw}: a proofread file of the same video" in notes(folder)


def test_a_proofread_file_is_found_in_a_folder_beside_that_of_the_videos(folder):
    write(folder / "videos" / SLP, SLOW)
    (folder / "mouse1.mp4").rename(folder / "videos/mouse1.mp4")
    write_sleap(folder / "proofread" / SLP, proofread([4]))
    assert is_corrected(folder, 4)


def test_corrections_may_have_replaced_most_predictions(folder):
    write(folder / SLP, SLOW)
    write_sleap(folder / "mouse1.proofread.slp", proofread(range(2, 28), keeps_predictions=False))
    assert is_corrected(folder, 4)


def test_of_two_proofread_files_the_one_with_more_corrections_is_measured(folder):
    write_sleap(folder / "a.slp", proofread([4, 5]))
    write_sleap(folder / "b.slp", proofread([4]))
    assert is_corrected(folder, 5) and "b.slp: holds a person's corrections" in notes(folder)


def test_a_copy_whose_tracks_were_mended_comes_before_the_raw_predictions(folder):
    write(folder / SLP, {"track_0": walk()})
    write(folder / "mouse1.mp4.predictions copy.slp", {"ann": walk()})
    assert distances(folder) == [("mouse1.mp4", "ann", 58)]


def test_tracked_predictions_come_before_a_project_without_tracks(folder):
    write(folder / SLP, PAIR)
    write(folder / "labels.v001.slp", dict(enumerate(PAIR.values())))
    assert [animal for _, animal, _ in distances(folder)] == ["ann", "bob"]


def test_a_corrected_clip_does_not_displace_the_whole_video(folder):
    write(folder / SLP, ONE)
    labels = proofread([4])
    write_sleap(folder / "labels.v001.slp", type(labels)(labels.labeled_frames[:8]))
    assert distances(folder) == [("mouse1.mp4", "", 58)] and "holds a person's corrections" in notes(folder)


def test_without_the_video_the_proofread_file_has_the_row(tmp_path):
    write(tmp_path / SLP, SLOW)
    write_sleap(tmp_path / "a.slp", proofread([4]))
    assert [row["video"] for row in summarise(tmp_path, WITH_FPS).rows] == ["a.slp"]


def test_a_single_animal_may_be_corrected_in_many_frames(folder):
    labels = sleap_labels(SLOW)
    for t in range(10):
        labels[t].instances.append(
            sys.modules["sleap_io"].Instance.from_numpy(walk()[t, :, :2], labels.skeleton)
        )
    write_sleap(folder / SLP, labels)
    assert is_corrected(folder, 4)


# Identities.


def in_slots(is_exchanged):
    """Two animals, which change their slots in these frames."""
    first, second = walk(2, 10), walk(1, 55)
    is_exchanged = np.asarray(is_exchanged)[:, None, None]
    return np.where(is_exchanged, second, first), np.where(is_exchanged, first, second)


def as_of_sleap_1_4(path, *, has_tracks):
    """It has no attributes, and names no slot of its own."""
    with h5py.File(path, "a") as file:
        file.attrs.clear()
        if not has_tracks:
            del file["track_names"]
            file["track_names"] = []


FRAMES = np.arange(NUM_FRAMES)
OFTEN, ONCE, NEVER = FRAMES % 4 < 2, FRAMES > 20, FRAMES < 0


@pytest.mark.parametrize(
    ("name", "slots", "is_exchanged"),
    [
        (ANALYSIS, (1, 2), OFTEN),
        (ANALYSIS, (1, 2), ONCE),
        (SLP, ("track_0", "track_1"), OFTEN),
        (TABLE, ("animal0", "animal1"), OFTEN),
    ],
)
def test_slots_without_identities_have_no_numbers(folder, name, slots, is_exchanged):
    write(folder / name, dict(zip(slots, in_slots(is_exchanged), strict=True)))
    with pytest.raises(ValueError, match=r"has no identities.*run the tracker"):
        summarise(folder)


@pytest.mark.parametrize("name", [ANALYSIS, ANALYSIS.replace(".h5", ".csv")])
def test_all_animals_in_one_slot_have_no_numbers(folder, name):
    write(folder / name, {"": in_slots(OFTEN)[0]})
    if name == ANALYSIS:
        as_of_sleap_1_4(folder / name, has_tracks=False)
    with pytest.raises(ValueError, match=r"alternates between several animals.*run the tracker"):
        summarise(folder)


def test_instances_of_several_animals_beside_a_track_have_no_numbers(folder):
    write(folder / SLP, {"ann": walk(), 1: walk(1, 40), 2: walk(1, 55)})
    with pytest.raises(ValueError, match="run SLEAP's tracker"):
        summarise(folder)


def test_slots_that_keep_their_animals_have_numbers(folder):
    write(folder / ANALYSIS, dict(enumerate(in_slots(NEVER))))
    assert [distance for *_, distance in distances(folder)] == [58, 29]


@pytest.mark.parametrize("sign", ["names", "scores", "version", "gap"])
def test_real_tracks_are_read_although_the_tracker_has_erred_once(folder, sign):
    first, second = in_slots(ONCE)
    first[3] *= np.nan if sign == "gap" else 1
    labels = sleap_labels({"ann" if sign == "names" else "track_0": first, "track_1": second})
    labels[5].instances[0].tracking_score = 0.9 * (sign == "scores")
    write_sleap(folder / ANALYSIS, labels)
    if sign == "version":
        as_of_sleap_1_4(folder / ANALYSIS, has_tracks=True)
    assert tracks_in(folder).tracks.shape[1] == 6


def test_a_false_second_instance_is_no_animal_in_an_analysis_file(folder):
    false = walk(0, 50) * [1, 1, 0.8]
    false[FRAMES != 7] = np.nan
    write(folder / ANALYSIS, {1: false, 2: walk()})
    assert distances(folder) == [("mouse1.mp4", "track_0", 58)]


def test_a_single_point_may_dart_any_distance():
    places = np.repeat(np.cumsum(60 * np.exp(2.5j * np.arange(40))), 20)
    assert not alternates(places, measured_px=0) and alternates(places, measured_px=10)


def test_a_single_animal_keeps_its_numbers_if_one_part_keeps_jumping(folder):
    cells = walk(2, 5)
    cells[OFTEN, 2, :2] = 2, 62
    write(folder / ANALYSIS, {"": cells})
    as_of_sleap_1_4(folder / ANALYSIS, has_tracks=False)
    assert tracks_in(folder).visible.all()


BODY_PX, LONG = 40, 2000


def wandering(rng, step_px=3.0):
    """Give the places of an animal in a box of ten times its length."""
    steps = step_px * np.exp(1j * (rng.uniform(0, 7) + rng.normal(0, 0.15, LONG).cumsum()))
    free = steps.cumsum() + complex(*rng.uniform(0, 800, 2))
    return abs(free.real % 800 - 400) + 1j * abs(free.imag % 800 - 400)


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("num_animals", [2, 3])
@pytest.mark.parametrize("stay", [1, 4, 40])
def test_animals_in_any_order_are_found_out(seed, num_animals, stay):
    rng = np.random.default_rng(seed)
    animals = np.column_stack([wandering(rng) for _ in range(num_animals)])
    order = rng.random((LONG // stay, num_animals)).argsort(1).repeat(stay, axis=0)
    slots = np.take_along_axis(animals, order, 1)
    assert num_exchanges(animals, BODY_PX) == 0 < num_exchanges(slots, BODY_PX)
    assert alternates(slots[:, 0], BODY_PX)


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("kind", ["runs", "darts", "is mistaken", "is mistaken for one thing", "hides"])
def test_one_animal_is_not_taken_for_several(seed, kind):
    rng = np.random.default_rng(seed)
    places = wandering(rng, {"runs": 60, "darts": 80}.get(kind, 3))
    if kind == "darts":
        places = places[: LONG // 20].repeat(20)
    elif kind == "hides":
        places = places[np.arange(LONG) % 100 < 50]
        places[::50] = np.nan
    elif kind != "runs":
        is_wrong = rng.random(LONG) < 0.07
        places[is_wrong] = rng.permutation(places)[is_wrong] if kind == "is mistaken" else 0
    assert not alternates(places, BODY_PX)
