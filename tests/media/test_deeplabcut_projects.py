"""Projects as DeepLabCut and Lightning Pose leave them, and what we write for DeepLabCut's training."""

import shutil

import pytest
import yaml
from label_projects import centre, deeplabcut

from retracker import StoredVideo, read_labels
from retracker.detection.labels.reading import read_labelled_frames
from retracker.media.extracted_frames import write_portable_configuration
from retracker.media.labels.deeplabcut_config import read_configuration, write_configuration
from retracker.media.labels.formats import read_label_file
from retracker.media.labels.records import NO_VIDEO
from retracker.study.project.sources import contents_of

ROWS = {"top": 12, "side": 36}  # in which each camera sees the animal
TEMPLATE_PARTS = ["bodypart1", "bodypart2", "bodypart3", "objectA"]
TEMPLATE_SKELETON = [["bodypart1", "bodypart2"], ["objectA", "bodypart3"]]


def file_of(path):
    return read_label_file(path, NO_VIDEO)


def configure(root, **settings):
    file = root / "config.yaml"
    file.write_text(yaml.safe_dump(yaml.safe_load(file.read_text()) | settings))


def table_of(root, name):
    return root / "labeled-data" / name / "CollectedData_me.csv"


def rename_images(table, old, new):
    table.write_text(table.read_text().replace(old, new))
    for image in table.parent.glob("*.png"):
        image.rename(image.with_name(image.name.replace(old, new)))


# Lightning Pose with several cameras.


def two_cameras(root, table="CollectedData_{}.csv", image="img", files=None):
    for view, row in ROWS.items():
        deeplabcut(root, f"day1_{view}", row=row)
        rename_images(table_of(root, f"day1_{view}"), "img", image)
        table_of(root, f"day1_{view}").rename(root / table.format(view))
    (root / "config.yaml").unlink()
    for name, text in ({"project.yaml": "view_names: [top, side]"} if files is None else files).items():
        (root / name).write_text(text)


@pytest.mark.parametrize(
    "layout",
    [
        {},
        {"image": "frame"},
        {"files": {}},
        {"table": "{}.csv", "files": {"config.yaml": "data: {view_names: [top, side]}"}},
    ],
    ids=["app", "frames as in its manual", "no configuration", "configuration of a training"],
)
def test_all_cameras_are_learnt_from_their_videos(tmp_path, layout):
    two_cameras(tmp_path, **layout)
    frames = read_labelled_frames([tmp_path]).frames
    assert {(one.video.stem, one.frame, *one.points[0, 0].tolist()) for one in frames} == {
        (f"day1_{view}", t, *centre(t, row)) for view, row in ROWS.items() for t in (1, 3)
    }


def test_several_cameras_need_no_remark(tmp_path):
    two_cameras(tmp_path)
    assert file_of(tmp_path).remark == ""


@pytest.mark.parametrize("view", ROWS)
def test_each_camera_is_tracked_from_its_own_labels(tmp_path, view):
    two_cameras(tmp_path)
    labels = read_labels(tmp_path, tmp_path / "videos" / f"day1_{view}.mp4")
    assert labels.queries.tolist() == [[t, *centre(t, ROWS[view])] for t in (1, 3)]


@pytest.mark.parametrize("files", [None, {}])
@pytest.mark.parametrize("copy", ["CollectedData_20260104_top.csv", "CollectedData_top_new.csv"])
def test_a_backup_or_a_test_set_of_a_camera_is_named_and_not_read(tmp_path, files, copy):
    two_cameras(tmp_path, files=files)
    (tmp_path / copy).write_text((tmp_path / "CollectedData_top.csv").read_text().replace(",11.5,", ",1,"))
    file = file_of(tmp_path)
    assert ({label.y for label in file.labels if label.has_position}, file.remark.count(copy)) == (
        {12, 36},
        1,
    )


def test_each_damaged_table_of_a_camera_is_named(tmp_path):
    two_cameras(tmp_path)
    for view in ROWS:
        (tmp_path / f"CollectedData_{view}.csv").write_text("damaged")
    assert len(file_of(tmp_path).unreadable) == 2


def test_a_table_without_labels_among_the_images_needs_no_remark(tmp_path):
    two_cameras(tmp_path)
    (tmp_path / "labeled-data/day1_top/selected_frames.csv").write_text("img001.png\nimg003.png\n")
    assert file_of(tmp_path).remark == ""


# The random crops of DeepLabCut 2.2.

WHOLE, CROPS = {"videos/a.mp4": {}}, {"videos/a_cropped.mp4": {}}


def with_crops(root, **settings):
    deeplabcut(root, "a")
    deeplabcut(root, "a_cropped", crop=(4, 44, 2, 32)).unlink()
    rename_images(table_of(root, "a_cropped"), ".png", "c0.png")
    configure(root, **settings)


@pytest.mark.parametrize(
    "settings",
    [
        {"video_sets": CROPS, "video_sets_original": WHOLE},
        {"video_sets": CROPS},
        {"video_sets": WHOLE, "croppedtraining": True},
        {"video_sets": WHOLE | CROPS},
        {"video_sets": None},
    ],
)
def test_whole_frames_are_read_instead_of_their_random_crops(tmp_path, settings):
    with_crops(tmp_path, **settings)
    file = file_of(tmp_path)
    assert ({label.video.name for label in file.labels}, file.unreadable) == ({"a"}, {})


def test_the_videos_of_a_cropped_project_are_its_originals(tmp_path):
    with_crops(tmp_path, video_sets=CROPS, video_sets_original=WHOLE)
    assert [video.path for video in read_configuration(tmp_path / "config.yaml").videos] == list(WHOLE)


