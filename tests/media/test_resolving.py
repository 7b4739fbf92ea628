"""``learn``, ``track``, ``--keyframes`` and the app give a label the same video, by four steps."""

import shutil
from pathlib import Path

import numpy as np
import pytest
from label_projects import HEIGHT, WIDTH, deeplabcut, film, pixels, sleap_project
from PIL import Image

from retracker import read_labels
from retracker.detection.labels.reading import read_labelled_frames
from retracker.media.labels.doubts import Kind, sentences
from retracker.media.labels.pairings import PAIRINGS, pairing_of, unused_rows
from retracker.media.labels.records import LabelledVideo, StoredVideo
from retracker.media.labels.resolving import Evidence, Fit, Wanted, resolve, resolve_all
from retracker.study.batch.corrections import corrected_videos
from retracker.study.project.clips import open_clip
from retracker.study.project.opened_tracks import read_upload
from retracker.study.project.sources import contents_of
from retracker.study.results.inputs import Video


@pytest.fixture(autouse=True)
def in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def candidates(*paths):
    """Files that are no copies of each other."""
    for path in map(Path, paths):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(str(path))
    return [LabelledVideo(Path(path)) for path in paths]


def wanted(stored, fits=None):
    fits = {Path(path): fit for path, fit in (fits or {}).items()}
    return Wanted(StoredVideo.at(stored), Path("labels.slp"), lambda one: fits.get(one.path, Fit.UNKNOWN))


def pair(rows, folder="."):
    Path(folder, PAIRINGS).write_text(f"from,to\n{rows}\n", encoding="utf-8")


@pytest.mark.parametrize(
    ("stored", "files", "fits", "taken", "evidence"),
    [
        ("a/top.mp4", ["b/top.mp4", "a/top.mp4"], {}, "a/top.mp4", Evidence.PATH),
        (r"D:\a\cam\top.mp4", ["b/cam/top.mp4", "x/a/cam/top.mp4"], {}, "x/a/cam/top.mp4", Evidence.NAME),
        ("D:/top.avi", ["a/Top.mp4", "side.mp4"], {}, "a/Top.mp4", Evidence.NAME),
        ("a/top.mp4", ["a/top.mp4", "b/top.mp4"], {"a/top.mp4": Fit.OTHER}, "b/top.mp4", Evidence.NAME),
        ("a/top.mp4", ["a/top.mp4", "b/top.mp4"], {"a/top.mp4": Fit.CHANGED}, "b/top.mp4", Evidence.NAME),
        ("a/top.mp4", ["a/top.mp4", "new.mp4"], {"new.mp4": Fit.SAME}, "new.mp4", Evidence.CONTENTS),
        ("a/top.mp4", ["a/top.mp4", "new.mp4"], {"a/top.mp4": Fit.OTHER}, "a/top.mp4", Evidence.PATH),
        ("a/top.mp4", ["one.mp4", "other.mp4"], {"one.mp4": Fit.OTHER}, "other.mp4", Evidence.ONLY),
    ],
)
@pytest.mark.parametrize("order", [1, -1])
def test_the_best_evidence_decides(stored, files, fits, taken, evidence, order):
    match = resolve(wanted(stored, fits), candidates(*files)[::order])
    assert (match.video.path, match.evidence) == (Path(taken), evidence)


@pytest.mark.parametrize("files", [["a/top.mp4", "b/top.mp4"], ["one.mp4", "other.mp4"]])
def test_a_doubt_lists_its_candidates(files):
    match = resolve(wanted("D:/top.mp4"), candidates(*files))
    assert (match.evidence, match.others) == (Evidence.NONE, tuple(candidates(*files)))


def test_a_stated_pairing_wins_over_the_stored_path_and_the_contents():
    files = candidates("top.mp4", "new.mp4")
    pair("top.mp4,new.mp4")
    assert resolve(wanted("top.mp4", {"top.mp4": Fit.SAME, "new.mp4": Fit.OTHER}), files).video is files[1]


def test_a_file_goes_to_the_better_of_two_claims():
    own, other = wanted("D:/b/top.mp4"), wanted("D:/a/top.mp4")
    matches = resolve_all(dict.fromkeys([other, own], candidates("b/top.mp4")))
    assert [matches[one].evidence for one in (own, other)] == [Evidence.NAME, Evidence.NONE]


def test_contents_are_read_only_of_the_file_whose_path_fits_best():
    read = []
    one = Wanted(StoredVideo.at("D:/day7/top.mp4"), None, lambda video: read.append(video.path) or Fit.SAME)
    resolve(one, candidates(*(f"day{n}/top.mp4" for n in range(20))))
    assert read == [Path("day7/top.mp4")]


