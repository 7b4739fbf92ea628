"""A setup as plain entries: the one form in which its file, a project and the browser app's page have it.

A value may be a number or a switch, as in JSON, or the text of one, as a person has typed it.
"""

import os
from base64 import b64decode, b64encode
from collections.abc import Callable, Mapping
from dataclasses import asdict
from difflib import get_close_matches
from math import inf
from typing import Any, NamedTuple

from retracker.media.units import Axes, Scale, length_of
from retracker.study.setup.backgrounds import decoded
from retracker.study.setup.rules import Rest, Trial
from retracker.study.setup.setups import NO_SETUP, Setup
from retracker.study.setup.zones import Circle, Polygon, Zone

MAX_CORNERS = 1000
ON_ENTRY = "in_arena"  # as the start of a trial
YES, NO = ("true", "yes", "on"), ("false", "no", "off")

Entries = dict[str, Any]


class Entry(NamedTuple):
    """How one field of a setup is read and written."""

    read: Callable[[Any], Any]
    write: Callable[[Any], Any] = lambda value: value


def setup_from(entries: object) -> Setup:
    """Raises ValueError for anything that is not understood. The message names the entry."""
    fields = _fields(entries, tuple(ENTRIES))
    return Setup(**{key: _read(fields, key, ENTRIES[key].read) for key in fields})


def setup_entries(setup: Setup) -> Entries:
    """Describe the fields that a setup states."""
    values = {key: getattr(setup, key) for key in ENTRIES}
    return {key: ENTRIES[key].write(own) for key, own in values.items() if own != getattr(NO_SETUP, key)}


def zone_entries(zone: Zone) -> Entries:
    entries = {key: value for key, value in asdict(zone).items() if value is not None}
    return {key: value for key, value in entries.items() if key != "may_cross" or value}


def plain_key(text: str) -> str:
    return text.strip().lower().replace("center", "centre").replace("-", "_")


def number_from(value: Any) -> float:
    numerator, slash, denominator = (str(value) if type(value) in (int, float) else _text(value)).partition(
        "/"
    )
    try:
        return float(numerator) / (float(denominator) if slash else 1)
    except ValueError, ZeroDivisionError:
        raise ValueError(f"expected a number such as 2.5, without a unit, got {value!r:.40}") from None


def _fields(value: Any, known: tuple[str, ...], required: tuple[str, ...] = ()) -> Entries:
    """Check the keys of a mapping, and drop those without a value."""
    if not isinstance(value, dict):
        raise ValueError(f"expected lines such as '{known[0]}: ...', got {value!r:.40}")
    fields = {plain_key(key): own for key, own in value.items()}
    for key in (key for key in fields if key not in known):
        near = get_close_matches(key, known, n=1)
        hint = f"did you mean {near[0]}?" if near else f"expected {', '.join(known)}"
        raise ValueError(f"{key!r:.40} is not known; {hint}")
    fields = {key: own for key, own in fields.items() if own not in (None, "")}
    if missing := [key for key in required if key not in fields]:
        raise ValueError(f"expected {' and '.join(missing)}, too")
    return fields


def _read(fields: Mapping[str, Any], key: str, reader: Callable[[Any], Any], default: Any = None) -> Any:
    try:
        return reader(fields[key]) if key in fields else default
    except ValueError as error:
        raise ValueError(str(error) if str(error).startswith(key) else f"{key}: {error}") from error


def _text(value: Any) -> str:
    if not isinstance(value, str):
        raise ValueError(f"expected one value, got {value!r:.40}")
    return value.strip()


def _switch(value: Any) -> bool:
    if (word := str(value).strip().lower()) not in (*YES, *NO):
        raise ValueError(f"expected true or false, got {value!r:.40}")
    return word in YES


def _positive(value: Any) -> float:
    if not 0 < (number := number_from(value)) < inf:
        raise ValueError(f"expected more than 0, got {number:g}")
    return number


def _count(value: Any) -> float | int:
    """A fraction is left for the setup to refuse."""
    number = number_from(value)
    return int(number) if number.is_integer() else number


def _list(value: Any) -> list[Any]:
    if not isinstance(value, list | tuple) or len(value) > MAX_CORNERS:
        raise ValueError(f"expected a list of up to {MAX_CORNERS} entries, got {value!r:.40}")
    return list(value)


def _position(value: Any) -> tuple[float, float]:
    if not isinstance(value, list | tuple) or len(value) != 2:
        raise ValueError(f"expected a position [x, y], with points before decimals, got {value!r:.40}")
    return number_from(value[0]), number_from(value[1])


