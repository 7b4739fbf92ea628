"""``retracker track``: what it takes, what it writes, and what is left when it is interrupted."""

import csv
import importlib.util
import re
import signal
import tracemalloc
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from small_net import small_dino_net

from retracker import track
from retracker.checkpoint import save_safetensors
from retracker.media.image import write_image
from retracker.media.track_files import COLUMNS, write_tracks_csv
from retracker.media.video import iterate_timed, probe, read_video
from retracker.media.video_writer import write_video
from retracker.progress import progress_bar, share_bar
from retracker.results import TrackResult, read_tracks

CLIP = Path("out/clip_tracks")


def test_arrays_tables_and_a_video_hold_the_same_tracks(run, capsys):
    assert run("track clip.mp4 --grid 3 --save npz,csv,deeplabcut,mp4") == 0
    arrays, table = np.load(f"{CLIP}.npz"), read_tracks(f"{CLIP}.csv")
    assert arrays["tracks"].shape == (8, 9, 2) and arrays["tracks"].dtype == np.float32
    assert (float(arrays["fps"]), arrays["size"].tolist()) == (8.0, [64, 64])
    np.testing.assert_array_equal(arrays["tracks"][0], arrays["queries"][:, 1:].astype(np.float32))
    for name in ("tracks", "visible", "confidence"):
        np.testing.assert_array_equal(getattr(table, name), arrays[name])
    header, *rows = Path(f"{CLIP}.csv").read_text().splitlines()
    assert len(rows) == 72 and header == ",".join(COLUMNS)
    assert Path(f"{CLIP}_deeplabcut.csv").read_text().count("\n") == 3 + 8
    info = probe(f"{CLIP}.mp4")
    assert (info.num_frames, info.fps, info.height, info.width) == (8, 8.0, 256, 256)  # to be seen
    written = capsys.readouterr().out
    assert all(f"wrote {CLIP}{ending}" in written for ending in (".npz", ".csv", "_deeplabcut.csv", ".mp4"))


def test_queries_and_their_names_come_from_the_line_a_table_or_earlier_tracks(folder, run):
    (folder / "q.csv").write_text('t, x, y, name\n0,5,6,"a,b"\n\n2,30.5,40,=1+1\n')
    found = []
    for given in ('--points 0,5,6;2,30.5,40 --names "a,b",=1+1', "--queries q.csv", f"--queries {CLIP}.npz"):
        assert run(f"track clip.mp4 {given} --save npz,csv --backward --end 3") == 0
        found.append(read_tracks(f"{CLIP}.npz"))
        assert found[-1].names == read_tracks(f"{CLIP}.csv").names == ("a,b", "=1+1")
        assert torch.equal(found[-1].tracks, found[0].tracks) and found[0].tracks[2, 1].tolist() == [30.5, 40]
    assert run("track clip.mp4 --queries q.csv --save npz --names ear,nose --end 3") == 0
    assert read_tracks(f"{CLIP}.npz").names == ("ear", "nose")


@pytest.fixture
def dino(folder, shallow):  # noqa: ARG001 -- it is built and loaded with one block
    net = small_dino_net()
    save_safetensors(net, net.config, folder / "dino.safetensors")
    return net


def test_dino_every_is_the_setting_of_that_name(run, dino):
    assert run("track clip.mp4 --points 1,30,30 --save npz --ckpt dino.safetensors --dino-every 4") == 0
    expected = track(dino, "clip.mp4", [[1, 30, 30]], config={"dino.every": 4})
    assert torch.equal(read_tracks(f"{CLIP}.npz").tracks, expected.tracks)


@pytest.mark.usefixtures("dino")
@pytest.mark.parametrize(("every", "is_done"), [(1, True), (4, False)])
def test_only_another_dino_every_makes_another_run(run, capsys, every, is_done):
    line = "track clip.mp4 --points 0,30,30 --save npz --ckpt dino.safetensors --end 2"
    assert run(line) == run(line, "--dino-every", every) == 0
    assert ("which is done" in capsys.readouterr().out) == is_done


def test_dino_every_is_refused_for_weights_without_dinov2(run, capsys):
    assert run("track clip.mp4 --grid 2 --dino-every 4") == 2
    assert "has no DINOv2; leave the option out, or add --ckpt dino" in capsys.readouterr().err


def test_a_scale_adds_speeds_to_the_table(run):
    assert run("track clip.mp4 --points 0,16,48 --save csv --scale 32px=2m --end 2") == 0
    [first, _] = csv.DictReader(Path(f"{CLIP}.csv").read_text().splitlines())
    assert (first["x_m"], first["y_m"], first["path_m"]) == ("1", "1", "0") and "speed_m_per_s" in first


