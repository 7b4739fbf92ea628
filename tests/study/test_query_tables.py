"""Queries are read however people have written them, or refused by their line."""

import pytest

from retracker.media.labels import reading
from retracker.study.batch import tables
from retracker.study.batch.tables import parse_scale, read_queries

QUERIES = [[0, 120.5, 64.25], [12, 300, 200.5]]


@pytest.mark.parametrize(
    "text",
    [
        "t,x,y\n0,120.5,64.25\n12,300,200.5\n",
        "0,120.5,64.25\r12,300,200.5\r",
        "frame,x,y,\n0,120.5,64.25,\n12,300,200.5,\n,,,\n",
        "Y , X,Frame\n64.25,120.5,0\n200.5,300,12",
        "frame,t,x,y\n0,0.0,120.5,64.25\n12,0.48,300,200.5",
        ',t,x,y,what\n0,0,120.5,64.25,Gru\u00df\n1,12,300,200.5,"wheel, left"',
        "t;x;y\r\n0;120,5;64,25\r\n12;300;200,5\r\n",
        "0;120,5;64,25\n12;300;200,5",
        "sep=;\nt;x;y\n0;120.5;64.25\n12;300;200.5",
        "t\tx\ty\n0\t120,5\t64,25\n12\t300\t200,5",
        "# clip.mp4\n# by hand\n0 120.5 64.25\n  12  300   200.5",
        "# t,x,y\n0.0e+00 1.205e+02 6.425e+01\n1.2e+01 3.0e+02 2.005e+02",
        "t x y\n0 120.5 64.25\n# the wheel\n12 300 200.5",
    ],
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16", "utf-8-sig", "cp1252"])
def test_queries_are_read_as_they_are_meant(tmp_path, text, encoding):
    (tmp_path / "q.csv").write_bytes(text.encode(encoding))
    assert read_queries(tmp_path / "q.csv").tolist() == QUERIES


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("time,x,y\n0,1,2", "line 1: expected three numbers t,x,y, got 'time,x,y'"),  # frames or seconds?
        ("t,x,y\n0,1,2\n0,120,5,64,25", "line 3: expected three numbers t,x,y, got '0,120,5,64,25'"),
        ("t,x,y\n0,1,2\n0,,2", "line 3: expected finite numbers t,x,y, got 0,nan,2"),
        ('t,x,y\n0,"1,234",2', "line 2: expected three numbers"),
        ("t,x,x,y\n0,1,2,3", "expected one column x, got 2"),
        (
            "ball\nt,x,y\n0,1,2\n0.04,1,2",
            "line 4: expected a whole frame number as t, got 0.04; if these are",
        ),
        ("0,1,2,3", "line 1: expected three numbers t,x,y"),
    ],
)
def test_what_can_be_meant_in_two_ways_is_refused(tmp_path, text, message):
    (tmp_path / "q.csv").write_text(text)
    with pytest.raises(ValueError, match=message):
        read_queries(tmp_path / "q.csv")


@pytest.mark.parametrize(
    ("text", "encoding", "names"),
    [
        ('name,t,x,y\nnose,0,1,2\n"tail, tip",1,3,4', "utf-8", ("nose", "tail, tip")),
        ("t;x;y;Name\n0;1,5;2;Größe\n1;3;4;'=1+1", "cp1252", ("Größe", "=1+1")),
        ("t\tx\ty\tname\n0\t1\t2\t鼻\n1\t3\t4\t", "utf-16", ("鼻", "")),
        ("name,t,x,y\n#1,0,1,2\n# wheel,0,1,2\n#2,0,3,4", "utf-8", ("#1", "#2")),
        ("t,x,y,name\n0,1,2,\n", "utf-8", None),
        ("0,1,2\n", "utf-8", None),
    ],
)
def test_a_table_of_queries_may_name_its_points(tmp_path, text, encoding, names):
    (tmp_path / "q.csv").write_bytes(text.encode(encoding))
    assert reading.read_queries(tmp_path / "q.csv").names == names
    assert len(read_queries(tmp_path / "q.csv")) == len(names or "1")


def test_points_names_and_scales_on_the_command_line():
    assert tables.parse_points(" 0, 120.5, 64.25;\n12,300,200.5; ").tolist() == QUERIES
    assert tables.parse_names(' nose, "tail, tip",,=1+1') == ("nose", "tail, tip", "", "=1+1")
    texts = ["120px=30cm", " 100 px = 2.5 m ", "10,20;13,24=10um", "10,20 ; 13,24=10 µm"]
    scales = [(scale.unit_per_px, scale.unit) for scale in map(parse_scale, texts)]
    assert scales == [(0.25, "cm"), (0.025, "m"), (2, "µm"), (2, "µm")]
    for text in ("30cm", "9px=3", "9px=3 feet", "0px=3cm", "1,2=3cm", "9px=0cm", "px=1.1.1m", "1,2,3;4,5=3m"):
        with pytest.raises(ValueError, match=r"--scale: expected 120px=30cm, or x,y;x,y=30cm, got"):
            parse_scale(text)
