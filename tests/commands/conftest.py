"""A folder of small videos, images, tracks and weights in which commands run."""

import shutil
from dataclasses import replace

import numpy as np
import pytest
import torch
import torch.nn.functional as F
from safetensors.torch import save_file
from small_net import save_small_net

from retracker.__main__ import main
from retracker.checkpoint import load
from retracker.data.datasets.synthetic import Synthetic
from retracker.media.image import write_image
from retracker.media.track_files import write_tracks_csv, write_tracks_npz
from retracker.media.video import read_video
from retracker.media.video_writer import write_video
from retracker.results import TrackResult

TEXTS = dict.fromkeys(("text.mp4", "text.png", "broken.npz"), "PK not a zip") | {
    "bad.csv": "t,x,y\n0,5,5\n0,x,3\n",
    "blank.csv": "t,x,y\n",
    "txy.csv": "0,5,5\n",
    "pairs.txt": "a.png b.png\n",
    "blank.txt": "\n# nothing yet\n",
}


@pytest.fixture(scope="session")
def ingredients(tmp_path_factory):
    """clip.mp4 of 8 frames, also as pictures; film.mp4 of 6 frames with tracks; images; a net that calls all
    points visible; and files that are none of these."""
    folder = tmp_path_factory.mktemp("ingredients")
    sample = Synthetic(length=1, difficulty="easy", num_frames=8, num_points=12, size=64, seed=0)[0]
    write_video(folder / "clip.mp4", sample.video, fps=8)
    for t, frame in enumerate(read_video(folder / "clip.mp4")[0]):
        write_image(folder / "frames" / f"{t}.png", frame)
    write_image(folder / "a.png", sample.video[0])
    write_image(folder / "b.png", sample.video[3, :, :48])
    write_image(folder / "grey.png", torch.full((3, 64, 64), 77, dtype=torch.uint8))
    write_video(folder / "film.mp4", sample.video[:6, :, :48], fps=8)
    write_tracks(folder, sample)
    (folder / "empty").mkdir()
    for name, text in TEXTS.items():
        (folder / name).write_text(text)
    write_image(folder / "corner.png", F.pad(torch.full((3, 2, 2), 255, dtype=torch.uint8), (0, 62, 0, 62)))
    recordings = Synthetic(length=2, difficulty="medium", num_frames=8, num_points=20, size=64, seed=0)
    for index, clip in enumerate(recordings):
        for t, frame in enumerate(clip.video):
            write_image(folder / f"clips/clip{index}/{t:03d}.png", frame)
        np.savez(folder / f"clips/clip{index}.npz", tracks=clip.tracks.numpy(), visible=clip.visible.numpy())
    for name, width in (("f1", 64), ("f2", 64), ("f10", 48)):
        write_image(folder / f"sizes/{name}.png", torch.zeros(3, 64, width, dtype=torch.uint8))
    save_small_net(folder)
    save_file({"weight": torch.zeros(2)}, folder / "foreign.safetensors")
    return folder


def write_tracks(folder, sample):
    """Tracks of film.mp4 as npz and csv: good ones, worse ones, and some that do not belong to it."""
    born = torch.arange(6)[:, None] >= sample.queries.frame
    sure = torch.rand(6, 12, generator=torch.Generator().manual_seed(0)).clamp(min=0.1) * born
    good = TrackResult(
        tracks=sample.tracks[:6], visible=sample.visible[:6] & born, confidence=sure, size=(48, 64), fps=8.0
    )
    names = ("tracks", "visible", "confidence")
    results = {
        "good": good,
        "worse": replace(good, tracks=good.tracks + 3),
        "foreign": replace(good, size=(96, 96)),
        "few": TrackResult(**{name: getattr(good, name)[:, :5] for name in names}),
        "long": TrackResult(**{name: getattr(good, name).repeat_interleave(2, 0) for name in names}),
        "none": TrackResult(**{name: getattr(good, name)[:0] for name in names}),
    }
    for name, result in results.items():
        queries = torch.zeros(result.tracks.shape[1], 3)
        write_tracks_npz(folder / f"{name}.npz", replace(result, queries=queries), "film.mp4")
        write_tracks_csv(folder / f"{name}.csv", result)


@pytest.fixture
def folder(tmp_path, ingredients, monkeypatch):
    """A copy of them that a test may write into, and where it stands."""
    shutil.copytree(ingredients, tmp_path, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.fixture(scope="session")
def loaded(ingredients):
    """Loading the net takes as long as most commands, so it is done once."""
    return {"net.safetensors": load(ingredients / "net.safetensors")}


@pytest.fixture
def run(folder, loaded, monkeypatch):  # noqa: ARG001 -- commands run in it
    """Run a command line, its words parted by blanks; returns the exit code, however the command leaves."""
    monkeypatch.setattr("retracker.shell.load", lambda ckpt: loaded.get(ckpt) or load(ckpt))

    def command(line, *more):
        words = [*line.split(), *map(str, more)]
        if words[0] in ("track", "match"):
            words += [] if "--ckpt" in words else ["--ckpt", "net.safetensors"]
            words += [] if "--out" in words else ["--out", "out"]
        try:
            return main(words)
        except SystemExit as leaving:
            return leaving.code

    return command
