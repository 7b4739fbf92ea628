"""A project means what its own program takes it to mean, and only what a person placed is learnt from."""

import os
import re
import shutil
import sys
from dataclasses import replace
from pathlib import Path
from unicodedata import normalize

import h5py
import numpy as np
import pytest
import torch
import yaml
from label_projects import HEIGHT, WIDTH, centre, deeplabcut, film, pixels
from omegaconf import DictConfig
from PIL import Image

import retracker
from retracker import Label, Provenance, StoredVideo, TrackResult, read_labels
from retracker.detection.examples import held_out_frames
from retracker.detection.labels import reading as learning_labels
from retracker.detection.labels.reading import read_labelled_frames
from retracker.learning import digest_of
from retracker.media.labels import formats
from retracker.media.labels.deeplabcut_config import write_configuration
from retracker.media.labels.formats.deeplabcut import write
from retracker.media.labels.formats.napari import to_likelihood
from retracker.media.labels.reading import read_queries
from retracker.study.project.clips import open_clip
from retracker.study.project.project_file import write_project
from retracker.study.project.session import Session

TABLE = "labeled-data/a/CollectedData_me.csv"


@pytest.fixture(autouse=True)
def in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def clip(tmp_path):
    return film(tmp_path / "clip.mp4")


def text(name, content):
    Path(name).write_text(content, encoding="utf-8")
    return Path(name)


def edit(name, old, new):
    text(name, Path(name).read_text(encoding="utf-8").replace(old, new))


def learnt(*sources):
    """The frames' numbers, and all remarks."""
    read = read_labelled_frames(sources)
    return [frame.frame for frame in read.frames], " ".join(read.remarks)


@pytest.mark.usefixtures("clip")
@pytest.mark.parametrize(
    ("content", "num_parts"),
    [
        ("t,x,y,name\n1,5,5,digit1_tip\n1,9,9,digit2_tip\n", 1),
        ("t,x,y,name,individual\n1,5,5,digit1_tip,\n1,9,9,digit2_tip,\n", 2),
        (
            "scorer,m,m,m,m\nbodyparts,digit1_tip,digit1_tip,digit2_tip,digit2_tip\ncoords,x,y,x,y\n1,5,5,9,9\n",
            2,
        ),
        ("frame_idx,node,x,y\n1,digit1_tip,5,5\n1,digit2_tip,9,9\n", 2),
    ],
)
def test_animals_are_guessed_only_where_a_format_cannot_state_them_and_that_is_said(content, num_parts):
    read = read_labelled_frames([text("clip.csv", content)])
    assert len(read.parts) == num_parts
    assert ("taken for 2 animals (digit1, digit2)" in " ".join(read.remarks)) == (num_parts == 1)


@pytest.mark.parametrize("has_config", [True, False])
def test_a_copy_of_a_folder_does_not_count(tmp_path, has_config):
    deeplabcut(tmp_path, "a")
    shutil.copytree("labeled-data/a", "labeled-data/A copy")
    edit("labeled-data/A copy/CollectedData_me.csv", ",11.5,", ",30,")
    if not has_config:
        os.remove("config.yaml")
    read = read_labelled_frames([tmp_path])
    assert [frame.points.tolist() for frame in read.frames] == [[[centre(1)]], [[centre(3)]]]
    assert ("A copy" if has_config else "listed twice (img001.png") in read.remarks[0]


def test_a_folder_that_deeplabcut_would_not_read_is_refused_with_the_way_to_use_it(tmp_path):
    deeplabcut(tmp_path, "a")
    video = deeplabcut(tmp_path, "b", [2], row=36)
    os.rename("labeled-data/b/CollectedData_me.csv", "labeled-data/b/CollectedData_Ada.csv")
    with pytest.raises(ValueError, match=r"is not by the scorer me of config\.yaml; to use it, give its own"):
        read_labels(tmp_path, video)
    assert len(read_labels("labeled-data/b", video).queries) == 1


def test_a_part_that_the_configuration_does_not_list_is_left_out_and_named(tmp_path):
    video = deeplabcut(tmp_path, "a")
    edit(TABLE, ",,\n", ",3,4\n")
    edit("config.yaml", "scorer: me", "scorer: me\nbodyparts: [tail]")
    labels = read_labels(tmp_path, video)
    assert set(labels.names) == {"tail"}
    assert "does not list (nose)" in labels.description


