"""``retracker track`` loses no work: it goes on where it stopped, and replaces nothing that is worth more."""

import errno
import io
import os
import shutil
import signal
import sys
from contextlib import redirect_stdout
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from open_files import held_open

from retracker import OnlineTracker, host, read_tracks
from retracker.media.files import lock_file
from retracker.media.video import read_video
from retracker.media.video_writer import write_video
from retracker.study.batch import writing
from retracker.tracking import journal

KEYFRAMES = "--points 1,20,30;6,22,31;3,40,12 --names a,a,b --backward --check"
QUICK = "track clip.mp4 --points 0,20,30 --end 4"
RESULT = Path("out/clip_tracks.npz")


class Killed(BaseException):
    """Nothing is saved on the way out."""


def kill():
    raise Killed


def send(number):
    return lambda: signal.raise_signal(number)


@pytest.fixture
def steps(monkeypatch):
    """Counts the frames that are computed, and calls ``steps.at[n]`` in the n-th."""
    counter = Mock(at={}, done=0)
    step = OnlineTracker.step

    def counted(tracker, *arguments):
        counter.at.pop(counter.done + 1, lambda: None)()
        counter.done += 1
        return step(tracker, *arguments)

    monkeypatch.setattr(OnlineTracker, "step", counted)
    return counter


def assert_same_arrays(one, other):
    with np.load(one) as first, np.load(other) as second:
        assert first.files == second.files
        for name in first.files:
            np.testing.assert_array_equal(first[name], second[name], err_msg=name)


