"""Which image files are the frames of one video, and in which order, judging by their names."""

import os
import re
import warnings
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from contextlib import suppress
from datetime import date
from itertools import pairwise
from math import prod
from pathlib import Path
from statistics import median
from string import ascii_lowercase
from typing import NamedTuple
from unicodedata import normalize

# Whether a hyphen is a sign, and a point a decimal one, is decided for all names together; 1.2.3 has none.
NUMBER = re.compile(r"(-?(?:(?<!\d[.,p])\d+[.,p]\d+(?![.,p]?\d)|\d+))")
TWELVE_HOURS = re.compile(r"(?<!\d)(\d\d?)((?:[-._:]\d\d){1,2})[ _]?([ap])m(?![a-z])")
TIME_UNIT = r"(?:y|d|days?|h|hrs?|m|min|s|sec|ms|us)"
UNIT_FIRST = re.compile(rf"{TIME_UNIT}(?![a-z])")
WITHIN_CLOCK = re.compile(rf"{TIME_UNIT}?[\W_]*")  # between the numbers of a date or a time
AFTER_DATE = re.compile(r"d?[\W_]*(?:t|at|um)?[\W_]*")  # before the time of day
TIME_LABEL = re.compile(r"(?<![a-z])(?:t|time|f|frame)[\W_]*$")
SERIES_LABEL = re.compile(r"(?<![a-z])(?:c|ch|chan|channel|cam|camera|pos|position|well|xy|z)[\W_]*$")
CLOCK_BASES = (24, 25, 30, 60)  # hours, the frames of a timecode, minutes and seconds
DAY_S = 86_400
SAME_FORMAT = {".jpeg": ".jpg", ".jpe": ".jpg", ".tiff": ".tif"}
STRAY_SHARE = 0.1  # files that are named alike are a second series if they are more than this of the first
MAX_NAMED = 3  # files or gaps, in a message


class _Name(NamedTuple):
    """A file's name, split into numbers and the texts around them."""

    path: Path
    texts: tuple[str, ...]
    numbers: tuple[str, ...]

    @property
    def template(self) -> tuple[str, ...]:
        """What the files of a series have in common."""
        suffix = self.path.suffix.lower()
        return *self.texts, SAME_FORMAT.get(suffix, suffix)


class _Field(NamedTuple):
    """A number that all names have at the same place."""

    values: list[int]
    label: str  # the text before it
    width: int = 0  # its digits before any decimal point, if all have as many
    is_counter: bool = True  # not a time or another measurement
    scale: int = 1  # a decimal number is its value divided by this


class _SeveralSeriesError(ValueError):
    """Names that repeat a frame's number."""

    def __init__(self, series: list[_Name], other: _Name) -> None:
        self.series = series
        self.other = other


def find_series(paths: Sequence[Path], where: str | Path) -> list[Path]:
    """The files that are the frames of a video, in order.

    Warns of files that are left out and of frames that are missing. Raises a ValueError that starts with
    ``where`` if there are several series, or if the names give no order.
    """
    if len(paths) < 2:
        return list(paths)
    paths = sorted(paths, key=natural_order)
    stems = _stems(paths)
    if lettered := _in_order_of_letters(paths, stems):
        return lettered
    names = [_split(path, stem) for path, stem in zip(paths, stems, strict=True)]
    try:
        series, remark = _main_series(names, where)
    except _SeveralSeriesError as error:
        pattern = pattern_of([name.path for name in error.series])
        both = f"{_shown(error.series[0].path, paths)} and {_shown(error.other.path, paths)}"
        advice = f'name one of them by a pattern, such as "{pattern}"'
        raise ValueError(f"{where}: holds more than one series of frames, as {both} show; {advice}") from None

    frames = [*_unnumbered_first(names, series), *(name.path for name in series)]
    if strays := sorted(set(paths) - set(frames), key=natural_order):
        listed = _listed([_shown(path, paths) for path in strays])
        like = _shown(series[0].path, paths)
        warnings.warn(f"{where}: left out {listed}, not named like the frames ({like}, ...)", stacklevel=1)
    if remark:
        warnings.warn(f"{where}: {remark}", stacklevel=1)
    return frames


