"""A study that is unblinded, or copied without its hidden folder, keeps its tracks and its review."""

import json
from shutil import copyfile, copytree, rmtree

import pytest
from small_net import save_small_net
from test_demo_study import by_the_command, command, detector, folder, start, untracked  # noqa: F401
from test_one_truth import NAMES, arrays, result, shown, study  # noqa: F401

import retracker
from retracker.__main__ import main
from retracker.study.batch.states import WEIGHTS

# ruff: noqa: F811 -- the fixtures are arguments, too


def table(app):
    return json.loads(app.client.post("/api/workspace/summary", json={}).text.splitlines()[-1])


def numbers(summary):
    return sorted(line.split(",", 2)[2] for line in summary.text.splitlines())


def remove_hidden_folders(folder):
    for hidden in list(folder.rglob(".retracker")):
        rmtree(hidden)


@pytest.fixture
def reviewed(start, folder, detector):
    """The folder, with a wrong and a hidden interval in its first video."""
    with start(folder, detector_file=detector) as app:
        app.ask(0, "PUT", "/points/1/wrong", stretches=[[2, 4]])
        app.ask(0, "POST", "/review/hidden", t=6, parts=[[2, 5, 9]])
        return app.points(0)


def test_renamed_groups_are_done_and_reviewed(start, folder, reviewed):
    (folder / "ann").rename(folder / "treated")
    (folder / "bö").rename(folder / "control")
    with start(folder) as app:
        assert (app.states(), app.points(1)) == (["done", "done"], reviewed)
    expected = [
        folder / "tracks" / one / "day 1_tracks.npz" for one in ("control", "treated", "treated/unreviewed")
    ]
    assert sorted(folder.glob("tracks/**/*_tracks.npz")) == expected


@pytest.mark.usefixtures("reviewed")
def test_after_an_exchange_of_groups_the_app_and_the_command_agree(start, folder):
    before = retracker.summarise(folder)
    for old, new in (("ann", "x"), ("bö", "ann"), ("x", "bö")):
        (folder / old).rename(folder / new)
    after = retracker.summarise(folder)
    assert (numbers(after), after.notes) == (numbers(before), []) and after.text != before.text
    with start(folder) as app:
        assert table(app)["csv"] == after.text


def test_the_results_of_0_6_0_follow_their_videos_with_their_exchanges(start, study):
    for old, new in (("edited", "x"), ("untouched", "edited"), ("x", "untouched")):
        (study / f"{old}.mp4").rename(study / f"{new}.mp4")
    with start(study) as app:
        assert shown(app, "untouched") == arrays(study.parent / "shown/edited.npz")
    assert arrays(result(study, "edited")) == arrays(study.parent / "shown/untouched.npz")


def test_one_file_of_a_renamed_video_gets_its_own_edits(study, tmp_path):
    for old, new in (("edited", "x"), ("untouched", "edited"), ("x", "untouched")):
        (study / f"{old}.mp4").rename(study / f"{new}.mp4")
    assert main(["measure", str(result(study, "edited")), "--out", str(tmp_path)]) == 0
    assert arrays(result(study, "edited")) == arrays(study.parent / "shown/edited.npz")


def test_without_the_hidden_folder_the_review_stays(start, folder, reviewed):
    before = retracker.summarise(folder).text
    remove_hidden_folders(folder)
    assert retracker.summarise(folder).text == before
    with start(folder) as app:
        assert (app.states(), app.points(0)) == (["done", "outdated"], reviewed)
        assert table(app)["csv"] == before


@pytest.mark.usefixtures("reviewed")
def test_without_the_hidden_folder_the_commands_know_a_reviewed_result_too(
    folder, detector, tmp_path, capsys
):
    remove_hidden_folders(folder)
    copy = copytree(folder, tmp_path / "copy")
    assert retracker.summarise(folder).notes[0].startswith("The tracks of bö/day 1.mp4 are outdated")
    command(copy, detector)
    assert capsys.readouterr().out.count("done before") == 1


