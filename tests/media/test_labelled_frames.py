"""A detector gets each labelled image with its points, sorted into animals and parts."""

import shutil

import numpy as np
import pytest
from label_projects import NUM_FRAMES, centre, deeplabcut, film, page_project, pixels, sleap_project

from retracker.detection.labels import sources as label_sources
from retracker.detection.labels.frames import with_images
from retracker.detection.labels.reading import read_labelled_frames
from retracker.media import video as video_module
from retracker.media.labels.reading import read_labels
from retracker.media.labels.records import Label
from retracker.progress import with_progress

MISSING = [np.nan, np.nan]


@pytest.fixture
def clip(tmp_path):
    return film(tmp_path / "clip.mp4")


@pytest.fixture
def write(tmp_path):
    def written(text, name="clip.csv"):
        (tmp_path / name).write_text(text, encoding="utf-8")
        return tmp_path / name

    return written


def assert_points(read, expected):
    np.testing.assert_array_equal([frame.points for frame in read.frames], expected)


@pytest.mark.parametrize(
    "entry", [".", "config.yaml", "labeled-data", "labeled-data/a.1", "labeled-data/a.1/CollectedData_me.csv"]
)
def test_any_part_of_a_deeplabcut_project_leads_to_its_frames_and_videos(tmp_path, entry):
    video = deeplabcut(tmp_path, "a.1")
    read = read_labelled_frames([tmp_path / entry])
    assert (read.parts, read.names) == (("nose",), ("nose",))
    assert_points(read, [[[centre(1)]], [[centre(3)]]])
    assert [(frame.video.resolve(), frame.frame) for frame in read.frames] == [(video, 1), (video, 3)]
    assert read.frames[1].name == "labeled-data/a.1/img003.png"
    assert (read.frames[1].image == pixels(video, 3)).all()
    assert read.remarks == ("Parts that are labelled in no frame are left out (tail).",)


def test_images_serve_without_their_video_and_a_video_without_its_images(tmp_path):
    lost = deeplabcut(tmp_path, "a", [1])
    image = pixels(lost, 1)
    lost.unlink()
    video = deeplabcut(tmp_path, "b", [2], with_images=False)
    deeplabcut(tmp_path, "c", [3], with_images=False).unlink()
    read = read_labelled_frames([tmp_path])
    assert [(frame.video, frame.frame) for frame in read.frames] == [(None, None), (video, 2)]
    assert (read.frames[0].image == image).all()
    assert "labeled-data/c/img003.png" in read.remarks[0]


def test_a_cropped_or_foreign_image_is_no_frame_of_the_video(tmp_path):
    deeplabcut(tmp_path, "a", [1], crop=(8, 40, 4, 28))
    film(deeplabcut(tmp_path, "b", [1]), row=36)
    read = read_labelled_frames([tmp_path])
    assert [(frame.video, frame.image.shape[:2]) for frame in read.frames] == [
        (None, (24, 32)),
        (None, (48, 64)),
    ]
    assert_points(read, [[[[10, 8]]], [[centre(1)]]])


def test_a_damaged_table_or_configuration_does_not_cost_the_project(tmp_path, write):
    deeplabcut(tmp_path, "a")
    deeplabcut(tmp_path, "b")
    write("lost", "labeled-data/b/CollectedData_me.csv")
    write("video_sets: [", "config.yaml")
    read = read_labelled_frames([tmp_path])
    assert len(read.frames) == 2
    assert "config.yaml, which is damaged" in read.remarks[1]
    assert "CollectedData_me.csv: expected DeepLabCut's rows" in read.remarks[0]


def test_individuals_are_animals_and_landmarks_are_a_body_of_their_own(clip, write):
    heads = "scorer,,,m,m,m,m,m,m\nindividuals,,,a_1,a_1,b,b,single,single\n"
    heads += "bodyparts,,,l_ear,l_ear,l_ear,l_ear,lever,lever\ncoords,,,x,y,x,y,x,y\n"
    table = write(heads + "labeled-data,clip,img2.png,1,2,3,4,5,6\nlabeled-data,clip,img3.png,,,7,8,,\n")
    read = read_labelled_frames([table])
    assert (read.parts, read.names) == (("l_ear",), read_labels(table, clip).names[:2])
    assert_points(read, [[[[1.5, 2.5]], [[3.5, 4.5]]], [[MISSING], [[7.5, 8.5]]]])
    assert read.landmarks.names == ("lever",)
    assert_points(read.landmarks, [[[[5.5, 6.5]]]])


@pytest.mark.usefixtures("clip")
@pytest.mark.parametrize(
    ("names", "parts"),
    [
        ("mouse1_nose mouse1_tail mouse2_nose mouse2_tail", "nose tail"),
        ("left_paw right_paw", None),
        ("finger1_tip finger2_tip wrist", None),
        ("paw1_left paw2_right", None),
        ("mouse1_nose rat2_nose", None),
        ("spine1 spine2", None),
    ],
)
def test_numbered_prefixes_that_share_their_parts_are_animals(write, names, parts):
    table = write("t,x,y,name\n" + "".join(f"2,{n},5,{name}\n" for n, name in enumerate(names.split())))
    read = read_labelled_frames([table])
    assert (read.names, read.parts) == (tuple(names.split()), tuple((parts or names).split()))
    assert read.frames[0].points[..., 0].flatten().tolist() == list(range(len(read.names)))


