"""The yardstick of tools/benchmark.py, with made-up peers on a made-up clock."""

from concurrent.futures import ThreadPoolExecutor
from itertools import count

import benchmark
import pytest
import torch
from profilers import contenders, yardstick

import retracker


def peer(chunk_size, room, error=torch.OutOfMemoryError):
    """One that has room for so many points in all."""

    def start(_folder, xy, _device):
        if xy[..., 0].numel() > room:
            raise error
        return contenders.Stream(lambda _frames: None, chunk_size)

    return start


@pytest.fixture
def table(small_ckpt, monkeypatch, capsys):
    """Runs the command, in which each call of a tracker takes a second; returns its code and its rows."""
    monkeypatch.setattr(yardstick, "ProcessPoolExecutor", ThreadPoolExecutor)
    clock = count()
    monkeypatch.setattr(yardstick, "time_when_done", lambda _device: next(clock))
    monkeypatch.setattr(yardstick, "SIZE", (48, 64))
    monkeypatch.setattr(yardstick, "check_copy", lambda *_: None)

    def run(cell, **peers):
        for name, start in peers.items():
            monkeypatch.setattr(contenders, f"start_{name}", start)
        words = f"--yardstick --cells {cell} --frames 2 --repeats 1 --threads 1 --cotracker a --tapnet b"
        code = benchmark.main([*words.split(), "--ckpt", str(small_ckpt)])
        rows = [line for line in capsys.readouterr().out.splitlines() if line.startswith(f"| {cell[0]} x")]
        return code, [row.strip("| ").split(" | ")[1:] for row in rows]

    return run


def test_windows_and_parts_count_in_the_rate_the_delay_and_the_ratio(table):
    peers = {"cotracker_online": peer(4, room=3), "cotracker_offline": peer(None, 2), "tapnext": peer(1, 0)}
    code, (fps, delay, _) = table("2x3", **peers)
    assert code == 0
    assert fps == ["2", "4 (2 parts)", "1 (4 parts)", "out of memory", "0.50"]
    assert delay == ["1,000", "2,100 (2 parts)", "4,033 (4 parts)", "out of memory", "2.10"]


def test_a_broken_peer_shows_in_the_exit_code_and_does_not_end_the_table(table):
    broken = peer(1, room=0, error=ImportError)
    code, (fps, *_) = table("1x3", cotracker_online=broken, cotracker_offline=broken, tapnext=peer(1, 3))
    assert (code, fps) == (1, ["1", "failed", "failed", "1", "1.00"])


def test_a_batch_that_drops_a_video_is_not_timed(small_ckpt):
    xy = torch.tensor([[[8.0, 8.0]], [[99.0, 8.0]]])  # the second lies outside its frame
    options = {"precision": "fp32", "compiled": False}
    stream = contenders.start_retracker(
        lambda: retracker.load(small_ckpt), xy, torch.device("cpu"), **options
    )
    with pytest.warns(UserWarning, match="video 1"), pytest.raises(ValueError, match="remove_queries"):
        stream.feed(torch.zeros(1, 2, 3, 48, 64, dtype=torch.uint8))


def test_a_wrong_folder_is_refused_before_anything_is_timed(small_ckpt, tmp_path, capsys):
    assert benchmark.main(["--yardstick", "--ckpt", str(small_ckpt), "--tapnet", str(tmp_path)]) == 2
    [line] = capsys.readouterr().err.splitlines()
    assert "expected a copy of google-deepmind/tapnet" in line
