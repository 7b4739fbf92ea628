"""A label belongs to one image of one video, and lands there or is named."""

import shutil
from pathlib import Path

import av
import h5py
import numpy as np
import pytest
import tifffile
from label_projects import HEIGHT, WIDTH, centre, deeplabcut, film, page_project, sleap_project
from label_samples import DEEPLABCUT, TRACKMATE

from retracker.media.labels import reading
from retracker.media.labels.formats import read_label_file
from retracker.media.labels.reading import read_labels
from retracker.media.labels.records import LabelledVideo
from retracker.media.video import read_video
from retracker.media.video_writer import write_video
from retracker.study.project.clips import open_clip
from retracker.study.project.project_file import write_project
from retracker.study.project.session import Session

MISSING = [np.nan, np.nan]
SLEAP = "video_path,frame_idx,node,x,y\n"


@pytest.fixture(autouse=True)
def in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def write(tmp_path):
    def written(text, name="labels.csv"):
        (tmp_path / name).write_text(text, encoding="utf-8")
        return tmp_path / name

    return written


def rows(path, video):
    return read_labels(path, video).queries.tolist()


def noses(frames, row=12):
    return [[t, *centre(t, row)] for t in frames]


@pytest.mark.parametrize("project", [".", "config.yaml"])
def test_a_project_gives_each_video_its_own_labels_and_is_parsed_once(tmp_path, project, monkeypatch):
    first, second = deeplabcut(tmp_path, "day1"), deeplabcut(tmp_path, "day2", [2], row=36)
    assert rows(project, first) == noses([1, 3])
    monkeypatch.setattr(reading, "read_label_file", None)
    assert rows(project, second) == noses([2], 36)
    with pytest.raises(ValueError, match=r"2 videos \(day1, day2\), but none of day3"):
        read_labels(project, "day3.mp4")


def test_a_project_that_changes_is_read_again(tmp_path, write):
    video = deeplabcut(tmp_path, "a")
    assert len(rows(tmp_path, video)) == 2
    write(DEEPLABCUT + "labeled-data/a/img001.png,1,2,,\n", "labeled-data/a/CollectedData_me.csv")
    assert rows(tmp_path, video) == [[1, 1.5, 2.5]]


def test_a_corrected_configuration_is_read_again(tmp_path, write):
    video = deeplabcut(tmp_path, "a", crop=(8, 48, 4, 28))
    right = (tmp_path / "config.yaml").read_text(encoding="utf-8")
    write(right.replace("8, 48", "10, 50"), "config.yaml")
    assert rows(tmp_path, video) != noses([1, 3])
    write(right, "config.yaml")
    assert rows(tmp_path, video) == noses([1, 3])


def test_a_videos_name_may_look_like_a_pattern_of_images(tmp_path):
    deeplabcut(tmp_path, "water")
    assert rows(tmp_path, deeplabcut(tmp_path, "5%dmso", [2], row=36)) == noses([2], 36)


def test_a_projects_h5_is_read_as_its_csv_is(tmp_path):
    video = deeplabcut(tmp_path, "a", crop=(8, 48, 4, 28))
    with h5py.File("labeled-data/a/CollectedData_me.h5", "w") as file:
        file.attrs["PYTABLES_FORMAT_VERSION"] = "2.1"
    assert rows("labeled-data/a/CollectedData_me.h5", video) == noses([1, 3])


def test_a_damaged_table_fails_only_its_own_video(tmp_path, write):
    first, second = deeplabcut(tmp_path, "a"), deeplabcut(tmp_path, "b")
    write(DEEPLABCUT + "labeled-data/b/img001.png,1,two,,\n", "labeled-data/b/CollectedData_me.csv")
    assert rows(tmp_path, first) == noses([1, 3])
    with pytest.raises(ValueError, match="line 4: expected a number"):
        read_labels(tmp_path, second)


def test_of_two_scorers_the_projects_own_counts(tmp_path, write):
    video = deeplabcut(tmp_path, "a")
    write(DEEPLABCUT + "labeled-data/a/img001.png,1,2,,\n", "labeled-data/a/CollectedData_Ada.csv")
    assert rows(tmp_path, video) == noses([1, 3])
    assert "CollectedData_Ada.csv" in read_labels(tmp_path, video).description


