"""Compositors and match-movers find a point on the same pixel, and a gap where it is hidden."""

import ast
import json
import re
import shutil
import subprocess

import pytest
import torch

from retracker.media.track_formats import TRACK_FORMATS, write_tracks
from retracker.media.video_writer import write_video
from retracker.results import TrackResult

NAMES = ('the "nose" {left\\', "=1+1 🐭")
# By frame: the centre of the first pixel, a place, hidden, the lower right corner; the other is seen once.
KEYS = [{0: (0.5, 0.5), 1: (20.25, 10.75), 3: (64.0, 48.0)}, {2: (1.0, 47.5)}]


@pytest.fixture
def result():
    tracks, visible = torch.full((4, 3, 2), 7.0), torch.zeros(4, 3, dtype=torch.bool)
    for n, keys in enumerate(KEYS):
        for t, xy in keys.items():
            tracks[t, n], visible[t, n] = torch.tensor(xy), True
    names = (*NAMES, "never seen")
    return TrackResult(
        tracks=tracks, visible=visible, confidence=visible.float(), size=(48, 64), fps=24.0, names=names
    )


def tcl(text):
    """A list of Tcl, as nested lists of words."""
    stack = [[]]
    for word in re.findall(r'"(?:\\.|[^"\\])*"|[{}]|[^\s{}"]+', text):
        if word == "{":
            stack.append([])
        elif word == "}":
            stack[-2].append(stack.pop())
        else:
            stack[-1].append(re.sub(r"\\(.)", r"\1", word.strip('"')) if word[0] == '"' else word)
    [found] = stack
    return found


def curve(words):
    """The keys of one of Nuke's animated numbers."""
    frames = [int(word[1:]) for word in words if re.fullmatch(r"x\d+", word)]
    return dict(zip(frames, map(float, words[words.index(f"x{frames[0]}") + 1 :: 2]), strict=True))


def nuke(text, height):
    [_, count, rows], columns, tracks = tcl(text)[1][3]
    assert (int(count), int(rows)) == (len(columns), len(tracks))
    points = []
    for track in tracks:
        row = {column[3]: cell for column, cell in zip(columns, track, strict=True)}
        on, x, y = (curve(row[name]) for name in ("enable", "track_x", "track_y"))
        shown = [t for t in range(6) if on[max(frame for frame in on if frame <= t)]]
        assert shown == list(x)
        points.append((row["name"], {t - 1: (x[t], height - y[t]) for t in shown}))
    return points


def equalizer(text, height):
    lines = iter(text.splitlines())
    points = []
    for _ in range(int(next(lines))):
        name, colour, count = next(lines), next(lines), int(next(lines))
        assert colour == "0"
        rows = [next(lines).split() for _ in range(count)]
        points.append((name, {int(t) - 1: (float(x), height - float(y)) for t, x, y in rows}))
    assert next(lines, None) is None
    return points


def after_effects(text, _):
    head, *blocks = re.split(r"\n(?:Layer\n)?Transform\tPosition\n", text)
    assert "\tUnits Per Second\t24\n\tSource Width\t64\n\tSource Height\t48\n" in head
    rows = [re.findall(r"^\t(\d+)\t([\d.]+)\t([\d.]+)\t0\t$", block, re.MULTILINE) for block in blocks]
    points = [{int(t): (float(x), float(y)) for t, x, y in keys} for keys in rows]
    return list(zip(NAMES, points, strict=True))  # names are not in the file


def after_effects_script(text, _):
    points = json.loads(re.search(r"var points = (.*);\n", text)[1])
    return [
        (point["name"], dict(zip(point["frames"], map(tuple, point["xy"]), strict=True))) for point in points
    ]


def blender(text, height):
    named = {node.targets[0].id: node.value for node in ast.parse(text).body if isinstance(node, ast.Assign)}
    points = []
    for name, markers, gaps in ast.literal_eval(named["TRACKS"]):
        enabled = dict.fromkeys(gaps, False) | {t: True for t, *_ in markers}
        # A frame takes the marker before it, or else the first one.
        shown = [t for t in range(1, 7) if enabled[max([min(enabled), *(m for m in enabled if m <= t)])]]
        assert shown == [t for t, *_ in markers]
        points.append((name, {t - 1: (64 * x, height * (1 - y)) for t, x, y in markers}))
    return points


READERS = {
    "nuke": nuke,
    "3dequalizer": equalizer,
    "aftereffects": after_effects,
    "jsx": after_effects_script,
    "blender": blender,
}


@pytest.mark.parametrize("kind", READERS)
def test_a_point_lies_on_the_same_pixel_and_is_missing_where_it_is_hidden(result, tmp_path, kind):
    path = tmp_path / f"shot{TRACK_FORMATS[kind].ending}"
    write_tracks(path, result, kind, 'a "clip".mp4')
    found = READERS[kind](path.read_text(encoding="utf-8"), 48)
    assert [name for name, _ in found] == list(NAMES)
    for (_, keys), expected in zip(found, KEYS, strict=True):
        assert keys.keys() == expected.keys()
        for t, xy in expected.items():
            assert keys[t] == pytest.approx(xy, abs=1e-4)


@pytest.mark.skipif(shutil.which("blender") is None, reason="needs Blender")
def test_blender_enables_a_track_only_where_its_point_is_visible(result, tmp_path):
    video, script = tmp_path / "shot.mp4", tmp_path / "shot_blender.py"
    write_video(video, torch.zeros(4, 3, 48, 64, dtype=torch.uint8), 24)
    write_tracks(script, result, "blender", str(video))
    report = (
        "import bpy; tracks = bpy.data.movieclips[0].tracking.tracks; print('enabled', "
        "[[t for t in range(4) if not one.markers.find_frame(t + 1, exact=False).mute] for one in tracks])"
    )
    command = ["blender", "-b", "--factory-startup", "-P", script, "--python-expr", report]
    said = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert f"enabled {[list(keys) for keys in KEYS]}" in said
