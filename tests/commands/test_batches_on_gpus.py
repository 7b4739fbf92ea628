"""``retracker track`` with a folder on NVIDIA's GPUs: batches of videos, and a job for each GPU."""

import os
import shutil
import signal
import sys
from pathlib import Path

import pytest
import torch
from cards import install_cards
from traced_graphs import noted_batches

from retracker import devices, host, read_tracks, shell
from retracker.study.batch import jobs, many_videos
from retracker.tracking.online import OnlineTracker

LINE = "track videos --points 0,20,30;0,40,20 --end 3 --image-size 32 --group-size 2 --save npz"
forks = pytest.mark.skipif(sys.platform != "linux", reason="other systems import torch anew in each job")


@pytest.fixture
def videos(folder):
    (folder / "videos").mkdir()
    for name in "abc":
        shutil.copy("clip.mp4", f"videos/{name}.mp4")
    torch.set_num_threads(1)
    return folder / "videos"


def tracks(name, folder="out"):
    return read_tracks(f"{folder}/{name}_tracks.npz").tracks


def test_videos_of_one_size_are_a_batch_that_no_bad_one_ends(videos, run, capsys, monkeypatch):
    def track_video(args, model, video, name, *more):
        if name == "a":
            raise KeyError("a bug")
        return usual(args, model, video, name, *more)

    usual = many_videos.track_video
    monkeypatch.setattr(many_videos, "track_video", track_video)
    shutil.copy("film.mp4", videos / "b_low.mp4")
    shutil.copy("text.mp4", videos / "broken.mp4")
    shutil.copy("clip.mp4", videos / "d.mp4")
    with noted_batches(most=2) as sizes:
        assert run(LINE) == 2
    output, errors = capsys.readouterr()
    assert max(sizes) == 2 and "64 x 64 px, 2 at a time" in output and "[c] wrote" in output
    assert "a.mp4: 'a bug'" in errors and "broken.mp4" in errors
    assert [len(tracks(name)) for name in ("b", "b_low", "c", "d")] == [3] * 4


@pytest.mark.skipif(sys.platform == "win32", reason="SIGTERM cannot be handled")
@pytest.mark.usefixtures("videos")
def test_a_stopped_batch_goes_on_from_its_journals(run, capsys, monkeypatch):
    def step(tracker, *frame, **options):
        signal.getsignal(signal.SIGTERM)(signal.SIGTERM, None)
        return usual(tracker, *frame, **options)

    usual = OnlineTracker.step
    line = LINE.replace("--end 3", "--end 5")
    with noted_batches(most=2):
        with monkeypatch.context() as changes:
            changes.setattr(OnlineTracker, "step", step)
            assert run(line) == host.STOPPED and not Path("out/c_tracks.npz").exists()
        assert run(line) == 0
    assert "going on with" in capsys.readouterr().out
    for name in "ab":
        torch.testing.assert_close(tracks(name), tracks("c"), atol=1e-2, rtol=0)


def test_a_second_ctrl_c_also_ends_the_drawing_in_other_threads():
    with shell.interruptible() as stop:
        signal.raise_signal(signal.SIGINT)
        assert stop() == shell.INTERRUPTED
        with pytest.raises(KeyboardInterrupt):
            signal.raise_signal(signal.SIGINT)
        assert stop() == host.STOPPED


@pytest.mark.parametrize(
    ("name", "variables", "expected"),
    [
        ("auto", {}, [0, 2]),
        ("cuda", {"SLURM_LOCALID": "0"}, [0, 2]),  # the script of a job
        ("cuda:2", {}, [2]),
        ("cuda", {"LOCAL_RANK": "1"}, [2]),
        ("auto", {"SLURM_LOCALID": "0", "SLURM_STEP_ID": "0"}, [0]),
    ],
)
def test_jobs_may_use_all_gpus_unless_one_is_the_own(name, variables, expected, monkeypatch):
    install_cards(monkeypatch, "A100", "GTX 1080", "T4")
    monkeypatch.delenv("SLURM_STEP_ID", raising=False)
    for variable, value in variables.items():
        monkeypatch.setenv(variable, value)
    assert [device.index for device in devices.devices_for_jobs(name, devices.device_of(name))] == expected


def in_pairs(device):
    """The work of a job that takes two videos at once. Device 1 is full, and video 2 kills its process."""
    if device.index == 1:
        raise torch.OutOfMemoryError("it is full")

    def work(indices, _stop):
        for first in indices:
            batch = {first, next(indices, first)}
            if 2 in batch:
                os.kill(os.getpid(), 9)
            yield from ((index, (device.index, sorted(batch))) for index in batch)

    return work


@forks
def test_jobs_take_videos_of_one_kind_and_do_without_a_full_device(capsys):
    torch.set_num_threads(1)
    places = [torch.device("cpu", 0), torch.device("cpu", 1)]
    outcomes = dict(jobs.in_jobs(in_pairs, "aabbacc", places, lambda: 0))
    assert outcomes[5] == outcomes[6] == (0, [5, 6])
    assert all(outcomes[index][0] == 0 and {*outcomes[index][1]} < {0, 1, 4} for index in (0, 1, 4))
    assert all("killed by signal 9" in str(outcomes[index]) for index in (2, 3))
    assert "a job on cpu:1 cannot begin" in capsys.readouterr().err


@forks
def test_each_job_has_a_batch(videos, run, capfd):
    shutil.copy("clip.mp4", videos / "d.mp4")
    with noted_batches():
        assert run(f"{LINE.replace('--end 3', '--end 1')} --jobs 2") == 0
    assert capfd.readouterr().out.count("64 x 64 px, 2 at a time") == 2
    assert [len(tracks(name)) for name in "abcd"] == [1] * 4
