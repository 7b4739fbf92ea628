"""The results of DeepLabCut and SLEAP in the table of a study."""

import os
import sys
from dataclasses import replace
from pathlib import Path
from shutil import copyfile

import h5py
import numpy as np
import pytest
import torch

from retracker import Setup, summarise
from retracker.media.track_files import write_tracks_npz
from retracker.media.video_writer import write_video
from retracker.study.table.study_videos import study_videos

sys.path.append(str(Path(__file__).parents[1] / "media"))
from foreign_files import (
    NUM_FRAMES,
    SCORER,
    data_frame,
    sleap_labels,
    walk,
    write_csv,
    write_h5,
    write_sleap,
)

ONE = {"": walk()}  # it walks 58 pixels
SLOW = {"": walk(1)}  # 29 pixels
PAIR = {"ann": walk(), "bob": walk(1, 40)}
TABLE = f"mouse1{SCORER}.csv"
SLP = "mouse1.mp4.predictions.slp"
ANALYSIS = "labels.v001.000_mouse1.analysis.h5"
NAMES = [TABLE, f"mouse1{SCORER}_el.h5", SLP, ANALYSIS, ANALYSIS.replace(".h5", ".csv")]
WITH_FPS = Setup(fps=10)


@pytest.fixture(scope="module")
def video(tmp_path_factory):
    path = tmp_path_factory.mktemp("video") / "video.mp4"
    write_video(path, torch.zeros(NUM_FRAMES, 3, 64, 96, dtype=torch.uint8), 15)
    return path


@pytest.fixture
def folder(tmp_path, video):
    """It has mouse1.mp4."""
    copyfile(video, tmp_path / "mouse1.mp4")
    return tmp_path


def write(path, animals):
    if "DLC" not in path.name:
        write_sleap(path, sleap_labels(animals))
    elif path.suffix == ".h5":
        write_h5(path, data_frame(animals))
    else:
        write_csv(path, animals)


def add_video(folder, name):
    (folder / name).parent.mkdir(parents=True, exist_ok=True)
    copyfile(folder / "mouse1.mp4", folder / name)


def tracks_in(folder, min_confidence=0.6):
    return study_videos(folder)[0].tracks(min_confidence)


def distances(folder, setup=None):
    return [(row["video"], row["animal"], round(row["distance_px"])) for row in summarise(folder, setup).rows]


def notes(folder):
    """All but the one on the cut-off."""
    return " ".join(note for note in summarise(folder).notes if "likelihood below" not in note)


# What is read.


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("animals", [ONE, PAIR], ids=["one", "pair"])
def test_each_animal_has_a_row_under_the_name_of_its_video(folder, name, animals):
    write(folder / name, animals)
    found = [(video, distance) for video, _, distance in distances(folder)]
    assert (found, notes(folder)) == ([("mouse1.mp4", 58), ("mouse1.mp4", 29)][: len(animals)], "")


@pytest.mark.parametrize("name", NAMES)
def test_the_tracks_have_our_pixel_centres_and_the_videos_rate_and_size(folder, name):
    write(folder / name, PAIR)
    tracks = tracks_in(folder)
    assert (tracks.tracks[0, 3].tolist(), tracks.names[3]) == ([18.5, 40.5], "bob_antenna")
    assert (tracks.fps, tracks.size) == (15, (64, 96))


def test_a_table_that_a_german_spreadsheet_has_saved_is_read(folder):
    write(folder / TABLE, {"": walk(1.5)})
    text = (folder / TABLE).read_text(encoding="utf-8")
    (folder / TABLE).write_text(text.replace(",", ";").replace(".", ","), encoding="cp1252")
    assert tracks_in(folder).tracks[1, 0].tolist() == [20, 20.5]


def test_an_early_slp_counts_from_the_corner_of_the_pixel(folder):
    write(folder / SLP, ONE)
    with h5py.File(folder / SLP, "a") as file:
        file["metadata"].attrs["format_id"] = 1.0
    assert tracks_in(folder).tracks[0, 0].tolist() == [18, 20]


