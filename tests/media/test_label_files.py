"""Labels of other programs land on the same pixel of the same frame, or are refused in one sentence."""

import zipfile

import h5py
import numpy as np
import pytest
import tifffile
from label_samples import DEEPLABCUT, NAMES, QUERIES, TABLES, TRACKMATE, tracker_project
from PIL import Image

from retracker.media.labels.reading import find_labels, read_labels
from retracker.media.sources import Window


@pytest.fixture
def write(tmp_path):
    def written(content, name="labels.csv"):
        (tmp_path / name).write_bytes(content if isinstance(content, bytes) else content.encode())
        return tmp_path / name

    return written


@pytest.fixture
def microscope(tmp_path):
    """A hyperstack of two channels whose pixels are 0.25 µm wide."""
    about = {"axes": "TCYX", "unit": "micron"}
    frames = np.zeros((5, 2, 8, 8), np.uint8)
    tifffile.imwrite(tmp_path / "cells.tif", frames, imagej=True, resolution=(4, 4), metadata=about)
    return tmp_path / "cells.tif"


@pytest.mark.parametrize("kind", TABLES)
@pytest.mark.parametrize("saved", ["as written", "by a German spreadsheet", "with tabs"])
def test_each_program_has_its_origin_and_first_frame(write, kind, saved):
    text, names = TABLES[kind]
    if saved == "by a German spreadsheet":
        cells = [line.split(",") for line in text.splitlines()]
        rows = [[cell.replace(".", ",") if cell[:1].isdigit() else cell for cell in row] for row in cells]
        text = "\r\n".join(map(";".join, rows)).encode("cp1252")
    elif saved == "with tabs":
        text = text.replace(",", "\t").encode("utf-16")
    labels = read_labels(write(text), "clip.mp4")
    assert labels.queries.tolist() == QUERIES
    assert labels.names == names
    assert kind.split()[0] in labels.description


@pytest.mark.parametrize(
    "text", [",frame,x,y,area,mean\n0,2,1,1,5,5", ",Frame,X,Y\n0,2,1,1", "Ball\nt,x,y\n0,1,2"]
)
def test_a_plain_table_is_not_taken_for_another_programs(write, text):
    assert find_labels(write(text)) is None


def test_a_prediction_starts_its_point_where_it_is_first_confident(write):
    heads = (
        "scorer,n,n,n,n,n,n\nbodyparts,nose,nose,nose,tail,tail,tail\ncoords,x,y,likelihood,x,y,likelihood\n"
    )
    labels = read_labels(write(heads + "2,5,5,0.9,6,6,0.9\n0,1,1,0.1,2,2,0.1\n1,3,3,0.6,4,4,0.5\n"))
    assert (labels.queries.tolist(), labels.names) == ([[1, 3.5, 3.5], [2, 6.5, 6.5]], ("nose", "tail"))


def test_deeplabcuts_columns_may_spell_a_name_in_two_forms_and_have_notes_beside_them(write):
    path = write("scorer,me,me,\nbodyparts,\u00e4,a\u0308,\ncoords,x,y,note\n2,1,1,checked\n")
    assert read_labels(path).names == ("\u00e4",)


def test_fijis_points_without_a_frame_are_said_to_be_in_the_first(write):
    labels = read_labels(write(" ,X,Y\n1,5,6\n"))
    assert labels.queries.tolist() == [[0, 5.5, 6.5]]
    assert "in the first frame" in labels.description


def test_only_the_frames_that_are_tracked_count(write):
    path = write(TABLES["DeepLabCut"][0])
    labels = find_labels(path, window=Window(start=1, stride=3))
    assert labels.queries.tolist() == QUERIES[2:]
    assert "without 2 in frames that are not tracked" in labels.description
    with pytest.raises(ValueError, match="the first is in frame 2"):
        find_labels(path, window=Window(end=2))
    assert find_labels(write(TRACKMATE.format(unit="pixel")), window=Window(start=4)).queries[
        :, 0
    ].tolist() == [4]


def test_in_deeplabcuts_folder_an_image_is_the_frame_at_its_place(write, tmp_path):
    folder = tmp_path / "clip"
    folder.mkdir()
    for name in ("img001.png", "img002.png", "img004.png"):
        Image.new("RGB", (8, 8)).save(folder / name)
    path = write(TABLES["DeepLabCut"][0])
    assert read_labels(path, folder).queries[:, 0].tolist() == [1, 1, 2]
    (folder / "img004.png").unlink()
    with pytest.raises(ValueError, match=r"'img004.png' is not in"):
        read_labels(path, folder)


def test_of_several_videos_the_one_that_is_tracked_counts_in_any_unicode_form(write):
    path = write(DEEPLABCUT + "labeled-data/a/img1.png,1,1,,\nlabeled-data/Ma\u0308use/img2.png,2,2,,\n")
    assert read_labels(path, "videos/M\u00e4use.avi").queries.tolist() == [[2, 2.5, 2.5]]
    with pytest.raises(ValueError, match=r"labels of 2 videos \(a, Mäuse\), but none of b"):
        read_labels(path, "b.avi")


def test_deeplabcuts_h5_stands_for_the_table_beside_it(write, tmp_path):
    with h5py.File(tmp_path / "labels.h5", "w") as file:
        file.attrs["PYTABLES_FORMAT_VERSION"] = "2.1"
    with pytest.raises(ValueError, match=r"expected DeepLabCut's \.csv"):
        read_labels(tmp_path / "labels.h5")
    write(TABLES["DeepLabCut"][0])
    assert read_labels(tmp_path / "labels.h5").queries.tolist() == QUERIES