def test_a_scorer_is_found_however_the_accents_of_the_file_name_are_stored(tmp_path):
    deeplabcut(tmp_path, "a")
    [table] = tmp_path.glob("labeled-data/a/*.csv")
    table.rename(table.with_stem("CollectedData_Jo\u0308rg"))
    table.with_stem("CollectedData_Ann").write_bytes(b"")
    (tmp_path / "config.yaml").write_text("scorer: Jörg\n", encoding="utf-8")
    assert len(read_labelled_frames([tmp_path]).frames) == 2


def test_a_single_correction_keeps_the_other_labels_of_its_frame(tmp_path, write):
    labels = write("t,x,y,name\n3,1,2,nose\n3,3,4,tail\n")
    correction = write("t,x,y,name\n3,5,6,tail\n", "correction.csv")
    read = read_labelled_frames([labels, correction], film(tmp_path / "walk.mp4"))
    assert_points(read, [[[[1, 2], [5, 6]]]])


def test_a_later_source_adds_its_parts_to_a_frame(tmp_path, write):
    video = deeplabcut(tmp_path, "a")
    corrections = write("t,x,y,name\n3,5,6,ear\n4,7,8,nose\n", "corrections.csv")
    read = read_labelled_frames([tmp_path, corrections], video)
    assert ([frame.frame for frame in read.frames], read.parts) == ([1, 3, 4], ("nose", "ear"))
    assert_points(read, [[[centre(1), MISSING]], [[centre(3), [5, 6]]], [[[7, 8], MISSING]]])


@pytest.mark.usefixtures("clip")
def test_labels_beyond_the_edge_or_the_end_are_left_out_and_named(write):
    read = read_labelled_frames([write("t,x,y,name\n1,5,6,nose\n1,-2,6,tail\n2,5,6,tail\n9,5,6,nose\n")])
    assert_points(read, [[[[5, 6], MISSING]], [[MISSING, [5, 6]]]])
    assert "clip.mp4, frame 9" in read.remarks[0]
    assert "tail in clip.mp4, frame 1" in read.remarks[1]


@pytest.mark.parametrize(
    ("text", "name", "message"),
    [
        ("t,x,y\n1,5,6\n", "clip.csv", "points without a name"),
        ("t,x,y,name\n1,5,6,nose\n", "other.csv", "which video they are of .* --video"),
        ("t,x,y,name\n1.5,5,6,nose\n", "clip.csv", "line 2: expected a whole frame number"),
        ("frame,id,x,y,visible,name\n1,0,5,6,1,nose\n", "clip.csv", "holds tracks; the queries"),
        (
            "scorer,n,n,n\nbodyparts,a,a,a\ncoords,x,y,likelihood\n0,1,1,0.9\n",
            "clip.csv",
            "predictions are left",
        ),
    ],
)
@pytest.mark.usefixtures("clip")
def test_a_source_without_usable_labels_is_refused_with_its_cause(write, text, name, message):
    with pytest.raises(ValueError, match=message):
        read_labelled_frames([write(text, name)])


@pytest.mark.parametrize("holds_video", [True, False])
def test_a_project_of_the_page_gives_its_clicks_and_corrections(clip, holds_video):
    points = [("rat1 nose", (1, 5, 6), (4, 7, 8)), ("rat2 nose", (1, 30, 40))]
    project, image = page_project(clip, points, limit=2**30 * holds_video), pixels(clip, 4)
    if holds_video:
        clip.unlink()
    read = read_labelled_frames([project])
    assert (read.parts, read.names) == (("nose",), tuple(dict.fromkeys(read_labels(project).names)))
    assert_points(read, [[[[5, 6]], [[30, 40]]], [[[7, 8]], [MISSING]]])
    assert (pixels(read.frames[1].video, read.frames[1].frame) == image).all()


def test_of_a_tracks_folder_all_sparse_frames_and_some_dense_ones_are_used(tmp_path, clip, monkeypatch):
    monkeypatch.setattr(label_sources, "MAX_DENSE_FRAMES", 4)
    monkeypatch.setattr(label_sources, "MIN_DENSE_FRAMES", 1)
    tracks, visible = np.array([[centre(t)] for t in range(NUM_FRAMES)]), np.ones((NUM_FRAMES, 1), bool)
    np.savez(tmp_path / "clip.npz", tracks=tracks, visible=visible, labelled=tracks[..., 0] % 16 == 2)
    film(tmp_path / "dense.mp4", row=20)
    np.savez(tmp_path / "dense.npz", tracks=tracks, visible=visible)
    read = read_labelled_frames([tmp_path])
    where = [(frame.video.stem, frame.frame) for frame in read.frames]
    assert where == [(clip.stem, 1), (clip.stem, 3), (clip.stem, 5), ("dense", 0), ("dense", 5)]
    assert "2 frames at even distances" in read.remarks[0]


