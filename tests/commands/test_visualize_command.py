"""``retracker visualize`` and ``TrackResult.draw``: the same picture from every file of one clip."""

import tracemalloc
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image

from retracker.media.image import read_image
from retracker.media.track_files import write_tracks_csv
from retracker.media.video import probe, read_video
from retracker.media.video_writer import write_video
from retracker.results import TrackResult, read_tracks
from retracker.results.rendering import MAX_GIF_FRAMES
from retracker.visualize.drawing import GAP_PX


def same(*pictures):
    return all(torch.equal(read_image(pictures[0]), read_image(other)) for other in pictures[1:])


@pytest.mark.parametrize(
    "options",
    [
        "",
        "--colour confidence --trail all",
        "--color motion --hidden skip --zoom 2",
        "--colour travel --compensate --size 0.5 --dim 0.6",
        "--lines",
    ],
)
def test_the_npz_and_the_csv_of_a_clip_give_the_same_video(folder, run, options):
    for ending in ("npz", "csv"):
        assert run(f"visualize film.mp4 good.{ending} {options} --out {ending}.mp4") == 0
    assert (folder / "npz.mp4").read_bytes() == (folder / "csv.mp4").read_bytes()
    assert (probe("npz.mp4").num_frames, probe("npz.mp4").fps) == (6, 8)


def test_it_draws_what_track_draws(run, capsys):
    for window in ("--end 3", "--start 1 --end 6 --stride 2"):
        assert run(f"track clip.mp4 --grid 3 --save npz,csv,mp4 {window}") == 0
        for ending in ("npz", "csv"):
            assert run(f"visualize clip.mp4 out/clip_tracks.{ending} --out again.mp4") == 0
            assert torch.equal(read_video("again.mp4")[0], read_video("out/clip_tracks.mp4")[0])
    draw = "visualize clip.mp4 out/clip_tracks.csv"
    assert run(f"{draw} --start 3 --out part.mp4") == 0 and probe("part.mp4").num_frames == 2
    assert run(f"{draw} --frame 4 --out four.png") == run(f"{draw} --start 2 --end 3 --out none.gif") == 2
    first, second = capsys.readouterr().err.splitlines()
    assert "every 2 from 1 to 5, got 4" in first and "no frame from 2 to 2 was tracked" in second


def test_a_part_is_a_video_a_picture_or_a_sheet(run, capsys):
    assert run("visualize film.mp4 good.npz --start 2 --end 5") == 0
    assert capsys.readouterr().out == "wrote film_visualized.mp4\n"
    assert probe("film_visualized.mp4").num_frames == 3
    assert run("visualize film.mp4 good.npz --frame 3 --out three.png") == 0
    assert run("visualize film.mp4 good.npz --start 3 --end 4 --sheet 1 --out one.png") == 0
    assert same("three.png", "one.png")
    assert run("visualize film.mp4 good.npz --sheet 2 --zoom 1 --out two.png") == 0
    assert read_image("two.png").shape == (3, 48, 2 * 64 + GAP_PX)
    # A sheet of lines leaves out the frame that they come from.
    assert run("visualize film.mp4 good.npz --lines --sheet 1 --out first.png") == 0
    assert run("visualize film.mp4 good.npz --lines --frame 1 --out same.png") == 0
    assert same("first.png", "same.png")
    assert run("visualize film.mp4 good.npz --zoom 1 --out film.gif") == 0
    with Image.open("film.gif") as film:
        assert film.n_frames == 6 and film.size == (64, 48)


def test_several_trackers_stand_beside_each_other_and_the_truth(run):
    both = "visualize film.mp4 good.npz worse.csv --zoom 1 --frame 5"
    assert run(f"{both} --out two.png") == run(f"{both} --truth good.csv --out three.png") == 0
    assert read_image("two.png").shape == (3, 48, 2 * 64 + GAP_PX)
    assert read_image("three.png").shape == (3, 2 * 48 + GAP_PX, 2 * 64 + GAP_PX)
    assert run("visualize film.mp4 worse.csv --truth good.npz --titles mine --zoom 1 --out film2.mp4") == 0
    assert probe("film2.mp4").width == 2 * 64 + GAP_PX