def test_fijis_units_become_pixels_by_the_size_that_the_tiff_stores(write, microscope):
    labels = read_labels(write(" ,X,Y,Frame\n1,20,15,3\n"), microscope)
    assert labels.queries.tolist() == [[2, 80.5, 60.5]]
    assert "micron" in labels.description


def test_trackmates_tracks_start_at_their_first_spots(write, microscope):
    in_pixels = read_labels(write(TRACKMATE.format(unit="pixel")), microscope)
    assert in_pixels.queries.tolist() == [[2, 20.5, 15.5], [3, 10.5, 8]]
    assert in_pixels.names == ("track0", "track1")
    path = write(TRACKMATE.format(unit="micron"))
    assert read_labels(path, microscope).queries.tolist() == [[2, 80.5, 60.5], [3, 40.5, 30.5]]
    with pytest.raises(ValueError, match="in micron, not in pixels"):
        read_labels(path, "cells.avi")


def test_fijis_selections_are_read_with_their_frames(tmp_path, microscope):
    roifile = pytest.importorskip("roifile")

    def points(xy, **about):
        roi = roifile.ImagejRoi.frompoints(np.array(xy, np.float32))
        roi.roitype = roifile.ROI_TYPE.POINT
        for name, value in about.items():
            setattr(roi, name, value)
        return roi

    oval = roifile.ImagejRoi(roitype=roifile.ROI_TYPE.OVAL, left=35, right=46, top=25, bottom=36)
    oval.name = "0003-0030-0040"
    selections = [
        points([[80.25, 60]], name="nose", position=3),
        oval,
        points([[82, 61]], name="ear", t_position=5),
    ]
    roifile.roiwrite(tmp_path / "RoiSet.zip", selections)
    labels = read_labels(tmp_path / "RoiSet.zip")
    assert (labels.queries.tolist(), labels.names) == (QUERIES, ("nose", "", "ear"))
    planes = {"counters": np.zeros(2, np.uint8), "counter_positions": np.array([6, 9], np.uint32)}
    points([[1, 1], [2, 2]], **planes).tofile(tmp_path / "several.roi")
    assert read_labels(tmp_path / "several.roi", microscope).queries[:, 0].tolist() == [2, 4]


def test_of_trackers_marks_those_of_a_person_are_used(write, tmp_path):
    project = tracker_project('<property name="array">{2,4}</property>')
    with zipfile.ZipFile(tmp_path / "throw.trz", "w") as archive:
        archive.writestr("throw.trk", project)
    for path in (write(project, "throw.trk"), tmp_path / "throw.trz"):
        labels = read_labels(path)
        assert labels.queries.tolist() == [QUERIES[0], QUERIES[2], QUERIES[1]]
        assert (labels.names, labels.size) == (("nose", "nose", "tail"), (120, 160))
    assert len(read_labels(write(tracker_project(""), "throw.trk")).queries) == 4


def test_of_a_sleap_project_the_labels_of_people_in_this_video_are_used(tmp_path):
    sleap = pytest.importorskip("sleap_io", reason="pip install sleap-io")
    skeleton = sleap.Skeleton(["nose", "tail"])
    clip, other = (sleap.Video(name, open_backend=False) for name in ("D:\\videos\\clip.mp4", "other.mp4"))
    clip.backend_metadata["shape"] = (6, 120, 160, 3)

    def frame(video, t, points, kind=sleap.Instance):
        return sleap.LabeledFrame(video, t, [kind.from_numpy(np.array(points, float), skeleton)])

    frames = [frame(clip, 2, [[80.25, 60], [40, 30]]), frame(clip, 4, [[82, 61], [np.nan, np.nan]])]
    frames += [frame(clip, 3, [[1, 1], [2, 2]], sleap.PredictedInstance), frame(other, 0, [[1, 1], [2, 2]])]
    sleap.save_slp(sleap.Labels(frames), str(tmp_path / "labels.slp"), verbose=False)
    labels = read_labels(tmp_path / "labels.slp", "clip.mp4")
    assert (labels.queries.tolist(), labels.names, labels.size) == (QUERIES, NAMES, (120, 160))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            DEEPLABCUT + "labeled-data/clip/left_12.png,1,1,2,2",
            "which frame the image 'left_12.png'",
        ),
        (DEEPLABCUT + "labeled-data/clip/img1.png,,,,", "file of DeepLabCut holds no labels"),
        (DEEPLABCUT + "0,1,one,2,2", "line 4: expected a number in column y, got 'one'"),
        (DEEPLABCUT + "0,1,5,1,2,2", "line 4: expected 5 cells as in the header, got 6"),
        ("index,axis-0,axis-1,axis-2,axis-3\n0,0,0,1,1", "time, y and x, got 4 axes"),
        ("index,shape-type,vertex-index,axis-0,axis-1\n0,line,0,1,1", "got a shapes layer"),
        (" ,X,Y,Slice\n1,5,5,0", "line 2: expected a whole number from 1 on in column Slice"),
        (" ;X;Y;Slice\n1;1.024;5,5;1", "line 2: expected a number in column X, got '1.024'"),
        ("mass A\nt,x,y\n0.0,0.12,0.3", "Tracker's t, x and y are seconds and lengths"),
        ('<?xml version="1.0"?><TrackMate/>', "export the table of spots"),
        (tracker_project("")[:-20], "is a damaged XML file"),
        (b"\x89HDF\r\n\x1a\n", "is a damaged HDF5 file"),
        (b"PK\x03\x04", "is a damaged archive"),
    ],
)
def test_what_cannot_be_placed_is_refused_with_its_cause(write, text, message):
    with pytest.raises(ValueError, match=message):
        read_labels(write(text), "clip.mp4")
