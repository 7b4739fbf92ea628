"""Tracks come back from disk, also from tables that others have saved again."""

import csv
from dataclasses import replace

import numpy as np
import pytest
import torch

from retracker.media.labels.grid import LabelGrid
from retracker.media.track_files import COLUMNS, evenly_spaced
from retracker.media.track_formats import TRACK_FORMATS, only_confident, write_tracks
from retracker.results import TrackResult, read_tracks
from retracker.types import Reason

QUERIES = torch.tensor([[0, 1.5, 2.5], [2, 10.25, 3.75]], dtype=torch.float64)
DRAWN = torch.Generator().manual_seed(0)
CONFIDENCE = torch.rand(4, 2, generator=DRAWN) * torch.tensor([[1, 0], [1, 0], [1, 1], [1, 1]])  # 0: not born
RESULT = TrackResult(
    tracks=1000 * torch.rand(4, 2, 2, generator=DRAWN) - 100,
    visible=CONFIDENCE > 0.5,
    confidence=CONFIDENCE,
    size=(48, 64),
    fps=29.97,
    times=torch.tensor([0.0, 0.04, 0.1, 0.12], dtype=torch.float64),
)


@pytest.fixture
def save(tmp_path):
    def write(result, kind):
        path = tmp_path / f"tracks{TRACK_FORMATS[kind].ending}"
        write_tracks(path, result, kind, "clip.mp4")
        return path

    return write


def rows_of(path):
    return list(csv.reader(path.open(encoding="utf-8-sig", newline="")))


def read_rows(folder, rows, *further_columns):
    (folder / "tracks.csv").write_text("\n".join([",".join([*COLUMNS, *further_columns]), *rows]), "utf-8")
    return read_tracks(folder / "tracks.csv")


def same(one, other):
    assert one.names == other.names
    for name in ("tracks", "visible", "confidence", "times", "ids"):
        a, b = getattr(one, name), getattr(other, name)
        assert (a is None and b is None) or (a.dtype == b.dtype and torch.equal(a, b)), name
    assert (one.size, one.fps) == (other.size, other.fps)


def test_tracks_come_back_to_the_bit(save):
    unknown = TrackResult(tracks=RESULT.tracks, visible=RESULT.visible, confidence=RESULT.confidence)
    for given in (RESULT, unknown, replace(RESULT, ids=torch.tensor([3, 7]))):
        same(read_tracks(save(given, "npz")), given)
        same(read_tracks(save(given, "csv")), replace(given, size=None, fps=None))
    with np.load(save(replace(RESULT, queries=QUERIES), "npz")) as stored:
        assert (stored["queries"] == QUERIES.numpy()).all() and str(stored["video"]) == "clip.mp4"


REASON = torch.tensor([[0, 6], [1, 2], [3, 4], [5, 0]], dtype=torch.uint8)
EXPLAINED = replace(RESULT, visible=REASON == Reason.VISIBLE, reason=REASON)


def read_edited(path, **arrays):
    with np.load(path) as stored:
        edited = {**stored, **arrays}
    np.savez(path, **edited)
    return read_tracks(path)


def test_reasons_come_back_from_an_npz(save):
    torch.testing.assert_close(read_tracks(save(EXPLAINED, "npz")).reason, REASON)


def test_a_file_without_reasons_has_none(save):
    assert read_tracks(save(RESULT, "npz")).reason is None


def test_reasons_do_not_change_a_csv(save):
    assert rows_of(save(EXPLAINED, "csv")) == rows_of(save(replace(EXPLAINED, reason=None), "csv"))


@pytest.mark.parametrize("dtype", ["int64", "float64", ">i2"])
def test_reasons_saved_again_as_other_numbers_are_the_same(save, dtype):
    result = read_edited(save(EXPLAINED, "npz"), reason=REASON.numpy().astype(dtype))
    torch.testing.assert_close(result.reason, REASON)


def test_reasons_that_contradict_an_edited_visibility_are_dropped(save):
    result = read_edited(save(EXPLAINED, "npz"), visible=np.ones((4, 2), bool))
    assert result.visible.all() and result.reason is None


def test_points_selected_without_their_reasons_can_be_saved(save):
    first = {name: getattr(EXPLAINED, name)[:, :1] for name in ("tracks", "visible", "confidence")}
    same(read_tracks(save(replace(EXPLAINED, **first), "npz")), replace(EXPLAINED, **first))


def test_a_visible_point_without_a_position_counts_as_not_tracked(save):
    tracks = RESULT.tracks.clone()
    tracks[3] = torch.nan
    result = read_tracks(save(replace(EXPLAINED, tracks=tracks), "npz"))
    assert result.reason.tolist() == [*REASON[:3].tolist(), [Reason.CUT, Reason.NOT_TRACKED]]