def test_space_and_time_is_a_picture_or_a_video_that_swings(run, monkeypatch):
    for name, value in {"VIDEO_FRAMES": 6, "VIDEO_PX": 240, "PICTURE_PX": 400}.items():
        monkeypatch.setattr(f"retracker.results.rendering.{name}", value)
    block = "visualize film.mp4 good.npz --spacetime 3"
    assert run(block) == run(f"{block} --turn 40 --out forty.png") == 0
    assert same("film_spacetime.png", "forty.png") and max(read_image("forty.png").shape) == 400
    assert run(f"{block} --turn 20,60 --out swing.mp4") == 0
    film, swing = read_video("swing.mp4")[0].float(), probe("swing.mp4")
    assert swing.num_frames == 6 and swing.width == 240
    assert (film[1] - film[5]).abs().mean() < 2 and (film[0] - film[3]).abs().mean() > 10
    assert run(f"{block} --turn 0.3,0.9 --out swing.gif") == 0  # 0.3 + (0.9 - 0.3) is more than 0.9
    with Image.open("swing.gif") as gif:
        assert gif.n_frames == 6


def test_a_long_video_is_not_held_in_memory_and_refused_as_a_gif(run, capsys):
    def film(num_frames, size):
        write_video("long.mp4", num_frames * [torch.zeros(3, *size, dtype=torch.uint8)], 30)
        seen = torch.ones(num_frames, 4, dtype=torch.bool)
        result = TrackResult(tracks=torch.rand(num_frames, 4, 2) * 9, visible=seen, confidence=seen.float())
        write_tracks_csv(Path("long.csv"), result)

    film(60, (256, 320))
    tracemalloc.start()
    assert run("visualize long.mp4 long.csv --trail 0 --out out.mp4") == 0
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 30 * 3 * 256 * 320  # numpy's share: half of all frames as bytes
    film(MAX_GIF_FRAMES + 1, (16, 16))
    assert run("visualize long.mp4 long.csv --out out.gif") == 2
    assert "at most 300 frames in a GIF" in capsys.readouterr().err


def test_a_result_is_saved_and_drawn_from_python_as_the_commands_do_it(folder, run):
    result, video = read_tracks("good.npz"), read_video("film.mp4")[0]
    result.save("out/a.npz", "out/a.csv", "out/a_deeplabcut.csv", "out/a.mp4", video="film.mp4")
    assert (folder / "out/a.csv").read_bytes() == (folder / "good.csv").read_bytes()
    assert torch.equal(read_tracks("out/a.npz").tracks, result.tracks)
    assert (folder / "out/a_deeplabcut.csv").read_text().startswith("scorer,")
    assert run("visualize film.mp4 good.npz --colour time --out command.mp4") == 0
    result.draw("film.mp4", "out/drawn.mp4", colour="time")
    assert (folder / "out/drawn.mp4").read_bytes() == (folder / "command.mp4").read_bytes()
    result.draw(video, Path("sheet.png"))  # frames in memory will do
    assert run("visualize film.mp4 good.npz --out command.png") == 0 and same("sheet.png", "command.png")


@pytest.mark.usefixtures("folder")
def test_what_cannot_be_saved_or_drawn_is_refused():
    result = read_tracks("good.npz")
    for act, message in [
        (lambda: result.save("a.txt"), r"a\.txt: expected a name that ends in \.npz, "),
        (lambda: result.save("a.mp4"), r"a\.mp4: shows the video, too: expected it as video="),
        (lambda: result.draw(torch.zeros(6, 3, 9, 9, dtype=torch.uint8), "a.png"), "64 x 48 px"),
        (lambda: result.draw("film.mp4", "a.txt"), r"a\.txt"),
        (lambda: result.draw("film.mp4", "a.png", colour="mood"), "colour: expected one of point, .*'mood'"),
        (lambda: result.draw("film.mp4", "a.png", hidden="cross"), "hidden: expected one of ring, .*'cross'"),
        (lambda: result.draw("film.mp4", "a.png", trail=-1), "trail: expected a number of frames, got -1"),
    ]:
        with pytest.raises(ValueError, match=message):
            act()


def test_tracks_that_were_filtered_and_plain_labels_are_drawn(folder, run):
    heading, *lines = (folder / "good.csv").read_text().splitlines()
    rows = [line.split(",") for line in lines]
    kept = [",".join(row) for row in rows if row[0] != "3" and row[4] == "1"]
    (folder / "kept.csv").write_text("\n".join([heading, *kept]))
    with np.load(folder / "good.npz") as stored:
        np.savez(folder / "labels.npz", tracks=stored["tracks"], visible=stored["visible"])
    for name in ("kept.csv", "labels.npz"):
        assert run(f"visualize film.mp4 {name} --out drawn.mp4") == 0
        read_tracks(name).draw("film.mp4", "python.mp4")
        assert probe("drawn.mp4").num_frames == 6
        assert (folder / "python.mp4").read_bytes() == (folder / "drawn.mp4").read_bytes()
