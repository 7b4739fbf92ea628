"""A user's mistake is one line on stderr and exit code 2, and leaves no file."""

import importlib.util
import shutil
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from retracker import shell
from retracker.configuration import run_command
from retracker.host import FAILURE, Outage

TRACK = {
    "": "required: video",
    "nowhere.mp4": "nowhere.mp4: no such file",
    "text.mp4": "text.mp4: cannot be read as a video",
    "empty": "empty: holds no image and no video",
    "sizes --grid 2": "f10.png: expected 64 x 64 px like the first frame, got 48 x 64 px",
    "91": "camera 91: cannot be opened",
    "clip.mp4 --points 0,99,3": "query 0 at (99, 3) lies outside the frame of 64 x 64 px",
    "clip.mp4 --points 8,9,3": "query 0 is in frame 8, after the end: the video has 8 frames",
    "clip.mp4 --points 2,9,3 --max-frames 2": "after the end: the video has 2 frames",
    "clip.mp4 --points 1e300,3,3": "query 0: expected a whole frame number",
    "clip.mp4 --points 0,nan,3": "--points, point 0: expected finite numbers",
    "clip.mp4 --points 0,1": "--points, point 0: expected three numbers t,x,y, got '0,1'",
    "clip.mp4 --points ;": "--points: expected",
    "clip.mp4 --points 0,3,3 --grid-frame 1": "--grid-frame: is for --grid",
    "clip.mp4 --start 2 --points 0,3,3": "query 0 is in frame 0, which is not tracked",
    "clip.mp4 --stride 2 --points 4,3,3;5,3,3": "query 1 is in frame 5, which is not tracked",
    "clip.mp4 --queries bad.csv": "bad.csv, line 3: expected three numbers t,x,y, got '0,x,3'",
    "clip.mp4 --queries blank.csv": "blank.csv: holds no queries",
    "clip.mp4 --queries clip.mp4": "clip.mp4: is not a text file",
    "clip.mp4 --queries broken.npz": "broken.npz: holds no array of queries",
    "clip.mp4 --queries good.csv": "good.csv: holds tracks; the queries of that run are in its .npz",
    "clip.mp4 --queries good.npz": "belongs to a video of 64 x 48 px, but clip.mp4 has 64 x 64 px",
    "clip.mp4 --grid 0": "grid of at least 1",
    "clip.mp4 --grid x": "--grid: invalid int value",
    "clip.mp4 --grid 2 --points 0,1,1": "not allowed with",
    "clip.mp4 --grid 2 --grid-frame -1": "whole frame number from 0 to 2147483647, got -1",
    "clip.mp4 --dense 0": "expected a spacing of at least 1 px, got 0",
    "clip.mp4 --spacing 3": "--spacing: is for --mask",
    "clip.mp4 --mask corner.png --spacing 99": "the mask holds none of the points",
    "clip.mp4 --save npz,gif": "--save: expected some of npz, csv, ",
    "clip.mp4 --max-frames 0": "--max-frames: expected a positive number, got 0",
    "clip.mp4 --stride 0": "--stride: expected a positive number, got 0",
    "clip.mp4 --start 9": "has no frame 9",
    "clip.mp4 --start 3 --end 2": "expected an end after the start (3), got 2",
    "clip.mp4 --image-size 5": "--image-size: expected 32 px or more, got 5",
    "clip.mp4 --visible-threshold 45": "--visible-threshold: expected a number from 0 to 1, got 45",
    "clip.mp4 --device abacus": "--device: cannot use 'abacus'",
    "clip.mp4 --out clip.mp4": "--out: cannot make the folder clip.mp4",
    "clip.mp4 --ckpt nowhere.ckpt": "nowhere.ckpt",
    "clip.mp4 --ckpt text.mp4": "text.mp4: ",
    "clip.mp4 --ckpt foreign.safetensors": "foreign.safetensors: not a ReTracker checkpoint",
    "clip.mp4 --grid 1 --names a,b": "--names: expected one for each of the 1 points, got 2",
    "clip.mp4 --scale 32px=2m --save npz": "--scale: adds columns to a table",
    "clip.mp4 --frob": "unrecognized arguments: --frob",
}
MATCH = {
    "": "required: image_a, image_b (or --pairs)",
    "a.png": "required: image_b (or --pairs)",
    "a.png nowhere.png": "nowhere.png: no such file",
    "a.png text.png": "text.png: cannot be read as an image",
    "a.png b.png --save mp4": "--save: expected some of npz, png, got 'mp4'",
    "a.png b.png --pairs pairs.txt": "--pairs: names the images itself",
    "--pairs pairs.txt --points 1,2": "--pairs: matches grids or corners",
    "--pairs nowhere.txt": "nowhere.txt: no such file",
    "--pairs blank.txt": "blank.txt: holds no pairs, expected lines of two images: A B",
    "--pairs a.png": "a.png: is not a text file of pairs",
    "a.png b.png --points 65,3": "query 0 at (65, 3) lies outside the frame of 64 x 64 px",
    "a.png b.png --points 1,2;nan,3": "--points, point 1: expected finite numbers x,y",
    "a.png b.png --points 1,2,3": "--points, point 0: expected two numbers x,y, got '1,2,3'",
    "a.png b.png --points ;": '--points: expected "x,y;x,y;..."',
    "a.png b.png --queries txy.csv": "txy.csv, line 1: expected two numbers x,y",
    "a.png b.png --grid -3": "--grid: expected a positive number, got -3",
    "a.png b.png --match-threshold 2": "--match-threshold: expected a number from 0 to 1, got 2",
    "a.png b.png --warp --warp-grid -1": "--warp-grid: expected a positive number, got -1",
    "a.png b.png --warp-grid 4": "--warp-grid: needs --warp",
    "a.png b.png --threshold 2": "--threshold: needs --geometry",
    "a.png b.png --solver ransac": "--solver: needs --geometry",
    "a.png b.png --geometry affine": "argument --geometry: invalid choice: 'affine'",
    "a.png b.png --geometry essential": "expected --camera-a fx,fy,cx,cy",
    "a.png b.png --camera-a 1,1,1,1": "expected only with --geometry essential",
    "a.png b.png --geometry essential --camera-a 1,2,3": "expected four numbers fx,fy,cx,cy, got '1,2,3'",
    "a.png b.png --geometry essential --camera-a 0,2,3,4": "fx and fy positive, got [0.0, 2.0, 3.0, 4.0]",
    "a.png b.png --geometry homography --threshold nan": "threshold: expected a positive",
    "a.png b.png --geometry essential --camera-a 60,60,32,32": "--camera-b: expected one, since the images",
}
VISUALIZE = {
    "film.mp4": "required: tracks",
    "nowhere.mp4 good.npz": "nowhere.mp4: no such file",
    "film.mp4 nowhere.npz": "nowhere.npz: no such file",
    "film.mp4 film.mp4": "film.mp4: expected tracks in a .npz or a .csv file",
    "film.mp4 broken.npz": "broken.npz: holds no tracks of retracker",
    "good.npz good.npz": "good.npz: cannot be read as a video",
    "film.mp4 long.npz": "long.npz: has 12 frames, more than the 6 of film.mp4",
    "film.mp4 none.npz": "none.npz: holds no frame",
    "film.mp4 foreign.npz": "belongs to a video of 96 x 96 px, but film.mp4 has 64 x 48",
    "film.mp4 good.npz few.csv": "few.csv: expected 6 frames and 12 points as in good.npz, got 6 and 5",
    "film.mp4 good.npz --truth few.npz": "few.npz: expected 6 frames and 12 points",
    "film.mp4 good.npz worse.npz --lines": "--lines: expected one file of tracks",
    "film.mp4 good.npz --trail -3": "--trail: expected a number of frames or all, got '-3'",
    "film.mp4 good.npz --colour mood": "invalid choice: 'mood'",
    "film.mp4 good.npz --zoom 0": "--zoom: expected a whole factor from 1 on, got 0",
    "film.mp4 good.npz --size 0": "--size: expected a positive factor, got 0.0",
    "film.mp4 good.npz --dim 7": "--dim: expected a share from 0 to 1, got 7.0",
    "film.mp4 good.npz --frame 6 --out a.png": "--frame: expected one of the 6 frames",
    "film.mp4 good.npz --frame 1": "--frame: expected --out with the name of an image",
    "film.mp4 good.npz --sheet 0 --out a.png": "--sheet: expected a positive number",
    "film.mp4 good.npz --start 4 --end 4": "--start, --end: expected 0 <= start < end <= 6",
    "film.mp4 good.npz --spacetime 1": "--spacetime: expected 2 to 40 frames, got 1",
    "film.mp4 good.npz --spacetime 3 --lines": "--spacetime: expected no --lines",
    "film.mp4 good.npz --spacetime 3 --zoom 0": "--spacetime: expected no --zoom",
    "film.mp4 good.npz worse.npz --spacetime 3": "expected one file of tracks, got 2",
    "film.mp4 good.npz --spacetime 3 --start 5": "two frames or more of the video",
    "film.mp4 good.npz --spacetime 3 --turn 95": "--turn: expected an angle from 0 to",
    "film.mp4 good.npz --spacetime 3 --turn left": "--turn: expected an angle",
    "film.mp4 good.npz --spacetime 3 --turn 40 --out a.gif": "expected two angles",
    "film.mp4 good.npz --turn 30": "--turn: needs --spacetime",
    "film.mp4 good.npz --titles a,b": "--titles: expected 1, got 2",
    "film.mp4 good.npz worse.npz --titles a,a": "--titles: expected different ones",
    "film.mp4 good.npz --out film.avi": "film.avi: expected the suffix of an image format",
    "film.mp4 good.npz --out film.mp4": "--out: film.mp4 is read, and would be overwritten",
}
DATA = {
    "": "expected one of list, download, check, sample, prepare",
    "frob": "got 'frob'",
    "check": "required: dataset",
    "check nowhere": "nowhere: no such dataset; known are",
    "check tracks_folder nowhere": "nowhere: no such folder",
    "check tracks_folder empty": "empty: has no",
    "check tracks_folder clips clips": "expected one root, got clips and clips",
    "check tracks_folder clips splt=val": "tracks_folder: has no key 'splt' to change, only",
    "check megadepth clips index.max_pair=3": "no key 'index.max_pair' to change, only root,",
    "check synthetic size=big": "synthetic: expected a value such as size=128, got 'size=big'",
    "check synthetic length=0": "a length of at least 1, got 0",
    "check synthetic_val groups=[easy,odd]": "synthetic_val has the groups",
    "check synthetic clips": "synthetic: takes no folder, got clips",
    "check tracks_folder clips --max 0": "--max: expected a positive number, got 0",
    "check tracks_folder clips --all --max 3": "not allowed with",
    "check tracks_folder clips --out sheet.xyz": "expected the suffix of an image format",
    "check tracks_folder clips --json a.png/x.json": "--json: cannot make the folder",
    "sample tracks_folder clips --index 2": "--index: expected 0 to 1, got 2",
    "sample tracks_folder clips --start 8": "has the frames 0 to 7, got 8",
    "sample tracks_folder clips --frob": "unrecognized arguments: --frob",
}
ALL = {"track": TRACK, "match": MATCH, "visualize": VISUALIZE, "data": DATA}