def test_a_result_without_a_record_is_kept_as_the_unreviewed_one(start, folder):
    remove_hidden_folders(folder)
    before = (folder / "tracks/ann/day 1_tracks.npz").read_bytes()
    with start(folder) as app:
        app.ask(0, "PUT", "/points/1/wrong", stretches=[[2, 4]])
        assert table(app)["notes"] == []
    assert (folder / "tracks/ann/unreviewed/day 1_tracks.npz").read_bytes() == before


def test_a_result_is_not_made_again_from_another_videos_unreviewed_file(start, folder, reviewed):
    copyfile(folder / "tracks/bö/day 1_tracks.npz", folder / "tracks/ann/unreviewed/day 1_tracks.npz")
    rmtree(folder / "tracks/.retracker/edited")
    with start(folder) as app:
        assert [point["xy"][-1] for point in app.points(0)] == [point["xy"][-1] for point in reviewed]


def test_a_projects_labels_do_not_go_to_the_video_that_has_got_their_name(start, tmp_path):
    assert main(["example", str(project := tmp_path / "project")]) == 0
    with start(project) as app:
        app.ask(0, "PUT", "/measuring", smoothing=5)
    for old, new in (("mouse3", "x"), ("mouse4", "mouse3"), ("x", "mouse4")):
        (project / f"videos/{old}.mp4").rename(project / f"videos/{new}.mp4")
    for smoothing in (7, 9):  # also once the project has the new names
        with start(project) as app:
            assert [video["num_labelled"] for video in app.videos()] == [5, 5, 0, 5]
            app.ask(0, "PUT", "/measuring", smoothing=smoothing)


def test_a_reviewed_result_that_is_copied_in_is_shown_and_stays(start, study, tmp_path):
    retracker.summarise(study)
    other = tmp_path / "other"
    copytree(study, other, ignore=lambda *_: ["tracks", "labels.retracker"])
    with start(other) as app:
        app.ask(0, "PUT", "/measuring", smoothing=3)
        app.ask(1, "PUT", "/measuring", smoothing=3)
    (other / "tracks").mkdir(exist_ok=True)
    for name in NAMES[:2]:
        copyfile(result(study, name), result(other, name))
    with start(other) as app:
        assert shown(app, NAMES[0]) == arrays(result(study, NAMES[0]))
    assert [arrays(result(other, name)) for name in NAMES[:2]] == [
        arrays(result(study, name)) for name in NAMES[:2]
    ]


def test_the_command_has_the_apps_notes_on_outdated_videos_and_other_results(start, folder, detector):
    copyfile(folder / "tracks/ann/day 1_tracks.npz", folder / "copy.npz")
    with start(folder, detector_file=detector.with_name("other.safetensors")) as app:
        notes = table(app)["notes"]
    causes = [note.partition(" Press")[0] for note in notes]  # the advice differs
    assert [note.partition(" Press")[0] for note in retracker.summarise(folder).notes] == causes
    assert "copy.npz" in notes[0] and "ann/day 1.mp4, bö/day 1.mp4 are outdated" in notes[1]


@pytest.mark.usefixtures("reviewed")
def test_a_study_whose_weights_are_not_noted_has_the_default_ones(folder):
    (folder / "tracks/.retracker" / WEIGHTS).unlink()
    assert retracker.summarise(folder).notes == []


def test_other_weights_of_the_app_make_no_video_outdated(start, folder, detector, tmp_path):
    weights = save_small_net(tmp_path)
    command(folder, detector, "--ckpt", weights)
    with start(folder, detector_file=detector, ckpt=str(weights)) as app:
        assert app.states() == ["done", "done"]
    assert retracker.summarise(folder).notes == []


@pytest.mark.usefixtures("reviewed")
def test_the_results_of_a_study_within_the_folder_are_not_measured_without_their_setup(folder):
    with pytest.raises(ValueError, match="part of another study; measure my videos by itself"):
        retracker.summarise(folder.parent)