@pytest.mark.parametrize("entry", [".", TABLE])
def test_a_missing_image_of_another_folder_is_not_taken_for_its_namesake(tmp_path, entry):
    deeplabcut(tmp_path, "a", [1, 3])
    edit(TABLE, "a\\img003", "b\\img003")
    frames, remarks = learnt(tmp_path / entry)
    assert frames == [1] and "is missing (b, labeled-data/b/img003.png)" in remarks


@pytest.mark.parametrize("is_in_project", [True, False])
def test_an_image_whose_frame_is_not_known_is_refused_with_its_line(tmp_path, is_in_project):
    video = deeplabcut(tmp_path, "a", [1])
    edit(TABLE, "img001", "first")
    table = TABLE if is_in_project else Path(TABLE).rename("copy.csv")
    with pytest.raises(ValueError, match=r"csv, line 4: which frame the image 'first\.png' shows"):
        read_labels(table, video)


def test_an_image_that_is_listed_with_both_kinds_of_slashes_counts_once(tmp_path):
    video = deeplabcut(tmp_path, "a")
    text(TABLE, Path(TABLE).read_text(encoding="utf-8") + "labeled-data/a/img001.png,1,2,,\n")
    labels = read_labels(tmp_path, video)
    assert labels.queries.tolist() == [[1, *centre(1)], [3, *centre(3)]]
    assert "listed twice (img001.png)" in labels.description


@pytest.mark.parametrize("change", ["Lightning Pose", "linked", "renamed", "split accents"])
def test_images_are_found_where_their_program_finds_them(tmp_path, change):
    name = normalize("NFD", "M\u00e4use") if change == "split accents" else "a"
    deeplabcut(tmp_path / "p", name).unlink()
    folder = Path("p/labeled-data", name)
    if change == "Lightning Pose":
        (folder / "CollectedData_me.csv").rename("p/CollectedData.csv")
        text("p/CollectedData_new.csv", "its frames for testing")
        os.remove("p/config.yaml")
    elif change == "linked":
        if sys.platform == "win32":
            pytest.skip("links need a privilege")
        folder.symlink_to(folder.rename("elsewhere").resolve())
    elif change == "renamed":
        folder.rename("p/labeled-data/b")
    assert len(read_labelled_frames([Path("p")]).frames) == 2


@pytest.mark.usefixtures("clip")
def test_what_lightning_pose_calls_occluded_is_not_learnt():
    heads = "scorer,m,m,m\nbodyparts,nose,nose,nose\ncoords,x,y,visible\n"
    assert learnt(text("clip.csv", heads + "img1.png,5,5,2\nimg2.png,6,6,1\n"))[0] == [1]


@pytest.mark.parametrize("ending", ["png", "tif"])
@pytest.mark.parametrize("orientation", range(1, 9))
def test_labels_of_a_photograph_count_in_its_stored_pixels(tmp_path, orientation, ending):
    stored, exif = np.zeros((HEIGHT, WIDTH, 3), np.uint8), Image.Exif()
    stored[5, 20], exif[274] = 255, orientation
    folder = tmp_path / "labeled-data" / "field"
    folder.mkdir(parents=True)
    Image.fromarray(stored).save(folder / f"a.{ending}", exif=exif)
    write(folder / "CollectedData_me.csv", [Label("nose", 0, 20.5, 5.5, image=f"field/a.{ending}")])
    [frame] = read_labelled_frames([tmp_path]).frames
    assert frame.points[0, 0].tolist() == (np.argwhere(frame.image[..., 0])[0, ::-1] + 0.5).tolist()


def test_an_early_analysis_file_of_sleap_has_predictions_without_scores():
    with h5py.File("pair.h5", "w") as file:
        file["tracks"] = np.arange(8.0).reshape(2, 2, 1, 2)
        file["track_names"], file["node_names"] = np.array([b"f", b"m"]), np.array([b"body"])
    labels = read_labels("pair.h5")
    assert (labels.queries.tolist(), labels.individuals) == ([[0, 0.5, 2.5], [0, 4.5, 6.5]], ("f", "m"))
    assert {label.provenance for label in labels.records} == {Provenance.PREDICTED}


@pytest.mark.parametrize(
    "config",
    [
        "skeleton: " + "[" * 1000 + "]" * 1000,
        "a0: &a0 [x]\n"
        + "".join(f"a{n + 1}: &a{n + 1} [{f'*a{n},' * 10}]\n" for n in range(9))
        + "scorer: *a9",
    ],
    ids=["nested", "aliases"],
)
def test_a_configuration_without_end_is_left_out(tmp_path, config):
    video = deeplabcut(tmp_path, "a")
    text("config.yaml", config)
    assert "config.yaml, which is damaged" in read_labels(tmp_path, video).description