@pytest.mark.parametrize("evidence", ["images", "original"])
def test_a_converted_copy_gets_the_labels_and_another_video_does_not(tmp_path, evidence):
    video = deeplabcut(tmp_path, "first", with_images=evidence == "images")
    write_video(tmp_path / "darker.mp4", read_video(video)[0] // 2, fps=8)
    other = film(tmp_path / "first_again.mp4", row=36)
    if evidence == "images":
        video.unlink()
    assert rows(tmp_path, "darker.mp4") == noses([1, 3])
    with pytest.raises(ValueError, match=r"holds the labels of .*first.*, not of"):
        read_labels(tmp_path, other)


@pytest.mark.parametrize(
    ("videos", "is_used"),
    [
        (["rat1/day1.mp4"], True),
        (["copies/day1_small.mp4", "copies/other.mp4"], True),
        (["copies/renamed.mp4"], True),
        (["copies/renamed.mp4", "copies/other.mp4"], False),
        (["rat1/day2.mp4", "rat1/day3.mp4"], False),
        (["rat2/day1.mp4", "rat1/day1.mp4"], False),
    ],
)
def test_without_an_image_to_compare_the_path_and_the_neighbours_decide(tmp_path, write, videos, is_used):
    for n, name in enumerate(videos):
        film(tmp_path / name, row=12 + 9 * n)
    labels = write(SLEAP + "D:\\rat1\\day1.avi,1,nose,1,2\n")
    if is_used:
        assert rows(labels, videos[0]) == [[1, 1.5, 2.5]]
    else:
        with pytest.raises(ValueError, match=r"holds the labels of .*rat1.day1\..*, not of"):
            read_labels(labels, videos[0])


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("day1DLC_resnet50_reachJan1shuffle1_5000.csv", DEEPLABCUT + "1,1,2,,\n"),
        ("labels.v001.000_day1.analysis.csv", "frame_idx,nose.x,nose.y\n1,1,2\n"),
        ("Results.csv", " ,Label,X,Y,Slice\n1,day1.avi:0002-0002-0001,1,2,2\n"),
    ],
)
def test_other_tables_name_their_video_too(tmp_path, write, name, text):
    assert rows(write(text, name), film(tmp_path / "day1.mp4")) == [[1, 1.5, 2.5]]
    with pytest.raises(ValueError, match="holds the labels of"):
        read_labels(name, film(tmp_path / "day2.mp4", row=36))


def test_namesakes_are_told_apart_by_their_folders_on_any_machine(write):
    labels = write(SLEAP + "D:\\a\\top\\video.mp4,1,nose,1,1\nD:\\b\\top\\video.mp4,2,nose,2,2\n")
    assert rows(labels, "moved/b/top/video.mp4") == [[2, 2.5, 2.5]]
    with pytest.raises(ValueError, match=r"which of them is .* is not known"):
        read_labels(labels, "moved/c/top/video.mp4")


def test_a_namesake_without_labels_does_not_get_those_of_the_other(tmp_path):
    labelled, other = film(tmp_path / "left/video.mp4"), film(tmp_path / "right/video.mp4", row=36)
    project = sleap_project(tmp_path / "labels.slp", [(labelled, 1, [(None, centre(1), MISSING)])])
    assert rows(project, labelled) == noses([1])
    with pytest.raises(ValueError, match="holds the labels of"):
        read_labels(project, other)


def test_sleaps_images_and_crops_lead_to_the_frames_of_their_video(tmp_path):
    sleap = pytest.importorskip("sleap_io", reason="pip install sleap-io")
    video = deeplabcut(tmp_path, "a")
    images = sleap.Video(sorted(map(str, tmp_path.glob("labeled-data/a/*.png"))))
    for stored, t, nose in (
        (images, 1, centre(3)),
        (sleap.Video(str(video)).crop((8, 4, 48, 28)), 3, [26, 8]),
    ):
        instance = sleap.Instance.from_numpy(np.array([nose]) - 0.5, sleap.Skeleton(["nose"]))
        sleap.save_slp(sleap.Labels([sleap.LabeledFrame(stored, t, [instance])]), f"{t}.slp", verbose=False)
        assert rows(f"{t}.slp", video) == noses([3])


def test_deeplabcuts_namesakes_share_a_folder_whose_images_tell_them_apart(tmp_path, write):
    first = deeplabcut(tmp_path, "video", [1])
    second = deeplabcut(tmp_path / "other", "video", [3], row=36)
    shutil.copy("other/labeled-data/video/img003.png", "labeled-data/video")
    images = "".join(
        f"labeled-data/video/img00{t}.png,{x - 0.5},{y - 0.5},,\n" for t, x, y in noses([1]) + noses([3], 36)
    )
    write(DEEPLABCUT + images, "labeled-data/video/CollectedData_me.csv")
    write("video_sets:\n  /a/video.mp4:\n  /b/video.mp4:\n", "config.yaml")
    assert (rows(tmp_path, first), rows(tmp_path, second)) == (noses([1]), noses([3], 36))


