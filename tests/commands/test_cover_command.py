"""retracker track --cover, and the files of its sparse tracks."""

import subprocess
import sys
from dataclasses import replace

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st
from skimage import data

import retracker
from retracker.__main__ import main
from retracker.media.image import write_image
from retracker.media.sparse_tracks import without_points
from retracker.media.video import probe
from retracker.media.video_writer import write_video
from retracker.study.project.opened_tracks import is_result
from retracker.visualize import sparse
from retracker.visualize.tracks import TrackStyle

ROWS = ("t", "point", "xy", "visible", "confidence")


def lives(spans, num_frames, **description):
    """Points that live in these ranges of frames, each at (10 + 3 t, 5 + 2 n), and hidden in every third."""
    rows = sorted((t, n) for n, span in enumerate(spans) for t in span)
    t, point = torch.tensor(rows, dtype=torch.int32).reshape(-1, 2).T.contiguous()
    return retracker.SparseResult(
        t=t,
        point=point,
        xy=torch.stack([10 + 3.1 * t, 5 + 2.0 * point], dim=-1),
        visible=(t + point) % 3 > 0,
        confidence=torch.full((len(t),), 0.7),
        video=without_points(num_frames, **description),
    )


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """A pan, and what a fresh process has made of every second of its frames from the third on."""
    folder = tmp_path_factory.mktemp("cover")
    gravel = torch.from_numpy(data.gravel()).expand(3, -1, -1)
    write_video(folder / "pan.mp4", (gravel[:, :96, 4 * t :][..., :128] for t in range(26)), 20.0)
    words = "track pan.mp4 --cover 20 --start 2 --stride 2 --save npz,csv,mp4"
    done = subprocess.run(
        [sys.executable, "-m", "retracker", *words.split()],
        cwd=folder,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0 and "visible at a time" in done.stdout, done.stderr
    return folder


def test_all_files_hold_the_same_rows_in_frames_of_the_whole_video(folder):
    arrays, table = (retracker.read_tracks(folder / f"pan_tracks.{kind}") for kind in ("npz", "csv"))
    assert arrays.num_points == table.num_points > 25 and arrays.size == (96, 128)
    assert all((getattr(arrays, name) == getattr(table, name)).all() for name in ROWS)
    for result in (arrays, table):
        assert result.video.frames.tolist() == [*range(2, 26, 2)]
        assert result.video.times.tolist() == pytest.approx([t / 20 for t in range(2, 26, 2)])
    first = arrays.first_rows().unique()
    assert torch.equal(arrays.queries[:, 0].long(), arrays.video.frames[arrays.t[first]])
    assert is_result(folder / "pan_tracks.npz") and is_result(folder / "pan_tracks.csv")
    assert probe(folder / "pan_tracks.mp4").num_frames == 12


def test_a_finished_run_is_not_repeated_for_another_format(folder, monkeypatch, capsys):
    monkeypatch.chdir(folder)
    monkeypatch.setattr(retracker.OnlineTracker, "step", None)
    words = "track pan.mp4 --cover 20 --start 2 --stride 2 --save"
    assert main(f"{words} npz".split()) == 0 and "which is done" in capsys.readouterr().out
    assert main(f"{words} npz,3dequalizer,deeplabcut".split()) == 0
    assert (folder / "pan_tracks_3de.txt").exists() and (folder / "pan_tracks_deeplabcut.csv").exists()


@pytest.mark.parametrize(
    "words",
    [
        "visualize pan.mp4 pan_tracks.npz --out a.mp4 --colour time",
        "visualize pan.mp4 pan_tracks.csv --out a.png",
        "visualize pan.mp4 pan_tracks.npz pan_tracks.csv --out b.png",
        "visualize pan.mp4 pan_tracks.npz --spacetime 3 --out c.png",
        "visualize pan.mp4 pan_tracks.npz --lines --out d.png",
        "measure pan_tracks.npz --out measured.csv",
    ],
)
def test_other_commands_take_the_result(folder, monkeypatch, words):
    monkeypatch.chdir(folder)
    assert main(words.split()) == 0
    assert (folder / words.partition("--out ")[2].split()[0]).stat().st_size


def test_another_mask_is_another_run(folder, tmp_path):
    for left in (0, 64):
        mask = torch.zeros(3, 96, 128, dtype=torch.uint8)
        mask[..., left : left + 64] = 255
        write_image(tmp_path / "mask.png", mask)
        words = f"track {folder}/pan.mp4 --cover 5 --mask {tmp_path}/mask.png --max-frames 2 --save npz"
        assert main(f"{words} --out {tmp_path}".split()) == 0
        x = retracker.read_tracks(tmp_path / "pan_tracks.npz").queries[:, 1]
        assert ((x >= left) & (x <= left + 64)).all()


def test_a_video_without_corners_has_a_result_without_points(tmp_path):
    write_video(tmp_path / "black.mp4", torch.zeros(3, 3, 64, 64, dtype=torch.uint8), 20.0)
    assert main(f"track {tmp_path}/black.mp4 --cover 5 --save npz,csv,mp4 --out {tmp_path}".split()) == 0
    result = retracker.read_tracks(tmp_path / "black_tracks.npz")
    assert result.dense().tracks.shape == (3, 0, 2)


@pytest.mark.parametrize("more", ["--backward", "--check", "--scale 1px=1cm --save csv", "--grid 3"])
def test_options_for_given_points_are_refused(folder, more, capsys):
    with pytest.raises(SystemExit, match="2"):
        sys.exit(main(f"track {folder}/pan.mp4 --cover 5 {more}".split()))
    assert more.split()[0] in capsys.readouterr().err


def test_dense_has_a_column_for_each_point_of_its_frames():
    result = lives([range(2), range(1, 4), range(3, 5)], 5, cuts=(2, 3))
    part = result.dense(2)
    assert part.ids.tolist() == [1, 2] and part.frames.tolist() == [2, 3, 4] and part.cuts == (1,)
    torch.testing.assert_close(part.tracks[..., 0], torch.tensor([[16.2, 19.3], [19.3, 19.3], [19.3, 22.4]]))
    assert part.visible.tolist() == [[False, False], [True, True], [False, False]]
    assert (part.confidence > 0).tolist() == [[True, False], [True, True], [False, True]]


def test_a_result_grows_with_its_rows_and_refuses_to_become_a_huge_array(tmp_path):
    result = lives([range(t, t + 2) for t in range(9_999)], 10_000)
    result.save(tmp_path / "a.npz", tmp_path / "a.csv")
    for kind in ("npz", "csv"):
        again = retracker.read_tracks(tmp_path / f"a.{kind}")
        assert again.xy.shape == (19_998, 2) and again.dense(5000, 5003).tracks.shape == (3, 4, 2)
    with pytest.raises(ValueError, match="9,999 points in 10,000 frames are too many"):
        result.dense()


@settings(max_examples=25, deadline=None)
@given(st.lists(st.tuples(st.integers(0, 8), st.integers(1, 4)), max_size=5), st.randoms())
def test_a_table_is_read_back_in_any_order_of_its_rows(tmp_path_factory, spans, random):
    spans = [range(2), range(11, 12), *(range(start, start + length) for start, length in spans)]
    result, path = lives(spans, 12), tmp_path_factory.mktemp("table") / "a.csv"
    result.save(path)
    header, *lines = path.read_text().splitlines()
    path.write_text("\n".join([header, *random.sample(lines, len(lines))]))
    again = retracker.read_tracks(path)
    assert again.num_frames == 12 and all((getattr(again, x) == getattr(result, x)).all() for x in ROWS)


def test_files_that_contradict_themselves_are_refused(tmp_path):
    result = lives([range(3)], 3)
    result.save(tmp_path / "a.csv")
    with (tmp_path / "a.csv").open("a") as file:
        file.write("1,0,5,5,1,1,,1\n")
    with pytest.raises(ValueError, match="line 5: has the frame and id of line 3"):
        retracker.read_tracks(tmp_path / "a.csv")
    replace(result, t=result.t + 1).save(tmp_path / "a.npz")
    with pytest.raises(ValueError, match="t: expected numbers from 0 to 2"):
        retracker.read_tracks(tmp_path / "a.npz")


def test_other_results_keep_their_version(tmp_path):
    lives([range(3)], 3).dense().save(tmp_path / "a.npz")
    with np.load(tmp_path / "a.npz") as arrays:
        assert arrays["version"] == 5


def test_drawing_in_windows_is_drawing_all_at_once_and_shows_no_retired_point(monkeypatch):
    result = lives([range(n % 7, n % 7 + 9) for n in range(30)], 18)
    black = torch.zeros(3, 80, 80, dtype=torch.uint8)

    def drawn(window):
        monkeypatch.setattr(sparse, "WINDOW_FRAMES", window)
        painter = sparse.SparsePainter(result, TrackStyle(trail=3))
        return torch.stack([painter.draw(black, t) for t in range(18)])

    whole = drawn(18)
    assert torch.equal(drawn(2), whole) and whole[14].any() and not whole[17].any()