@pytest.mark.parametrize(
    ("video", "options", "threads"),
    [("cut.mp4", "--ckpt tiny --image-size 64", 2), ("frames", "--points-per-chunk 1 --fps 9", 1)],
)
def test_a_run_that_is_stopped_again_and_again_computes_each_frame_once(run, steps, video, options, threads):
    torch.set_num_threads(threads)
    frames = read_video("clip.mp4")[0]
    write_video("cut.mp4", torch.cat([frames[:5], (255 - frames[5:].flip(-1, -2)) // 2]), 8)
    line = f"track {video} {KEYFRAMES} {options} --save npz"
    assert run(f"{line} --out whole") == 0
    unbroken, steps.done = steps.done, 0
    steps.at = dict.fromkeys(range(6, unbroken, 6), send(signal.SIGTERM))
    codes = [run(line) for _ in range(len(steps.at) + 1)]
    assert codes[0] == host.STOPPED and codes[-1] == 0 and steps.done == unbroken
    [whole], [continued] = (Path(folder).glob("*.npz") for folder in ("whole", "out"))
    assert_same_arrays(whole, continued)
    assert [path.suffix for path in Path("out/.retracker").iterdir()] in ([".json"], [".json", ".lock"])


def test_a_run_that_is_killed_goes_on_from_its_last_save(run, steps, monkeypatch):
    line = f"track clip.mp4 {KEYFRAMES} --save npz"
    assert run(f"{line} --out whole") == 0
    unbroken, steps.done = steps.done, 0
    monkeypatch.setattr(journal, "SAVE_EVERY_S", 0.0)
    for step in (3, 11, unbroken - 2):  # forward, backward, and in the check
        steps.at = {step: kill}
        with pytest.raises(Killed):
            run(line)
    assert run(line) == 0 and steps.done == unbroken
    assert_same_arrays("whole/clip_tracks.npz", RESULT)


@pytest.mark.parametrize("change", ["queries", "video", "weights", "option"])
def test_a_state_serves_only_the_same_run(run, steps, change):
    Path("q.csv").write_text("0,20,30\n", encoding="utf-8")
    line = "track clip.mp4 --queries q.csv --end 3 --save npz"
    steps.at = {1: send(signal.SIGINT)}
    assert run(line) == 130
    if change == "queries":
        Path("q.csv").write_text("0,21,30\n", encoding="utf-8")
    if change == "video":
        write_video("clip.mp4", read_video("clip.mp4")[0].flip(0), 8)
    steps.done = 0
    assert run(line + {"weights": " --ckpt tiny", "option": " --no-subpixel"}.get(change, "")) == 0
    assert steps.done == 3


def test_what_is_done_is_not_tracked_again_even_for_another_format(run, steps, capsys):
    assert run(f"{QUICK} --save npz") == run(f"{QUICK} --save npz") == run(f"{QUICK} --save csv,mp4") == 0
    assert steps.done == 4 and "skipped clip.mp4, which is done" in capsys.readouterr().out
    assert read_tracks("out/clip_tracks.csv").tracks.equal(read_tracks(RESULT).tracks)
    assert run(f"{QUICK} --save csv --scale 32px=2m") == 0
    assert steps.done == 4 and "x_m" in Path("out/clip_tracks.csv").read_text(encoding="utf-8")


def test_a_scheduler_leaves_no_time_to_draw_but_the_next_run_does(run, steps):
    steps.at = {4: send(signal.SIGTERM)}
    assert run(QUICK) == host.STOPPED
    assert RESULT.exists() and not RESULT.with_suffix(".mp4").exists()
    assert run(QUICK) == 0
    assert steps.done == 4 and RESULT.with_suffix(".mp4").exists()


@pytest.mark.skipif(sys.platform == "win32", reason="has no such signal")
@pytest.mark.parametrize(("handler", "code"), [(signal.SIG_DFL, host.STOPPED), (signal.SIG_IGN, 0)])
def test_a_closed_terminal_stops_a_run_unless_it_is_under_nohup(run, steps, handler, code):
    steps.at = {1: send(signal.SIGHUP)}
    before = signal.signal(signal.SIGHUP, handler)
    try:
        assert run(f"{QUICK} --save npz") == code
    finally:
        signal.signal(signal.SIGHUP, before)
    assert RESULT.exists()


def test_a_closed_pipe_does_not_cost_the_tracks(run):
    reader, writer = os.pipe()
    os.close(reader)
    with io.TextIOWrapper(io.FileIO(writer, "w"), "utf-8", write_through=True) as pipe, redirect_stdout(pipe):
        assert run(f"{QUICK} --save npz") == 0 and RESULT.exists()


def test_an_unfinished_run_leaves_a_finished_result_as_it_is(run, steps):
    assert run(f"{QUICK} --save npz") == 0
    before = RESULT.read_bytes()
    steps.at = {5: send(signal.SIGINT)}
    assert run("track clip.mp4 --points 0,9,9 --end 4 --save npz") == 130
    assert list(Path("out").glob("*.npz")) == [RESULT] and RESULT.read_bytes() == before


@pytest.mark.parametrize(
    ("options", "is_kept"),
    [
        ("--points 1,9,9;1,5,5 --end 3 --check", False),
        ("--points 0,9,9;0,5,5 --end 2 --check", True),
        ("--points 1,9,9;1,5,5 --start 1 --end 4 --check", True),
        ("--points 0,9,9;0,5,5 --stride 2 --end 3 --check", True),
        ("--points 0,9,9 --end 3 --check", True),
        ("--points 0,9,9;0,5,5 --end 3", True),
    ],
)
def test_a_more_complete_result_is_moved_aside(run, options, is_kept):
    assert run("track clip.mp4 --points 0,20,30;0,40,30 --end 3 --check --save npz") == 0
    before = RESULT.read_bytes()
    assert run(f"track clip.mp4 {options} --save npz") == 0 and RESULT.read_bytes() != before
    assert [path.read_bytes() for path in Path("out").glob("clip_earlier*")] == [before] * is_kept


def test_a_result_without_a_record_is_moved_aside(run):
    """As release 0.3.0 left it: a person may have corrected it since."""
    assert run(f"{QUICK} --save csv") == 0
    shutil.rmtree("out/.retracker")
    Path("out/.clip_tracks.source").write_text('"../clip.mp4"', encoding="utf-8")
    assert run(f"{QUICK} --save csv") == 0
    assert Path("out/clip_earlier1_tracks.csv").read_bytes() == Path("out/clip_tracks.csv").read_bytes()


@pytest.mark.parametrize("earlier_run", [None, "npz", "csv"])
def test_what_a_person_made_stays_where_it_is(run, steps, earlier_run):
    if earlier_run:
        assert run(f"{QUICK} --save {earlier_run} --out .") == 0
    clicks = Path("clip_tracks.csv")
    clicks.write_text("t,x,y\n0,5,6\n", encoding="utf-8")
    steps.done = 0
    for _ in range(2):
        assert run(f"track clip.mp4 --queries {clicks} --end 2 --save csv --out .") == 0
    assert clicks.read_text(encoding="utf-8") == "t,x,y\n0,5,6\n"
    assert steps.done == 2 and len(list(Path().glob("*clip*_tracks.csv"))) == 2


def test_a_job_that_starts_meanwhile_takes_another_name(run, steps):
    for day in ("day1", "day2"):
        Path(day).mkdir()
        shutil.copy("clip.mp4", day)
    steps.at = {1: lambda: run("track day2/clip.mp4 --grid 1 --end 2 --save npz")}
    assert run("track day1/clip.mp4 --grid 1 --end 3 --save npz") == 0
    lengths = {path.name: len(read_tracks(path).tracks) for path in Path("out").glob("*.npz")}
    assert lengths == {"clip_tracks.npz": 3, "day2_clip_tracks.npz": 2}


def test_a_lock_has_one_holder(tmp_path):
    with lock_file(tmp_path / "lock"), pytest.raises(BlockingIOError), lock_file(tmp_path / "lock"):
        pass
    with lock_file(tmp_path / "lock"):
        assert (tmp_path / "lock").exists()


def test_a_table_that_is_held_open_is_saved_only_beside_it(run):
    assert run(f"{QUICK} --save csv") == 0
    with held_open(Path("out/clip_tracks.csv")):
        assert run(f"{QUICK} --save csv --fps 3") == 2
    assert Path("out/new_clip_tracks.csv").exists() and not any(Path().glob("retracker_rescued_*"))


def test_tracks_that_cannot_be_saved_go_somewhere_else(run, capsys, monkeypatch):
    save_tracks = writing.save_tracks

    def with_full_disk(path, *arguments):
        if path.parent.name == "out":
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        save_tracks(path, *arguments)

    monkeypatch.setattr(writing, "save_tracks", with_full_disk)
    assert run(f"{QUICK} --save csv") == 2
    [arrays] = Path().glob("retracker_rescued_*/clip_tracks.npz")
    assert str(arrays) in capsys.readouterr().err
    assert len(read_tracks(arrays).tracks) == len(read_tracks(arrays.with_suffix(".csv")).tracks) == 4
