"""The corrections of ``--keyframes`` reach their own video, and no other."""

import json
import shutil
import zipfile
from pathlib import Path

import numpy as np
import pytest
from beetles import barely_learnt, render, walk, write_video

import retracker
from retracker.__main__ import main
from retracker.media.labels.formats import sleap
from retracker.study.batch.corrections import corrected_videos
from retracker.study.results.inputs import Video

PICTURES = [render(animals) for animals in walk(6)]
TRACK = "track videos --out out"
DAY1 = "track videos/day1.mp4 --out out"


@pytest.fixture(scope="module")
def file(tmp_path_factory):
    return barely_learnt(tmp_path_factory.mktemp("detector"))


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for n, name in enumerate(["videos/day1", "videos/day2", "videos/day3", "a/cam", "b/cam"]):
        Path(name).parent.mkdir(exist_ok=True)
        write_video(Path(f"{name}.mp4"), PICTURES[n : n + 2])


@pytest.fixture
def run(file, capsys):
    def command(line, code=0, save="npz"):
        assert main([*line.split(), "--queries", str(file), "--save", save, "--jobs", "1"]) == code
        return "".join(capsys.readouterr())

    return command


def table(name, x=10):
    Path(name).write_text(f"t,x,y,name\n1,{x},5,ann_head\n", encoding="utf-8")
    return name


def project(*videos):
    pytest.importorskip("sleap_io")
    labels = [
        retracker.Label("head", 1, 10 * n, 5, animal, video=retracker.StoredVideo.at(video))
        for n, video in enumerate(videos, 1)
        for animal in ("ann", "bob")
    ]
    sleap.write(Path("project.slp"), labels)
    return "project.slp"


def result(source, typed=""):
    arrays = {"tracks": np.zeros((2, 1, 2)), "visible": np.ones((2, 1)), "confidence": np.ones((2, 1))}
    arrays |= {"queries": [[1.0, 10, 5]], "names": ["ann_head"], "video": typed}
    np.savez("result.npz", **arrays, **({"source": source} if source else {}))
    return "result.npz"


def chosen(path, videos):
    return sorted(video.where for video in corrected_videos(Path(path), list(map(Video, videos.split()))))


def corrections():
    """The x of the first keyframe in each result that has one."""
    results = {path.name[:-11]: retracker.read_tracks(path) for path in Path("out").glob("*_tracks.npz")}
    return {name: own.keyframes[0, 2].item() for name, own in results.items() if own.keyframes is not None}


DAYS = "videos/day1.mp4 videos/day2.mp4"
CAMS = "a/cam.mp4 b/cam.mp4"


@pytest.mark.parametrize(
    ("write", "name", "videos", "own"),
    [
        (table, "day2.csv", DAYS, "videos/day2.mp4"),
        (table, "b/cam.csv", CAMS, "b/cam.mp4"),
        (table, "b_cam.csv", CAMS, "b/cam.mp4"),
        (table, "any.csv", "a/cam.mp4", "a/cam.mp4"),
        (result, "b/cam.mp4", CAMS, "b/cam.mp4"),
        (result, "gone/b/cam.mp4", CAMS, "b/cam.mp4"),
        (project, "C:/lab/b/cam.mp4", CAMS, "b/cam.mp4"),
        (project, "C:/lab/day2.mp4", DAYS, "videos/day2.mp4"),
    ],
)
def test_corrections_go_to_the_video_that_is_beyond_doubt(write, name, videos, own):
    assert chosen(write(name), videos) == [own]


@pytest.mark.parametrize(
    ("write", "name", "videos", "refusal"),
    [
        (table, "fixes.csv", DAYS, "name it after its video, as in day1.csv"),
        (table, "cam.csv", CAMS, "as in .*a_cam.csv"),
        (table, "a/cam.csv", "b/cam.mp4 videos/day1.mp4", "does not say which"),
        (result, "", DAYS, "does not say which"),
        (result, "a/cam.mp4", "b/cam.mp4", "is a result of .*a.cam.mp4, not of b/cam.mp4"),
        (result, "gone/day1.mp4", "videos/day2.mp4", "is a result of .*day1.mp4, not of"),
        (result, "gone/day7.mp4", "videos/day2.mp4", "is a result of .*day7.mp4, not of"),
        (project, "C:/lab/cam.mp4", CAMS, "may be of any of"),
        (project, "C:/lab/day7.mp4", DAYS, "day7.mp4, not of"),
    ],
)
def test_corrections_of_a_doubtful_or_another_video_are_refused(write, name, videos, refusal):
    with pytest.raises(ValueError, match=refusal):
        chosen(write(name), videos)