def test_a_new_project_and_a_damaged_video_are_named_as_such(tmp_path):
    text("config.yaml", "scorer: me\nvideo_sets:\n")
    with pytest.raises(ValueError, match="project of DeepLabCut, it has no labels yet"):
        read_labelled_frames([tmp_path])
    deeplabcut(tmp_path, "a").write_bytes(b"lost")
    assert "a.mp4 cannot be decoded, so its images are used alone" in learnt(tmp_path)[1]


def test_clicks_that_were_marked_wrong_or_have_no_name_are_no_labels(tmp_path, clip):
    session = Session(open_clip(clip, clip.name), tmp_path)
    session.add(1, [[5, 6], [7, 8]])
    session.rename(1, "nose")
    session.correct(1, 4, [9, 9])
    session.mark_wrong(1, [(3, 5)])
    project = write_project(session, {}, 0)[0]
    read = read_labelled_frames([project])
    assert (read.names, [frame.frame for frame in read.frames]) == (("nose",), [1])
    assert "without 1 marked as wrong (nose in frame 4)" in read_labels(project, clip).description


@pytest.mark.usefixtures("clip")
def test_of_a_saved_layer_only_points_that_a_person_placed_or_moved_are_labels():
    tracked = to_likelihood(np.array([0.9]), np.array([[5.0, 6.0]])).item()
    rows = f"0,0,5,6,nose,,1.0\n1,1,5,6,nose,,{tracked}\n2,2,9,6,nose,,{tracked}\n3,3,5,6,nose,,0.1\n"
    assert learnt(text("clip.csv", "index,axis-0,axis-1,axis-2,label,id,likelihood\n" + rows))[0] == [0, 2]


@pytest.mark.parametrize("kind", [np.float32, np.float64])
def test_beside_tracked_points_the_predictions_of_other_programs_stay_predictions(kind):
    yx = 40 * np.random.default_rng(0).random((200, 2))
    foreign = np.random.default_rng(1).uniform(0.6, 1, 100).astype(kind).tolist()
    points = zip(yx.tolist(), [*to_likelihood(np.full(100, 0.9), yx[:100]).tolist(), *foreign], strict=True)
    rows = [f"{t},{y},{x},nose,{likelihood}\n" for t, ((y, x), likelihood) in enumerate(points)]
    labels = read_labels(text("clip.csv", "axis-0,axis-1,axis-2,label,likelihood\n" + "".join(rows)))
    assert [label.provenance for label in labels.records] == [Provenance.PREDICTED]


@pytest.mark.usefixtures("clip")
def test_of_a_detectors_result_only_the_keyframes_are_labels():
    confidence = torch.full((6, 2), 0.9)
    result = TrackResult(
        tracks=torch.ones(6, 2, 2), visible=confidence > 0, confidence=confidence, names=("a", "b")
    )
    replace(result, keyframes=torch.tensor([[1.0, 4, 5, 6]])).save("clip.npz")
    read = read_labelled_frames([Path("clip.npz")])
    assert (read.names, [frame.frame for frame in read.frames]) == (("b",), [4])


def test_labels_in_memory_may_be_of_frames_in_memory_and_say_where_they_come_from(clip):
    video = StoredVideo.of([pixels(clip, t) for t in range(4)], "walk")
    labels = [
        Label("nose", t, 5, 6, provenance=kind, video=video) for t, kind in enumerate(map(str, Provenance))
    ]
    [frame] = read_labelled_frames([labels]).frames
    assert (frame.name, frame.video) == ("walk, frame 0", video.frames)


def test_a_layers_frame_that_release_0_4_0_has_learnt_is_not_held_out(clip):
    video = StoredVideo.of([pixels(clip, t) for t in range(2)], "day 1")
    labels = read_labelled_frames([[Label("nose", t, 5, 6, video=video) for t in range(2)]])
    [frame] = held_out_frames(labels, 1.0, ["labeled-data/day_1/img0.png"])
    assert frame.name == "day 1, frame 1"


