"""A setup as text: what is saved is read again, and what is not understood is named."""

import pytest

from retracker import Axes, Circle, Polygon, Rest, Scale, Setup, Trial, read_setup, save_setup

FULL = Setup(
    scale=Scale(unit_per_px=0.125, unit="µm", pixel_aspect=2.0),
    axes=Axes(origin=(3.5, 4.0), tilt=30.0, flip_y=True),
    fps=0.5,
    smoothing=5,
    zones=[
        Polygon("no", [(0, 0), (9, 0), (9, 9.25)]),
        Circle("010: é #", (4, 5), 6),
        Circle("no", (1, 1), 1),
    ],
    arena=Circle("arena", (50, 50), 48),
    trial=Trial(duration_s=300),
    rest=Rest(speed=2, duration_s=0.5),
    min_confidence=0,
)


@pytest.mark.parametrize(
    "setup", [FULL, Setup(), Setup(trial=Trial(start_s=0)), Setup(axes=Axes(origin="wall"))]
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
def test_a_saved_setup_is_read_again_in_any_encoding(tmp_path, setup, encoding):
    save_setup(setup, file := tmp_path / "setup.yaml")
    file.write_text(file.read_text(encoding="utf-8"), encoding=encoding, newline="\r\n")
    assert read_setup(file) == setup


def test_the_video_is_seen_from_the_file(tmp_path):
    (tmp_path / "a.mp4").touch()
    save_setup(Setup(video=tmp_path / "a.mp4"), tmp_path / "setups/a.yaml")
    assert read_setup(tmp_path / "setups/a.yaml").video.samefile(tmp_path / "a.mp4")


MISTAKES = {
    "# nothing": "expected lines",
    "zone: []": "did you mean zones",
    "fps: 29,97": "fps: expected a number",
    "fps: 25\nFPS: 30": "line 2: .* stated twice",
    "rest: {speed: 2,5, duration_s: 1}": "'5' is not known",
    "rest: {speed: 2 cm/s, duration_s: 1}": "rest: speed: expected a number",
    "arena: {centre: [1,5, 2], radius: 3}": "expected a position",
    "arena: {centre: [1, 2]}": "a centre and a radius",
    "scale: {pixels: 0, length: 1, unit: cm}": "more than 0",
    "trial: {duration_s: 60}": "expected start_s",
    "zones: [{name: a, corners: [[0,0], [9,0], [0,9], [9,9]]}]": "sides cross",
    "fps: &a 1\nsmoothing: *a": "alias",
    "zones:\n\t- name: a": "line 2",
    "version: 2": "newer",
}


@pytest.mark.parametrize("text", MISTAKES)
def test_a_mistake_is_named(tmp_path, text):
    (tmp_path / "setup.yaml").write_text(text)
    with pytest.raises(ValueError, match=f"setup.yaml.*{MISTAKES[text]}"):
        read_setup(tmp_path / "setup.yaml")