def order_listed(paths: Sequence[Path], where: str) -> list[Path]:
    """The frames among the files that a program lists, as ``glob`` does, in no order or letter by letter.

    A list that was evidently arranged is kept: backward, with repeats, or of names that give no order.
    """
    paths = list(paths)
    if len(set(paths)) < len(paths):
        return paths
    is_sorted = paths in (sorted(paths), sorted(paths, key=str), sorted(paths, key=natural_order))
    is_listing = _is_listing(paths)
    try:
        frames = find_series(paths, where)
    except ValueError as error:
        if len(paths) > 2 and is_listing and not is_sorted:
            raise
        if len(paths) > 2 and is_sorted:
            warnings.warn(f"{error}; the files are read in the order given", stacklevel=1)
        return paths
    if not (is_sorted or is_listing) and paths == frames[::-1]:
        return paths
    kept = set(frames)
    if not (is_sorted or is_listing) and frames != [path for path in paths if path in kept]:
        advice = "for another order, pass the images themselves"
        warnings.warn(f"{where}: the files are read in the order of their numbers; {advice}", stacklevel=1)
    return frames


def may_be_series(names: Sequence[str]) -> bool:
    """Whether the names of some files count, as those of frames do. It is far quicker than ordering them."""
    beginnings = set()
    for name in names:
        beginning, *numbered = NUMBER.split(name.rpartition(".")[0].casefold(), maxsplit=1)
        if numbered and beginning in beginnings:
            return True
        beginnings.add(beginning)
    paths = list(map(Path, names))
    return len(paths) > 1 and bool(_in_order_of_letters(paths, _stems(paths)))


def natural_order(path: str | Path) -> list[tuple[int, str]]:
    """A key that sorts numbers by size, not letter by letter: frame_10 comes after frame_9."""
    return [(int(part), "") if part.isdecimal() else (-1, part) for part in re.split(r"(\d+)", str(path))]


def pattern_of(paths: Sequence[Path]) -> str:
    """A pattern with one * that the paths match, such as cells/t*_ch00.tif."""
    texts = [str(path) for path in paths]
    if len(texts) == 1:
        return texts[0]
    start = re.sub(r"\d+$", "", os.path.commonprefix(texts))
    end = os.path.commonprefix([text[len(start) :][::-1] for text in texts])[::-1]
    return f"{start}*{end.lstrip('0123456789')}"


# Which files belong together


def _stems(paths: Sequence[Path]) -> list[str]:
    """The names without their endings, in one case and Unicode form; with their folders if those differ."""
    has_one_folder = len({path.parent for path in paths}) == 1
    stems = [path.stem if has_one_folder else path.with_suffix("").as_posix() for path in paths]

    def on_24_hours(time: re.Match) -> str:
        return f"{int(time[1]) % 12 + 12 * (time[3] == 'p'):02d}{time[2]}"

    return [TWELVE_HOURS.sub(on_24_hours, normalize("NFKC", stem).casefold()) for stem in stems]


def _split(path: Path, stem: str) -> _Name:
    parts = NUMBER.split(stem)
    return _Name(path, tuple(parts[::2]), tuple(parts[1::2]))


def _in_order_of_letters(paths: Sequence[Path], stems: list[str]) -> list[Path]:
    """The files in order if they count in letters (a, b, c) or in hexadecimal; else none."""
    start = len(os.path.commonprefix(stems))
    end = len(os.path.commonprefix([stem[start:][::-1] for stem in stems]))
    counters = [stem[start : len(stem) - end] for stem in stems]
    if len(set(map(len, counters))) > 1 or "".join(counters).isdecimal():
        return []
    for digits in (ascii_lowercase, "0123456789abcdef"):
        with suppress(ValueError):
            values = [
                sum(digits.index(digit) * len(digits) ** place for place, digit in enumerate(counter[::-1]))
                for counter in counters
            ]
            if len(set(values)) == len(values) == max(values) - min(values) + 1:
                return [path for _, path in sorted(zip(values, paths, strict=True))]
    return []


def _main_series(names: list[_Name], where: str | Path) -> tuple[list[_Name], str]:
    """The largest series in order, and a remark on it."""
    numbered = [name for name in names if name.numbers]
    families = _grouped(numbered, lambda name: name.texts[0])
    if not families or (len(families[0]) == 1 and len(names) > 2) or len(families) == len(names):
        listed = _listed([name.path.name for name in names])
        raise ValueError(f"{where}: the names {listed} give no order; number the frames, as in frame_001.png")
    family = _largest(families)
    templates = _grouped(family, lambda name: name.template)
    if len(templates) > 1:
        with suppress(_SeveralSeriesError):
            return _with_own_endings(family, templates[0])
    return _in_order(_largest(templates), len(templates[0][0].numbers))


