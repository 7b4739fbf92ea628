"""tools/benchmark.py measures what it says, on a very small job."""

import json

import benchmark
import pytest
from test_peers import HUBCONF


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