@pytest.mark.usefixtures("clip")
def test_a_query_without_x_is_refused_and_names_may_differ_in_capitals():
    with pytest.raises(ValueError, match="line 3: expected finite numbers"):
        learnt(text("clip.csv", "t,x,y,name\n1,5,6,nose\n2,,6,nose\n"))
    read = read_labelled_frames([text("clip.csv", "t,x,y,name\n1,5,6,nose\n2,5,6,NOSE\n")])
    assert read.parts == ("nose",)
    assert "NOSE as nose" in read.remarks[0]


@pytest.mark.usefixtures("clip")
def test_a_row_without_x_and_y_is_of_a_hidden_point():
    assert learnt(text("clip.csv", "t,x,y,name\n1,5,6,nose\n1,,,tail\n2,5,6,tail\n"))[0] == [1, 2]


def test_individuals_alone_give_no_names():
    assert read_queries(text("clip.csv", "t,x,y,individual\n1,5,6,ann\n1,7,8,bob\n")).names is None


def test_of_a_video_that_was_opened_twice_the_later_labels_count(clip):
    videos = [StoredVideo.of([pixels(clip, 0)], "walk") for _ in range(2)]
    labels = [Label("nose", 0, x, 6, video=video) for x, video in zip((5, 9), videos, strict=True)]
    [frame] = read_labelled_frames([labels]).frames
    assert (frame.name, frame.points.tolist()) == ("walk, frame 0", [[[9, 6]]])


def test_tracked_points_stay_predictions_when_a_spreadsheet_has_rounded_them():
    yx = 40 * np.random.default_rng(0).random((3000, 2))
    points = zip(yx.tolist(), to_likelihood(np.full(len(yx), 0.9), yx), strict=True)
    rows = [f"{t},{y},{x},nose,{likelihood:.9f}\n" for t, ((y, x), likelihood) in enumerate(points)]
    labels = read_labels(text("clip.csv", "axis-0,axis-1,axis-2,label,likelihood\n" + "".join(rows)))
    assert [label.provenance for label in labels.records] == [Provenance.PREDICTED]


@pytest.mark.usefixtures("clip")
def test_beside_named_points_those_of_a_results_grid_are_no_parts():
    confidence, queries = torch.ones(6, 2), torch.tensor([[0.0, 5, 5], [0, 9, 9]])
    result = TrackResult(tracks=torch.ones(6, 2, 2), visible=confidence > 0, confidence=confidence)
    replace(result, queries=queries, names=("nose", "")).save("clip.npz")
    assert read_labelled_frames([Path("clip.npz")]).parts == ("nose",)


@pytest.mark.parametrize("video", ["day.2", "day.2\\*.png"])
def test_labels_of_a_folder_of_images_count_beside_those_of_a_video(tmp_path, video):
    deeplabcut(tmp_path, "a", [1])
    deeplabcut(tmp_path, "day.2", [2]).unlink()
    edit("config.yaml", "day.2.avi", video)
    assert len(read_labelled_frames([tmp_path]).frames) == 2


def test_images_of_one_name_in_folders_of_one_name_are_two(tmp_path):
    rows = "scorer,m,m\nbodyparts,nose,nose\ncoords,x,y\n"
    for day in (1, 2):
        image = Path(f"labeled-data/day{day}/cam/img1.png")
        image.parent.mkdir(parents=True)
        Image.new("RGB", (WIDTH, HEIGHT), day).save(image)
        rows += f"{image},5,6\n"
    text("CollectedData.csv", rows)
    assert len(read_labelled_frames([tmp_path]).frames) == 2


def test_learn_takes_sources_that_can_be_listed_only_once(tmp_path):
    text("lost.csv", "t,x,y,name\n1,5,6,nose\n")
    with pytest.raises(ValueError, match=r"lost\.csv: has no labelled frame"):
        retracker.learn(tmp_path.glob("*.csv"))


@pytest.mark.parametrize(("name", "what"), [("p{}", "parts"), ("fish{}_eye", "animals"), ("eye", "animals")])
def test_too_many_points_are_refused_before_an_image_is_looked_for(name, what):
    table = text("lost.csv", "t,x,y,name\n" + "".join(f"1,5,6,{name.format(n)}\n" for n in range(20_000)))
    with pytest.raises(ValueError, match=f"20,000 {what}, but a detector learns at most 500"):
        learnt(table)


def test_images_that_do_not_fit_into_memory_are_read_again(tmp_path, monkeypatch):
    video = deeplabcut(tmp_path, "a")
    monkeypatch.setattr(learning_labels, "KEPT_BYTES", 3 * HEIGHT * WIDTH)
    frames = read_labelled_frames([tmp_path]).frames
    assert sum(callable(frame.pixels) for frame in frames) == 1
    assert all((frame.image == pixels(video, frame.frame)).all() for frame in frames)


