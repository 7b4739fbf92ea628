"""``retracker track`` with a folder of videos: jobs, parts, failures, and the table at the end."""

import os
import shutil
import signal
import sys
from itertools import chain, repeat
from pathlib import Path
from unittest.mock import DEFAULT, Mock

import pytest
import torch

from retracker import TrackResult, host, read_tracks
from retracker.media.sources import WHOLE
from retracker.study.batch import jobs, many_videos
from retracker.study.results.inputs import Video

LINE = "track videos --points 0,20,55 --end 2 --save npz"
forks = pytest.mark.skipif(sys.platform != "linux", reason="other systems import torch anew in each job")


@pytest.fixture
def videos(folder):
    (folder / "videos").mkdir()
    for name in "abc":
        shutil.copy("clip.mp4", f"videos/{name}.mp4")
    torch.set_num_threads(1)
    return folder / "videos"


def results(folder="out"):
    return sorted(path.name.removesuffix("_tracks.npz") for path in Path(folder).glob("*.npz"))


def table(output):
    """The cells of each line of the last table, by video."""
    rows = [line.split() for line in output.rpartition("doubtful  video\n")[2].splitlines()]
    return {Path(row[-1]).stem: row[:-1] for row in rows if row[-1].endswith(".mp4")}


@pytest.mark.usefixtures("videos")
def test_parts_share_out_all_videos_and_a_last_run_lists_them(run, capsys):
    assert run(f"{LINE} --part 1/2") == 0 and results() == ["a", "c"]
    assert run(f"{LINE} --part 4/4") == 0 and results() == ["a", "c"]
    assert run(f"{LINE} --part 2/2") == 0 and results() == ["a", "b", "c"]
    assert run(LINE) == 0
    assert table(capsys.readouterr().out)["b"][:5] == ["done", "before", "2", "1", "100.0%"]


@pytest.mark.parametrize("part", ["0/2", "3/2", "2", "a/b"])
def test_a_part_counts_from_one(run, capsys, part):
    assert run(f"{LINE} --part {part}") == 2 and "K from 1 to N" in capsys.readouterr().err


@pytest.mark.skipif(sys.platform == "win32", reason="links need a privilege")
def test_each_video_that_fails_is_named_and_the_others_go_on(videos, run, capsys):
    shutil.copy("film.mp4", videos / "a.mp4")  # too small for the point
    (videos / "away.mp4").symlink_to("/no/such/drive.mp4")
    assert run(LINE) == 2 and results() == ["b", "c"]
    output, errors = capsys.readouterr()
    assert "a.mp4: query 0" in errors and "away.mp4: no such file; it is a link" in errors
    assert [row[0] for row in table(output).values()] == ["failed", "failed", "tracked", "tracked"]
    assert run("track videos --scenes") == 2 and "c.mp4: 1 scene" in capsys.readouterr().out


@forks
@pytest.mark.usefixtures("videos")
def test_jobs_give_the_tracks_of_one_process(run, capfd):
    assert run(f"{LINE} --jobs 1 --out one") == run(f"{LINE} --jobs 2") == 0
    assert results() == ["a", "b", "c"] and "[c] wrote" in capfd.readouterr().out
    assert read_tracks("out/c_tracks.npz").tracks.equal(read_tracks("one/c_tracks.npz").tracks)


@forks
@pytest.mark.usefixtures("videos")
def test_a_job_that_is_killed_costs_only_its_video(run, capfd, monkeypatch):
    track_video = many_videos.track_video

    def dying(args, model, video, name, *more):
        return track_video(args, model, video, name, *more) if name == "c" else os.kill(os.getpid(), 9)

    monkeypatch.setattr(many_videos, "track_video", dying)
    assert run(f"{LINE} --jobs 2") == 2 and results() == ["c"]
    assert "b.mp4: its process was killed by signal 9" in capfd.readouterr().err


@forks
def test_a_signal_to_the_command_reaches_its_jobs(videos, run, monkeypatch):
    def until_stopped(_args, _model, _video, name, stop, _taken):
        os.kill(os.getppid(), signal.SIGTERM)
        while not stop():
            pass
        (videos / f"{name}.saved").touch()
        return many_videos.Outcome("stopped")

    monkeypatch.setattr(many_videos, "track_video", until_stopped)
    assert run(f"{LINE} --jobs 2") == host.STOPPED
    assert sorted(path.stem for path in videos.glob("*.saved")) == ["a", "b"]


