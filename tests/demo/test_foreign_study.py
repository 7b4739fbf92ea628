"""The app's table measures the results of other programs, with the setup that was made in the app."""

import json
import sys
from pathlib import Path

import pytest
import torch
from test_demo_study import RULER, start  # noqa: F401

import retracker
from retracker.media.video_writer import write_video

sys.path.append(str(Path(__file__).parents[1] / "media"))
from foreign_files import NUM_FRAMES, SCORER, walk, write_csv

# ruff: noqa: F811 -- the fixture is an argument, too


@pytest.fixture
def folder(tmp_path):
    folder = tmp_path / "videos"
    write_csv(folder / f"mouse1{SCORER}.csv", {"": walk(1)})
    write_csv(folder / f"mouse1{SCORER}_filtered.csv", {"": walk()})
    for name in ("mouse1.mp4", f"mouse1{SCORER}_labeled.mp4"):
        write_video(folder / name, torch.zeros(NUM_FRAMES, 3, 64, 96, dtype=torch.uint8), 15)
    return folder


@pytest.fixture
def table(start, folder):
    with start(folder) as app:
        n = [video["name"] for video in app.videos()].index("mouse1.mp4")
        app.ask(n, "PUT", "/ruler", **RULER)
        return json.loads(app.client.post("/api/workspace/summary", json={}).text.splitlines()[-1])


def test_the_row_has_the_scale_of_its_video(table):
    [row] = [dict(zip(table["columns"], cells, strict=True)) for cells in table["rows"]]
    assert (row["video"], row["distance_cm"]) == ("mouse1.mp4", pytest.approx(29))


def test_no_video_is_called_untracked_or_outdated(table):
    assert [note for note in table["notes"] if "not tracked" in note or "outdated" in note] == []


def test_the_command_has_the_apps_table(table, folder):
    summary = retracker.summarise(folder)
    assert (summary.text, summary.notes) == (table["csv"], table["notes"])