def test_inserted_frames_count_as_not_tracked():
    spread = evenly_spaced(replace(EXPLAINED, frames=torch.tensor([0, 1, 2, 4])))
    assert spread.reason.tolist() == [*REASON[:3].tolist(), 2 * [Reason.NOT_TRACKED], REASON[3].tolist()]


@pytest.mark.parametrize(
    ("reason", "message"),
    [
        (np.zeros((2, 4), np.uint8), r"the shape of visible, \(4, 2\), got \(2, 4\)"),
        (np.full((4, 2), 256), "whole numbers from 0 to 6, got 256"),
        (np.full((4, 2), -1), "whole numbers from 0 to 6, got -1"),
        (np.full((4, 2), 1.5), "whole numbers from 0 to 6, got 1.5"),
        (np.full((4, 2), np.nan), "whole numbers from 0 to 6, got nan"),
        (np.full((4, 2), "lost"), "whole numbers from 0 to 6, got values of type <U4"),
    ],
)
def test_damaged_reasons_are_refused(save, reason, message):
    with pytest.raises(ValueError, match=rf"tracks\.npz: .*reason: expected {message}"):
        read_edited(save(EXPLAINED, "npz"), reason=reason)


NAMES = ("nose, left", 'the "tail"', "", "Größe\n鼻 🐭", "=1+1", "'-2", "'", "-", "3")


def test_names_stay_text(save):
    tracks = torch.rand(2, len(NAMES), 2)
    given = TrackResult(tracks=tracks, visible=tracks[..., 0] > 0, confidence=tracks[..., 1], names=NAMES)
    assert read_tracks(save(given, "npz")).names == read_tracks(save(given, "csv")).names == NAMES
    assert given.labels == [*NAMES[:2], "2", *NAMES[3:]]
    assert not any(row[-1][:1] in ("=", "-") for row in rows_of(save(given, "csv")))  # Excel's formulas
    twice = replace(given, names=("nose", "nose", "", "nose_2", "nose", *NAMES[5:]))
    assert rows_of(save(twice, "deeplabcut"))[1][1:16:3] == ["nose", "nose_2", "point2", "nose_2_2", "nose_3"]


def test_a_point_has_one_name(tmp_path):
    rows = ["0,7,1,1,1,1,0,", "0,9,5,5,1,1,0,tail", "1,7,6,6,1,1,1,nose", "1,9,3,3,1,1,4,"]
    assert read_rows(tmp_path, rows, "Name").names == ("nose", "tail")
    with pytest.raises(ValueError, match="line 6: calls a point 'ear' that is 'tail' in line 3"):
        read_rows(tmp_path, [*rows, "2,9,3,3,1,1,,ear"], "name")


def test_two_encodings_of_an_accent_are_one_name(tmp_path):
    rows = ["0,7,1,1,1,1,0,t\u00eate", "1,7,6,6,1,1,1,te\u0302te"]
    assert read_rows(tmp_path, rows, "name").names == ("t\u00eate",)


def indexed(rows):
    return [["", *rows[0], "note"], *([str(n), *row, 'sure, "very"'] for n, row in enumerate(rows[1:]))]


def translated(yes, no):
    return lambda rows: [[*row[:4], {"1": yes, "0": no}.get(row[4], row[4]), *row[5:]] for row in rows]


def german(rows):
    return [rows[0], *([cell.replace(".", ",") for cell in row] for row in rows[1:])]


@pytest.mark.parametrize(
    ("edit", "delimiter", "encoding"),
    [
        (indexed, ",", "utf-8-sig"),
        (indexed, "\t", "utf-16"),
        (translated("True", "False"), ",", "utf-8"),
        (translated("WAHR", "FALSCH"), ";", "utf-8"),
        (translated("1.0", "0.0"), "|", "utf-8"),
        (german, ";", "utf-8"),
        (german, "\t", "utf-16"),
        (lambda rows: [row[::-1] for row in rows], ",", "utf-8"),
        (lambda rows: [[*row, "größe"] for row in rows], ";", "cp1252"),
        (lambda rows: [["Tracks of kitchen.mp4"], [], *rows, [""] * 7, ["  "]], ",", "utf-8"),
        (lambda rows: [rows[0], *([row[0] + ".0", *row[1:]] for row in rows[1:])], ",", "utf-8"),
        (lambda rows: [[name.title() + " " for name in rows[0]], *rows[:0:-1]], ",", "utf-8"),
    ],
)
def test_a_table_saved_by_other_programs_is_the_same(save, tmp_path, edit, delimiter, encoding):
    with (tmp_path / "again.csv").open("w", newline="", encoding=encoding) as file:
        csv.writer(file, delimiter=delimiter).writerows(edit(rows_of(save(RESULT, "csv"))))
    same(read_tracks(tmp_path / "again.csv"), replace(RESULT, size=None, fps=None))


