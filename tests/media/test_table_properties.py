"""The readers of tables: what is written is read back, and what is damaged gets one sentence."""

import csv
import io
import re
import unicodedata
from unicodedata import normalize

import pytest
import torch
from hypothesis import assume, given, settings
from hypothesis import strategies as st
from label_samples import TABLES, TRACKMATE, tracker_project

from retracker.media.labels import reading
from retracker.media.track_files import distinct
from retracker.media.track_formats import write_tracks
from retracker.results import TrackResult, read_tracks
from retracker.study.batch.tables import read_queries

LETTERS = st.sampled_from(list("ab1 ,;\t|\"'=+-#@.\\ä鼻🐭\u0308"))
names = st.text(LETTERS, max_size=6).map(str.strip)
positions = st.floats(-1e4, 1e4, width=32)
SAMPLES = [text for text, _ in TABLES.values()] + [TRACKMATE.format(unit="pixel"), tracker_project("")]
SAMPLES += ["t,x,y,name\n0,1.5,2,nose\n3,4,5,tail\n", "0;1,5;2\n3;4;5\n"]
TRACKS = "frame,id,x,y,visible,confidence,time,name\n0,0,1.5,2,1,0.9,0.0,nose\n1,0,2.5,3,0,0.1,0.04,nose\n"
SCRAPS = [
    b"",
    b",",
    b";",
    b"\n",
    b"\r",
    b'"',
    b"-",
    b"x",
    b"\x00",
    b"\xff",
    b"nan",
    b"inf",
    b"1e999",
    b"9" * 400,
]


@pytest.fixture(scope="module")
def path(tmp_path_factory):
    return tmp_path_factory.mktemp("tables") / "table.csv"


@st.composite
def results(draw):
    frames = sorted(draw(st.sets(st.integers(0, 40), min_size=1, max_size=4)))
    called = draw(st.lists(names, min_size=1, max_size=3))
    shape = len(frames), len(called)

    def filled(values, *sides):
        count = torch.Size(sides).numel()
        return torch.tensor(draw(st.lists(values, min_size=count, max_size=count))).view(sides)

    return TrackResult(
        tracks=filled(positions, *shape, 2),
        visible=filled(st.booleans(), *shape),
        confidence=filled(st.floats(0, 1, width=32), *shape),
        frames=torch.tensor(frames),
        names=tuple(called) if any(called) else None,
    )


@st.composite
def damaged(draw, samples):
    """A sample in which up to three stretches were replaced."""
    content = draw(st.sampled_from(samples)).encode()
    for _ in range(draw(st.integers(1, 3))):
        start = draw(st.integers(0, len(content)))
        length = draw(st.sampled_from([0, 1, 2, 7, len(content)]))
        content = content[:start] + draw(st.sampled_from(SCRAPS)) + content[start + length :]
    return content


def read_or_refused(read, path):
    """What is read; None if the refusal is one line that names the file."""
    try:
        return read(path)
    except ValueError as error:
        message = str(error)
    assert message.startswith(str(path))
    assert len(message.splitlines()) == 1
    return None


@given(results())
def test_a_table_of_tracks_comes_back_to_the_bit(path, result):
    write_tracks(path, result, "csv")
    back = read_tracks(path)
    for name in ("tracks", "visible", "confidence"):
        assert torch.equal(getattr(back, name), getattr(result, name)), name
    assert back.names == result.names
    assert (
        list(range(len(back.tracks))) if back.frames is None else back.frames.tolist()
    ) == result.frames.tolist()


@given(results())
def test_a_deeplabcut_file_of_ours_gives_queries_on_its_tracks(path, result):
    result.confidence[-1] = 1.0
    write_tracks(path, result, "deeplabcut")
    written = distinct(result.names or [""] * result.tracks.shape[1])
    called = [unicodedata.normalize("NFC", name) for name in written]  # as the reader composes accents
    found = dict(zip(reading.read_queries(path).names, read_queries(path).tolist(), strict=True))
    for n, row in enumerate((result.confidence >= 0.6).int().argmax(0).tolist()):
        expected = [int(result.frames[row]), *result.tracks[row, n].tolist()]
        assert found[called[n]] == pytest.approx(expected, abs=2e-3)  # float32 at 10,000 px


@given(
    rows=st.lists(st.tuples(st.integers(0, 10**6), positions, positions, names), min_size=1, max_size=4),
    order=st.permutations(range(4)),
    delimiter=st.sampled_from(",;\t|"),
    decimal=st.sampled_from(".,"),
    encoding=st.sampled_from(["utf-8", "utf-8-sig", "utf-16"]),
    newline=st.sampled_from(["\n", "\r\n", "\r"]),
)
def test_queries_come_back_however_a_spreadsheet_saves_them(
    path, rows, order, delimiter, decimal, encoding, newline
):
    assume(order[0] != 3 or not any(re.match(r"#(?!\d)", row[3]) for row in rows))  # these are comments
    decimal = "." if delimiter == "," else decimal
    cells = [[*(repr(value).replace(".", decimal) for value in row[:3]), row[3]] for row in rows]
    text = io.StringIO()
    writer = csv.writer(text, delimiter=delimiter, lineterminator=newline)
    writer.writerows([row[place] for place in order] for row in [["t", "x", "y", "name"], *cells])
    path.write_bytes(text.getvalue().encode(encoding))
    assert read_queries(path).tolist() == [list(row[:3]) for row in rows]
    plain = [
        name.lstrip("'") for name in reading.read_queries(path).names or [""] * len(rows)
    ]  # it may escape a formula
    assert plain == [row[3].lstrip("'") for row in rows]


@settings(max_examples=8 * settings.default.max_examples)  # there are many samples
@given(damaged(SAMPLES))
def test_damaged_queries_are_finite_or_get_one_sentence(path, content):
    path.write_bytes(content)
    queries = read_or_refused(read_queries, path)
    assert queries is None or (
        queries.isfinite().all() and len(reading.read_queries(path).names or queries) == len(queries)
    )


@given(damaged([TRACKS]))
def test_damaged_tracks_are_finite_or_get_one_sentence(path, content):
    path.write_bytes(content)
    result = read_or_refused(read_tracks, path)
    assert result is None or (result.tracks.isfinite().all() and result.confidence.isfinite().all())
    assert result is None or result.times is None or result.times.isfinite().all()


@given(st.lists(st.sampled_from(["", "\u00e4", "a\u0308", "\u00e4_2", "point1", "b"]), max_size=6))
def test_distinct_names_differ_in_every_unicode_form(called):
    assert len({normalize("NFC", name) for name in distinct(called)}) == len(called)
