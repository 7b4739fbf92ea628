"""A setup as text: what is saved is read again, and what is not understood is named."""

import pytest

from retracker import Axes, Circle, Polygon, Rest, Scale, Setup, Trial, read_setup, save_setup
from retracker.study.setup.entries import ENTRIES
from retracker.study.setup.setups import rescaled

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


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("- name: arm #2\n  @", "arm #2"),
        ("- name: #1\n  @", "#1"),
        ("- name: arm # 2\n  @", "arm # 2"),
        ("- name: arm #b  # the left one\n  @", "arm #b"),
        ("- name: arm  # the left one\n  @", "arm"),
        ("- name: arm  #left\n  @", "arm"),
        ("- name: 'arm'  #left\n  @", "arm"),
        ("- {name: arm #2, centre: [1, 2], radius: 3}  #left", "arm #2"),
    ],
)
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_a_number_sign_in_a_name_is_no_comment(tmp_path, text, name, newline):
    text = "zones:\n" + text.replace("@", "centre: [1, 2]\n  radius: 3  #px")
    (tmp_path / "setup.yaml").write_text(text, newline=newline)
    assert read_setup(tmp_path / "setup.yaml").zones == (Circle(name, (1, 2), 3),)


@pytest.mark.parametrize("version", [1, 2])
def test_a_file_of_an_earlier_version_is_read(tmp_path, version):
    text = f"version: {version}\n"
    text += "video: day1.mp4\nvideo_sample: 09279c96\nscale: {pixels: 5, length: 1, unit: cm}\n"
    (tmp_path / "setup.yaml").write_text(text)
    expected = Setup(scale=Scale(unit_per_px=0.2, unit="cm"), video="day1.mp4", video_sample="09279c96")
    assert read_setup(tmp_path / "setup.yaml") == expected


def test_every_field_of_a_setup_has_an_entry():
    assert ENTRIES.keys() == vars(Setup()).keys()


@pytest.mark.parametrize(
    ("before", "after", "speed"),
    [
        ((0.1, "cm"), (1.003, "mm"), 20),  # the ends were clicked again
        ((0.1, "cm"), (0.13, "cm"), 2),
        ((0.1, "m"), (0.1, "cm"), 2),  # the unit was a slip
        (None, (0.1, "cm"), 0.2),
        ((0.1, "cm"), None, 20),
    ],
)
def test_the_speed_of_rest_stays_what_it_is_in_another_unit(before, after, speed):
    before, after = (one and Scale(unit_per_px=one[0], unit=one[1]) for one in (before, after))
    assert rescaled(Setup(scale=before, rest=Rest(speed=2, duration_s=1)), after).rest.speed == speed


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
    "scale: {length: 1, unit: cm}": "pixels, or its two ends",
    "video_height: 9\nbackground: AAAA": "background: is damaged",
    "version: 4": "newer",
}


@pytest.mark.parametrize("text", MISTAKES)
def test_a_mistake_is_named(tmp_path, text):
    (tmp_path / "setup.yaml").write_text(text)
    with pytest.raises(ValueError, match=f"setup.yaml.*{MISTAKES[text]}"):
        read_setup(tmp_path / "setup.yaml")