def _grouped(names: Iterable[_Name], key: Callable[[_Name], Hashable]) -> list[list[_Name]]:
    """Groups of names, the largest first."""
    groups = defaultdict(list)
    for name in names:
        groups[key(name)].append(name)
    return sorted(groups.values(), key=len, reverse=True)


def _largest(groups: list[list[_Name]]) -> list[_Name]:
    """The first group, if the others are only strays."""
    main, *others = groups
    if others and (len(others[0]) > max(1, STRAY_SHARE * len(main)) or sum(map(len, others)) >= len(main)):
        raise _SeveralSeriesError(main, others[0][0])
    return main


def _with_own_endings(family: list[_Name], usual: list[_Name]) -> tuple[list[_Name], str]:
    """Order names that begin alike and go on with a remark or a hash, as in 007_jump.png."""
    columns = zip(*(name.texts[: len(name.numbers)] for name in family), strict=False)
    shared = [len(set(texts)) == 1 for texts in columns]
    num_shared = [*shared, False].index(False)
    series, remark = _in_order(family, num_shared)
    if _alternates([name.texts[num_shared:] for name in series]):
        raise _SeveralSeriesError(series[::2], series[1])
    if len(usual) > len(family) / 2:  # then an odd name is a frame only if it fills a gap
        places = [place for place, name in enumerate(series) if name.texts == usual[0].texts]
        if places[-1] - places[0] + 1 < len(series):
            return _in_order(series[places[0] : places[-1] + 1], num_shared)
    return series, remark


def _unnumbered_first(names: list[_Name], series: list[_Name]) -> list[Path]:
    """The first frame of a series that is named as copies are: image, image (2), image (3)."""
    first = series[0]
    if first.numbers[-1].lstrip("-") not in ("1", "2") or first.texts[-1] not in ("", ")"):
        return []
    texts = (*first.texts[:-2], first.texts[-2].rstrip(" _("))
    alike = (name for name in names if (name.texts, name.numbers) == (texts, first.numbers[:-1]))
    return [name.path for name in alike if name.path.suffix == first.path.suffix][:1]


# In which order


def _in_order(names: list[_Name], num_numbers: int) -> tuple[list[_Name], str]:
    """Names in the order of the one among their first numbers that counts frames, and a remark on it."""
    if len(names) == 1:
        return names, ""
    fields = [field for place in range(num_numbers) for field in _read_fields(names, place)]
    fields = _join_clocks(_join_date(fields), names[0].texts[num_numbers])
    unique = [field for field in fields if len(set(field.values)) == len(names)]
    if not unique:
        raise _several_series(names, fields)
    clock = min(unique, key=_rank)
    values = _unwrapped(clock)
    order = sorted(range(len(names)), key=values.__getitem__)
    for field in fields:
        is_labelled = SERIES_LABEL.search(field.label) and len(set(field.values)) < len(names)
        if is_labelled or _alternates([field.values[index] for index in order]):
            raise _several_series(names, [clock, field])

    series = [names[index] for index in order]
    if values != clock.values:
        return series, f"the numbers start over; {series[0].path.name} is taken for the first frame"
    return series, _gaps(sorted(values)) if clock.is_counter else ""


def _read_fields(names: list[_Name], place: int) -> list[_Field]:
    """The numbers at one place of all names: one field, or two if a point stands between two counters."""
    label, numbers = names[0].texts[place], [name.numbers[place] for name in names]
    digits = [re.split(r"[.,p]", number.lstrip("-")) for number in numbers]
    wholes = [parts[0] for parts in digits]
    decimals = ["".join(parts[1:]) for parts in digits]
    places = max(map(len, decimals))
    sizes = [int(whole + part.ljust(places, "0")) for whole, part in zip(wholes, decimals, strict=True)]

    # A hyphen is a minus if the numbers pass through zero, or if it follows another separator.
    has_hyphen = [number.startswith("-") for number in numbers]
    zeros = {hyphen for hyphen, size in zip(has_hyphen, sizes, strict=True) if size == 0}
    is_signed = any(has_hyphen) and (zeros == {False} or (not zeros and label[-1:] in ("", "_", "=")))
    if is_signed and (place == 0 or label):
        values = [-size if hyphen else size for hyphen, size in zip(has_hyphen, sizes, strict=True)]
        return [_Field(values, label, is_counter=not places)]
    is_ragged = len(set(map(len, decimals))) > 1 and not {"9", "10"} <= set(decimals)  # as 0.25 and 0.5 are

    def field(texts: list[str], before: str) -> _Field:
        width = len(texts[0]) if len(set(map(len, texts))) == 1 else 0
        return _Field([int(text or 0) for text in texts], before, width)

    if is_ragged or (places and len(set(wholes)) == len(wholes)):
        return [field(wholes, label)._replace(values=sizes, is_counter=False, scale=10**places)]
    return [field(wholes, label), field(decimals, ".")] if places else [field(wholes, label)]