def test_an_analysis_file_may_have_its_axes_in_another_order(folder):
    write_sleap(folder / ANALYSIS, sleap_labels(PAIR), preset="standard")
    assert distances(folder) == [("mouse1.mp4", "ann", 58), ("mouse1.mp4", "bob", 29)]


@pytest.mark.parametrize("name", NAMES)
def test_only_the_cut_off_decides_what_is_hidden(folder, name):
    cells = walk()
    cells[:6, 0, 2] = [1.3, 1, 0.3, 0.29, 0, np.nan]
    write(folder / name, {"": cells})
    assert tracks_in(folder, 0.3).visible[:6, 0].tolist() == [True, True, True, False, False, True]


@pytest.mark.parametrize(("cut_off", "missing_percent"), [(None, 0), (0.9, 100)])
def test_the_setups_cut_off_is_used_and_stated(folder, cut_off, missing_percent):
    cells = walk()
    cells[..., 2] = 0.8
    write(folder / TABLE, {"": cells})
    summary = summarise(folder, Setup(min_confidence=cut_off))
    assert summary.rows[0]["missing_percent"] == pytest.approx(missing_percent)
    assert f"likelihood below {cut_off or 0.6} counts" in summary.notes[-1]


def test_a_corner_that_is_labelled_as_a_body_part_is_a_landmark(folder):
    cells = walk()
    cells[:, 0, :2] = 90, 60
    write(folder / TABLE, {"": cells})
    assert distances(folder) == [("mouse1.mp4", "", 58)] and "taken as landmarks" in notes(folder)


def test_a_still_point_with_the_name_of_a_bodys_end_needs_a_statement(folder):
    cells = walk()
    cells[:, -1, :2] = 90, 60
    write(folder / TABLE, {"": cells})
    assert np.isnan(summarise(folder).rows[0]["distance_px"]) and "body_parts" in notes(folder)
    assert distances(folder, Setup(body_parts=["antenna", "bäck"])) == [("mouse1.mp4", "", 58)]


def test_a_likelihood_that_falls_above_the_cut_off_raises_no_doubt(folder):
    cells = walk()
    cells[::2, :, 2] = 0.61
    write(folder / TABLE, {"": cells})
    assert summarise(folder).rows[0]["doubtful_percent"] == 0


def test_a_jump_is_doubtful_although_its_likelihood_is_1(folder):
    cells = walk()
    cells[10, 0] = 80, 60, 1
    write(folder / TABLE, {"": cells})
    assert summarise(folder).rows[0]["doubtful_percent"] > 0


@pytest.mark.parametrize("name", NAMES)
def test_frames_without_an_animal_are_missing_at_both_ends(folder, name):
    cells = walk()
    cells[:3] = cells[-6:] = np.nan
    write(folder / name, {"": cells})
    [row] = summarise(folder).rows
    assert (row["duration_s"], row["missing_percent"]) == pytest.approx((2, 30))


def test_landmarks_are_no_animal(folder):
    write(folder / TABLE, {"ann": walk(), "single": walk(0, 50)})
    assert distances(folder) == [("mouse1.mp4", "ann", 58)]


def test_an_individual_that_is_never_seen_has_an_empty_row(folder):
    write(folder / TABLE, {"ann": walk(), "bob": walk() * np.nan})
    assert [row["missing_percent"] for row in summarise(folder).rows] == pytest.approx([0, 100])


def test_a_persons_correction_replaces_the_prediction(folder):
    labels = sleap_labels(PAIR)
    instance = sys.modules["sleap_io"].Instance
    corrected = instance.from_numpy(np.full((3, 2), 7.0), labels.skeleton, track=labels.tracks[0])
    labels[4].instances.append(corrected)
    write_sleap(folder / SLP, labels)
    assert tracks_in(folder).tracks[4, 0].tolist() == [7.5, 7.5]


def test_a_single_animal_is_the_better_of_two_instances(folder):
    false = walk(0, 50) * [1, 1, 0.8]
    false[1:] = np.nan
    write(folder / SLP, {1: false, 2: walk()})
    assert distances(folder) == [("mouse1.mp4", "", 58)]