def test_scenes_are_listed_and_cuts_named_by_their_frames(run, capsys):
    video = read_video("clip.mp4")[0][:4]
    write_video("cut.mp4", torch.cat([video, (255 - video.flip(-1, -2)) // 2]), 8)
    assert run("track cut.mp4 --scenes --start 2") == run("track cut.mp4 --start 2 --grid 1 --save npz") == 0
    output = capsys.readouterr().out
    assert "2: frames 4 to 7, from 0.50 s on" in output and "cut before frame 4 (0.50 s)" in output


def test_points_lie_in_the_mask_and_are_born_in_its_frame(folder, run):
    mask = torch.zeros(3, 64, 64, dtype=torch.uint8)
    mask[:, 16:48, 8:24] = 255
    write_image(folder / "mask.png", mask)
    assert run("track clip.mp4 --mask mask.png --spacing 4 --grid-frame 3 --end 5 --save npz") == 0
    found = read_tracks(f"{CLIP}.npz")
    t, x, y = found.queries.T
    assert len(t) == 32 and (t == 3).all() and ((x > 8) & (x < 24) & (y > 16) & (y < 48)).all()
    assert not found.visible[:3].any() and found.visible[3].all()


def test_a_folder_of_frames_is_the_video(run):
    assert run("track clip.mp4 frames --grid 2 --save npz,mp4 --max-frames 4") == 0
    film, frames = (read_tracks(f"out/{name}_tracks.npz") for name in ("clip", "frames"))
    assert torch.equal(film.tracks, frames.tracks) and film.size == frames.size == (64, 64)
    assert film.fps == 8.0 and frames.fps is None and frames.times is None
    assert film.times.tolist() == pytest.approx([t / 8 for t in range(4)], abs=1e-6)
    assert probe("out/frames_tracks.mp4").num_frames == 4


def test_some_frames_keep_their_numbers_and_times(run):
    assert run("track clip.mp4 --start 2 --end 7 --stride 2 --points 2,20,30;4,33,12 --save npz,csv,mp4") == 0
    found, table = read_tracks(f"{CLIP}.npz"), read_tracks(f"{CLIP}.csv")
    assert found.frames.tolist() == table.frames.tolist() == [2, 4, 6]
    assert found.queries[:, 0].tolist() == [2, 4] and found.first_frame.tolist() == [0, 1]
    assert found.times.tolist() == pytest.approx([0.25, 0.5, 0.75], abs=1e-6)
    assert found.fps == probe(f"{CLIP}.mp4").fps == 4.0


def test_times_of_an_uneven_video_are_kept_in_all_files(folder, run):
    times = [0.0, 0.04, 0.1, 0.12, 0.5]
    write_video(folder / "uneven.mp4", read_video("clip.mp4")[0][:5], 25, times)
    assert run("track uneven.mp4 --grid 2 --save npz,csv,mp4") == 0
    drawn = [time_s for time_s, _ in iterate_timed("out/uneven_tracks.mp4")]
    for kept in (drawn, *(read_tracks(f"out/uneven_tracks.{ending}").times for ending in ("npz", "csv"))):
        np.testing.assert_allclose(kept, times, atol=1e-4)


def test_options_change_what_they_say(run):
    how = "track clip.mp4 --points 1,20,30 --end 3 --save npz"
    assert run(f"{how} --visible-threshold 1") == 0
    assert read_tracks(f"{CLIP}.npz").visible[:, 0].tolist() == [False, True, False]
    for precision in ("fp32", "bf16"):
        trained = f"--ckpt tiny --image-size 64 --precision {precision} --out {precision}"
        assert run(f"track clip.mp4 --grid 3 --max-frames 2 --save npz {trained}") == 0
    half, full = (read_tracks(f"{name}/clip_tracks.npz") for name in ("bf16", "fp32"))
    assert not torch.equal(half.confidence, full.confidence)
    assert run("track clip.mp4 --points 0,50,60 --max-frames 2 --max-size 32 --save npz,mp4") == 0
    assert (probe(f"{CLIP}.mp4").height, probe(f"{CLIP}.mp4").width) == (32, 32)
    assert read_tracks(f"{CLIP}.npz").tracks[0, 0].tolist() == [50.0, 60.0]  # in the video's own pixels


def test_chunks_give_the_same_files(run):
    for name, chunks in {"a": "", "b": "--points-per-chunk 9"}.items():
        assert run(f"track clip.mp4 --dense 16 --end 4 --backward --save csv --out {name} {chunks}") == 0
    one, other = (open(f"{name}/clip_tracks.csv", "rb").read() for name in "ab")
    assert one == other and one.count(b"\n") == 1 + 16 * 4


def test_what_fails_takes_nothing_else_with_it(folder, run, capsys):
    (folder / "out" / "clip_tracks.mp4").mkdir(parents=True)
    assert run("track clip.mp4 --grid 2 --end 2 --save mp4,npz") == 2
    before = (folder / f"{CLIP}.npz").read_bytes()
    assert f"{CLIP}.mp4: cannot be written" in capsys.readouterr().err
    assert run("track clip.mp4 --points 0,99,1 --save npz") == 2  # leaves the finished result alone
    assert (folder / f"{CLIP}.npz").read_bytes() == before
    (folder / "films").mkdir()
    for name in ("a.mp4", "a.mkv", "b.mp4"):
        (folder / "films" / name).write_bytes((folder / "clip.mp4").read_bytes())
    (folder / "films" / "broken.mov").write_text("no film")
    capsys.readouterr()
    assert run("track films --grid 2 --save npz --max-frames 2 --out some") == 2
    names = sorted(path.name for path in (folder / "some").glob("[!.]*"))
    assert names == ["a_mkv_tracks.npz", "a_mp4_tracks.npz", "b_tracks.npz"]
    errors = capsys.readouterr().err
    assert "broken.mov: cannot be read as a video" in errors and errors.count("\n") == 1


@pytest.mark.skipif(importlib.util.find_spec("rerun") is None, reason="needs the package rerun-sdk")
def test_reruns_file_is_one(folder, run):
    assert run("track clip.mp4 --grid 2 --end 3 --save rrd") == 0
    content = (folder / f"{CLIP}.rrd").read_bytes()
    assert content.startswith(b"RRF2") and b"video/visible" in content and b"video/trails" in content


def test_what_is_done_when_ctrl_c_is_pressed_is_written(run, capsys, monkeypatch):
    def decode(*arguments):
        for t, frame in enumerate(iterate_timed(*arguments)):
            if t == 3:
                signal.raise_signal(signal.SIGINT)
            yield frame

    monkeypatch.setattr("retracker.media.sources.iterate_timed", decode)
    monkeypatch.setattr("retracker.progress.LINE_EVERY", 0.0)
    assert run("track clip.mp4 --grid 2 --save npz") == 130
    (output, errors), done = capsys.readouterr(), len(read_tracks(f"{CLIP}.npz").tracks)
    assert 0 < done < 8 and f"after {done} frames" in output and "what was done is kept" in output
    assert "1 frames of 8" in errors  # progress, where there is no terminal


def test_the_time_of_compiling_is_left_out_of_the_speed(capsys, monkeypatch):
    monkeypatch.setattr("retracker.progress.time", SimpleNamespace(monotonic=iter([0, 30, 60, 90]).__next__))
    with progress_bar("tracking", 9, "frames", "compiling") as step:
        step(), step(), step()
    first, _, last = capsys.readouterr().err.splitlines()
    assert first == "tracking: 1 frames of 9, compiling" and last.endswith("frames/s, 0:03:00 left")


def test_a_share_is_counted_without_its_total(capsys, monkeypatch):
    monkeypatch.setattr("retracker.progress.LINE_EVERY", 0.0)
    with share_bar("learning") as report:
        report(0.0), report(0.01)
    assert capsys.readouterr().err == "learning: 1 %\n"


def test_a_stream_is_tracked_as_it_comes_and_kept_when_interrupted(folder, run, capsys, monkeypatch):
    """A file behind a URL is played at its own speed: frames that come too fast are left out."""
    url = (folder / "clip.mp4").as_uri()  # file://...
    assert run("track --points 0,20,30 --save npz,mp4", url) == 0
    [path] = (folder / "out").glob("*.npz")
    found = read_tracks(path)
    [came] = re.findall(r"(\d+) frames captured, (\d+) dropped", capsys.readouterr().out)
    assert int(came[0]) - int(came[1]) == len(found.tracks) > 0
    assert (found.times.diff() > 0).all() and found.tracks[0, 0].tolist() == [20.0, 30.0]
    assert probe(path.with_suffix(".mp4")).num_frames == len(found.tracks)
    asked = iter([False])  # a busy machine may get no second frame
    stop = nullcontext(lambda: next(asked, True))
    monkeypatch.setattr("retracker.shell.interruptible", lambda: stop)
    assert run("track --grid 2 --save npz,mp4", url) == 130
    assert "what was done is kept" in capsys.readouterr().out
    assert probe(path.with_suffix(".mp4")).num_frames == 1


def test_a_long_table_is_not_held_in_memory(tmp_path):
    tracks = torch.rand(100, 50, 2)
    result = TrackResult(tracks=tracks, visible=tracks[..., 0] > 0.5, confidence=tracks[..., 1], size=(9, 9))
    tracemalloc.start()
    write_tracks_csv(tmp_path / "tracks.csv", result)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 2**19  # as lists the whole table takes 1 MiB
    assert len((tmp_path / "tracks.csv").read_text().splitlines()) == 1 + 100 * 50