def test_labels_of_cropped_images_are_moved_or_refused(tmp_path):
    video = deeplabcut(tmp_path, "a", crop=(8, 48, 4, 28))
    assert rows(tmp_path, video) == noses([1, 3])
    assert rows(tmp_path, "labeled-data/a") == [[0, 10, 8], [1, 26, 8]]
    (tmp_path / "config.yaml").unlink()
    with pytest.raises(ValueError, match="its labelled images have 40 x 24"):
        read_labels(tmp_path, video)


def test_a_project_of_the_page_belongs_to_its_file_under_any_name(tmp_path):
    video = film(tmp_path / "a.mp4")
    project = page_project(video, [("nose", (1, 5, 6), (4, 7, 8)), ("", (2, 3, 4), (3, 5, 6))])
    other = film(tmp_path / "c.mp4", row=30)
    labels = read_labels(project, video.rename("b.mp4"))
    assert labels.queries.tolist() == [[1, 5, 6], [4, 7, 8], [2, 3, 4], [3, 5, 6]]
    assert labels.names == ("nose", "nose", "point1", "point1")
    with pytest.raises(ValueError, match=r"holds the labels of a\.mp4"):
        read_labels(project, other)


def test_fixed_points_of_the_page_are_left_out_and_named(tmp_path):
    video = film(tmp_path / "a.mp4")
    session = Session(open_clip(video, video.name), tmp_path)
    session.fix(0, [30, 5], None)
    session.rename(1, "pivot")
    session.add(1, [[5, 6]])
    labels = read_labels(write_project(session, {}, 0)[0], video)
    assert (labels.queries.tolist(), labels.names) == ([[1, 5, 6]], ("point1",))
    assert "without the fixed points (pivot)" in labels.description


@pytest.mark.parametrize(
    ("blemish", "said"),
    [
        ("img4.png,-2.5,9,,", "without 1 outside the video (nose in frame 4)"),
        ("img4.png,900,9,,", "without 1 outside the video (nose in frame 4)"),
        ("img6.png,9,9,,", "without 1 outside the video (nose in frame 6)"),
        ("img4 copy.png,9,9,,", "without those of img4 copy.png"),
        ("img4.png,9,,,", "without 1 lacking x or y (nose in frame 4)"),
        ("img4.png,,,,", "with none for tail"),
    ],
)
def test_one_blemish_is_left_out_and_named(tmp_path, write, blemish, said):
    path = write(f"{DEEPLABCUT}img1.png,1,1,,\nimg2.png,2,2,,\n{blemish}\n")
    labels = read_labels(path, film(tmp_path / "clip.mp4"))
    assert labels.queries.tolist() == [[1, 1.5, 1.5], [2, 2.5, 2.5]]
    assert said in labels.description


def test_a_points_only_label_is_moved_onto_the_edge_and_a_prediction_waits_until_it_is_inside(
    tmp_path, write
):
    video = film(tmp_path / "clip.mp4")
    assert rows(write(DEEPLABCUT + "img1.png,1,1,65,2\n"), video) == [[1, 1.5, 1.5], [1, WIDTH, 2.5]]
    predicted = "scorer,n,n,n\nbodyparts,a,a,a\ncoords,x,y,likelihood\n0,-1.5,1,0.9\n1,2,1,0.9\n"
    assert rows(write(predicted), video) == [[1, 2.5, 1.5]]


IN_NM = {f"PhysicalSize{axis}{key}": value for axis in "XY" for key, value in (("", 250), ("Unit", "nm"))}


@pytest.mark.parametrize(
    ("options", "about", "position"),
    [
        ({"ome": True}, IN_NM, "5,3.75"),
        ({"imagej": True}, {"xorigin": 30, "yorigin": 5}, "-10,10"),
        ({"imagej": True, "resolution": (2, 2)}, {"unit": "mm", "inverty": "true"}, "10,16"),
        ({"imagej": True}, {"yorigin": 20, "inverty": "true"}, "20,5"),
    ],
)
def test_fijis_results_follow_the_tiffs_unit_origin_and_axis(write, options, about, position):
    stack = np.zeros((5, HEIGHT, WIDTH), np.uint8)
    tifffile.imwrite("cells.tif", stack, metadata={"axes": "TYX", **about}, **options)
    assert rows(write(f" ,X,Y,Slice\n1,{position},3\n"), "cells.tif") == [[2, 20.5, 15.5]]