@pytest.mark.parametrize(
    ("write", "name", "remark"),
    [
        (result, "", "does not say which video"),
        (result, "gone/day2.mp4", "has moved"),
        (table, "day1.csv", "is named after"),
        (table, "day1_corrections.csv", "is named after"),
    ],
)
def test_a_guess_for_a_single_video_is_said(write, name, remark, capsys):
    chosen(write(name), "videos/day2.mp4")
    assert remark in capsys.readouterr().out


def test_a_copy_of_the_video_gets_the_keyframes_of_its_result():
    shutil.copy("a/cam.mp4", "copy.mp4")
    assert chosen(result("a/cam.mp4"), "b/cam.mp4 copy.mp4") == ["copy.mp4"]


def test_a_refusal_comes_before_any_work_also_in_a_part_of_one_video(run):
    run(f"{TRACK} --part 2/3 --keyframes {table('fixes.csv')}", code=2)
    assert not list(Path("out").glob("*"))


def test_a_part_of_one_video_does_not_get_the_corrections_of_another(run):
    for part in (1, 2):
        run(f"{TRACK} --part {part}/3 --keyframes {table('day1.csv')}")
    assert corrections() == {"day1": 10}


def test_a_project_gives_each_video_its_own_and_done_ones_are_skipped(run):
    run(TRACK)
    said = run(f"{TRACK} --keyframes {project('videos/day1.mp4', 'videos/day3.mp4')}")
    assert corrections() == {"day1": 10, "day3": 20}
    assert "skipped videos/day2.mp4" in said.replace("\\", "/")


def test_correcting_one_video_leaves_the_corrections_of_another(run):
    for name in ("day1.csv", "day2.csv"):
        run(f"{TRACK} --keyframes {table(name)}")
    assert corrections() == {"day1": 10, "day2": 10}


def test_keyframes_that_replace_earlier_ones_say_so(run):
    line = f"track videos/day1.mp4 --out out --keyframes {table('day1.csv')}"
    first = run(line)
    Path("day1.csv").write_text("t,x,y,name\n0,20,5,ann_head\n", encoding="utf-8")
    assert ["was corrected before" in said for said in (first, run(line))] == [False, True]


def test_a_corrected_result_is_kept_when_its_video_is_tracked_otherwise(run):
    run(f"track videos/day1.mp4 --out out --keyframes {table('day1.csv')}")
    run(f"{DAY1} --every-frame")
    assert corrections() == {"day1_earlier1": 10}


def exported_x():
    """That of the corrected point in the only exported table."""
    [tracks] = map(retracker.read_tracks, Path("out").glob("*_tracks.csv"))
    return tracks.tracks[1, tracks.names.index("ann_head"), 0].item()


def test_a_further_format_has_the_corrections(run):
    run(f"{DAY1} --keyframes {table('day1.csv')}")
    run(DAY1, save="csv")
    assert exported_x() == pytest.approx(10)


def test_of_two_rounds_under_two_names_the_later_is_exported(run):
    run(f"{DAY1} --keyframes {table('day1.csv')}", save="npz,h5")
    Path("out/day1_tracks_deeplabcut.h5").write_text("edited")
    run(f"{DAY1} --keyframes {table('day1.csv', 20)}", save="npz,h5")
    run(DAY1, save="csv")
    assert exported_x() == pytest.approx(20)


@pytest.mark.parametrize(("place", "keeps"), [(shutil.move, True), (shutil.copy, False)])
def test_a_video_that_has_moved_keeps_its_corrections_but_a_copy_has_none(run, place, keeps):
    run(f"{DAY1} --keyframes {table('day1.csv')}")
    place("videos/day1.mp4", "a")
    assert ("keeps its earlier corrections" in run("track a/day1.mp4 --out out")) == keeps


def test_a_further_format_is_said_to_lack_the_edits_of_the_arrays(run):
    run(DAY1)
    edited = retracker.read_tracks("out/day1_tracks.npz")
    edited.tracks[0] += 1
    edited.save("out/day1_tracks.npz")
    assert "lack the edits" in run(DAY1, save="csv")


