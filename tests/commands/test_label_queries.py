"""Labels of other programs go into ``retracker track``, and confident positions come out for DeepLabCut."""

import csv
from pathlib import Path

import pytest

from retracker import correct, read_labels, read_tracks, track
from retracker.detection.labels.reading import read_labelled_frames
from retracker.shell import say
from retracker.study.project.clips import open_clip
from retracker.study.project.project_file import write_project
from retracker.study.project.session import Session

HEADINGS = "scorer,,,me,me,me,me\nbodyparts,,,nose,nose,tail,tail\ncoords,,,x,y,x,y\n"


@pytest.fixture
def labels(folder):
    rows = "labeled-data,clip,img2.png,30,20,40,41\nlabeled-data,clip,img5.png,33,22,,\n"
    (folder / "labels.csv").write_text(HEADINGS + rows)
    return folder / "labels.csv"


@pytest.mark.usefixtures("labels")
def test_labels_in_frames_that_are_skipped_are_left_out_and_counted(run, capsys):
    assert run("track clip.mp4 --queries labels.csv --stride 2 --save npz") == 0
    said = capsys.readouterr().out
    assert "2 labels of DeepLabCut" in said
    assert "without 1 in frames that are not tracked" in said
    result = read_tracks("out/clip_tracks.npz")
    assert (result.names, result.queries.tolist()) == (("nose", "tail"), [[2, 30.5, 20.5], [2, 40.5, 41.5]])


def test_a_label_outside_the_frame_is_named(run, labels, capsys):
    labels.write_text(HEADINGS + "labeled-data,clip,img2.png,30,20,400,41\n")
    assert run("track clip.mp4 --queries labels.csv") == 2
    assert "labels.csv: tail at (400.5, 41.5) lies outside frame 2" in capsys.readouterr().err


@pytest.mark.parametrize(("option", "threshold"), [("", 0.6), ("--min-confidence 1", 1.0)])
def test_deeplabcut_gets_the_positions_that_pass_a_stated_threshold(run, capsys, option, threshold):
    assert run(f"track clip.mp4 --points 2,30,20 --save npz,deeplabcut {option}") == 0
    assert f"--min-confidence {threshold:g}" in capsys.readouterr().out
    result = read_tracks("out/clip_tracks.npz")
    with open("out/clip_tracks_deeplabcut.csv", newline="") as file:
        kept = [x != "" for _, x, *_ in list(csv.reader(file))[3:]]
    assert kept == (result.visible & (result.confidence >= threshold))[:, 0].tolist()
    assert kept[:3] == [False, False, True]


@pytest.mark.usefixtures("labels")
def test_a_point_passes_through_all_its_labelled_frames(run):
    assert run("track clip.mp4 --queries labels.csv --save npz") == 0
    result = read_tracks("out/clip_tracks.npz")
    assert result.names == ("nose", "tail")
    assert result.tracks[[2, 5], 0].tolist() == [[30.5, 20.5], [33.5, 22.5]]


def test_a_project_gives_each_video_its_own_labels_and_none_to_the_others(run, folder, capsys):
    for name, x in (("clip", 30), ("film", 10)):
        (folder / "project/labeled-data" / name).mkdir(parents=True)
        row = f"labeled-data,{name},img2.png,{x},20,,\n"
        (folder / f"project/labeled-data/{name}/CollectedData_me.csv").write_text(HEADINGS + row, "utf-8")
    assert run("track clip.mp4 frames film.mp4 --queries project --save npz") == 2
    assert "but none of frames" in capsys.readouterr().err
    starts = [read_tracks(f"out/{name}_tracks.npz").queries.tolist() for name in ("clip", "film")]
    assert starts == [[[2, 30.5, 20.5]], [[2, 10.5, 20.5]]]


def test_the_clicks_of_a_project_of_the_page_are_keyframes(run, folder):
    session = Session(open_clip(folder / "clip.mp4", "clip.mp4"), folder)
    session.add(2, [(30, 20)])
    session.correct(1, 5, (33, 22))
    project, _ = write_project(session, {}, limit=0)
    assert run("track clip.mp4 --save npz --queries", project) == 0
    assert read_tracks("out/clip_tracks.npz").tracks[[2, 5]].tolist() == [[[30, 20]], [[33, 22]]]


def test_several_animals_go_out_as_several(run, folder):
    (folder / "mice.csv").write_text("t,x,y,individual,name\n0,30,20,ann,nose\n0,40,41,bob,nose\n")
    assert run("track clip.mp4 --queries mice.csv --save npz") == 0
    assert run("track clip.mp4 --queries mice.csv --save deeplabcut,h5") == 0
    for ending in ("csv", "h5"):
        labels = read_labels((folder / f"out/clip_tracks_deeplabcut.{ending}").rename(f"{ending}.{ending}"))
        assert (labels.names, labels.individuals) == (("ann_nose", "bob_nose"), ("ann", "bob"))


def test_a_table_of_an_earlier_run_beside_new_tracks_is_named(run, capsys):
    assert run("track clip.mp4 --points 0,30,20 --save npz,csv") == 0
    assert run("track clip.mp4 --points 0,40,20 --save npz") == 0
    assert "clip_tracks.csv still has the tracks of an earlier run" in capsys.readouterr().out


def test_a_name_cannot_steer_the_terminal(capsys):
    say("a\x1b[2J\rb.mp4")
    assert capsys.readouterr().out == "a\\x1b[2J\\rb.mp4\n"


def test_predictions_that_were_tracked_as_queries_are_not_learnt_from_any_later_result(run, labels):
    labels.write_text("scorer,m,m,m\nbodyparts,nose,nose,nose\ncoords,x,y,likelihood\n2,30.1,20,0.9\n")
    assert run("track clip.mp4 --queries labels.csv --stride 2 --save npz") == 0
    assert run("track clip.mp4 --queries out/clip_tracks.npz --names paw --save npz --out again") == 0
    for folder in ("out", "again"):
        with pytest.raises(ValueError, match="predictions are left out"):
            read_labelled_frames([f"{folder}/clip_tracks.npz"], Path("clip.mp4"))


def test_the_only_animal_of_a_file_stays_stated_and_its_tables_keep_three_header_rows(run, labels):
    labels.write_text("frame_idx,node,x,y,track\n1,digit1_tip,5,5,ann\n1,digit2_tip,9,9,ann\n")
    assert run("track clip.mp4 --queries labels.csv --save npz,deeplabcut") == 0
    read = read_labelled_frames(["out/clip_tracks.npz"], Path("clip.mp4"))
    assert (read.individuals, read.parts) == (("ann",), ("digit1_tip", "digit2_tip"))
    assert "individuals" not in Path("out/clip_tracks_deeplabcut.csv").read_text()


def test_python_keeps_predictions_apart_through_tracking_and_correcting(labels, loaded):
    labels.write_text("scorer,m,m,m\nbodyparts,nose,nose,nose\ncoords,x,y,likelihood\n2,30.1,20,0.9\n")
    model = loaded["net.safetensors"]
    result = track(model, "clip.mp4", read_labels(labels))
    result.save("table.csv")
    for earlier in (result, read_tracks("table.csv")):
        correct(model, "clip.mp4", earlier, "nose", [5, 31, 21]).save("clip.npz")
        assert [frame.frame for frame in read_labelled_frames(["clip.npz"]).frames] == [5]