def _positions(value: Any) -> list[tuple[float, float]]:
    return list(map(_position, _list(value)))


def _names(value: Any) -> list[str]:
    return list(map(_text, _list(value)))


def _scale(value: Any) -> Scale:
    fields = _fields(value, ("pixels", "ends", "length", "unit", "pixel_aspect"), ("length", "unit"))
    length, aspect = _read(fields, "length", number_from), _read(fields, "pixel_aspect", _positive, 1.0)
    unit = _read(fields, "unit", _text).replace("μ", "µ").replace("um", "µm")
    ends = _read(fields, "ends", _positions)
    if ends is None and "pixels" in fields:
        return Scale(unit_per_px=length / _read(fields, "pixels", _positive), unit=unit, pixel_aspect=aspect)
    if "pixels" in fields or len(ends or ()) != 2:
        raise ValueError("expected either the length's pixels, or its two ends")
    return Scale.between(ends[0], ends[1], length, unit, aspect)


def _scale_entries(scale: Scale) -> Entries:
    entries: Entries = {"pixels": 1 / scale.unit_per_px, "length": 1}
    if scale.ends is not None:
        entries = {"ends": scale.ends, "length": length_of(scale)}
    return (
        entries
        | {"unit": scale.unit}
        | ({"pixel_aspect": scale.pixel_aspect} if scale.pixel_aspect != 1 else {})
    )


def _axes(value: Any) -> Axes:
    fields = _fields(value, ("origin", "tilt", "flip_y"), ("origin",))
    origin = fields["origin"]  # a position, or else the name or the id of a point
    if type(origin) is not int:
        origin = _read(fields, "origin", _text if isinstance(origin, str) else _position)
    flip_y = _read(fields, "flip_y", _switch, default=False)
    return Axes(origin=origin, tilt=_read(fields, "tilt", number_from, 0.0), flip_y=flip_y)


def _shape(value: Any, name: str = "") -> Zone:
    known = ("name", "corners", "centre", "radius", "may_cross")
    fields = _fields(value, known) if name else _fields(value, (*known, "hides"), ("name",))
    hides = _read(fields, "hides", _switch)
    name = _read(fields, "name", _text, name)
    shape = fields.keys() - {"name", "may_cross", "hides"}
    if shape == {"corners"}:
        may_cross = _read(fields, "may_cross", _switch, default=False)
        return Polygon(name, _read(fields, "corners", _positions), may_cross=may_cross, hides=hides)
    if shape != {"centre", "radius"}:
        raise ValueError(f"{name}: expected either corners, or a centre and a radius")
    return Circle(name, _read(fields, "centre", _position), _read(fields, "radius", number_from), hides=hides)


def _trial(value: Any) -> Trial:
    fields = _fields(value, ("start_s", "duration_s"), ("start_s",))
    start_s = None if fields["start_s"] == ON_ENTRY else _read(fields, "start_s", number_from)
    return Trial(start_s=start_s, duration_s=_read(fields, "duration_s", number_from))


def _trial_entries(trial: Trial) -> Entries:
    return asdict(trial) | {"start_s": ON_ENTRY if trial.start_s is None else trial.start_s}


def _rest(value: Any) -> Rest:
    fields = _fields(value, ("speed", "duration_s"), ("speed", "duration_s"))
    return Rest(
        speed=_read(fields, "speed", number_from), duration_s=_read(fields, "duration_s", number_from)
    )


def _background(value: Any) -> bytes:
    decoded(jpeg := b64decode(_text(value)))
    return jpeg


ENTRIES = {  # in the order of a file
    "scale": Entry(_scale, _scale_entries),
    "axes": Entry(_axes, asdict),
    "fps": Entry(number_from),
    "smoothing": Entry(_count),
    "arena": Entry(lambda value: _shape(value, "arena"), zone_entries),
    "zones": Entry(
        lambda value: list(map(_shape, _list(value))), lambda zones: list(map(zone_entries, zones))
    ),
    "trial": Entry(_trial, _trial_entries),
    "rest": Entry(_rest, asdict),
    "min_confidence": Entry(number_from),
    "body_parts": Entry(_names, list),
    "body_ends": Entry(_names, list),
    "darts": Entry(_switch),
    "num_animals": Entry(_count),
    "follows_camera": Entry(_switch),
    "video": Entry(lambda value: _text(value).replace("\\", "/"), os.fspath),
    "video_sample": Entry(_text),
    "video_height": Entry(lambda value: max(1, round(_positive(value)))),
    "background": Entry(_background, lambda jpeg: b64encode(jpeg).decode()),
}