@pytest.mark.parametrize(
    ("tracks", "animals"),
    [(("f", "m", "m"), ("f", "m")), ((None,) * 3, ("animal1", "animal2")), ("abc", ("animal1", "animal2"))],
)
def test_sleaps_instances_are_animals_with_or_without_tracks(tmp_path, clip, tracks, animals):
    both = [(tracks[0], MISSING, [1, 2]), (tracks[1], [3, 4], [5, 6])]
    frames = [(clip, 1, both), (clip, 2, [(tracks[2], [7, 8], MISSING)])]
    read = read_labelled_frames([sleap_project(tmp_path / "labels.slp", frames)])
    assert read.names == tuple(f"{animal}_{part}" for animal in animals for part in ("nose", "tail"))
    np.testing.assert_array_equal(read.frames[0].points, [[MISSING, [1, 2]], [[3, 4], [5, 6]]])
    assert read.frames[1].points[int(tracks[2] == "m"), 0].tolist() == [7, 8]


def test_a_package_of_sleap_holds_its_frames(tmp_path, clip):
    frames = [(clip, 4, [(None, centre(4), MISSING)])]
    package, image = sleap_project(tmp_path / "labels.pkg.slp", frames, embed="user"), pixels(clip, 4)
    assert [(frame.video, frame.frame) for frame in read_labelled_frames([package]).frames] == [(clip, 4)]
    clip.unlink()
    [frame] = read_labelled_frames([package]).frames
    assert frame.video is None
    assert np.abs(frame.image - image.astype(int)).mean() < 3  # another decoder wrote it


def test_namesakes_of_a_moved_sleap_project_keep_their_own_frames(tmp_path):
    frames = [
        (film(tmp_path / f"old/day{row}/video.mp4", row), 1, [(None, centre(1, row), MISSING)])
        for row in (12, 36)
    ]
    sleap_project(tmp_path / "old/labels.slp", frames)
    shutil.move(tmp_path / "old", tmp_path / "new")
    read = read_labelled_frames([tmp_path / "new/labels.slp"])
    assert [frame.video.parent.name for frame in read.frames] == ["day12", "day36"]


def test_sleaps_tracks_do_not_become_animals_beside_another_source(tmp_path, clip):
    frames = [(clip, t, [(f"track_{t}", [1, 2], [3, 4])]) for t in range(3)]
    project = sleap_project(tmp_path / "labels.slp", frames)
    assert read_labelled_frames([project, [Label("nose", 4, 5, 6)]], clip).names == ("nose", "tail")


def test_a_copy_of_a_video_is_the_same_recording(tmp_path, clip, write):
    shutil.copy(clip, tmp_path / "copy.mp4")
    film(tmp_path / "other.mp4", row=36)
    names = "clip.csv", "copy.csv", "other.csv"
    tables = [write(f"t,x,y,name\n{t},5,6,nose\n", name) for t, name in enumerate(names)]
    original, copy, other = (frame.recording for frame in read_labelled_frames(tables).frames)
    assert original == copy != other


SHUFFLED = np.random.default_rng(0).permutation(NUM_FRAMES).tolist()
IN_EVERY_FRAME = [Label("nose", t, 5.0, 6.0) for t in SHUFFLED]


@pytest.fixture
def openings(monkeypatch):
    """Grows whenever a video is opened."""
    paths, usual = [], video_module.open_stream
    monkeypatch.setattr(video_module, "open_stream", lambda path: paths.append(path) or usual(path))
    return paths


def test_a_video_that_is_labelled_in_every_frame_is_decoded_once(clip, openings):
    read_labelled_frames([IN_EVERY_FRAME], clip)
    assert len(openings) == 2  # the first time for its header


def test_images_that_were_not_kept_are_read_again_in_one_pass(clip, openings, monkeypatch):
    monkeypatch.setattr("retracker.detection.labels.reading.KEPT_BYTES", 0)
    frames = read_labelled_frames([IN_EVERY_FRAME], clip).frames
    openings.clear()
    assert len([frame.image for _, frame in with_images(frames)]) == NUM_FRAMES and len(openings) == 2


@pytest.mark.parametrize("room", [0, 2**28])
def test_frames_keep_the_order_of_their_labels(clip, monkeypatch, room):
    monkeypatch.setattr("retracker.detection.labels.reading.KEPT_BYTES", room)
    for index, frame in with_images(read_labelled_frames([IN_EVERY_FRAME], clip).frames):
        np.testing.assert_array_equal(frame.image, pixels(clip, SHUFFLED[index]))


def test_reading_reports_its_progress(clip, capsys, monkeypatch):
    monkeypatch.setattr("retracker.progress.LINE_EVERY", 0.0)
    read_labelled_frames([IN_EVERY_FRAME], clip, progress=with_progress)
    assert f"reading labelled frames: 2 frames of {NUM_FRAMES}" in capsys.readouterr().err
