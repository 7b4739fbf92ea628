"""Tracks as compositors and match-movers import them: keys where a point is visible, else gaps.

Each writer states its program's conventions. All of them count from a corner of the picture, as we do, and
not from the centre of a pixel; in most it is the lower left corner.
"""

import json
from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np
from jaxtyping import Float, Int

from retracker.media.track_files import distinct_names
from retracker.media.video import UNKNOWN_FPS
from retracker.types import TrackResult

DIGITS = 4  # of px: finer than any track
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


@dataclass(frozen=True, kw_only=True)
class Keys:
    """The keyframes of one point: the frames in which it is visible."""

    name: str  # unique
    frames: Int[np.ndarray, " K"]  # from 0 on
    xy: Float[np.ndarray, "K 2"]  # px
    stride: int  # step between tracked frames

    @property
    def runs(self) -> list[range]:
        """The frame ranges in which the point is visible."""
        breaks = np.flatnonzero(np.diff(self.frames) > self.stride)
        starts, ends = self.frames[[0, *(breaks + 1)]], self.frames[[*breaks, -1]]
        return [
            range(start, end + self.stride) for start, end in zip(starts.tolist(), ends.tolist(), strict=True)
        ]


def after_effects_lines(result: TrackResult, _video: str) -> list[str]:
    """Keyframes to be pasted onto a layer, or, of several points, onto as many layers.

    After Effects counts frames from 0 on and px from the upper left corner.
    """
    height, width = video_size(result)
    fps = (result.fps or float(UNKNOWN_FPS)) * stride_of(result)  # of the video, not of what was tracked
    about = {"Units Per Second": f"{fps:.6g}", "Source Width": width, "Source Height": height}
    about |= {"Source Pixel Aspect Ratio": 1, "Comp Pixel Aspect Ratio": 1}
    lines = ["Adobe After Effects 8.0 Keyframe Data", "", *(f"\t{key}\t{about[key]}" for key in about)]
    points = list(visible_keys(result))
    for keys in points:
        lines += ["", *(["Layer"] if len(points) > 1 else []), "Transform\tPosition"]
        lines += ["\tFrame\tX pixels\tY pixels\tZ pixels\t"]
        lines += [
            f"\t{t}\t{x:.{DIGITS}f}\t{y:.{DIGITS}f}\t0\t"
            for t, (x, y) in zip(keys.frames, keys.xy, strict=True)
        ]
    return [*lines, "", "", "End of Keyframe Data"]


def after_effects_script_lines(result: TrackResult, video: str) -> list[str]:
    """A script that adds a null object for each point to the composition that is open."""
    height, width = video_size(result)
    points = [
        {"name": keys.name, "frames": keys.frames.tolist(), "xy": keys.xy.round(DIGITS).tolist()}
        for keys in visible_keys(result)
    ]
    return [AFTER_EFFECTS % (json.dumps(video), width, height, json.dumps(points))]


def nuke_lines(result: TrackResult, _video: str) -> list[str]:
    """A Tracker node. A track is switched off where its point is hidden.

    Nuke counts frames of videos from 1 on and px from the lower left corner.
    """
    height, _ = video_size(result)
    names = [column.split()[-1].replace("enable", "e") for column in NUKE_COLUMNS]  # that people see
    columns = " ".join(f"{{ {column} {name} 1 }}" for column, name in zip(NUKE_COLUMNS, names, strict=True))
    rows = []
    for keys in visible_keys(result):
        on = "x0 0 " + " ".join(f"x{run.start + 1} 1 x{run.stop + 1} 0" for run in keys.runs)
        x, y = (
            " ".join(f"x{t + 1} {place:.{DIGITS}f}" for t, place in zip(keys.frames, places, strict=True))
            for places in (keys.xy[:, 0], height - keys.xy[:, 1])
        )
        name = keys.name.translate(ESCAPED)
        rows.append(f' {{ {{curve K {on}}} "{name}" {{curve L {x}}} {{curve L {y}}} {NUKE_REST} }}')
    tracks = [f"tracks {{ {{ 1 {len(NUKE_COLUMNS)} {len(rows)} }}", f"{{ {columns} }}", "{", *rows, "} }"]
    return ["Tracker4 {", "inputs 0", *tracks, "name ReTracker", "}"]


def equalizer_lines(result: TrackResult, _video: str) -> list[str]:
    """How many points; then of each its name, colour, number of keys, and the keys: frame, x, y.

    3DEqualizer counts frames from 1 on and px from the lower left corner.
    """
    height, _ = video_size(result)
    points = list(visible_keys(result))
    lines = [str(len(points))]
    for keys in points:
        lines += [keys.name, "0", str(len(keys.frames))]
        lines += [
            f"{t + 1} {x:.{DIGITS}f} {height - y:.{DIGITS}f}"
            for t, (x, y) in zip(keys.frames, keys.xy, strict=True)
        ]
    return lines


def blender_lines(result: TrackResult, video: str) -> list[str]:
    """A script that adds the points to the movie clip as tracks; where a point is hidden, its marker is off.

    Blender counts frames from 1 on and shares of the picture's sides from the lower left corner.
    """
    height, width = video_size(result)
    points = []
    for keys in visible_keys(result):
        x, y = (keys.xy / (width, height) * (1, -1) + (0, 1)).round(8).T.tolist()
        markers = list(zip((keys.frames + 1).tolist(), x, y, strict=True))
        points.append((keys.name, markers, [run.stop + 1 for run in keys.runs]))
    rows = [f"    {ascii(point)}," for point in points]
    return [BLENDER % (ascii(str(video)), "\n".join(rows))]


def visible_keys(result: TrackResult) -> Iterator[Keys]:
    """The keyframes of each point that is ever visible."""
    frames = np.arange(len(result.tracks)) if result.frames is None else result.frames.numpy()
    stride = stride_of(result)
    seen = (result.visible & result.tracks.isfinite().all(-1)).numpy()
    tracks = result.tracks.double().numpy()
    for n, name in enumerate(distinct_names(result)):
        if seen[:, n].any():
            yield Keys(name=name, frames=frames[seen[:, n]], xy=tracks[seen[:, n], n], stride=stride)


def video_size(result: TrackResult) -> tuple[int, int]:
    if result.size is None:
        raise ValueError("needs the size of the video's frames, which a .csv does not hold")
    return result.size


def stride_of(result: TrackResult) -> int:
    """The step between tracked frames."""
    return 1 if result.frames is None or len(result.frames) < 2 else int(result.frames.diff().min())


AFTER_EFFECTS = """\
// After Effects: open the composition of the film, then File > Scripts > Run Script File...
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
"""Blender: Scripting > Text > Open this file > Run Script. Then look at the film in the Movie Clip Editor."""

import os

import bpy

VIDEO = %s
# Of each track: its name; frame, x and y of its markers; the frames from which it is hidden.
TRACKS = [
%s
]


def find_clip():
    """The clip that is open already, or else the film's file."""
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
    places = {frame: (x, y) for frame, x, y in markers}
    for frame in gaps:
        before = max(other for other in places if other < frame)
        track.markers.insert_frame(frame, co=places[before]).mute = True
print(f"{len(TRACKS)} tracks added to {clip.name}")'''
