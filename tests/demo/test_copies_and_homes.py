"""Identical videos each keep their own work, and a command that is repeated goes on with its work."""

from pathlib import Path
from shutil import copyfile

import numpy as np
import pytest
from test_demo_study import (  # noqa: F401
    NAMES,
    by_the_command,
    command,
    detector,
    folder,
    start,
    untracked,
)

import retracker
from retracker.commands.demo import files_to_open
from retracker.study.project.clips import open_clip
from retracker.study.results.inputs import videos_named

# ruff: noqa: F811 -- the fixtures are arguments, too


@pytest.fixture
def video(untracked):
    return untracked / NAMES[0]


def copies(video, study, *names):
    for name in names:
        (study / name).parent.mkdir(parents=True, exist_ok=True)
        copyfile(video, study / name)
    return study


def click(app, n, count):
    """The number of a video's points tells whose work it has."""
    app.ask(n, "POST", "/points", t=0, points=[[10 + k, 10] for k in range(count)])


def work(app):
    return [(one["name"], len(app.points(n))) for n, one in enumerate(app.videos())]


def upload(app, file, name=None):
    reply = app.client.post("/api/sessions", params={"name": name or file.name}, content=file.read_bytes())
    reply.raise_for_status()


def download(app, file, *, with_videos):
    file.write_bytes(app.ask(0, "POST", "/project", settings={}, film=with_videos).content)
    return file


def test_uploaded_copies_keep_their_work(start, video, tmp_path):
    study = copies(video, tmp_path / "study", "a.mp4")
    with start(study) as app:
        for n, name in enumerate(["z.mp4", "a.mp4"], 1):
            upload(app, video, name)
            click(app, n, n)
    for _ in range(2):
        with start(study) as app:
            assert dict(work(app)) == {"a.mp4": 0, "uploads/z.mp4": 1, "uploads/a.mp4": 2}
            app.ask(1, "PUT", "/measuring", smoothing=5)


def test_copies_in_renamed_folders_keep_their_work(start, video, tmp_path):
    study = copies(video, tmp_path / "study", "x/a.mp4", "y/b.mp4")
    with start(study) as app:
        click(app, 0, 1)
        click(app, 1, 2)
    (study / "x").rename(study / "z")
    (study / "y").rename(study / "w")
    with start(study) as app:
        assert dict(work(app)) == {"z/a.mp4": 1, "w/b.mp4": 2}


@pytest.mark.parametrize("is_tracked_again", [False, True])
def test_the_review_of_a_renamed_copy_stays_with_its_result(
    start, video, detector, tmp_path, is_tracked_again
):
    def seen():
        return [np.load(file)["tracks"].tobytes() for file in sorted(study.glob("tracks/*.npz"))]

    study = copies(video, tmp_path / "study", "a.mp4", "b.mp4")
    command(study, detector)
    with start(study, detector_file=detector) as app:
        app.label(1, 5, [50.1, 60.7])
        shown = [app.points(n) for n in range(2)]
    before = seen()
    (study / "a.mp4").rename(study / "c.mp4")
    (study / "b.mp4").rename(study / "d.mp4")
    if is_tracked_again:
        command(study, detector)
    retracker.summarise(study)
    assert seen() == before and before[0] != before[1]
    with start(study) as app:
        assert [app.points(n) for n in range(2)] == shown


def test_a_project_that_is_opened_gives_no_copy_the_work_of_another(start, video, tmp_path):
    with start(copies(video, tmp_path / "first", "a.mp4", "b.mp4")) as app:
        click(app, 0, 1)
        click(app, 1, 2)
        project = download(app, tmp_path / "x.retracker", with_videos=False)
    with start(copies(video, tmp_path / "second", "a.mp4", "b.mp4")) as app:
        click(app, 0, 3)
        upload(app, project)
        assert work(app) == [("a.mp4", 3), ("b.mp4", 2), ("a.mp4", 1)]


def test_renamed_copies_beside_a_project_are_both_opened(start, video, tmp_path):
    with start(copies(video, tmp_path / "first", "a.mp4", "b.mp4")) as app:
        click(app, 0, 1)
        click(app, 1, 2)
        other = copies(video, tmp_path / "second", "b.mp4", "c.mp4")
        project = download(app, other / "x.retracker", with_videos=False)
    with start(saved=project) as app:
        assert work(app) == [("c.mp4", 1), ("b.mp4", 2)]


