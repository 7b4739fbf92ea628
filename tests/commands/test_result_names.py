"""No result overwrites another, none is taken for input, and a command does again what it did before."""

import io
import shutil
from pathlib import Path

import numpy as np
import pytest
import tifffile

from retracker.results import read_tracks
from retracker.study.results.output_names import output_names

QUICK = "--grid 1 --end 2"


def copy(source, *targets):
    for target in map(Path, targets):
        target.parent.mkdir(exist_ok=True)
        (shutil.copytree if Path(source).is_dir() else shutil.copy)(source, target)


def written(folder="out", ending=""):
    return sorted(path.name for path in Path(folder).glob(f"[!.]*{ending}"))


def test_results_are_named_after_what_was_typed(folder, monkeypatch):
    copy("frames", "dose_0.5")
    Path("mouse.mp4").symlink_to("clip.mp4")
    typed = ["dose_0.5/", "mouse.mp4", "frames/t*_ch0.png", "frames/%04d.png", "a.b.mp4"]
    assert output_names(typed, folder) == ["dose_0.5", "mouse", "frames_t_ch0", "frames", "a.b"]
    monkeypatch.chdir("dose_0.5")
    assert output_names(["."], folder) == ["dose_0.5"]


def test_namesakes_in_one_run_are_told_apart_in_any_order(folder):
    names = {"day1/a.mp4": "day1_a", "day2/a.mp4": "day2_a", "b.avi": "b_avi", "B.mov": "B_mov"}
    for order in (list(names), list(names)[::-1]):
        assert output_names(order, folder) == [names[video] for video in order]


@pytest.mark.parametrize("kind", ["npz", "csv"])
def test_a_namesake_of_an_earlier_run_keeps_its_results(folder, run, monkeypatch, kind):
    copy("clip.mp4", "day1/clip.mp4", "day2/clip.mp4")
    for day in ("day1", "day2", "day2", "day1"):
        monkeypatch.chdir(folder / day)
        assert run(f"track clip.mp4 --points 0,{day[-1]},5 --end 2 --save {kind} --out ../out") == 0
    assert written("../out") == [f"clip_tracks.{kind}", f"day2_clip_tracks.{kind}"]
    assert [read_tracks(f"../out/{name}").tracks[0, 0, 0] for name in written("../out")] == [1, 2]


def test_a_project_that_was_moved_keeps_its_names(run):
    copy("clip.mp4", "before/clip.mp4")
    assert run(f"track before/clip.mp4 {QUICK} --save npz --out before/out") == 0
    Path("before").rename("after")
    assert output_names(["after/clip.mp4"], Path("after/out")) == ["clip"]


@pytest.mark.parametrize("given", ["videos", "videos/*.mp4"])
def test_a_second_run_skips_the_results_of_the_first_but_no_recording(run, given):
    copy("clip.mp4", "videos/train.mp4", "videos/train_tracks.mp4")
    for _ in range(2):
        assert run(f"track {given} {QUICK} --save mp4 --out videos") == 0
    expected = ["train.mp4", "train_mp4_tracks.mp4", "train_tracks.mp4", "train_tracks_tracks.mp4"]
    assert written("videos") == expected
    assert Path("videos/train_tracks.mp4").read_bytes() == Path("clip.mp4").read_bytes()


@pytest.mark.filterwarnings("error::UserWarning")
def test_results_may_lie_among_their_frames(run, monkeypatch):
    monkeypatch.chdir("frames")
    for _ in range(2):
        assert run(f"track . {QUICK} --out .") == 0
        assert run("visualize . frames_tracks.npz --spacetime 2") == 0
    assert written(".")[8:] == ["frames_spacetime.png", "frames_tracks.mp4", "frames_tracks.npz"]


def test_images_that_a_shell_lists_are_one_video(run):
    assert (
        run("track frames/2.png frames/1.png frames/3.png clip.mp4 ./clip.mp4 --grid 1 --save npz --end 4")
        == 0
    )
    assert written() == ["clip_tracks.npz", "frames_tracks.npz"]
    assert len(read_tracks("out/frames_tracks.npz").tracks) == 3


def test_each_pattern_is_a_video_of_its_own(run):
    copy("a.png", *(f"cells/t{t}_ch{channel}.png" for t in (0, 1) for channel in (0, 1)))
    assert run(f"track cells/*ch0.png cells/*ch1.png {QUICK} --save npz") == 0
    assert written() == ["cells_t_ch0_tracks.npz", "cells_t_ch1_tracks.npz"]


def test_stacks_are_videos_of_their_own_even_if_one_is_damaged(run, capsys):
    for number in (1, 2):
        tifffile.imwrite(f"run{number}.tif", np.zeros((4, 64, 64), np.uint8))
    Path("run3.tif").write_bytes(b"II*\0")
    assert run(f"track run*.tif {QUICK} --save npz") == 2 and "run3.tif: cannot" in capsys.readouterr().err
    assert written() == ["run1_tracks.npz", "run2_tracks.npz"]


def test_a_name_that_the_terminal_cannot_show_does_not_cost_the_result(run, monkeypatch):
    copy("clip.mp4", "細胞.mp4")
    monkeypatch.setattr("sys.stdout", io.TextIOWrapper(io.BytesIO(), "cp1252"))
    assert run(f"track 細胞.mp4 {QUICK} --save npz") == 0 and written() == ["細胞_tracks.npz"]


def test_matches_of_namesakes_are_kept(run):
    copy("a.png", "other/a.png")
    for image in ("a.png", "other/a.png", "other/a.png", "a.png"):
        assert run(f"match {image} b.png --grid 2 --no-rectify --save npz") == 0
    images = {name: np.load(f"out/{name}")["images"][0] for name in written()}
    assert images == {"a_b_matches.npz": "a.png", "a_b_2_matches.npz": str(Path("other/a.png"))}


def test_pictures_of_matches_of_namesakes_are_kept(run):
    copy("a.png", "other/a.png")
    for image in ("a.png", "other/a.png", "a.png"):
        assert run(f"match {image} b.png --grid 2 --no-rectify --save png") == 0
    assert written() == ["a_b_2_matches.png", "a_b_matches.png"]


def test_a_deleted_picture_of_matches_leaves_its_name_to_the_next_pair(run):
    copy("a.png", "other/a.png")
    assert run("match a.png b.png --grid 2 --no-rectify --save png") == 0
    Path("out/a_b_matches.png").unlink()
    for _ in range(2):
        assert run("match other/a.png b.png --grid 2 --no-rectify --save png,npz") == 0
    assert written() == ["a_b_matches.npz", "a_b_matches.png"]


def test_measurements_of_namesakes_are_kept(run):
    assert run(f"track clip.mp4 {QUICK} --save npz") == 0
    copy("out/clip_tracks.npz", "day2/clip_tracks.npz")
    for folder in ("out", "day2", "day2", "out"):
        assert run(f"measure {folder}/clip_tracks.npz") == 0
    assert written(".", "_measured.csv") == ["clip_tracks_2_measured.csv", "clip_tracks_measured.csv"]