def test_trackmates_unit_is_converted_and_knows_no_origin(write):
    about = {"axes": "TYX", "unit": "mm", "xorigin": 9, "inverty": "true"}
    stack = np.zeros((5, HEIGHT, WIDTH), np.uint8)
    tifffile.imwrite("cells.tif", stack, imagej=True, resolution=(2000, 2000), metadata=about)
    labels = read_labels(write(TRACKMATE.format(unit="micron")), "cells.tif")
    assert labels.queries.tolist() == [[2, 40.5, 30.5], [3, 20.5, 15.5]]
    assert "without the spots that are in no track (1)" in labels.description


def tracker_project(image, kind, **settings):
    """A mark on the brightest pixel of the image that Tracker shows."""

    def properties(**values):
        return "".join(f'<property name="{name}">{value}</property>' for name, value in values.items())

    y, x = np.argwhere(image)[0] + 0.5
    mark = properties(**{"[0]": f"<object>{properties(x=x, y=y)}</object>"})
    mass = f'<object class="osp.PointMass">{properties(name="ball", framedata=mark)}</object>'
    chosen = f'<object class="osp.{kind}Filter">{properties(**settings)}</object>'
    panel = properties(height=image.shape[0], width=image.shape[1], filters=chosen, tracks=mass)
    return f'<?xml version="1.0"?><object class="osp.TrackerPanel">{panel}</object>'


@pytest.mark.parametrize(("rotation", "turns"), [("None", 0), ("CCW", 1), ("180", 2), ("CW", 3)])
@pytest.mark.parametrize("reverse", ["false", "true"])
def test_trackers_marks_are_turned_back_from_its_rotate_filter(write, rotation, turns, reverse):
    frame = np.zeros((HEIGHT, WIDTH))
    frame[5, 20] = 1
    shown = np.rot90(frame[:, ::-1] if reverse == "true" else frame, turns)
    labels = read_labels(write(tracker_project(shown, "Rotate", rotation=rotation, reverse=reverse)))
    assert (labels.queries.tolist(), labels.size) == ([[0, 20.5, 5.5]], (HEIGHT, WIDTH))


def phone_video(degrees):
    with av.open("phone.mp4", "w") as file:
        stream = file.add_stream("libx264", rate=8, width=WIDTH, height=HEIGHT)
        stream.set_display_rotation(degrees)
        file.mux([*stream.encode(av.VideoFrame(WIDTH, HEIGHT, "yuv420p")), *stream.encode()])


@pytest.mark.parametrize("guessed", [None, Path("other.mp4")])
def test_a_filter_is_compared_with_the_video_that_its_project_names(write, guessed):
    phone_video(0)
    Path("phone.mp4").rename("other.mp4")
    phone_video(180)
    upright = np.zeros((HEIGHT, WIDTH))
    upright[5, 20] = 1
    clip = '<property name="path">phone.mp4</property>'
    for name in ("video", "videoclip"):
        clip = f'<property name="{name}"><object>{clip}</object></property>'
    project = tracker_project(upright, "Rotate", rotation="180").replace('Panel">', f'Panel">{clip}')
    [label] = read_label_file(Path(write(project)), LabelledVideo(guessed)).labels
    assert (label.x, label.y) == (20.5, 5.5)


def test_a_video_that_is_shorter_than_tracker_has_counted_is_named(write):
    phone_video(0)
    count = '<property name="video_framecount">9</property>'
    clip = f'<property name="videoclip"><object>{count}</object></property>'
    project = tracker_project(np.ones((HEIGHT, WIDTH)), "Brightness").replace('Panel">', f'Panel">{clip}')
    assert "made for 9 frames" in read_labels(write(project), "phone.mp4").description


def test_a_filter_that_sets_a_phones_video_upright_is_not_undone(write):
    phone_video(-90)
    upright = np.zeros((WIDTH, HEIGHT))
    upright[5, 20] = 1
    assert rows(write(tracker_project(upright, "Rotate", rotation="CW")), "phone.mp4") == [[0, 20.5, 5.5]]
    with pytest.raises(ValueError, match="Rotate filter is not the rotation"):
        read_labels(write(tracker_project(upright, "Rotate", rotation="CCW")), "phone.mp4")


def test_a_filter_that_warps_is_refused_by_name_and_others_change_nothing(write):
    assert rows(write(tracker_project(np.ones((4, 4)), "Brightness")), None) == [[0, 0.5, 0.5]]
    with pytest.raises(ValueError, match="Tracker's Perspective filter"):
        read_labels(write(tracker_project(np.ones((4, 4)), "Perspective")))
