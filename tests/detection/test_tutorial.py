"""The study of ``retracker example``, and the commands of docs/tutorial.md that lead through it."""

import csv
import re
import shlex
from contextlib import chdir
from pathlib import Path

import numpy as np
import pytest
from beetles import QUICK

from retracker import learning
from retracker.__main__ import main
from retracker.commands import example
from retracker.data.arena.open_field import SIZE, OpenField
from retracker.media.image import read_frame
from retracker.media.labels.formats import read_label_file
from retracker.media.labels.records import LabelledVideo

PAGE = Path(__file__).parents[2] / "docs/tutorial.md"


def blocks(language):
    return re.findall(rf"```{language}\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.DOTALL)


def commands():
    return [shlex.split(line)[1:] for block in blocks("bash") for line in block.splitlines()]


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """The reader's folder after the first command, with shorter videos."""
    with chdir(tmp_path_factory.mktemp("tutorial")), pytest.MonkeyPatch.context() as patch:
        patch.setattr(example, "NUM_FRAMES", 30)
        assert main(commands()[0]) == 0
        return Path.cwd()


def test_the_commands_lead_to_a_table_with_a_row_for_each_mouse(folder, monkeypatch):
    uvicorn = pytest.importorskip("uvicorn")

    async def end_at_once(_server):
        """Stand in for the reader's Ctrl-C."""

    arguments_for = learning.arguments_for
    monkeypatch.setattr(learning, "arguments_for", lambda *given: [*arguments_for(*given), *QUICK])
    monkeypatch.setattr(uvicorn.Server, "main_loop", end_at_once)
    monkeypatch.chdir(folder)
    options = {"learn": "--device cpu", "track": "--jobs 1", "demo": "--port 0 --no-browser"}
    for command, *words in commands()[1:]:
        if command == "learn":
            words[words.index("--steps") + 1] = "40"
        assert main([command, *words, *options.get(command, "").split()]) == 0, command

    with (folder / "study_summary.csv").open(encoding="utf-8-sig", newline="") as file:
        videos = [row["video"] for row in csv.DictReader(file)]
    assert videos == ["mouse1.mp4", "mouse2.mp4", "mouse3.mp4", "mouse4.mp4"]


def test_the_labels_of_the_ears_lie_on_pink_skin(folder):
    labels = read_label_file(folder / "study", LabelledVideo(None)).labels
    ears = [label for label in labels if label.has_position and label.part.endswith("_ear")]
    red, green, _ = np.array([read_frame(ear.image)[int(ear.y), int(ear.x)] for ear in ears], int).T
    assert np.mean(red - green > 30) > 0.9  # an ear at the shelter's edge takes some of its colour


@pytest.mark.parametrize("seed", example.SEEDS)
def test_each_mouse_is_briefly_hidden_within_the_frame(seed):
    field = OpenField(example.NUM_FRAMES, np.random.default_rng(seed))
    xy, visible = zip(*map(field.parts_in, range(example.NUM_FRAMES)), strict=True)
    assert 0 < np.min(xy) and np.max(xy) < SIZE
    assert 0.85 < np.mean(visible) < 0.98


def test_a_folder_with_files_is_refused(tmp_path, capsys):
    (tmp_path / "config.yaml").write_text("mine")
    assert main(["example", str(tmp_path)]) == 2
    assert "is not empty" in capsys.readouterr().err