def test_crops_are_read_if_their_whole_frames_are_gone(tmp_path):
    deeplabcut(tmp_path, "b")
    with_crops(tmp_path, video_sets=CROPS | {"videos/b.mp4": {}}, video_sets_original=WHOLE)
    shutil.rmtree(tmp_path / "labeled-data/a")
    assert {label.video.name for label in file_of(tmp_path).labels} == {"a_cropped", "b"}


def test_a_cropped_video_that_a_person_labelled_is_read(tmp_path):
    for name in ("a", "a_cropped"):
        deeplabcut(tmp_path, name)
    assert {label.video.name for label in file_of(tmp_path).labels} == {"a", "a_cropped"}


# The placeholders of DeepLabCut's template.


def labelled(root, cells, **settings):
    """A project in whose frames 1 and 3 each individual and part of ``cells`` is placed, or is empty."""
    video = deeplabcut(root, "a")
    rows = [["scorer", *["me"] * 2 * len(cells)]]
    for level, heading in enumerate(["individuals", "bodyparts"]):
        if any(cell[level] for cell in cells):
            rows.append([heading, *(cell[level] for cell in cells for _ in "xy")])
    rows.append(["coords", *["x", "y"] * len(cells)])
    for t in (1, 3):
        x, y = centre(t)
        pairs = [f"{x + n},{y + n}" if is_placed else "," for n, is_placed in enumerate(cells.values())]
        rows.append([f"labeled-data/a/img{t:03}.png", *pairs])
    table_of(root, "a").write_text("".join(",".join(row) + "\n" for row in rows))
    configure(root, **settings)
    return video


OWN = {("", "nose"): True, ("", "tail"): True}
ONE_ANIMAL = {
    "skeleton": (OWN, {"bodyparts": ["nose", "tail"]}),
    "parts": (OWN, {"bodyparts": TEMPLATE_PARTS}),
    "empty parts": ({("", part): False for part in TEMPLATE_PARTS} | OWN, {"bodyparts": TEMPLATE_PARTS}),
    "one part": (OWN | {("", "objectA"): False}, {"bodyparts": ["nose", "tail", "objectA"]}),
    "video": (OWN, {"video_sets": {"WILL BE AUTOMATICALLY UPDATED BY DEMO CODE": {"crop": "0, 64, 0, 48"}}}),
}


@pytest.fixture(params=ONE_ANIMAL)
def half_edited(request, tmp_path):
    """The video of a project that has kept the template's skeleton, and something else of it."""
    cells, settings = ONE_ANIMAL[request.param]
    return labelled(tmp_path, cells, skeleton=TEMPLATE_SKELETON, **settings)


@pytest.mark.usefixtures("half_edited")
def test_placeholders_are_neither_learnt_nor_remarked_on(tmp_path):
    labels = read_labelled_frames([tmp_path])
    assert (labels.parts, labels.edges, labels.remarks) == (("nose", "tail"), (), ())


def test_placeholders_are_not_missed_among_queries(tmp_path, half_edited):
    description = read_labels(tmp_path, half_edited).description
    assert not any(part in description for part in TEMPLATE_PARTS)


@pytest.mark.usefixtures("half_edited")
def test_placeholders_cost_the_app_no_label(tmp_path):
    contents = contents_of(tmp_path)
    assert (contents.scheme.parts[:2], contents.remarks) == (("nose", "tail"), [])


def test_the_names_of_the_template_may_be_labelled(tmp_path):
    cells = {("", part): part != "objectA" for part in TEMPLATE_PARTS}
    labelled(tmp_path, cells, bodyparts=TEMPLATE_PARTS, skeleton=TEMPLATE_SKELETON)
    labels = read_labelled_frames([tmp_path])
    assert (list(labels.parts), labels.edges) == (TEMPLATE_PARTS[:3], (("bodypart1", "bodypart2"),))


def test_landmarks_beside_the_parts_of_the_template_cost_no_label(tmp_path):
    cells = {("ann", "nose"): True, ("single", "corner"): True}
    settings = {"multianimalbodyparts": TEMPLATE_PARTS[:3], "uniquebodyparts": ["corner"]}
    labelled(tmp_path, cells, multianimalproject=True, **settings)
    assert {label.part for label in file_of(tmp_path).labels} == {"nose", "corner"}


def test_the_unused_individuals_of_the_template_are_not_missed(tmp_path):
    individuals = ["individual1", "individual2", "individual3"]
    cells = {(one, "nose"): one == "individual1" for one in individuals}
    video = labelled(tmp_path, cells, multianimalproject=True, individuals=individuals)
    labels = read_labels(tmp_path, video)
    assert (set(labels.names), "individual" in labels.description) == ({"individual1_nose"}, False)


# What we write.

TRAINING_READS = {"Task", "scorer", "date", "iteration", "project_path", "video_sets", "bodyparts", "engine"}
TRAINING_READS |= {"TrainingFraction", "default_net_type", "default_augmenter", "snapshotindex", "batch_size"}
OF_SEVERAL = {"individuals", "multianimalbodyparts", "uniquebodyparts", "identity", "default_track_method"}


@pytest.mark.parametrize(("animals", "keys"), [([""], set()), (["ann", "bob"], OF_SEVERAL)])
def test_a_written_project_has_what_deeplabcuts_training_reads(tmp_path, animals, keys):
    points = [(animal, "nose") for animal in animals]
    write_portable_configuration(tmp_path, [StoredVideo.at("videos/a.mp4", (48, 64))], points, ())
    assert TRAINING_READS | keys <= yaml.safe_load((tmp_path / "config.yaml").read_text()).keys()


def test_landmarks_alone_are_no_project_of_several_animals(tmp_path):
    write_configuration(tmp_path, [], ["single"], ["corner"])
    config = read_configuration(tmp_path / "config.yaml")
    assert (config.individuals, config.parts) == ((), ("corner",))