def test_points_whose_rows_or_positions_are_missing_are_hidden_and_do_not_move(tmp_path):
    rows = ["0,7,1,1,1,1,0", "0,9,5,5,1,1,0", "1,9,6,6,1,1,1", "4,7,3,3,1,1,4", "4,9,,,1,1,4"]
    found = read_rows(tmp_path, rows)
    assert found.frames.tolist() == [0, 1, 4] and found.ids.tolist() == [7, 9]
    assert found.tracks[..., 0].T.tolist() == [[1, 1, 3], [5, 6, 6]]
    assert found.visible.T.tolist() == [[True, False, True], [True, True, False]]
    assert torch.equal(found.confidence, found.visible.float())
    every = evenly_spaced(found)
    assert every.frames.tolist() == every.times.tolist() == [0, 1, 2, 3, 4]
    assert every.tracks[..., 0].T.tolist() == [[1, 1, 1, 1, 3], [5, 6, 6, 6, 6]]
    assert every.visible.sum(0).tolist() == [2, 2]


@pytest.mark.parametrize(
    ("rows", "message"),
    [
        (["0,0,1,2,1,1,", "0,0,1,3,1,1,"], "line 3: has the frame and id of line 2"),
        (["0,0,1,2,1,1,", "0.5,0,1,2,1,1,"], "line 3: expected a whole number as frame, got 0.5"),
        (["0,0,1,2,maybe,1,"], "line 2: .* got '0,0,1,2,maybe,1,' in column visible"),
        (["0,0,120,5,64,25,1,1,0"], "line 2: expected 5 numbers"),
        (["0,0,1,2,1,9375,"], "line 2: expected 0 to 1 as confidence, got 9375"),
        (["0,0,1,2,1,1,", "1,0,1"], "line 3: expected 5 numbers"),
        (['0,0,1,2,1,1,"', "1,0,1,2,1,1,0"], "unexpected end of data"),
        (["0;0;1,5;2,5;1;1;0", "1;0;1,5;1.234,5;1;1;0"], "line 3: .* in column y"),
        ([], "holds no tracks"),
        ([f"{n * 10**6},{n},1,1,1,1,0" for n in range(5000)], "rows for most of 5000 ids in 5000 frames"),
    ],
)
def test_an_ambiguous_table_is_refused_by_its_line(tmp_path, rows, message):
    with pytest.raises(ValueError, match=message):
        read_rows(tmp_path, rows)


def test_labels_of_a_film_are_tracks(tmp_path):
    tracks, seen = np.full((3, 2, 2), 5.0), np.array([[1, 1], [0, 1], [1, 1]], bool)
    np.savez(tmp_path / "labels.npz", tracks=tracks, visible=seen)
    found = read_tracks(tmp_path / "labels.npz")
    assert (found.tracks.numpy() == tracks).all() and (found.visible.numpy() == seen).all()
    assert torch.equal(found.confidence, found.visible.float())
    tracks[1, 1] = np.nan
    np.savez(tmp_path / "labels.npz", tracks=tracks, visible=seen, located=seen, labelled=seen)
    found = read_tracks(tmp_path / "labels.npz")
    assert found.tracks.eq(5).all() and found.visible.tolist() == [[True, True], [False, False], [True, True]]


def test_other_programs_find_what_they_expect(save):
    tracks = RESULT.tracks.clone()
    tracks[:2, 1] = torch.nan
    rows = rows_of(save(replace(RESULT, tracks=tracks), "csv"))
    assert [frame for frame, _, x, y, *_ in rows if not x + y] == ["0", "1"]
    rows = rows_of(save(RESULT, "deeplabcut"))
    assert rows[0] == ["scorer"] + 6 * ["retracker"]
    assert rows[1] == ["bodyparts"] + 3 * ["point0"] + 3 * ["point1"]
    assert rows[2] == ["coords"] + 2 * ["x", "y", "likelihood"]
    assert [row[0] for row in rows[3:]] == ["0", "1", "2", "3"]
    numbers = torch.tensor([[float(cell) for cell in row[1:]] for row in rows[3:]]).view(4, 2, 3)
    torch.testing.assert_close(numbers[..., :2], RESULT.tracks - 0.5)  # of pixels' centres
    torch.testing.assert_close(numbers[..., 2], RESULT.confidence)


