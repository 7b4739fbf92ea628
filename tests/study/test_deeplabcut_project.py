"""The labels of the browser app, exported as a project of DeepLabCut and read back."""

import zipfile
from dataclasses import replace

import pytest
import torch

from retracker.demo.deeplabcut_project import write_deeplabcut_project
from retracker.media.image import read_image
from retracker.media.labels.formats import deeplabcut
from retracker.media.labels.records import LabelledVideo
from retracker.media.video import read_frames
from retracker.study.errors import UserError
from retracker.study.project.clips import open_clip
from retracker.study.project.labelling import HIDDEN, label
from retracker.study.project.points import Anchor, Predicted
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session

ONE = Scheme(parts=("nose", "öhr", "08"), edges=(("nose", "öhr"),))
TWO = replace(ONE, animals=("ann", "bob"), landmarks=("corner",))
UNSEEN = {"öhr": HIDDEN, "08": HIDDEN}
NOSE = {"nose": Anchor(2, 10.25, 20.5), **UNSEEN}


@pytest.fixture
def session_of(clip, tmp_path):
    def session_of(answers, scheme=ONE, name="day1.mp4"):
        session = Session(open_clip(clip, name), tmp_path)
        if answers:
            label(session, scheme, 2, answers)
        return session

    return session_of


@pytest.fixture
def exported(tmp_path):
    def exported(sessions, scheme=ONE):
        write_deeplabcut_project(iter(sessions), scheme, tmp_path / "labels.zip")
        with zipfile.ZipFile(tmp_path / "labels.zip") as archive:
            archive.extractall(tmp_path / "project")
        return deeplabcut.read(tmp_path / "project", LabelledVideo(None))

    return exported


def positions(file):
    return {(one.individual, one.part): (one.frame, one.x, one.y) for one in file.labels if one.has_position}


@pytest.mark.parametrize("scheme", [ONE, replace(TWO, animals=("ann",)), TWO], ids=["unnamed", "one", "two"])
def test_the_labels_and_the_skeleton_come_back(session_of, exported, scheme):
    anchors = {role: Anchor(2, 10.25 + n, 20.5) for n, role in enumerate(scheme.points)}
    session = session_of({scheme.points[role]: anchor for role, anchor in anchors.items()}, scheme)
    file = exported([session], scheme)
    assert (positions(file), file.edges, file.remark) == (anchors, scheme.edges, "")


def test_landmarks_beside_an_unnamed_animal_are_among_its_parts(session_of, exported):
    scheme = replace(ONE, landmarks=("corner",))
    session = session_of({"corner": Anchor(2, 1, 1), "nose": HIDDEN, **UNSEEN}, scheme)
    assert positions(exported([session], scheme)) == {("", "corner"): (2, 1, 1)}


def test_the_image_is_the_labelled_frame(session_of, exported, clip):
    [image] = {one.image for one in exported([session_of(NOSE)]).labels}
    assert torch.equal(read_image(image), read_frames(clip, [2])[0])


def test_a_hidden_part_comes_back_as_skipped(session_of, exported):
    file = exported([session_of(NOSE | {"öhr": HIDDEN, "08": Anchor(2, 5, 5)})])
    assert [one.part for one in file.labels if one.is_skipped] == ["öhr"]


@pytest.mark.parametrize("third", [None, Predicted(4, 5, 5), "marked as wrong"])
def test_a_frame_in_which_a_part_has_no_answer_is_left_out_and_named(session_of, exported, tmp_path, third):
    session, is_wrong = session_of(NOSE), isinstance(third, str)
    label(
        session,
        ONE,
        4,
        {"nose": Anchor(4, 1, 1), "öhr": HIDDEN, "08": Anchor(4, 6, 6) if is_wrong else third},
    )
    session.mark_wrong(max(session.points), [(4, 4)] * is_wrong)
    assert {one.frame for one in exported([session]).labels} == {2}
    [remark] = write_deeplabcut_project([session], ONE, tmp_path / "again.zip")
    assert "day1.mp4 (frame 4)" in remark


def test_a_frame_whose_only_answer_is_hidden_is_named(session_of, tmp_path):
    session = session_of(NOSE)
    label(session, ONE, 4, {"nose": HIDDEN})
    [remark] = write_deeplabcut_project([session], ONE, tmp_path / "labels.zip")
    assert "day1.mp4 (frame 4)" in remark


def test_named_points_need_no_scheme(session_of, exported):
    session = session_of({})
    session.add_queries([Anchor(1, 5, 6), Anchor(1, 7, 8)], ["paw", ""])
    assert positions(exported([session], Scheme())) == {("", "paw"): (1, 5, 6)}


def test_each_video_keeps_its_labels_in_a_folder_of_its_own(session_of, exported):
    folders = {
        "mouse1/day1.mp4": "mouse1_day1",
        "mouse2/day1.mp4": "mouse2_day1",
        "mouse2/Day1.avi": "mouse2_Day1_2",
        "mouse2/Käfig 2.5.mp4": "Käfig 2.5",
        "12:30.mp4": "12_30",
    }
    sessions = [session_of(NOSE | {"nose": Anchor(2, n, 1)}, name=name) for n, name in enumerate(folders)]
    file = exported([*sessions, session_of({}, name="unlabelled.mp4")])
    videos = {one.x: one.video.name for one in file.labels if one.has_position}
    assert videos == dict(enumerate(folders.values()))


def test_the_configuration_names_no_folder_of_the_server(session_of, exported, tmp_path):
    exported([session_of(NOSE)])
    lines = (tmp_path / "project/config.yaml").read_text(encoding="utf-8").splitlines()
    assert [line.strip() for line in lines if "/" in line or "\\" in line] == ["videos/day1.mp4:"]


@pytest.mark.parametrize("answers", [{}, {"nose": HIDDEN}, {"nose": NOSE["nose"]}])
def test_an_export_without_labels_is_refused(session_of, exported, answers):
    with pytest.raises(UserError, match="no labels"):
        exported([session_of(answers)])
