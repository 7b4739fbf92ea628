"""Tracks as compositors and match-movers import them: keys where a point is visible, else gaps.

Each writer states its program's conventions. All of them count from a corner of the picture, as we do, and
not from the centre of a pixel; in most it is the lower left corner. Four decimals are finer than any track.
"""

import json
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np
from jaxtyping import Float, Int

from retracker.media.timing import UNKNOWN_FPS
from retracker.media.track_files import distinct_names, frame_numbers
from retracker.types import VideoTracks

ESCAPED = str.maketrans({letter: f"\\{letter}" for letter in '\\"{}[]$'})  # of Tcl, in which Nuke writes
# Nuke's columns of a track: type, whether it is saved, width, name.
NUKE_COLUMNS = (
    *("5 1 20 enable", "3 1 75 name"),
    *("2 1 58 track_x", "2 1 58 track_y", "2 1 63 offset_x", "2 1 63 offset_y"),
    *("4 1 27 T", "4 1 27 R", "4 1 27 S", "2 0 45 error", "1 1 0 error_min", "1 1 0 error_max"),
    *(f"1 1 0 {area}_{side}" for area in ("pattern", "search") for side in "xyrt"),
    "2 1 0 key_track",
    *(f"2 1 0 key_{area}_{side}" for area in ("search", "track") for side in "xyrt"),
    *("2 1 0 key_centre_offset_x", "2 1 0 key_centre_offset_y"),
)
# No offset; it counts for the translation alone; no error; the sizes of pattern and search area; no keys.
NUKE_REST = "{} {} 1 0 0 {} 1 0 -16 -16 16 16 -32 -32 32 32" + 11 * " {}"


class Keyframes(NamedTuple):
    """One point in the frames in which it is visible."""

    name: str  # unique
    frames: Int[np.ndarray, " K"]  # from 0 on
    xy: Float[np.ndarray, "K 2"]  # px
    runs: list[range]  # of consecutive tracked frames

    def keys(self) -> Iterator[tuple[int, float, float]]:
        return zip(self.frames.tolist(), *self.xy.T.tolist(), strict=True)


def after_effects(result: VideoTracks, _video: str) -> str:
    """Keyframes to be pasted onto a layer, or, of several points, onto as many layers.

    After Effects counts frames from 0 on and px from the upper left corner.
    """
    (height, width), points = _keyframes(result)
    played = result.playback_fps or result.fps or UNKNOWN_FPS
    fps = played * _stride(result)  # of the video, not of what was tracked
    about = {"Units Per Second": f"{fps:.6g}", "Source Width": width, "Source Height": height}
    about |= {"Source Pixel Aspect Ratio": 1, "Comp Pixel Aspect Ratio": 1}
    lines = ["Adobe After Effects 8.0 Keyframe Data", "", *(f"\t{key}\t{about[key]}" for key in about)]
    for point in points:
        lines += ["", *(["Layer"] if len(points) > 1 else []), "Transform\tPosition"]
        lines += ["\tFrame\tX pixels\tY pixels\tZ pixels\t"]
        lines += [f"\t{t}\t{x:.4f}\t{y:.4f}\t0\t" for t, x, y in point.keys()]
    return "\n".join([*lines, "", "", "End of Keyframe Data"])


def after_effects_script(result: VideoTracks, video: str) -> str:
    """A script that adds a null object for each point to the composition that is open."""
    (height, width), points = _keyframes(result)
    layers = [{"name": p.name, "frames": p.frames.tolist(), "xy": p.xy.round(4).tolist()} for p in points]
    return AFTER_EFFECTS % (json.dumps(video), width, height, json.dumps(layers))


def nuke(result: VideoTracks, _video: str) -> str:
    """A Tracker node. A track is switched off where its point is hidden.

    Nuke counts frames of videos from 1 on and px from the lower left corner.
    """
    (height, _), points = _keyframes(result)
    labels = {column: column.split()[-1].replace("enable", "e") for column in NUKE_COLUMNS}
    columns = " ".join(f"{{ {column} {label} 1 }}" for column, label in labels.items())
    rows = []
    for point in points:
        on = "x0 0 " + " ".join(f"x{run.start + 1} 1 x{run.stop + 1} 0" for run in point.runs)
        xs = " ".join(f"x{t + 1} {x:.4f}" for t, x, _ in point.keys())
        ys = " ".join(f"x{t + 1} {height - y:.4f}" for t, _, y in point.keys())
        name = point.name.translate(ESCAPED)
        rows.append(f' {{ {{curve K {on}}} "{name}" {{curve L {xs}}} {{curve L {ys}}} {NUKE_REST} }}')
    tracks = [f"tracks {{ {{ 1 {len(NUKE_COLUMNS)} {len(rows)} }}", f"{{ {columns} }}", "{", *rows, "} }"]
    return "\n".join(["Tracker4 {", "inputs 0", *tracks, "name ReTracker", "}"])


