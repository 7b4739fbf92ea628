"""What ``learn`` makes of a project before it trains: landmarks, limits, and the overview."""

from pathlib import Path

import numpy as np
import pytest
import torch

import retracker
from retracker import Label, StoredVideo, learning
from retracker.__main__ import main
from retracker.commands.arguments.learn import parse_learn
from retracker.detection.labels.reading import read_labelled_frames
from retracker.detection.run import Listener
from retracker.media.image import read_image, write_image
from retracker.media.video_writer import write_video

PARTS = {"nose": 16, "leftear": 7 - 7j, "rightear": 7 + 7j, "tail": -16}
CORNERS = {"corner_a": 5 + 5j, "corner_b": 315 + 5j, "corner_c": 315 + 235j}
IMAGES = [np.full((240, 320, 3), 20 * t, np.uint8) for t in range(10)]
VIDEO = StoredVideo.of(IMAGES, "arena")


def labels_of(scene, individual=""):
    return [
        Label(part, t, z.real + t % 2, z.imag, individual, video=VIDEO)
        for t in range(len(IMAGES))
        for part, z in scene(t).items()
    ]


def mouse(t, size=1.0, turn=2.4):
    centre = complex(60 + 83 * t % 200, 60 + 47 * t % 120)
    return {part: centre + size * z * np.exp(1j * turn * t) for part, z in PARTS.items()}


def in_arena(t):
    return {"corner_a": CORNERS["corner_a"]} | mouse(t) | CORNERS


def planned(labels, folder, *overrides):
    """The overview, and the remarks."""
    overviews, remarks = [], []
    listener = Listener(say=remarks.append, show=overviews.append)
    learning.planned(folder, labels, None, None, listener, overrides)
    return overviews[0], " ".join(remarks)


@pytest.mark.parametrize("turn", [2.4, 0.0], ids=["turning", "keeping its heading"])
def test_corners_among_the_parts_become_landmarks(turn):
    labels = read_labelled_frames([labels_of(lambda t: mouse(t, turn=turn) | CORNERS)])
    assert (labels.parts, labels.landmarks.parts) == (tuple(PARTS), tuple(CORNERS))


def test_corners_become_landmarks_if_the_animal_keeps_to_one_wall():
    def scene(t):
        return {part: 30 + 70j + 10j * t + z for part, z in PARTS.items()} | CORNERS

    assert read_labelled_frames([labels_of(scene)]).landmarks.parts == tuple(CORNERS)


def test_an_object_that_stands_elsewhere_in_each_video_is_a_landmark():
    other = StoredVideo.of([image + 5 for image in IMAGES], "day2")
    later = [one._replace(video=other) for one in labels_of(lambda t: mouse(t) | {"toy": 250 + 200j})]
    labels = read_labelled_frames([labels_of(lambda t: mouse(t) | {"toy": 50 + 40j}), later])
    assert labels.landmarks.parts == ("toy",)


def test_a_pellet_beside_a_hand_does_not_make_its_digits_animals():
    def scene(t):
        digits = zip(
            ("digit1_tip", "digit1_base", "digit2_tip", "digit2_base"), mouse(t).values(), strict=True
        )
        return dict(digits) | {"pellet": 50 + 40j}

    labels = read_labelled_frames([labels_of(scene, None)])
    assert (len(labels.parts), labels.landmarks.parts) == (4, ("pellet",))


def test_stated_landmarks_are_not_listed_among_the_parts():
    lamp = labels_of(lambda _: {"lamp": 9j}, "single")
    assert read_labelled_frames([lamp + labels_of(mouse)]).order == tuple(PARTS)


@pytest.mark.parametrize("names", [("ann", "bob"), ("", "")])
def test_corners_that_are_labelled_with_each_animal_become_landmarks(names):
    bob = labels_of(lambda t: mouse(t + 5) | {part: z + 1 for part, z in CORNERS.items()}, names[1])
    labels = read_labelled_frames([labels_of(in_arena, names[0]) + bob])
    assert (len(labels.individuals), labels.landmarks.names) == (2, tuple(CORNERS))


@pytest.mark.parametrize(
    "limbs",
    [
        lambda t: {"left": 100 + 150j + 30 * np.sin(t), "right": 200 + 150j - 30 * np.sin(t)},
        lambda t: {"wrist": 140 + 150j + 40 * np.sin(t), "finger": 165 + 155j + 40 * np.sin(t)},
        lambda t: {"tongue": 150 + 80j + 15j * (t % 3)},
    ],
    ids=["running", "reaching", "licking"],
)
def test_a_head_fixed_animal_is_one_body(limbs):
    labels = labels_of(lambda t: {"nose": 150 + 60j, "eye": 130 + 40j} | limbs(t))
    assert read_labelled_frames([labels]).landmarks is None