def test_instances_beside_the_tracks_get_a_row_of_their_own(folder):
    write(folder / SLP, {"ann": walk(), "": walk(1, 40)})
    assert sorted(distances(folder)) == [("mouse1.mp4", "ann", 58), ("mouse1.mp4", "no track", 29)]


def test_a_slp_may_have_the_tracks_of_several_videos(folder):
    add_video(folder, "day2/mouse1.mp4")
    first = sleap_labels(ONE, "D:/study/mouse1.mp4")
    second = sleap_labels(SLOW, "D:/study/day2/mouse1.mp4")
    for frame in second:
        frame.instances[0].skeleton = first.skeleton
    write_sleap(folder / "predictions/all.slp", type(first)([*first, *second]))
    assert distances(folder) == [("mouse1.mp4", "", 58), ("day2/mouse1.mp4", "", 29)]


# What is refused.


def fragments():
    """Give the animal a new track in every frame."""
    is_own = np.eye(NUM_FRAMES, dtype=bool)[..., None, None]
    return {f"track_{t}": np.where(is_own[t], walk(), np.nan) for t in range(NUM_FRAMES)}


def test_fragments_are_joined_unless_they_would_fill_the_memory(folder, monkeypatch):
    write(folder / ANALYSIS, fragments())
    [row] = summarise(folder, Setup(num_animals=1)).rows
    assert row["distance_px"] == pytest.approx(58)
    monkeypatch.setattr("retracker.media.labels.sleap_predictions.MAX_CELLS_OF_FRAGMENTS", NUM_FRAMES**2)
    with pytest.raises(ValueError, match="30 tracks, but at most 1 in a frame"):
        summarise(folder)


@pytest.mark.parametrize(
    ("name", "animals", "cause"),
    [
        (SLP, {1: walk(), 2: walk(1, 40)}, "several animals in a frame, but no tracks"),
        (TABLE, {"": np.vstack([walk(), walk()])}, "has 60 frames, but the video has 30"),
    ],
)
def test_tracks_that_would_give_wrong_numbers_are_refused(folder, name, animals, cause):
    write(folder / name, animals)
    with pytest.raises(ValueError, match=cause):
        summarise(folder)


def test_tracks_of_another_frame_size_are_refused(folder):
    labels = sleap_labels(ONE)
    labels.video.backend_metadata = {"filename": "mouse1.mp4", "shape": [NUM_FRAMES, 128, 192, 1]}
    write_sleap(folder / SLP, labels)
    with pytest.raises(ValueError, match="was made for frames of"):
        summarise(folder)


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("num_bytes", [0, 60])
def test_a_damaged_file_costs_one_note(folder, name, num_bytes):
    add_video(folder, "mouse2.mp4")
    write(folder / f"mouse2{SCORER}.csv", ONE)
    write(folder / name, ONE)
    (folder / name).write_bytes((folder / name).read_bytes()[:num_bytes])
    note, _on_cut_off = summarise(folder).notes
    assert note.startswith(f"Left out mouse1.mp4: {name}")


def test_a_table_that_ends_within_a_row_is_refused(folder):
    write(folder / TABLE, ONE)
    (folder / TABLE).write_bytes((folder / TABLE).read_bytes()[:-22])
    with pytest.raises(ValueError, match="line 33: is cut off"):
        summarise(folder)


def test_a_row_of_totals_is_no_animal(folder):
    rows = "track,frame_idx,nose.x,nose.y\nann,0,5,5\nann,1,6,5\nTotal,1,11,10\n"
    (folder / "mouse1.analysis.csv").write_text(rows)
    with pytest.raises(ValueError, match="line 4"):
        summarise(folder)


def test_the_csv_stands_in_for_a_damaged_h5(folder):
    write(folder / TABLE, ONE)
    (folder / TABLE).with_suffix(".h5").touch()
    assert distances(folder) == [("mouse1.mp4", "", 58)] and ".h5: is empty" in notes(folder)


# Which file is measured.