def equalizer(result: VideoTracks, _video: str) -> str:
    """The number of points; then of each its name, colour, number of keys, and the keys: frame, x, y.

    3DEqualizer counts frames from 1 on and px from the lower left corner.
    """
    (height, _), points = _keyframes(result)
    lines = [str(len(points))]
    for point in points:
        lines += [point.name, "0", str(len(point.frames))]
        lines += [f"{t + 1} {x:.4f} {height - y:.4f}" for t, x, y in point.keys()]
    return "\n".join(lines)


def blender(result: VideoTracks, video: str) -> str:
    """A script that adds the points to the movie clip as tracks; where a point is hidden, its marker is off.

    Blender counts frames from 1 on and fractions of the picture's sides from the lower left corner.
    """
    (height, width), points = _keyframes(result)
    rows = []
    for point in points:
        fractions = (point.xy / (width, height) * (1, -1) + (0, 1)).round(8)
        markers = [(t + 1, x, y) for t, x, y in point._replace(xy=fractions).keys()]
        gaps = [run.stop + 1 for run in point.runs]
        if point.frames[0] > 0:  # before its first marker, a track is as that marker is
            gaps.insert(0, markers[0][0] - 1)
        rows.append(f"    {ascii((point.name, markers, gaps))},")
    return BLENDER % (ascii(str(video)), "\n".join(rows))


def _keyframes(result: VideoTracks) -> tuple[tuple[int, int], list[Keyframes]]:
    """The video's (height, width), and each point that is ever visible."""
    if result.size is None:
        raise ValueError("needs the size of the video's frames, which a .csv does not hold")
    visible = (result.visible & result.tracks.isfinite().all(-1)).numpy()
    numbers, stride, points = np.array(frame_numbers(result)), _stride(result), []
    for n, name in enumerate(distinct_names(result)):
        frames, xy = numbers[visible[:, n]], result.tracks[visible[:, n], n].double().numpy()
        if len(frames):
            parts = np.split(frames, 1 + np.flatnonzero(np.diff(frames) > stride))
            points.append(Keyframes(name, frames, xy, [range(part[0], part[-1] + stride) for part in parts]))
    return result.size, points


def _stride(result: VideoTracks) -> int:
    """The step between tracked frames."""
    return 1 if result.frames is None or len(result.frames) < 2 else int(result.frames.diff().min())


AFTER_EFFECTS = """\
// After Effects: open the composition of the video, then File > Scripts > Run Script File...
(function () {
    var video = %s, width = %d, height = %d;
    var points = %s;
    var comp = app.project.activeItem;
    if (!(comp instanceof CompItem)) {
        alert("Open the composition that shows " + video + ", then run this script again.");
        return;
    }
    app.beginUndoGroup("ReTracker");
    for (var n = points.length - 1; n >= 0; n--) {
        var point = points[n], times = [], places = [];
        for (var k = 0; k < point.frames.length; k++) {
            times.push(point.frames[k] * comp.frameDuration);
            places.push([point.xy[k][0] * comp.width / width, point.xy[k][1] * comp.height / height]);
        }
        var layer = comp.layers.addNull(comp.duration);
        layer.name = point.name;
        layer.property("Anchor Point").setValue([0, 0]);
        layer.property("Position").setValuesAtTimes(times, places);
        layer.inPoint = times[0];
        layer.outPoint = times[times.length - 1] + comp.frameDuration;
    }
    app.endUndoGroup();
})();"""

BLENDER = '''\
"""Blender: Scripting > Text > Open this file > Run Script. Then see the video in the Movie Clip Editor."""

import os

import bpy

VIDEO = %s
# Of each track: its name; frame, x and y of its markers; the frames of its disabled markers.
TRACKS = [
%s
]


def find_clip():
    """The clip that is open already, or else the video's file."""
    for clip in bpy.data.movieclips:
        if os.path.basename(clip.filepath) == os.path.basename(VIDEO):
            return clip
    beside = os.path.dirname(os.path.abspath(globals().get("__file__") or "."))
    for path in (VIDEO, os.path.join(beside, os.path.basename(VIDEO))):
        if os.path.isfile(path):
            return bpy.data.movieclips.load(os.path.abspath(path))
    if len(bpy.data.movieclips) == 1:
        return bpy.data.movieclips[0]
    raise FileNotFoundError(f"Open {VIDEO} in the Movie Clip Editor, then run this script again.")


clip = find_clip()
for name, markers, gaps in TRACKS:
    track = clip.tracking.tracks.new(name=name, frame=markers[0][0])
    for frame, x, y in markers:
        track.markers.insert_frame(frame, co=(x, y))
    for frame in gaps:
        nearest = track.markers.find_frame(frame, exact=False)
        track.markers.insert_frame(frame, co=tuple(nearest.co)).mute = True
print(f"{len(TRACKS)} tracks added to {clip.name}")'''