def test_row_k_of_a_deeplabcut_file_is_frame_k(save):
    every = rows_of(save(RESULT, "deeplabcut"))[3:]
    rows = rows_of(save(replace(RESULT, frames=torch.tensor([3, 5, 7, 9])), "deeplabcut"))[3:]
    assert [int(row[0]) for row in rows] == list(range(10))
    assert [row[1:] for row in rows[3::2]] == [row[1:] for row in every]
    assert [rows[t][1:] for t in (0, 1, 2, 4, 6, 8)] == 6 * [2 * ["", "", "0.0"]]
    with pytest.raises(ValueError, match="got -1 to 2"):
        save(replace(RESULT, frames=torch.arange(-1, 3)), "deeplabcut")


@pytest.mark.parametrize(("threshold", "kept"), [(0.75, [0]), (0.5, [0, 1]), (0.0, [0, 1, 2])])
def test_deeplabcut_gets_positions_from_a_confidence_on_and_all_likelihoods(save, threshold, kept):
    confidence = torch.tensor([[0.75], [0.5], [0.875]])
    result = TrackResult(tracks=torch.ones(3, 1, 2), visible=confidence < 0.8, confidence=confidence)
    rows = rows_of(save(only_confident(result, threshold), "deeplabcut"))[3:]
    assert [int(frame) for frame, x, y, _ in rows if x + y] == kept
    assert [row[3] for row in rows] == ["0.75", "0.5", "0.875"]


def test_sleap_reads_names_and_positions_and_misses_hidden_points(tmp_path):
    sleap = pytest.importorskip("sleap_io", reason="pip install sleap-io")
    result = TrackResult(
        tracks=torch.tensor([[[0.5, 0.5], [10.0, 20.5]], [[1.5, 2.0], [11.0, 20.5]]]),
        visible=torch.tensor([[True, True], [True, False]]),
        confidence=torch.tensor([[1.0, 0.75], [0.5, 0.25]]),
        frames=torch.tensor([7, 9]),
        names=("nose", ""),
    )
    write_tracks(tmp_path / "clip.slp", result, "slp", "clip.mp4")
    labels = sleap.load_slp(str(tmp_path / "clip.slp"), open_videos=False)
    assert labels.skeleton.node_names == ["nose", "point1"]
    assert [frame.frame_idx for frame in labels] == [7, 9]
    first, second = (frame.instances[0].numpy().tolist() for frame in labels)
    assert first == [[0, 0], [9.5, 20]]  # whole numbers are the centres of pixels
    assert second[0] == [1, 1.5]
    assert all(np.isnan(value) for value in second[1])


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("a.csv", b"t,x,y\n0,1,2\n"),
        ("a.csv", b"frame,id,x,y,visible,confidence,time\n0,0,one,2,1,1,\n"),
        ("a.csv", b"\xff\xfe\x00"),
        ("a.npz", b"not a zip"),
        ("a.txt", b"0 0 1 2"),
        ("a.npz", {"frames": np.arange(4)}),
        ("a.npz", {"size": np.array(3)}),
        ("a.npz", {"visible": np.ones((3, 1))}),
        ("a.npz", np.zeros(3)),
    ],
)
def test_what_holds_no_tracks_is_named(name, content, tmp_path):
    path = tmp_path / name
    if isinstance(content, bytes):
        path.write_bytes(content)
    elif isinstance(content, dict):
        np.savez(path, **{"tracks": np.zeros((3, 2, 2)), "visible": np.ones((3, 2))} | content)
    else:
        with path.open("wb") as file:
            np.save(file, content)
    with pytest.raises(ValueError, match=name):
        read_tracks(path)


def test_an_npz_of_version_1_opens_and_one_of_a_later_version_is_refused(save):
    path = save(replace(RESULT, queries=QUERIES, predicted=QUERIES[:1]), "npz")
    arrays = dict(np.load(path))
    assert (arrays.pop("version"), read_tracks(path).predicted.tolist()) == (5, QUERIES[:1].tolist())
    del arrays["predicted"]
    np.savez(path, **arrays)
    older = read_tracks(path)
    assert torch.equal(older.tracks, RESULT.tracks) and (older.predicted, older.individuals) == (None, None)
    np.savez(path, **arrays, version=6)
    with pytest.raises(ValueError, match=r"saved by a newer ReTracker \(version 6"):
        read_tracks(path)


@pytest.mark.parametrize("kind", ["deeplabcut", "h5", "slp"])
def test_an_export_makes_no_label_for_each_position(save, kind, monkeypatch):
    if kind == "slp":
        pytest.importorskip("sleap_io", reason="pip install sleap-io")
    monkeypatch.setattr(LabelGrid, "__iter__", None)
    assert save(RESULT, kind).stat().st_size
