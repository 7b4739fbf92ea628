"""tools/benchmark.py measures what it says, on a very small job."""

import json
from pathlib import Path
from types import SimpleNamespace

import benchmark
import pytest
from test_peers import HUBCONF

from retracker.commands.arguments import PARSE


@pytest.mark.parametrize("net", ["--model tiny", "--ckpt tiny"])
def test_it_writes_speed_profile_and_memory(net, tmp_path, capsys):
    out = tmp_path / "out.json"
    small = f"{net} --size 64 --points 3 --frames 2 --repeats 1 --stream 3 --threads 1 --json"
    assert benchmark.main([*small.split(), str(out)]) == 0
    report = json.loads(out.read_text())
    parts = report["milliseconds per frame"]
    named = parts["encode"] + parts["coarse"] + parts["refiner"] + parts["memory"]
    assert 0 < named <= parts["all"]
    assert report["speed"]["ratio"] == report["speed"]["net fps"] / report["speed"]["Lucas-Kanade fps"]
    assert report["bytes per point"] > 0 and report["stream"]["frames"] == 3
    assert "bytes per point" in capsys.readouterr().out


def test_the_table_has_the_usual_settings_and_every_tracker(small_ckpt, tmp_path, capsys, monkeypatch):
    (tmp_path / "hubconf.py").write_text(HUBCONF)
    monkeypatch.setattr(benchmark, "USUAL", (((48, 64), 3), ((64, 96), 2)))
    command = ["--frames", "2", "--repeats", "1", "--threads", "1", "--table", "--cotracker", str(tmp_path)]
    assert benchmark.main([*command, "--ckpt", str(small_ckpt)]) == 0
    head, _, *rows = capsys.readouterr().out.splitlines()
    ours = ["ReTracker, live", "ReTracker, videos", "ReTracker, live, full size"]
    names = [*ours, "Lucas-Kanade", "CoTracker3 online"]
    assert [cell.strip() for cell in head.split("|")[2:-1]] == names
    assert [row.split("|")[1].strip() for row in rows] == ["64 x 48, 3 points", "96 x 64, 2 points"]
    assert all(float(cell) > 0 for row in rows for cell in row.split("|")[2:-1])
    assert benchmark.main(["--ckpt", "nowhere.ckpt"]) == 2
    assert capsys.readouterr().err.count("\n") == 1


def test_jobs_are_timed_on_the_same_videos_and_threads_as_one_process(capsys, monkeypatch):
    calls = []

    def run(command, env, **_):
        arguments = PARSE["track"](command[4:])
        calls.append((arguments.jobs, env["OMP_NUM_THREADS"], len(list(Path(*arguments.video).iterdir()))))

    monkeypatch.setattr(benchmark, "subprocess", SimpleNamespace(run=run, DEVNULL=None))
    assert benchmark.main("--ckpt tiny --jobs 2 --videos 3 --size 64 --frames 2 --repeats 1".split()) == 0
    assert calls[1:] == [(1, "2", 3), (2, "1", 3)]
    assert "fps, 2 jobs" in capsys.readouterr().out


@pytest.mark.usefixtures("shallow")
def test_both_settings_of_dinov2_are_timed_on_the_same_frames(capsys, monkeypatch):
    steps = []
    monkeypatch.setattr(benchmark.OnlineTracker, "step", lambda tracker, _: steps.append(tracker.dino_every))
    assert benchmark.main("--model small --dino-every 4 --frames 2 --repeats 1 --threads 1".split()) == 0
    assert steps == 2 * (4 * [1] + 4 * [4])
    assert "fps, one in 4" in capsys.readouterr().out