@pytest.mark.parametrize(
    ("rows", "code", "words"),
    [
        ("1,10,5,ann_head,day2", 2, "has rows of the video day2"),
        ("1,10,5,ann_head,Monday", 0, "name the video Monday are used for day1"),
        ("1,10,5,ann_head,\n1,20,9,Ann head,", 0, "several positions of ann_head in frame 1"),
    ],
)
def test_what_a_table_leaves_in_doubt_is_said(run, rows, code, words):
    Path("fix.csv").write_text(f"t,x,y,name,video\n{rows}\n")
    assert words in run("track videos/day1.mp4 --out out --keyframes fix.csv", code)


def study(**point):
    """Write a project of the app with one point in day1."""
    height, width = retracker.StoredVideo.of(PICTURES).frames.size()
    film = {"name": "day1.mp4", "bytes": Path("videos/day1.mp4").stat().st_size}
    about = {"version": 5, "film": film | {"height": height, "width": width}}
    with zipfile.ZipFile("videos/labels.retracker", "w") as archive:
        archive.writestr("project.json", json.dumps(about | {"points": [{"name": "ann_head"} | point]}))
    return "videos/labels.retracker"


@pytest.mark.parametrize("anchors", [[], [[1, 10, 5]]])
@pytest.mark.parametrize("videos", ["videos/day2.mp4", CAMS])
def test_videos_of_which_a_study_has_no_labels_are_tracked_without(run, anchors, videos):
    assert "corrects none" in run(f"track {videos} --out out --keyframes {study(anchors=anchors)}")


def test_points_that_are_marked_as_hidden_are_said_to_be_no_keyframes(run):
    said = run(f"track videos/day1.mp4 --out out --keyframes {study(anchors=[[1, 10, 5]], occluded=[[0]])}")
    assert "without 1 marked as hidden (ann_head in frame 0)" in said


def test_intervals_that_are_marked_as_wrong_are_said_not_to_be_applied(capsys):
    chosen(study(anchors=[[1, 10, 5]], wrong=[[0, 0]]), DAYS)
    assert "only to the study's own results" in capsys.readouterr().out


def test_edits_in_a_table_of_predictions_are_said_not_to_count(run):
    header = "scorer,m,m,m\nindividuals,ann,ann,ann\nbodyparts,head,head,head\ncoords,x,y,likelihood\n"
    Path("edited.csv").write_text(f"{header}0,10,5,0.9\n1,20,9,1\n")
    assert "if you edited some" in run("track videos/day1.mp4 --out out --keyframes edited.csv")


@pytest.mark.parametrize(("again", "name"), [("", "day1_earlier1"), ("--keyframes day1.csv", "day1")])
def test_a_corrected_result_of_release_050_is_kept(run, again, name):
    run(f"{DAY1} --keyframes {table('day1.csv')}")
    path = Path("out/.retracker/day1.json")
    record = json.loads(path.read_text())
    del record["files"]["npz"]["contents"]["uncorrected_run"]
    path.write_text(json.dumps(record))
    run(f"{DAY1} {again}")
    run(DAY1)
    assert corrections() == {name: 10}


def test_an_export_of_an_earlier_round_says_so(run):
    run(f"{DAY1} --keyframes {table('day1.csv')}")
    run(f"{DAY1} --keyframes {table('day1.csv', 20)}", save="h5")
    assert "lack its latest corrections" in run(DAY1, save="csv")


def test_a_namesake_of_an_archived_video_lacks_no_corrections(run):
    run(f"{DAY1} --keyframes {table('day1.csv')}")
    Path("videos/day1.mp4").unlink()
    write_video(Path("a/day1.mp4"), PICTURES)
    assert "corrections" not in run("track a/day1.mp4 --out out")


def test_predictions_beside_another_videos_corrections_correct_nothing():
    rows = ["video_path,frame_idx,node,x,y,score", "day1.mp4,1,head,5,5,0.9", "day2.mp4,1,head,5,5,"]
    Path("both.csv").write_text("\n".join(rows))
    assert chosen("both.csv", DAYS) == ["videos/day2.mp4"]


def test_a_keyframe_of_zeros_is_reported(run):
    Path("day1.csv").write_text("t,x,y,name\n1,0,0,ann_head\n", encoding="utf-8")
    assert "in the first pixel" in run(f"{DAY1} --keyframes day1.csv")


def test_an_exchange_is_reported_with_its_frame_in_the_video(run, monkeypatch):
    monkeypatch.setattr("retracker.detection.detector.exchanges", lambda *_: {1: [0, 1]})
    write_video(Path("videos/day1.mp4"), PICTURES[:3])
    with pytest.warns(UserWarning, match=r"day1\.mp4: the keyframes exchange ann and bob from frame 2 on"):
        run(f"{DAY1} --start 1 --keyframes {table('day1.csv')}")