def test_the_user_can_keep_still_points_with_the_animal(tmp_path):
    overview, _ = planned(labels_of(in_arena), tmp_path, learning.landmarks_override([]))
    assert overview.lines[1].startswith("7 parts")


def test_the_user_can_name_landmarks_whatever_their_names_hold(tmp_path):
    name = "${a}, 'b'"
    labels = labels_of(lambda t: mouse(t) | {name: 30 * t + 9j})
    overview, _ = planned(labels, tmp_path, learning.landmarks_override([name]))
    assert f"1 landmark: {name} (10 labels)" in overview.lines


@pytest.mark.parametrize(("ratio", "is_named"), [(9.0, True), (2.0, False)])
def test_sizes_beyond_the_limits_are_named(tmp_path, ratio, is_named):
    _, remarks = planned(labels_of(lambda t: mouse(t, size=0.3 * ratio ** (t / 9))), tmp_path)
    assert ("from half to twice" in remarks) == is_named


def test_a_part_with_two_names_is_named(tmp_path):
    _, remarks = planned([labels_of(mouse), labels_of(lambda t: {"snout": mouse(t)["nose"]})], tmp_path)
    assert "learnt as two (nose and snout)" in remarks


def renamed(**names):
    """The mouse, with other names in every second frame."""
    return lambda t: {names.get(part, part) if t % 2 else part: z for part, z in mouse(t).items()}


def test_sides_that_change_in_half_of_the_frames_are_named(tmp_path):
    scene = renamed(leftear="rightear", rightear="leftear")
    assert "changed sides in 5 of 10" in planned(labels_of(scene), tmp_path)[1]


def with_long_tail(t):
    return mouse(t) | {"tip": mouse(t)["tail"] + 25 * np.exp(1j * t * t)}


def in_a_mirror(t):
    """Two views of one animal."""
    return {
        f"{part}_{view}": z + shift
        for view, shift in (("top", 0), ("bot", 45j))
        for part, z in mouse(t).items()
    }


@pytest.mark.parametrize("scene", [mouse, with_long_tail, in_a_mirror, renamed(leftear="far_ear")])
def test_ordinary_labels_get_no_remark(tmp_path, scene):
    assert planned(labels_of(scene), tmp_path)[1] == ""


@pytest.mark.parametrize(("shift_px", "is_named"), [(1, True), (10, False)])
def test_an_animal_that_is_labelled_twice_is_named(tmp_path, shift_px, is_named):
    copy = [one._replace(x=one.x + shift_px) for one in labels_of(mouse) if one.frame == 3]
    assert ("learnt as two (arena, frame 3)" in planned(labels_of(mouse) + copy, tmp_path)[1]) == is_named


def test_corners_that_are_labelled_in_two_frames_are_no_parts():
    labels = read_labelled_frames([labels_of(lambda t: in_arena(t) if t < 2 else mouse(t))])
    assert labels.parts == tuple(PARTS)


def test_positions_from_0_to_1_are_refused(tmp_path):
    with pytest.raises(ValueError, match="not from 0 to 1"):
        planned([one._replace(x=one.x / 320, y=one.y / 240) for one in labels_of(mouse)], tmp_path)


def test_two_videos_are_refused_rather_than_the_first_dropped(capsys):
    with pytest.raises(SystemExit):
        parse_learn(["a.csv", "--video", "a.mp4", "--video", "b.mp4", "--out", "a.safetensors"])
    assert "--video: expected one" in capsys.readouterr().err


def test_remarks_come_before_a_refusal_that_they_explain(tmp_path):
    labels = [one._replace(x=one.x + 1000 * (one.frame > 1)) for one in labels_of(mouse)]
    with pytest.warns(UserWarning, match="outside their images"), pytest.raises(ValueError, match="too few"):
        retracker.learn(labels, folder=tmp_path)