def test_a_written_project_has_what_deeplabcut_needs_and_its_names_stay_text(tmp_path):
    write_configuration(tmp_path, [StoredVideo.at("/a.mp4", (48, 64))], [""], ["08", "1e3"])
    config = Path("config.yaml").read_text(encoding="utf-8")
    assert {"iteration", "date"} <= yaml.safe_load(config).keys()
    assert "crop: '0, 64, 0, 48'" in config and "- '08'\n- '1e3'" in config
    write(Path("table.csv"), [Label("=1+1", 0, 1, 2, image="a/img0.png")])
    assert ",'=1+1" in Path("table.csv").read_text(encoding="utf-8")


def add_format_of_manual(index, monkeypatch):
    manual = (Path(__file__).parents[2] / "docs" / "extending.md").read_text(encoding="utf-8")
    section = manual.partition("## Add a format of labels")[2]
    module = {}
    exec(re.findall(r"```python\n(.*?)```", section, re.DOTALL)[index], module)
    monkeypatch.setattr(formats, "FORMATS", (*formats.FORMATS, module["FORMAT"]))
    return module


def test_the_table_that_the_manual_adds_is_read(clip, monkeypatch):
    add_format_of_manual(1, monkeypatch)
    Path("clip.paws").write_text("frame;animal;paw;x;y\n2;ann;left;5;6\n", encoding="utf-16")
    assert read_labels("clip.paws", clip).queries.tolist() == [[2, 5, 6]]


def test_predictions_beside_labels_are_said_to_be_left_out(clip, monkeypatch):
    predicted = [Label("head", t, 5, 6, provenance=Provenance.PREDICTED) for t in (3, 4)]
    add_format_of_manual(0, monkeypatch)["write"](Path("clip.beetles"), [Label("head", 2, 5, 6), *predicted])
    assert "without 2 that no person placed" in read_labels("clip.beetles", clip).description


def test_the_format_that_the_manual_adds_is_read(clip, monkeypatch):
    module = add_format_of_manual(0, monkeypatch)
    module["write"](Path("clip.beetles"), [Label("head", 2, 5, 6, "ann"), Label("head", 2, 7, 8, "bob")])
    assert (
        read_labels("clip.beetles", clip).names
        == read_labelled_frames([Path("clip.beetles")]).names
        == ("ann_head", "bob_head")
    )


@pytest.mark.parametrize("note", ["Values,,,", "# Source: lab", "Report,,,\n,,,"])
def test_a_note_below_trackers_names_does_not_replace_them(note):
    table = text("a.csv", f",ball,,\n{note}\nt,frame,pixelx,pixely\n0.1,2,5,6\n")
    assert read_labels(table).names == ("ball",)


def test_a_row_that_starts_with_a_spreadsheets_error_is_no_comment():
    with pytest.raises(ValueError, match="line 2"):
        read_queries(text("a.csv", "t,x,y\n#DIV/0!,5,6\n1,5,6\n"))
    assert len(read_labels(text("b.csv", "t,frame,pixelx,pixely\n#N/A,2,5,6\n0.2,3,5,6\n")).queries) == 2


@pytest.mark.filterwarnings("error::RuntimeWarning")
def test_an_infinite_position_in_a_saved_layer_is_refused_without_a_warning():
    with pytest.raises(ValueError, match="inf"):
        read_labels(text("clip.csv", "axis-0,axis-1,axis-2,label,likelihood\n0,inf,6,nose,1.0\n"))


def test_labels_that_differ_only_in_their_animals_have_runs_of_their_own(clip):
    def digest(individual):
        points = ("digit1_tip", 5), ("digit2_tip", 9)
        labels = read_labelled_frames([[Label(part, 1, x, 6, individual) for part, x in points]], clip)
        return digest_of(DictConfig({}), labels, None)

    assert len({digest(None), digest(""), digest("hand")}) == 3


@pytest.mark.parametrize(
    ("name", "text"),
    [("cvat.xml", '<?xml version="1.0"?><annotations/>'), ("yolo.yaml", "kpt_shape: [4, 3]")],
)
def test_the_xml_or_yaml_of_another_program_is_refused_with_the_formats(tmp_path, name, text):
    (tmp_path / name).write_text(text)
    with pytest.raises(ValueError, match="These formats are read"):
        read_labelled_frames([tmp_path / name])