@forks
@pytest.mark.usefixtures("videos")
def test_a_wait_that_is_interrupted_as_by_ctrl_c_on_windows_kills_no_job(run, monkeypatch):
    interrupted_once = chain([InterruptedError], repeat(DEFAULT))  # in each process
    monkeypatch.setattr(jobs, "wait", Mock(wraps=jobs.wait, side_effect=interrupted_once))
    assert run(f"{LINE} --jobs 2") == 0 and results() == ["a", "b", "c"]


@pytest.mark.parametrize(
    ("cores", "gigabytes", "num_videos", "names", "expected"),
    [
        (4, 64, 40, "cpu", 4),
        (4, 2.5, 40, "cpu", 2),
        (64, 99, 19, "cpu", 3),
        (4, 64, 40, "cuda", 1),
        (4, 64, 40, "cuda:0 cuda:1 cuda:2", 3),
        (4, 64, 2, "cuda:0 cuda:1 cuda:2", 1),
    ],
)
@pytest.mark.usefixtures("folder")
def test_jobs_are_as_many_as_cores_memory_and_work_allow(
    monkeypatch, cores, gigabytes, num_videos, names, expected
):
    monkeypatch.setattr(host, "num_granted_cores", lambda: cores)
    monkeypatch.setattr(jobs, "free_memory", lambda: int(gigabytes * 2**30))
    devices = [torch.device(name) for name in names.split()]
    assert jobs.default_num_jobs([Video("clip.mp4")] * num_videos, WHOLE, devices) == expected


@pytest.mark.parametrize(
    ("line", "files", "expected"),
    [
        ("0::/job/step", {"job/cpu.max": "300000 100000", "job/step/cpu.max": "max 100000"}, 3),
        ("2:cpu,cpuacct:/a", {"cpu/cpu.cfs_quota_us": "20000", "cpu/cpu.cfs_period_us": "100000"}, 1),
        ("2:cpu,cpuacct:/", {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"}, 64),
    ],
)
def test_the_cpu_quota_of_a_container_counts(tmp_path, monkeypatch, line, files, expected):
    for name, text in (files | {"own": line}).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n", encoding="utf-8")
    monkeypatch.setattr(host, "CGROUPS", tmp_path)
    monkeypatch.setattr(host, "OWN_CGROUPS", tmp_path / "own")
    monkeypatch.setattr(host, "num_cores", lambda: 64)
    assert host.num_granted_cores() == expected


@pytest.mark.usefixtures("videos")
def test_the_table_has_the_share_of_doubtful_stretches_and_contradictions_are_named(run, capsys, monkeypatch):
    jumping = TrackResult(
        tracks=torch.tensor([[5.0, 5.0]] * 3 + [[50.0, 50.0]] * 2)[:, None],
        visible=torch.ones(5, 1, dtype=torch.bool),
        confidence=torch.tensor([1, 0.5, 0.5, 0.5, 1])[:, None],
        size=(64, 64),
        keyframes=torch.tensor([[0.0, 0, 5, 5], [0, 4, 50, 50]]),
    )
    monkeypatch.setattr("retracker.tracking.driver.Steps.finish", lambda *_: jumping)
    assert run("track videos --points 0,5,5;4,50,50 --names paw,paw --save npz") == 0
    output = capsys.readouterr().out
    assert table(output)["a"] == ["tracked", "5", "1", "100.0%", "60.0%"]
    assert "point paw: the keyframes in frames 0 and 4 contradict" in output


@pytest.mark.usefixtures("videos")
def test_each_video_gets_its_own_labels_from_a_projects_folder(run):
    for x, name in enumerate("abc", 10):
        Path(f"labeled-data/{name}").mkdir(parents=True)
        head = "scorer,,,lab,lab\nbodyparts,,,snout,snout\ncoords,,,x,y\n"
        row = f"labeled-data,{name},img000.png,{x},20\n"
        Path(f"labeled-data/{name}/CollectedData_lab.csv").write_text(head + row, encoding="utf-8")
    assert run("track videos --queries . --end 1 --save npz") == 0
    assert [read_tracks(f"out/{name}_tracks.npz").tracks[0, 0, 0] for name in "abc"] == [10.5, 11.5, 12.5]


def test_labels_stay_on_their_images_if_only_some_of_a_folder_are_tracked(run):
    table = "scorer,lab,lab\nbodyparts,snout,snout\ncoords,x,y\nframes/3.png,10,20\n"
    Path("labels.csv").write_text(table, encoding="utf-8")
    assert (
        run("track frames/2.png frames/3.png frames/4.png frames/5.png --queries labels.csv --save npz") == 0
    )
    assert read_tracks(next(Path("out").glob("*.npz"))).queries.tolist() == [[1, 10.5, 20.5]]