@pytest.mark.parametrize(
    "rows",
    [
        r"D:\films\ann\top.avi,disk/ann/top.avi",
        r"ANN/Top.avi,disk\ann\top.avi",
        "top,disk/ann/top.avi",
        r"D:\films,disk",
        "ann/,disk/ann",
        "top.avi,other.mp4\nann/top.avi,disk/ann/top.avi",
    ],
)
def test_a_pairing_names_a_path_its_end_or_one_of_its_folders(rows):
    candidates("disk/ann/top.avi", "other.mp4")
    pair(rows)
    assert pairing_of(r"D:\films\ann\top.avi", Path()).file.samefile("disk/ann/top.avi")


def test_a_pairing_of_a_namesake_is_not_used():
    candidates("other.mp4")
    pair("bob/top.avi,other.mp4")
    assert pairing_of("D:/ann/top.avi", Path()) is None


@pytest.mark.parametrize(("rows", "line"), [("a,gone.mp4", 2), ("a,", 2), ("a,one.mp4\nA,other.mp4", 3)])
def test_a_wrong_pairing_is_refused_with_its_line(rows, line):
    candidates("one.mp4", "other.mp4")
    pair(rows)
    with pytest.raises(ValueError, match=f"{PAIRINGS}, line {line}"):
        pairing_of("a.mp4", Path())


def test_a_row_that_fits_two_videos_is_refused():
    files = candidates("a.mp4")
    pair("top.mp4,a.mp4")
    with pytest.raises(ValueError, match="line 2: fits both day1/top.mp4 and day2/top.mp4"):
        resolve_all({wanted(f"day{n}/top.mp4"): files for n in (1, 2)})


def test_one_folder_of_a_project_has_the_projects_pairings():
    candidates("a.mp4", "labeled-data/top/img1.png")
    pair("top,a.mp4")
    assert pairing_of("top", Path("labeled-data/top")).file.samefile("a.mp4")


def renamed_folder():
    return ["exp/m1.mp4", "exp/m2.mp4"], ["lab/m1.mp4", "lab/m2.mp4"]


def on_another_disk():
    return ["D:/x/ann/top.avi", "D:/x/bob/top.avi"], ["lab/ann/top.mp4", "lab/bob/top.mp4"]


def renamed_videos():
    pair("m1.mp4,../disk/bob.mp4\nm2.mp4,../disk/ann.mp4", "lab")
    return ["D:/m1.mp4", "D:/m2.mp4"], ["disk/bob.mp4", "disk/ann.mp4"]


def exchanged_names():
    pair("m1.mp4,m2.mp4\nm2.mp4,m1.mp4", "lab")
    return ["m1.mp4", "m2.mp4"], ["lab/m2.mp4", "lab/m1.mp4"]


def by_learn(project, _videos):
    return {frame.frame: frame.video for frame in read_labelled_frames([project]).frames}


def by_track(project, videos):
    return {int(read_labels(project, video).queries[0, 0]): video for video in videos}


def by_keyframes(project, videos):
    chosen = corrected_videos(project, [Video(str(video)) for video in [film(Path("more/x.mp4")), *videos]])
    return by_track(project, [Path(video.where) for video in chosen])


def by_app(project, _videos):
    return {labels[0].frame: video for video, labels in contents_of(project).labelled.items()}


@pytest.mark.parametrize("door", [by_learn, by_track, by_keyframes, by_app])
@pytest.mark.parametrize("scene", [renamed_folder, on_another_disk, renamed_videos, exchanged_names])
def test_every_program_finds_the_same_videos(tmp_path, scene, door):
    Path("lab").mkdir()
    stored, here = scene()
    videos = [film(tmp_path / path, 12 + 9 * n) for n, path in enumerate(here)]
    frames = [(path, t, [(None, (5, 5), (9, 9))]) for t, path in enumerate(stored)]
    found = door(sleap_project(tmp_path / "lab/labels.slp", frames), videos)
    assert {t: video.resolve() for t, video in found.items()} == dict(enumerate(videos))


def test_a_table_can_be_paired_with_a_video():
    videos = [film(Path(name), row) for name, row in (("clicks.mp4", 12), ("day1.mp4", 30))]
    Path("clicks.csv").write_text("t,x,y,name\n1,5,5,nose\n")
    pair("clicks.csv,day1.mp4")
    assert read_labelled_frames(["clicks.csv"]).frames[0].video.samefile("day1.mp4")
    assert corrected_videos(Path("clicks.csv"), [Video(str(one)) for one in videos]) == {Video("day1.mp4")}


def table(path):
    Path(path).write_text("t,x,y,name\n1,5,5,nose\n")
    return Path(path)


def test_keyframes_that_are_paired_with_another_video_are_refused():
    candidates("m1.mp4", "m2.mp4")
    pair("clicks.csv,m1.mp4")
    with pytest.raises(ValueError, match="is paired with"):
        corrected_videos(table("clicks.csv"), [Video("m2.mp4")])