@pytest.mark.parametrize("name", [TABLE, ANALYSIS])
@pytest.mark.parametrize("animals", [ONE, PAIR])
def test_the_h5_and_the_csv_of_one_analysis_are_one_result(folder, name, animals):
    animals = {animal: cells + np.array([1 / 3, 1 / 7, 0]) for animal, cells in animals.items()}
    for cells in animals.values():
        cells[0] = cells[9, 1] = np.nan
    for ending in (".h5", ".csv"):
        write((folder / name).with_suffix(ending), animals)
    assert len(distances(folder)) == len(animals) and "Left out" not in notes(folder)


@pytest.mark.parametrize("name", [TABLE, ANALYSIS])
@pytest.mark.parametrize(("edited", "later_s"), [(".csv", -3600), (".h5", 0)])
def test_the_times_of_files_do_not_decide_between_an_h5_and_its_csv(folder, name, edited, later_s):
    """A copy or a download changes them. Nor is the edit passed over for another analysis."""
    files = {ending: (folder / name).with_suffix(ending) for ending in (".h5", ".csv")}
    for file in (*files.values(), folder / SLP):
        write(file, ONE)
    assert distances(folder)[0][2] == 58
    write(file := files.pop(edited), SLOW)
    [other] = files.values()
    os.utime(file, (0, other.stat().st_mtime + later_s))
    add_video(folder, "mouse2.mp4")
    write(folder / TABLE.replace("mouse1", "mouse2", 1), ONE)
    summary = summarise(folder)
    assert [row["video"] for row in summary.rows if row["distance_px"]] == ["mouse2.mp4"]
    assert "move away the one that you have not edited" in " ".join(summary.notes)
    other.unlink()
    assert distances(folder)[0][2] == 29


@pytest.mark.parametrize("has_scores", [False, True])
def test_what_sleap_leaves_out_of_one_of_its_exports_is_no_edit(folder, has_scores):
    stray = np.where(np.arange(NUM_FRAMES)[:, None, None] == 7, walk(1, 40), np.nan)
    labels = sleap_labels({"ann": walk()} | ({2: stray} if has_scores else {}))
    write_sleap(folder / ANALYSIS, labels)
    write_sleap((folder / ANALYSIS).with_suffix(".csv"), labels, include_score=has_scores)
    assert [row[2] for row in distances(folder)] == [58] and not notes(folder)


def test_a_csv_that_an_edit_has_made_unreadable_is_named(folder):
    write((folder / TABLE).with_suffix(".h5"), ONE)
    write(folder / TABLE, ONE)
    (folder / TABLE).write_bytes((folder / TABLE).read_bytes() + b"Mean,1,2,1,1,2,1,1,2,1\n")
    assert distances(folder) == [("mouse1.mp4", "", 58)] and "got 'Mean'" in notes(folder)


@pytest.mark.parametrize(
    ("measured", "other"),
    [
        (f"mouse1{SCORER}_filtered.csv", TABLE),
        (TABLE.replace("50000", "100000"), TABLE),
        (ANALYSIS, f"predictions/{SLP}"),
    ],
)
def test_of_several_analyses_one_is_measured_and_the_other_is_named(folder, measured, other):
    write(folder / measured, {"ann": walk()})
    write(folder / other, SLOW)
    assert distances(folder) == [("mouse1.mp4", "ann", 58)] and f"{other}: another analysis" in notes(folder)


@pytest.mark.parametrize(
    "name", ["mouse1.csv", f"predictions/{TABLE}", "mouse1_superanimal_topviewmouse_hrnet_w32.csv"]
)
def test_a_table_finds_its_video(folder, name):
    write_csv(folder / name, ONE)
    assert distances(folder) == [("mouse1.mp4", "", 58)]


def test_a_slp_of_any_name_finds_the_video_that_it_names(folder):
    write(folder / "predictions/labels.v001.slp.240105_1200.predictions.slp", ONE)
    assert distances(folder) == [("mouse1.mp4", "", 58)]