def _join_date(fields: list[_Field]) -> list[_Field]:
    """Replace the fields of a date, and of the time of day after it, by one of seconds."""
    for start in range(len(fields)):
        num_date, days = _read_days(fields[start:])
        num_time, seconds = _read_seconds(fields[start + num_date :], after_date=bool(num_date))
        if num_date or num_time:
            values = seconds if num_time else [0] * len(days)
            end = start + num_date + num_time
            scale = fields[end - 1].scale
            if num_date:
                values = [day * DAY_S * scale + second for day, second in zip(days, values, strict=True)]
            joined = _Field(values, fields[start].label, is_counter=False, scale=scale)
            return [*fields[:start], joined, *fields[end:]]
    return fields


def _read_days(fields: list[_Field]) -> tuple[int, list[int]]:
    """How many of the first fields are a date, and its days. Of 01-02 and 02-01, the shorter span wins."""
    readings = []
    if fields[0].width == 8:
        readings = [(1, [(value // 10**4, value // 100 % 100, value % 100) for value in fields[0].values])]
    elif len(fields) >= 3 and all(WITHIN_CLOCK.fullmatch(field.label) for field in fields[1:3]):
        orders = ((0, 1, 2), (2, 1, 0), (2, 0, 1))  # where year, month and day stand
        readings = [(3, list(zip(*(fields[n].values for n in order), strict=True))) for order in orders]
    dates = []
    for count, triples in readings:
        with suppress(ValueError, OverflowError):
            if all(1970 <= year < 2100 for year, _, _ in triples):
                dates.append((count, [date(*triple).toordinal() for triple in triples]))
    return min(dates, key=lambda read: max(read[1]) - min(read[1]), default=(0, []))


def _read_seconds(fields: list[_Field], *, after_date: bool) -> tuple[int, list[int]]:
    """How many of the first fields are a time of day, and its seconds, on the scale of the last one."""
    if after_date and not (fields and AFTER_DATE.fullmatch(fields[0].label)):
        return 0, []
    for widths in ((2, 2, 2), (2, 2), (6,), (4,)) if after_date else ((2, 2, 2),):
        time = fields[: len(widths)]
        is_joined = all(a.scale == 1 and WITHIN_CLOCK.fullmatch(b.label) for a, b in pairwise(time))
        counts = [len(set(field.values)) for field in time]
        is_grid = not after_date and prod(counts) == len(fields[0].values) > max(
            counts
        )  # of several counters
        if is_joined and not is_grid and tuple(field.width for field in time) == widths:
            digits = [[f"{value // field.scale:0{field.width}d}" for value in field.values] for field in time]
            texts = ["".join(parts).ljust(6, "0") for parts in zip(*digits, strict=True)]
            if all(re.fullmatch(r"([01]\d|2[0-3])[0-5]\d[0-5]\d", text) for text in texts):
                seconds = [3600 * int(t[:2]) + 60 * int(t[2:4]) + int(t[4:]) for t in texts]
                scale, lasts = time[-1].scale, time[-1].values
                return len(time), [s * scale + last % scale for s, last in zip(seconds, lasts, strict=True)]
    return 0, []


def _join_clocks(fields: list[_Field], last_text: str) -> list[_Field]:
    """The fields that vary; one that carries over into the one before, as seconds do, is joined with it."""
    joined: list[_Field] = []
    is_adjacent = False
    for field, after in zip(fields, [*(field.label for field in fields[1:]), last_text], strict=False):
        is_adjacent = is_adjacent and WITHIN_CLOCK.fullmatch(field.label) is not None
        if len(set(field.values)) == 1:
            continue
        follows_unit = is_adjacent and bool(UNIT_FIRST.match(field.label) or "day" in joined[-1].label)
        has_units = follows_unit and UNIT_FIRST.match(after) is not None
        if is_adjacent and (values := _carried(joined[-1], field, has_units=has_units)):
            joined[-1] = _Field(values, joined[-1].label, is_counter=False, scale=field.scale)
        else:
            joined.append(field)
        is_adjacent = not SERIES_LABEL.search(field.label)
    return joined


def _carried(high: _Field, low: _Field, *, has_units: bool) -> list[int]:
    """Both fields as one number if ``low`` runs on evenly where ``high`` steps; else nothing."""
    pairs = sorted(set(zip(high.values, low.values, strict=True)))
    within = [after[1] - before[1] for before, after in pairwise(pairs) if before[0] == after[0]]
    across = [(before, after) for before, after in pairwise(pairs) if before[0] != after[0]]
    decimal = 10 ** max(low.width, len(str(max(low.values))))
    bases = (*(base * low.scale for base in CLOCK_BASES), decimal)
    for base in (base for base in bases if base > max(low.values)):
        carries = [(after[0] - before[0]) * base + after[1] - before[1] for before, after in across]
        if has_units or median(carries) <= 1.5 * max(within, default=0):  # clocks jitter
            return [first * base + second for first, second in zip(high.values, low.values, strict=True)]
    return []


def _rank(field: _Field) -> tuple[bool, bool]:
    """Sorts first what is most likely the frames' number: by its label, then by counting without a gap."""
    has_gaps = max(field.values) - min(field.values) >= len(set(field.values))
    return TIME_LABEL.search(field.label) is None, has_gaps


def _unwrapped(field: _Field) -> list[int]:
    """The values, continued where they start over: a camera's after 9999, a clock's at midnight."""
    values = sorted(field.values)
    cycle = 10**field.width if field.is_counter else DAY_S * field.scale
    steps = [after - before for before, after in pairwise(values)]
    usual = median(sorted(steps)[:-1] or [1])
    if cycle < 10**4 or max(steps) < cycle / 2 or not 0 < values[0] + cycle - values[-1] <= 2 * usual:
        return field.values
    start = values[steps.index(max(steps)) + 1]
    return [value + cycle * (value < start) for value in field.values]


def _alternates(values: Sequence[Hashable]) -> bool:
    """Whether a few values take turns, as channels do."""
    period = len(set(values))
    return 1 < period <= len(values) / 2 and values[period:] == values[:-period]


def _several_series(names: list[_Name], fields: list[_Field]) -> _SeveralSeriesError:
    """The error for names in which more than the frame's number varies, or one number comes twice."""

    def likeness_to_time(field: _Field) -> tuple[bool, bool, int]:
        label = field.label
        return bool(TIME_LABEL.search(label)), not SERIES_LABEL.search(label), len(set(field.values))

    clock = max(fields, key=likeness_to_time, default=None)
    others = [field.values for field in fields if field is not clock]
    if not others:
        values = clock.values if clock else [0] * len(names)
        [(twice, _)] = Counter(values).most_common(1)
        first, second, *_ = (name for name, value in zip(names, values, strict=True) if value == twice)
        alike = [name for name in names if len(name.path.name) == len(first.path.name) and name is not second]
        return _SeveralSeriesError([first, *(name for name in alike if name is not first)], second)
    keys = dict(zip(names, zip(*others, strict=True), strict=True))
    series, (other, *_), *_ = _grouped(names, keys.__getitem__)
    return _SeveralSeriesError(series, other)


def _gaps(numbers: list[int]) -> str:
    """A remark on the numbers that are missing among otherwise evenly spaced ones."""
    steps = [after - before for before, after in pairwise(numbers)]
    [(step, count)] = Counter(sorted(steps)).most_common(1)
    missing = [
        f"{before + step}" if after - before == 2 * step else f"{before + step} to {after - step}"
        for before, after in pairwise(numbers)
        if after - before >= 2 * step and not after % 100 < step == 60 - before % 100 + after % 100  # 59, 100
    ]
    if not missing or count < max(2, len(steps) / 2):
        return ""
    return (
        f"has no frames numbered {_listed(missing)}; frame numbers and times count only the files there are"
    )


def _is_listing(paths: list[Path]) -> bool:
    """Whether files are in the order in which the system lists their folder."""
    given = {path.name for path in paths}
    with suppress(OSError):
        return [name for name in os.listdir(paths[0].parent) if name in given] == [p.name for p in paths]
    return False


def _shown(path: Path, paths: Sequence[Path]) -> str:
    return path.name if paths[0].parent == paths[-1].parent else str(path)


def _listed(items: list[str]) -> str:
    more = f" and {len(items) - MAX_NAMED} more" if len(items) > MAX_NAMED else ""
    return ", ".join(items[:MAX_NAMED]) + more
