"""A setup as a small text file, in YAML, that people can edit."""

import os
from collections.abc import Callable, Mapping
from dataclasses import replace
from difflib import get_close_matches
from os import PathLike
from pathlib import Path
from typing import Any

import yaml

from retracker.media.files import sample_of, seen_from, write_text
from retracker.media.text_tables import open_text
from retracker.media.units import Axes, Scale
from retracker.study.setup.rules import Rest, Trial
from retracker.study.setup.setups import Setup
from retracker.study.setup.zones import Circle, Polygon, Zone, zone_json

VERSION = 1
MAX_BYTES = 2**20
MAX_CORNERS = 1000
SAMPLE_DIGITS = 16
HEADING = "# A setup for retracker measure --setup. Positions are [x, y] in pixels of the video.\n"
ON_ENTRY = "in_arena"  # as the start of a trial
YES, NO = ("true", "yes", "on"), ("false", "no", "off")


def read_setup(path: str | PathLike) -> Setup:
    """Read the setup in a text file, as the browser app and ``save_setup`` write it.

    Raises:
        ValueError: If the file has anything that is not understood. The message names the entry.
    """
    path = Path(path)
    if path.is_file() and path.stat().st_size > MAX_BYTES:
        raise ValueError(f"{path}: is too large to be a setup")
    with open_text(path, code_page="cp1252") as text:
        try:
            entries = _fields(yaml.load(text, _Loader), tuple(_READERS))
            _read(entries, "version", _check_version)
            fields = {key: _read(entries, key, _READERS[key]) for key in entries if key != "version"}
            if "video" in fields:
                fields["video"] = path.parent / fields["video"]
            return Setup(**fields)
        except yaml.MarkedYAMLError as error:
            line = f", line {error.problem_mark.line + 1}" if error.problem_mark else ""
            raise ValueError(f"{path}{line}: cannot be read as a setup ({error.problem})") from error
        except (yaml.YAMLError, ValueError, RecursionError) as error:
            raise ValueError(f"{path}: {error}") from error


def save_setup(setup: Setup, path: str | PathLike) -> None:
    """Write a setup to a text file that people can edit, and that ``retracker measure --setup`` takes."""
    if setup.video is not None and os.path.isfile(
        video := os.fspath(setup.video)
    ):  # else it is a name in the study
        setup = replace(setup, video=seen_from(Path(path).parent, video), video_sample=sample_of(Path(video)))
    write_text(Path(path), setup_text(setup))


def setup_text(setup: Setup) -> str:
    scale, axes, trial = setup.scale, setup.axes, setup.trial
    entries: dict[str, Any] = {"version": VERSION}
    if setup.video is not None:
        entries["video"] = os.fspath(setup.video)
        entries["video_sample"] = setup.video_sample and setup.video_sample[:SAMPLE_DIGITS]
    if scale is not None:
        entries["scale"] = {"pixels": 1 / scale.unit_per_px, "length": 1, "unit": scale.unit}
        entries["scale"] |= {"pixel_aspect": scale.pixel_aspect} if scale.pixel_aspect != 1 else {}
    entries |= {"axes": axes and vars(axes), "fps": setup.fps, "smoothing": setup.smoothing}
    if setup.arena is not None:
        entries["arena"] = {key: value for key, value in zone_json(setup.arena).items() if key != "name"}
    entries["zones"] = list(map(zone_json, setup.zones)) or None
    if trial is not None:
        entries["trial"] = vars(trial) | {"start_s": ON_ENTRY if trial.start_s is None else trial.start_s}
    entries |= {"rest": setup.rest and vars(setup.rest), "min_confidence": setup.min_confidence}
    plain = _plain(entries)
    return HEADING + "".join(_dumped({key: value}) for key, value in plain.items())


def _dumped(entry: dict[str, Any]) -> str:
    is_scalar = not any(isinstance(value, dict | list) for value in entry.values())
    flow = False if is_scalar else None
    return yaml.safe_dump(entry, allow_unicode=True, sort_keys=False, default_flow_style=flow, width=110)


def _plain(value: Any) -> Any:
    """Leave out what is not stated, and the digits that the table does not show."""
    if isinstance(value, Mapping):
        return {key: _plain(own) for key, own in value.items() if own is not None}
    if isinstance(value, tuple | list):
        return list(map(_plain, value))
    if isinstance(value, str | bool):
        return value
    number = float(f"{value:.10g}")
    return int(number) if number.is_integer() else number


class _Loader(yaml.BaseLoader):
    """All values stay text, so that a zone may be called "no", and 010 is ten."""

    def compose_node(self, parent: Any, index: Any) -> Any:
        if self.check_event(yaml.AliasEvent):  # a few lines of them can stand for billions of entries
            raise yaml.MarkedYAMLError(problem="it has an alias", problem_mark=self.get_mark())
        return super().compose_node(parent, index)

    def construct_mapping(self, node: Any, deep: bool = False) -> Any:
        keys: set[str] = set()
        for key, _ in node.value:
            if (name := _key(str(key.value))) in keys:
                raise yaml.MarkedYAMLError(
                    problem=f"{key.value} is stated twice", problem_mark=key.start_mark
                )
            keys.add(name)
        return super().construct_mapping(node, deep)


def _key(text: str) -> str:
    return text.strip().lower().replace("center", "centre").replace("-", "_")


