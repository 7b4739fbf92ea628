"""What is no label is refused: a spreadsheet's summary rows, and files of unknown formats."""

import zipfile

import h5py
import numpy as np
import pytest
from label_samples import TABLES

from retracker.detection.labels.reading import read_labelled_frames
from retracker.media.labels.reading import read_labels, read_queries

PARTS = ("nose", "ear", "tail", "paw")
READERS = [read_labels, read_queries, lambda path: read_labelled_frames([path])]


def clicks(num_frames, seed=0):
    """The name, t, x and y of each part in some frames."""
    rng = np.random.default_rng(seed)
    return [(part, 2 * t, *rng.uniform(0, 200, 2).round(1)) for t in range(num_frames) for part in PARTS]


def summary(name, statistic, rows):
    return name, *statistic(np.array([row[1:] for row in rows]), axis=0).round(2)


@pytest.fixture
def read(tmp_path):
    def read_rows(rows, header="name,t,x,y"):
        lines = [header, *(",".join(map(str, row)) for row in rows)]
        (tmp_path / "clicks.csv").write_text("\n".join(lines), encoding="utf-8")
        return read_queries(tmp_path / "clicks.csv")

    return read_rows


@pytest.mark.parametrize("statistic", [np.mean, np.median, np.min, np.max])
def test_a_point_that_is_computed_from_the_others_is_a_query(read, statistic):
    assert len(read([*clicks(1), summary("centre", statistic, clicks(1))]).queries) == 5


def test_a_point_may_be_called_mean_in_a_later_column(read):
    assert read([(0, 1, 2, "nose"), (0, 3, 4, "mean")], "t,x,y,name").names == ("nose", "mean")


def test_an_average_below_each_frame_is_refused(read):
    groups = [clicks(2)[:4], clicks(2)[4:]]
    with pytest.raises(ValueError, match="line 6: the row 'Average' seems"):
        read([row for group in groups for row in (*group, summary("Average", np.mean, group))])


def test_a_total_that_is_out_of_date_is_known_by_its_name(read):
    with pytest.raises(ValueError, match="line 14: the row 'Total:' seems"):
        read([*clicks(3), summary("Total:", np.sum, clicks(2))])


def test_fijis_summary_is_refused(read):
    with pytest.raises(ValueError, match="line 4: the row 'Mean'"):
        read([(1, "", 0, 10, 20), (2, "", 0, 30, 20), (3, "Mean", 0, 20, 20)], " ,Label,Area,X,Y")


@pytest.mark.parametrize(
    ("num_frames", "title"), [(1, ""), (1, "Mean"), (3, ""), (3, "keskiarvo"), (2, "Average:")]
)
@pytest.mark.parametrize("has_deviation", [False, True])
def test_a_row_of_averages_is_refused_whatever_its_title(read, num_frames, title, has_deviation):
    rows = [*clicks(num_frames), summary(title, np.mean, clicks(num_frames))]
    rows += [("SD", 0, 7.5, 9.5)] * has_deviation
    with pytest.raises(ValueError, match=f"line {4 * num_frames + 2}: this row is the average"):
        read([(*numbers, name) for name, *numbers in rows], "t,x,y,name")


@pytest.mark.parametrize(
    "text",
    [
        "t,x,y\n0,1,2\n1,3,4\n5,5,10\n2,3,5.33",
        " ,X,Y,Slice\n1,1,2,1\n2,3,4,1\n3,5,9,1\n,3,5,1",
        " ,Track n,Slice n,X,Y\n1,1,1,1,2\n2,1,2,3,4\n3,1,6,5,9\n,1,3,3,5",
        "index,axis-0,axis-1\n0,1,2\n1,3,4\n2,5,9\n,3,5",
        "track,frame_idx,n.x,n.y,t.x,t.y\na,0,1,2,,\na,1,3,4,1,1\na,2,5,9,3,3\n,1,3,5,2,2",
        "mass A\nt,frame,pixelx,pixely\n0,0,1,2\n0.1,1,3,4\n0.5,5,5,9\n0.2,2,3,5",
    ],
    ids=["plain", "Fiji", "Manual Tracking", "napari", "SLEAP", "Tracker"],
)
def test_an_untitled_average_is_refused_in_every_kind_of_table(tmp_path, text):
    (table := tmp_path / "a.csv").write_text(text)
    with pytest.raises(ValueError, match="this row is the average"):
        read_queries(table)
    table.write_text(text.rpartition("\n")[0])
    assert len(read_queries(table).queries) >= 3


@pytest.mark.parametrize(
    "rows",
    [
        [(0, 0, 0, "a"), (2, 2, 2, "a"), (10, 10, 10, "a"), (4, 4, 4, "a")],
        [(0, 5, 5, ""), (2, 5, 5, ""), (10, 5, 5, ""), (4, 5, 5, "")],
        [(0, 0, 0, ""), (0, 8, 0, ""), (0, 0, 8, ""), (0, 8, 8, ""), (0, 4, 4, "")],
    ],
    ids=["a keyframe in between", "a point at rest", "corners and their centre"],
)
def test_a_point_may_lie_at_the_mean_of_the_others(read, rows):
    assert len(read(rows, "t,x,y,name").queries) == len(rows)


def test_the_centre_of_an_arena_is_a_point(read):
    corners = [(f"corner{x}{y}", 0, x, y) for x in (0, 90) for y in (0, 50)]
    assert len(read([*corners, ("centre", 0, 45, 25)]).queries) == 5


def unknown(folder, kind):
    path = folder / f"labels.{kind}"
    if kind == "folder":
        path.mkdir()
    elif kind == "xlsx":
        with zipfile.ZipFile(path, "w") as archive:
            archive.writestr("xl/workbook.xml", "")
    elif kind == "h5":
        h5py.File(path, "w").close()
    else:
        path.write_bytes({"json": b'{"shapes": []}', "xml": b"<annotations/>", "mat": b"MATLAB\0\1"}[kind])
    return path


@pytest.mark.parametrize("reader", READERS)
@pytest.mark.parametrize("kind", ["folder", "xlsx", "h5", "json", "xml", "mat"])
def test_an_unknown_file_is_refused_with_the_formats_that_are_read(tmp_path, reader, kind):
    with pytest.raises(ValueError, match=f"labels.{kind}.*These formats are read: COCO.*DeepLabCut.*SLEAP"):
        reader(unknown(tmp_path, kind))


def test_a_table_is_told_which_columns_it_lacks(read):
    with pytest.raises(ValueError, match="line 2: .* it lacks t, y"):
        read([("nose", 0, 1, 2)], "My clicks\nname,time,x,height")


@pytest.mark.parametrize("program", ["SLEAP", "Tracker"])
def test_a_total_below_a_programs_table_is_refused(tmp_path, program):
    (table := tmp_path / "a.csv").write_text(TABLES[program][0] + "Total,9,160,120,2,40,30\n")
    with pytest.raises(ValueError, match="'Total' seems to sum up others"):
        read_labels(table)


def test_trackers_columns_are_refused_if_they_were_moved_from_below_their_names(tmp_path):
    header = "#multi:\n,nose,,,tail,,\npixely,pixelx,frame,pixely,pixelx,frame,t\n"
    (table := tmp_path / "a.csv").write_text(header + "30,40,2,60,80,2,0.1\n")
    with pytest.raises(ValueError, match="expected t first"):
        read_labels(table)