def test_keyframes_beside_the_namesake_of_their_video_are_said_to_be(capsys):
    candidates("day1/top.mp4", "day2/top.mp4")
    corrected_videos(table("day1/top.csv"), [Video("day2/top.mp4")])
    assert "is named after" in capsys.readouterr().out


def test_keyframes_reach_a_folder_of_frames_beside_its_video():
    candidates("m1.mp4", "m1/0.png", "m2/0.png")
    assert corrected_videos(table("m1.csv"), [Video("m1"), Video("m2")]) == {Video("m1")}


def test_a_table_that_begins_like_another_video_does_not_correct_an_earlier_source():
    for name, row in (("day1.mp4", 12), ("day2.mp4", 30)):
        film(Path(name), row)
    with pytest.raises(ValueError, match=r"may be .*day1.mp4 or .*day2.mp4"):
        read_labelled_frames([table("day1.csv"), table("day2_fixed.csv")])


@pytest.mark.parametrize("names", [("m1", "m2"), ("v/day1/top", "v/day2/top")])
def test_tables_that_are_named_like_their_videos_need_no_remark(names):
    for n, name in enumerate(names):
        film(Path("v", name.removeprefix("v/") + ".mp4"), 12 + 9 * n)
    assert not read_labelled_frames([table(f"{name}.csv") for name in names], Path("v")).doubts


def test_a_folder_of_labelled_images_can_be_paired():
    video = deeplabcut(Path("project"), "a", [1])
    image = pixels(video, 1)
    video.unlink()
    Path("disk").mkdir()
    shutil.move("project/labeled-data/a/img001.png", "disk")
    pair("labeled-data/a,../disk", "project")
    assert (read_labelled_frames(["project"]).frames[0].image == image).all()


def test_a_row_that_fits_nothing_is_named_if_a_video_is_missing(tmp_path):
    for name, row in (("first.mp4", 12), ("second.mp4", 30)):
        film(Path(name), row)
    frames = [(path, 1, [(None, (5, 5), (9, 9))]) for path in ("D:/m1.mp4", "D:/m2.mp4")]
    Path("lab").mkdir()
    project = sleap_project(tmp_path / "lab/labels.slp", frames)
    pair("m_1.mp4,../first.mp4\nm2.mp4,../second.mp4", "lab")
    remarks = " ".join(read_labelled_frames([project]).remarks)
    assert "line 2: m_1.mp4" in remarks and "line 3" not in remarks


def test_an_unused_row_is_quoted_as_it_was_written():
    film(Path("first.mp4"))
    pair("D:\\Lab\\M_1.mp4,first.mp4")
    assert unused_rows(["D:/Lab/M1.mp4"], Path())[0].endswith("line 2: D:\\Lab\\M_1.mp4")


def test_a_row_of_a_folder_is_not_blamed_for_a_file_that_the_folder_lacks():
    Path("new").mkdir()
    pair("D:/Lab,new")
    assert unused_rows(["D:/Lab/m1.mp4"], Path()) == []


def as_deeplabcut(photo):
    return "a.csv", f"scorer,m,m\nbodyparts,nose,nose\ncoords,x,y\n{photo},5,5\n"


def as_coco(photo):
    images = f'"images": [{{"id": 1, "file_name": "{photo.as_posix()}"}}]'
    annotations = '"annotations": [{"image_id": 1, "category_id": 1, "keypoints": [5, 5, 2]}]'
    return "a.json", f'{{{images}, {annotations}, "categories": [{{"id": 1, "keypoints": ["nose"]}}]}}'


def as_fiji(photo):
    return "a.csv", f" ,Label,X,Y\n1,{photo},5,5\n"


@pytest.mark.parametrize("write", [as_deeplabcut, as_coco, as_fiji])
def test_an_upload_opens_no_image_that_it_names(tmp_path, monkeypatch, write):
    Image.fromarray(np.zeros((HEIGHT, WIDTH), np.uint8)).save(photo := tmp_path / "img001.png")
    name, text = write(photo)
    (upload := tmp_path / "uploads" / name).parent.mkdir()
    upload.write_text(text)
    clip, opened = open_clip(film(tmp_path / "a.mp4"), "a.mp4"), []
    monkeypatch.setattr(Image, "open", lambda file, *_, **__: opened.append(file) or 1 / 0)
    read_upload(upload, clip)
    assert not opened


def test_each_kind_is_said_once_and_losses_first():
    guess, loss = Kind("guessed", "check it", limit=2), Kind("left out", is_loss=True)
    doubts = [guess.of("a"), loss.of("x"), guess.of("b", "a", "c")]
    assert sentences(doubts) == ["left out (x).", "guessed (a, b, and 1 more); check it."]