def _fields(value: Any, known: tuple[str, ...], required: tuple[str, ...] = ()) -> dict[str, Any]:
    """Check the keys of a mapping, and drop those without a value."""
    if not isinstance(value, dict):
        raise ValueError(f"expected lines such as '{known[-1]}: ...', got {value!r:.40}")
    fields = {_key(key): own for key, own in value.items()}
    for key in (key for key in fields if key not in known):
        near = get_close_matches(key, known, n=1)
        hint = f"did you mean {near[0]}?" if near else f"expected {', '.join(known)}"
        raise ValueError(f"{key!r:.40} is not known; {hint}")
    fields = {key: own for key, own in fields.items() if own not in ("", "null", "~")}
    if missing := [key for key in required if key not in fields]:
        raise ValueError(f"expected {' and '.join(missing)}, too")
    return fields


def _read(fields: Mapping[str, Any], key: str, reader: Callable[[Any], Any], default: Any = None) -> Any:
    try:
        return reader(fields[key]) if key in fields else default
    except ValueError as error:
        raise ValueError(str(error) if str(error).startswith(key) else f"{key}: {error}") from error


def _number(value: Any) -> float:
    numerator, slash, denominator = _text(value).partition("/")
    try:
        return float(numerator) / (float(denominator) if slash else 1)
    except ValueError, ZeroDivisionError:
        raise ValueError(f"expected a number such as 2.5, without a unit, got {value!r:.40}") from None


def _text(value: Any) -> str:
    if not isinstance(value, str):
        raise ValueError(f"expected one value, got {value!r:.40}")
    return value.strip()


def _switch(value: Any) -> bool:
    if (word := _text(value).lower()) not in (*YES, *NO):
        raise ValueError(f"expected true or false, got {value!r:.40}")
    return word in YES


def _list(value: Any) -> list[Any]:
    if not isinstance(value, list) or len(value) > MAX_CORNERS:
        raise ValueError(f"expected a list of up to {MAX_CORNERS} entries, got {value!r:.40}")
    return value


def _position(value: Any) -> tuple[float, float]:
    if not isinstance(value, list) or len(value) != 2:
        raise ValueError(f"expected a position [x, y], with points before decimals, got {value!r:.40}")
    return _number(value[0]), _number(value[1])


def _check_version(value: Any) -> None:
    if _number(value) > VERSION:
        raise ValueError(f"{value} is that of a newer ReTracker")


def _scale(value: Any) -> Scale:
    fields = _fields(value, ("pixel_aspect", "pixels", "length", "unit"), ("pixels", "length", "unit"))
    pixels, length = _read(fields, "pixels", _number), _read(fields, "length", _number)
    if not pixels > 0:
        raise ValueError(f"pixels: expected more than 0, got {pixels:g}")
    unit = _read(fields, "unit", _text).replace("μ", "µ").replace("um", "µm")
    if not (aspect := _read(fields, "pixel_aspect", _number, 1.0)) > 0:
        raise ValueError(f"pixel_aspect: expected more than 0, got {aspect:g}")
    return Scale(unit_per_px=length / pixels, unit=unit, pixel_aspect=aspect)


def _axes(value: Any) -> Axes:
    fields = _fields(value, ("tilt", "flip_y", "origin"), ("origin",))
    origin = _read(fields, "origin", _text if isinstance(fields["origin"], str) else _position)
    flip_y = _read(fields, "flip_y", _switch, default=False)
    return Axes(origin=origin, tilt=_read(fields, "tilt", _number, 0.0), flip_y=flip_y)


def _shape(value: Any, name: str = "") -> Zone:
    fields = _fields(value, ("may_cross", "centre", "radius", "corners", "name"), () if name else ("name",))
    name = _read(fields, "name", _text, name)
    shape = fields.keys() - {"name", "may_cross"}
    if shape == {"corners"}:
        corners = _read(fields, "corners", lambda own: list(map(_position, _list(own))))
        return Polygon(name, corners, may_cross=_read(fields, "may_cross", _switch, default=False))
    if shape != {"centre", "radius"}:
        raise ValueError(f"{name}: expected either corners, or a centre and a radius")
    return Circle(name, _read(fields, "centre", _position), _read(fields, "radius", _number))


def _trial(value: Any) -> Trial:
    fields = _fields(value, ("duration_s", "start_s"), ("start_s",))
    start_s = None if fields["start_s"] == ON_ENTRY else _read(fields, "start_s", _number)
    return Trial(start_s=start_s, duration_s=_read(fields, "duration_s", _number))


def _rest(value: Any) -> Rest:
    fields = _fields(value, ("duration_s", "speed"), ("speed", "duration_s"))
    return Rest(speed=_read(fields, "speed", _number), duration_s=_read(fields, "duration_s", _number))


def _smoothing(value: Any) -> float | int:
    frames = _number(value)
    return int(frames) if frames.is_integer() else frames


_READERS: dict[str, Callable[[Any], Any]] = {
    "version": _check_version,
    "video": lambda value: _text(value).replace("\\", "/"),
    "video_sample": _text,
    "scale": _scale,
    "axes": _axes,
    "fps": _number,
    "smoothing": _smoothing,
    "arena": lambda value: _shape(value, "arena"),
    "trial": _trial,
    "rest": _rest,
    "min_confidence": _number,
    "zones": lambda value: list(map(_shape, _list(value))),
}
