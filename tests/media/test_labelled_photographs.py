"""A point in a folder of images reaches its own image, however the folder is ordered."""

import shutil

import pytest
from label_projects import HEIGHT, WIDTH, film
from PIL import Image

from retracker import read_labels
from retracker.detection.labels.reading import read_labelled_frames

NAPARI, OWN = "axis-0,axis-1,axis-2,name", "t,x,y,name"
TWO_SERIES = "KO_1", "KO_2", "ctrl_1", "ctrl_2"


def photographs(root, names, called="photos"):
    """Each is as bright as its place among the names."""
    (folder := root / called).mkdir()
    for n, name in enumerate(names):
        Image.new("L", (WIDTH, HEIGHT), n).save(folder / f"{name}.png")
    return folder


def table(path, *lines):
    path.write_text("\n".join(lines))
    return path


def brightness(labels):
    return [int(frame.image.max()) for frame in labels.frames]


@pytest.mark.filterwarnings("ignore:.*left out")
@pytest.mark.parametrize(
    "names", [TWO_SERIES, ("Fish2", "Fish4", "fish1", "fish3"), ("calibration", "m1", "m2", "m3")]
)
def test_naparis_points_lie_on_the_images_that_it_has_shown(tmp_path, names):
    points = table(tmp_path / "a.csv", NAPARI, *(f"{t},5,5,nose" for t in range(4)))
    assert brightness(read_labelled_frames([points], photographs(tmp_path, names))) == [0, 1, 2, 3]


def test_naparis_queries_get_the_frames_of_their_images(tmp_path):
    folder = photographs(tmp_path, ("Fish2", "Fish4", "fish1", "fish3"))
    assert read_labels(table(tmp_path / "a.csv", NAPARI, "1,5,5,nose"), folder).queries[0, 0] == 3


@pytest.mark.parametrize("lines", [(OWN, "2,5,5,nose"), (" ,Label,X,Y,name", "1,ctrl_1.png,5,5,nose")])
def test_images_that_are_no_series_are_learnt_as_stills(tmp_path, lines):
    labels = read_labelled_frames([table(tmp_path / "a.csv", *lines)], photographs(tmp_path, TWO_SERIES))
    assert (brightness(labels), labels.frames[0].video) == ([2], None)


def test_a_table_is_told_that_stills_have_another_order(tmp_path):
    folder = photographs(tmp_path, ("Fish2", "Fish4", "fish1", "fish3"))
    remarks = read_labelled_frames([table(tmp_path / "a.csv", OWN, "1,5,5,nose")], folder).remarks
    assert "Fish2.png, as in a video, and not Fish4.png" in " ".join(remarks)


@pytest.mark.parametrize("is_beside", [False, True])
def test_a_table_for_each_photograph_finds_it_by_name(tmp_path, is_beside):
    folder = photographs(tmp_path, ("m1", "m2", "m3"))
    home = folder if is_beside else tmp_path
    tables = [table(home / f"m{n}.csv", "axis-0,axis-1,name", "5,5,nose") for n in (3, 2)]
    assert brightness(read_labelled_frames(tables, None if is_beside else folder)) == [2, 1]


@pytest.mark.parametrize(("name", "frame"), [("img02", 1), ("img02", 2), ("img2", 2)])
def test_its_pixels_tell_whether_an_extracted_image_is_named_after_a_file_or_a_place(tmp_path, name, frame):
    folder = photographs(tmp_path, ("img01", "img02", "img03", "img04"))
    (extracted := tmp_path / "labeled-data/photos").mkdir(parents=True)
    shutil.copy(folder / f"img0{frame + 1}.png", extracted / f"{name}.png")
    header = "scorer,me,me", "bodyparts,nose,nose", "coords,x,y"
    labels = table(extracted / "CollectedData_me.csv", *header, f"labeled-data/photos/{name}.png,5,5")
    assert read_labels(labels, folder).queries[0, 0] == frame


@pytest.mark.parametrize(("t", "meant"), [(0, 2), (1, 1)])
def test_only_a_table_of_the_first_frame_is_of_the_photograph_of_its_name(tmp_path, t, meant):
    folder = photographs(tmp_path, ("m1", "m2", "m3"))
    assert brightness(read_labelled_frames([table(tmp_path / "m3.csv", OWN, f"{t},5,5,nose")], folder)) == [
        meant
    ]


def test_images_beside_a_video_do_not_get_its_labels(tmp_path):
    video = film(photographs(tmp_path, ("arena", "plot")) / "clip.mp4")
    [frame] = read_labelled_frames([table(tmp_path / "a.csv", OWN, "1,5,5,nose")], video.parent).frames
    assert frame.video == video


@pytest.mark.parametrize("lines", [(NAPARI, "1,5,5,nose"), (" ,Label,X,Y,name", "1,Fish4.png,5,5,nose")])
def test_rows_that_name_their_folder_reach_their_images_in_it(tmp_path, lines):
    photographs(tmp_path, ("Fish2", "Fish4", "fish1", "fish3"), "day2")
    pooled = table(tmp_path / "a.csv", f"{lines[0]},video", f"{lines[1]},day2")
    assert brightness(read_labelled_frames([pooled])) == [1]


@pytest.mark.filterwarnings("ignore:.*left out", "ignore:.*no frames numbered")
@pytest.mark.parametrize(
    ("header", "first", "names"),
    [
        ("Slice,X,Y,name", 1, ("ctrl_2", "ctrl_10", "KO_1", "KO_2")),
        ("Slice,X,Y,name", 1, ("calibration", "m1", "m2", "m3")),
        ("frame_idx,x,y,node", 0, ("m10", "m11", "m8", "m9")),
    ],
)
def test_fiji_and_sleap_count_the_images_in_their_own_orders(tmp_path, header, first, names):
    points = table(tmp_path / "a.csv", header, *(f"{first + t},5,5,nose" for t in range(4)))
    assert brightness(read_labelled_frames([points], photographs(tmp_path, names))) == [0, 1, 2, 3]


def test_the_table_of_one_tiff_corrects_that_of_its_folder(tmp_path):
    (folder := tmp_path / "photos").mkdir()
    for n in range(3):
        Image.new("L", (WIDTH, HEIGHT), n).save(folder / f"m{n}.tif")
    tables = table(tmp_path / "a.csv", OWN, "2,5,5,nose"), table(tmp_path / "m2.csv", OWN, "0,7,7,nose")
    assert [frame.points[0, 0, 0] for frame in read_labelled_frames(tables, folder).frames] == [7]


def test_sleaps_order_holds_for_a_table_that_is_named_after_the_first_image(tmp_path):
    points = table(tmp_path / "a.000_m10.analysis.csv", "frame_idx,x,y,node", "1,5,5,nose")
    assert read_labels(points, photographs(tmp_path, ("m8", "m9", "m10", "m11"))).queries[0, 0] == 3