@pytest.fixture
def table(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_video(Path("arena.mp4"), VIDEO.frames.read(range(10)), fps=10)
    rows = [f"{one.frame},{one.x},{one.y},{one.part}\n" for one in labels_of(in_arena)]
    Path("arena.csv").write_text("t,x,y,name\n" + "".join(rows))
    return "arena.csv"


def test_a_dry_run_shows_what_was_understood_and_learns_nothing(table, capsys):
    assert main(["learn", table, "--out", "mouse.safetensors", "--dry-run"]) == 0
    said = capsys.readouterr().out
    assert (
        "  4 parts: nose (10 labels), leftear (10), rightear (10), tail (10)\n  3 landmarks: corner_a" in said
    )
    assert "10 frames from arena.csv" in said and "add --landmarks none" in said
    [sheet] = Path("mouse_learning").glob("*/labels.png")
    assert read_image(sheet).any() and not list(Path().rglob("*.safetensors"))


def test_a_folder_in_which_a_detector_is_being_learnt_is_refused(tmp_path, monkeypatch):
    request = tmp_path, labels_of(mouse), None, None, Listener(say=print), []
    monkeypatch.setattr(learning, "from_lessons", lambda *_: learning.planned(*request))  # the second command
    with pytest.raises(ValueError, match="another run is using this folder"):
        learning.learn_in(*request)


def test_a_table_corrects_the_labels_in_memory_before_it(table, tmp_path):
    Path("fix.csv").write_text("t,x,y,name\n0,70,62,nose\n")
    first = [one._replace(video=StoredVideo.of(Path(table).with_suffix(".mp4"))) for one in labels_of(mouse)]
    plan = learning.planned(tmp_path, [*first, "fix.csv"], "arena.mp4", None, Listener(say=print), [])
    assert plan.lessons[0].labels.frames[0].points[0, 0].tolist() == [70, 62]


def test_a_row_without_x_and_y_takes_an_earlier_label_back(table):
    Path("fix.csv").write_text("t,x,y,name\n0,,,nose\n")
    labels = read_labelled_frames([table, "fix.csv"], Path("arena.mp4"))
    assert labels.frames[0].labelled.tolist() == [[False, True, True, True]]


def with_lone_paws(t):
    return {"paw": 50 + 50j} if t < 4 else mouse(t) | ({"paw": mouse(t)["nose"] + 3} if t < 6 else {})


def test_a_part_with_many_lone_labels_is_not_just_said_to_have_few(tmp_path):
    _, remarks = planned(labels_of(with_lone_paws), tmp_path)
    assert "Fewer than 5 labels beside another label" in remarks


def test_the_sheet_says_why_a_frame_has_no_crop(tmp_path, monkeypatch):
    written = []
    monkeypatch.setattr("retracker.detection.overview.text", lambda *given, **_: written.append(given[2]))
    planned(labels_of(with_lone_paws), tmp_path)
    assert sum(words.startswith("no crop") for words in written) == 4


def test_zeros_in_place_of_missing_labels_are_named(tmp_path):
    labels = labels_of(lambda t: mouse(t) | ({} if t % 2 else {"leftear": 0j, "rightear": 0j}))
    assert "lie in the first pixel (leftear" in planned(labels, tmp_path)[1]


def test_the_overview_says_where_a_sources_frames_were_read(tmp_path):
    write_video(tmp_path / "a.mp4", torch.from_numpy(np.array(IMAGES)).permute(0, 3, 1, 2), fps=8)
    rows = [f"{one.frame},{one.x},{one.y},{one.part}" for one in labels_of(mouse)]
    (tmp_path / "a.csv").write_text("\n".join(["t,x,y,name", *rows]))
    assert f"in {tmp_path} (a.mp4)" in str(planned(tmp_path / "a.csv", tmp_path)[0])


@pytest.mark.parametrize("gap", [0, 60])
def test_a_still_part_that_another_animal_has_elsewhere_is_no_landmark(gap):
    ann = labels_of(lambda t: mouse(t) | {"foot": 9 + 9j}, "ann")
    bob = labels_of(lambda t: mouse(t + 1) | ({} if t else {"foot": 9 + gap + 9j}), "bob")
    assert ("foot" in read_labelled_frames([ann + bob]).parts) == bool(gap)


def test_the_overview_of_many_folders_is_as_long_as_that_of_one(tmp_path):
    def lines_of(num_folders):
        labels = []
        for label in labels_of(mouse):
            image = tmp_path / f"day{label.frame % num_folders}/{label.frame}.png"
            write_image(image, torch.from_numpy(IMAGES[label.frame]).permute(2, 0, 1))
            labels.append(label._replace(video=StoredVideo(image.parent.name), image=str(image)))
        return planned([labels, labels], tmp_path)[0].lines

    assert len(lines_of(10)) == len(lines_of(1))