@pytest.fixture
def again(start, tmp_path):
    """Starts the app as ``retracker demo FILE`` does."""

    def started(file, cwd=tmp_path, **more):
        video, saved = files_to_open(file)
        return start(clip=video and open_clip(video, video.name), saved=saved, save_in=cwd, **more)

    return started


@pytest.fixture(params=[False, True], ids=["beside its videos", "with its videos"])
def project(request, start, video, tmp_path):
    with start(copies(video, tmp_path / "first", "x/a.mp4", "y/a.mp4")) as app:
        click(app, 1, 1)
        copies(video, tmp_path, *([] if request.param else ["x/a.mp4", "y/a.mp4"]))
        return download(app, tmp_path / "x.retracker", with_videos=request.param)


def counts(app):
    return [count for _, count in work(app)]


def test_a_project_that_is_opened_again_has_the_latest_work(again, project, tmp_path):
    content = project.read_bytes()
    for day, cwd in enumerate([tmp_path, tmp_path, tmp_path / "first"]):
        with again(project, cwd) as app:
            assert counts(app) == [0, 1 + day] and len(dict(work(app))) == 2
            click(app, 1, 1)
    assert project.read_bytes() == content and len(list(tmp_path.rglob("retracker-*"))) == 1


def test_work_after_saving_over_the_project_is_there_too(again, project):
    for day in range(3):
        with again(project) as app:
            assert counts(app) == [0, 1 + day]
            download(app, project, with_videos=True)
            click(app, 1, 1)


def test_another_project_of_that_name_is_opened_and_the_earlier_work_stays(again, start, project, tmp_path):
    with again(project) as app:
        click(app, 1, 1)
    [home] = tmp_path.glob("retracker-*")
    with start(tmp_path / "first") as app:
        click(app, 0, 5)
        download(app, project, with_videos=True)
    with again(project) as app:
        assert counts(app) == [5, 1]
    with start(home) as app:
        assert counts(app) == [0, 2]


def test_a_project_that_is_only_looked_at_leaves_nothing(again, project, tmp_path):
    with again(project) as app:
        work(app)
    assert list(tmp_path.glob("retracker-*")) == []


@pytest.mark.parametrize("name", [NAMES[0], "tracks/ann/day 1_tracks.npz"])
def test_a_video_or_a_result_that_is_opened_again_has_the_latest_work(again, folder, name):
    with again(folder / name) as app:
        count = len(app.points(0))
        click(app, 0, 1)
    with again(folder / name) as app:
        assert counts(app) == [count + 1]


def test_another_detector_begins_other_work_on_a_video(again, video, detector, tmp_path):
    for n, name in enumerate([detector.name, "other.safetensors"], 1):
        for _ in range(2):
            with again(video, detector_file=detector.with_name(name)) as app:
                app.client.post("/api/workspace/cancel")
                click(app, 0, 1)
            assert len(list(tmp_path.glob("retracker-*"))) == n


@pytest.mark.parametrize("new_name", [None, "monday"])
def test_the_apps_own_copies_are_no_videos_of_a_folder_above(start, video, detector, tmp_path, new_name):
    study = copies(video, tmp_path / "study", "day/a.mp4")
    with start(save_in=study) as app:
        upload(app, study / "day/a.mp4")
        click(app, 0, 1)
    [home] = study.glob("retracker-*")
    home = home.rename(home.with_name(new_name or home.name))
    assert [Path(one.where) for one in videos_named([str(study)])] == [study / "day/a.mp4"]
    command(study, detector)
    summary = retracker.summarise(study)
    assert ([row["video"] for row in summary.rows], summary.notes) == (["day/a.mp4"], [])
    with start(study) as app:
        assert list(dict(work(app))) == ["day/a.mp4"]
    with start(home) as app:
        assert work(app) == [("uploads/a.mp4", 1)]


def test_the_videos_of_an_opened_project_keep_their_folders(start, video, tmp_path):
    names = "ctrl/m1.mp4", "drug 1.5/m1.mp4"
    project = tmp_path / "elsewhere/x.retracker"
    project.parent.mkdir()
    with start(copies(video, tmp_path / "study", *names)) as app:
        project.write_bytes(app.ask(0, "POST", "/project", settings={}, film=True).content)
    for count in (1, 2):
        with start(saved=project, save_in=project.parent) as app:
            click(app, 0, count)
            listed = [name for name, _ in work(app)]
    assert listed == ["uploads/ctrl/m1.mp4", "uploads/drug_1.5/m1.mp4"]
    assert videos_named([str(copies(video, project.parent, "a.mp4"))]) == videos_named(
        [str(project.parent / "a.mp4")]
    )