def only_line(capsys):
    """The one line on stderr, which is no traceback."""
    lines = capsys.readouterr().err.strip().splitlines()
    assert len(lines) == 1 and "Traceback" not in lines[0], lines
    return lines[0]


@pytest.mark.parametrize("command", ALL)
def test_a_mistake_is_one_line(folder, run, capsys, command):
    before = set(filter(Path.is_file, folder.rglob("*")))
    for line, message in ALL[command].items():
        assert run(f"{command} {line}") == 2 and message in only_line(capsys), line
        assert set(filter(Path.is_file, folder.rglob("*"))) == before, line


def test_what_is_not_installed_is_named(run, capsys, monkeypatch):
    monkeypatch.setattr(importlib.util, "find_spec", lambda _: None)
    assert run("match a.png b.png --geometry homography --solver poselib") == 2
    assert "poselib is not installed" in only_line(capsys)
    monkeypatch.setattr(shutil, "which", lambda _: None)
    assert run("track clip.mp4 --compile --device cpu --precision bf16") == 2
    assert "--compile: needs a C++ compiler (g++ or clang++)" in only_line(capsys)


def test_an_outage_is_one_line_and_no_mistake_of_the_users(capsys):
    fail = Mock(side_effect=Outage("s3://bucket/x: storage does not answer"))
    for end in (partial(run_command, fail, []), partial(shell.exit_code, "retracker data", fail)):
        assert end() == FAILURE and "storage does not answer" in only_line(capsys)


def test_running_out_of_memory_is_one_line_without_a_password(run, capsys, monkeypatch):
    too_much = Mock(side_effect=RuntimeError("DefaultCPUAllocator: can't allocate memory: 1199 bytes\nat"))
    monkeypatch.setattr("retracker.tracking.driver.Steps.finish", too_much)
    assert run("track clip.mp4 --grid 2") == 1
    assert "retracker track: clip.mp4: out of memory (" in only_line(capsys)
    assert run("track clip.mp4 frames --grid 2") == 2
    lines = capsys.readouterr().err.splitlines()
    assert len(lines) == 2 and "frames: out of memory (" in lines[1]  # the first did not keep it from that
    monkeypatch.setattr("retracker.study.batch.many_videos.track_video", too_much)
    assert run("track rtsp://me:secret@127.0.0.1:9/x") == 1
    line = only_line(capsys)
    assert "rtsp://127.0.0.1:9/x: out of memory" in line and "secret" not in line
