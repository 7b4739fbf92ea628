"""What README offers to a reader without a video works in an empty folder."""

import re
from pathlib import Path

import pytest

import retracker
from retracker.__main__ import main
from retracker.study.results.inputs import Video, videos_named

README = (Path(__file__).parents[1] / "README.md").read_text(encoding="utf-8")


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_the_first_command_tracks_and_draws_the_sample():
    command = re.search(r"^retracker ([^#\n]*)", README, re.MULTILINE)[1]
    assert main([*command.split(), "--max-frames", "3"]) == 0
    assert retracker.read_tracks("sample_tracks.npz").visible[-1].sum() > 80
    assert Path("sample_tracks.mp4").is_file()


def test_the_point_of_the_snippet_is_followed_to_the_end():
    exec(re.search(r"```python\n(.*?)```", README, re.DOTALL)[1], {})
    assert retracker.read_tracks("tracks.csv").visible.all()


def test_a_folder_of_the_user_goes_before_the_sample():
    Path("sample").mkdir()
    assert videos_named(["sample"]) == [Video("sample")]