@pytest.mark.parametrize("tables", ["videos", "analysed"])
def test_namesakes_get_the_tables_of_their_own_folders(folder, tables):
    for day, animal in (("day1", ONE), ("day2", SLOW)):
        add_video(folder, f"videos/{day}/mouse1.mp4")
        write(folder / tables / day / TABLE, animal)
    (folder / "mouse1.mp4").unlink()
    assert distances(folder) == [("videos/day1/mouse1.mp4", "", 58), ("videos/day2/mouse1.mp4", "", 29)]


def test_a_table_whose_video_is_gone_is_not_given_to_a_namesake(folder):
    add_video(folder, "day1/mouse1.mp4")
    add_video(folder, "day2/mouse2.mp4")
    (folder / "mouse1.mp4").unlink()
    write(folder / "day2" / TABLE, ONE)
    write(folder / f"day2/mouse2{SCORER}.csv", ONE)
    assert distances(folder) == [("day2/mouse2.mp4", "", 58)]
    assert "day1/mouse1.mp4: not tracked" in notes(folder) and f"day2/{TABLE}: not known" in notes(folder)


def test_drawn_videos_labels_and_other_tables_are_passed_over(folder):
    write(folder / TABLE, ONE)
    add_video(folder, f"mouse1{SCORER}_p60_labeled.mp4")
    for name in ("CollectedData_me.csv", f"mouse1{SCORER}_skeleton.csv", f"labeled-data/a/a{SCORER}.csv"):
        write_csv(folder / name, SLOW)
    (folder / "weights.csv").write_text("mouse,g\n1,20\n")
    assert (distances(folder), notes(folder)) == ([("mouse1.mp4", "", 58)], "")


def test_a_table_that_was_derived_from_an_analysis_does_not_displace_it(folder):
    write(folder / TABLE, ONE)
    (folder / f"mouse1{SCORER}_speeds.csv").write_text("frame,speed\n0,1\n")
    assert distances(folder) == [("mouse1.mp4", "", 58)] and "_speeds.csv: is no table of" in notes(folder)


def test_a_training_project_is_no_result(folder):
    write(folder / TABLE, ONE)
    labels = sleap_labels(SLOW)
    labels[0].instances.append(sys.modules["sleap_io"].Instance.from_numpy(np.ones((3, 2)), labels.skeleton))
    write_sleap(folder / "labels.v001.slp", type(labels)(labels.labeled_frames[::5]))
    assert (distances(folder), notes(folder)) == ([("mouse1.mp4", "", 58)], "")


@pytest.mark.parametrize("out", ["", "tracks", "elsewhere"])
def test_our_own_result_wins_and_its_exports_do_not_count(folder, out):
    add_video(folder, "mouse2.mp4")
    write(folder / TABLE, SLOW)
    own = replace(tracks_in(folder), individuals=None, parts=None)
    (folder / out).mkdir(exist_ok=True)
    write_tracks_npz(folder / out / "mouse1_tracks.npz", own, str(folder / "mouse1.mp4"))
    own.save(folder / out / "mouse1_tracks_deeplabcut.csv")
    write(folder / TABLE, ONE)
    write(folder / f"mouse2{SCORER}.csv", ONE)
    assert sorted(distance for *_, distance in distances(folder)) == [29, 58]
    assert notes(folder) == f"Left out {TABLE}: ReTracker's own result of the same video comes first."


def test_without_videos_the_files_have_rows_under_their_own_names(tmp_path):
    for name in (TABLE, f"mouse1{SCORER}_filtered.csv", f"day2/{TABLE}"):
        write(tmp_path / name, ONE)
    expected = [(f"mouse1{SCORER}_filtered.csv", "", 58), (f"day2/{TABLE}", "", 58)]
    assert distances(tmp_path, WITH_FPS) == expected


def test_without_the_video_a_slp_and_its_export_are_one_row(tmp_path):
    write(tmp_path / "predictions" / SLP, ONE)
    write(tmp_path / ANALYSIS, ONE)
    assert distances(tmp_path, WITH_FPS) == [(ANALYSIS, "track_0", 58)]


def test_without_videos_the_rate_must_be_stated(tmp_path):
    write(tmp_path / TABLE, ONE)
    with pytest.raises(ValueError, match="fps"):
        summarise(tmp_path)
