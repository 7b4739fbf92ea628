"""Tolerant reading of text files and numeric tables: encodings, delimiters, decimal commas."""

import csv
import io
import math
import re
from array import array
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import chain, islice, product
from operator import itemgetter
from pathlib import Path
from sys import intern
from typing import Any, NamedTuple

import numpy as np
from jaxtyping import Float64, Int64

from retracker.media.files import existing_file

BYTE_ORDER_MARKS = ((b"\xef\xbb\xbf", "utf-8-sig"), (b"\xff\xfe", "utf-16"), (b"\xfe\xff", "utf-16"))
NO_TEXT = re.compile(r"[\x00-\x08\x0e-\x19]")
TOP = 50  # lines in which the header is looked for: titles and comments may stand above it
CHUNK = 500  # rows that are held as text: as many as stay in the cache
DELIMITERS = (",", ";", "\t", "|", " ")  # " ": any whitespace
SPREADSHEET_ERROR = re.compile(r"#(?:N/A|[A-ZÜ][A-ZÜ/0]+[!?])")  # such as #DIV/0!, in place of a number
COMMENTS = ("#", "sep=")  # the latter tells Excel the delimiter
FRAME = ("frame", "t")  # where a table has both, t may be seconds
MISSING = frozenset({"", "na", "n/a", "#n/a", "#nv", "<na>", "null", "none", "-"})
TRUTH = {"true": 1.0, "false": 0.0, "wahr": 1.0, "falsch": 0.0, "vrai": 1.0, "faux": 0.0}  # Excel translates
DECIMAL_COMMA = re.compile(r"""(?:^|[;\t|])[ "]*-?\d+,\d+(?:[eE][-+]?\d+)?[ "]*(?:[;\t|\r\n]|$)""")  # a cell
FORMULA = re.compile(r"'*[=+\-@\t\r]")  # what spreadsheets compute, unless there is an apostrophe before it


class NoTable(ValueError):
    """A file is no text, or has neither the header nor the numbers of the table that is expected."""


@dataclass(frozen=True, kw_only=True)
class NumberTable:
    """Some columns of a table."""

    columns: dict[str, Float64[np.ndarray, " L"]]  # NaN for empty cells
    texts: dict[str, list[str]]  # of columns that hold words
    lines: Int64[np.ndarray, " L"]  # of the file, from 1
    names: tuple[str, ...]  # of all its columns, in lower case

    def part(self, rows: list[int]) -> NumberTable:
        """The table of some of its rows."""
        columns = {name: values[rows] for name, values in self.columns.items()}
        texts = {name: [cells[row] for row in rows] for name, cells in self.texts.items()}
        return replace(self, columns=columns, texts=texts, lines=self.lines[rows])


def open_text(
    path: str | Path, what: str = "text file", *, newline: str | None = None, code_page: str | None = None
) -> io.TextIOWrapper:
    """A file in UTF-8, UTF-16 or else ``code_page``. Raises ValueError for another encoding, or no text."""
    content = existing_file(path).read_bytes()
    encoding = next((name for mark, name in BYTE_ORDER_MARKS if content.startswith(mark)), "utf-8")
    try:
        binary = NO_TEXT.search(content.decode(encoding))
    except UnicodeDecodeError as error:
        binary = NO_TEXT.search(content.decode("latin-1"))
        if code_page is None and not binary:
            line = content.count(b"\n", 0, error.start) + 1
            raise ValueError(f"{path}, line {line}: expected text in UTF-8, got another encoding") from error
        encoding = code_page or encoding
    if binary:
        raise NoTable(f"{path}: is not a {what}")
    errors = "replace" if encoding == code_page else "strict"  # code pages have holes
    return io.TextIOWrapper(io.BytesIO(content), encoding, errors, newline=newline)


def escape_formula(words: str) -> str:
    """Escape a cell that a spreadsheet would evaluate as a formula."""
    return f"'{words}" if FORMULA.match(words) else words


def unescape_formula(cell: str) -> str:
    return cell[1:] if cell.startswith("'") and FORMULA.match(cell) else cell


def expected(columns: Sequence[str]) -> str:
    """The start of the error message for a malformed row."""
    count = {2: "two", 3: "three"}.get(len(columns), len(columns))
    return f"expected {count} numbers {','.join(columns)}"


def read_number_table(
    path: str | Path,
    columns: Sequence[str],
    optional: Sequence[str] = (),
    *,
    bare: bool = False,
    texts: Sequence[str] = (),
) -> NumberTable:
    """The named columns, in any order and among others, and the ``optional`` ones that are there.

    Those of ``texts`` are optional, too, and hold words instead of numbers.

    A ``bare`` table, of just the columns, needs no header. Raises ValueError naming the line of a cell that
    is no number, or is ambiguous.
    """
    with open_text(path, newline="", code_page="cp1252") as file:  # which matters only to words
        top = list(islice(file, TOP))
        try:
            layout = _layout(top, tuple(columns), optional, bare=bare)
            return _read_rows(chain(top[layout.start :], file), layout, texts)
        except NoTable as error:
            raise NoTable(f"{path}, {error}") from error
        except (csv.Error, ValueError) as error:
            raise ValueError(f"{path}, {error}") from error


@dataclass(frozen=True, kw_only=True)
class _Layout:
    """How the rows of a file are written."""

    columns: tuple[str, ...]  # that each row must hold
    names: tuple[str, ...]  # of all columns
    places: dict[str, int]  # of the columns of numbers to read
    delimiter: str
    start: int  # lines above the first row

    def fitted(self, row: list[str]) -> list[str] | None:
        """A row padded or trimmed to the header's width, as spreadsheets vary it; None if it cannot fit."""
        width, needed = len(self.names), 1 + max(self.places[name] for name in self.columns)
        if len(row) < needed or "".join(row[width:]).strip():
            return None
        return row[:width] + [""] * (width - len(row))

    def numbers(self, name: str, rows: Sequence[Any]) -> list[Any]:
        """A column of fitted rows as floats; None for a cell that holds no number."""
        cells = list(map(itemgetter(self.places[name]), rows))
        try:
            return list(map(float, cells))
        except ValueError:
            # In a table delimited by commas, one in a number may separate thousands.
            comma = self.delimiter != "," and any("," in cell for cell in cells)
            known = {cell: _number(cell.strip().lower(), name, comma=comma) for cell in set(cells)}
            return [known[cell] for cell in cells]


def _number(cell: str, column: str, *, comma: bool) -> float | None:
    """None if it is no number, or has a point beside decimal commas."""
    if cell in MISSING:
        return math.nan
    if column in ("visible", "settled") and cell in TRUTH:
        return TRUTH[cell]
    try:
        return float(cell.replace(".", "?").replace(",", ".") if comma else cell)
    except ValueError:
        return None


def _layout(top: list[str], columns: tuple[str, ...], optional: Sequence[str], *, bare: bool) -> _Layout:
    """Detect the layout from the header and the first row."""
    layout = next(_headers(top, columns, optional), None)
    rows = [n for n, line in enumerate(top) if line.strip() and not line.startswith(COMMENTS)]
    if layout is None and rows and not bare:
        line = top[rows[0]].strip()[:80]
        raise ValueError(f"line {rows[0] + 1}: expected the columns {','.join(columns)}, got {line!r}")
    has_header = layout is not None
    if layout is None:
        layout = replace(next(_headers([",".join(columns)], columns, ())), start=0)
    # numpy.savetxt takes any header, whatever it puts between the numbers.
    first = next((top[n] for n in rows if n >= layout.start), "")
    for delimiter in (layout.delimiter, *DELIMITERS):
        found = replace(layout, delimiter=delimiter)
        row = found.fitted(_cells(first, delimiter))
        if row and not any(None in found.numbers(name, [row]) for name in found.places):
            return found
    if rows and not has_header:
        raise NoTable(_missing_header(top, rows[0], columns))
    return layout


def _missing_header(top: list[str], first: int, columns: tuple[str, ...]) -> str:
    """Describe the line that is most like a header, or else the first, and the columns that it lacks."""
    line, missing = first, list(columns)
    for (n, text), delimiter in product(enumerate(top), DELIMITERS):
        names = {cell.strip().lower() for cell in _cells(text.lstrip("# "), delimiter)}
        names.update(FRAME if names.intersection(FRAME) else ())
        lacking = [name for name in columns if name not in names]
        if len(lacking) < len(missing):
            line, missing = n, lacking
    got = f"line {line + 1}: {expected(columns)}, got {top[line].strip()[:80]!r}"
    return f"{got}; as a header, it lacks {', '.join(missing)}"


def _headers(top: list[str], columns: tuple[str, ...], optional: Sequence[str]) -> Iterator[_Layout]:
    """Every line and delimiter that give the names of all columns."""
    for start, line in enumerate(top, 1):
        for delimiter in DELIMITERS:
            # numpy.savetxt writes a # before them.
            names = tuple(cell.strip().lower() for cell in _cells(line.lstrip("# "), delimiter))
            places = {name: at for name in (*columns, *optional) if (at := _place(names, name)) is not None}
            if places.keys() >= set(columns):
                yield _Layout(columns=columns, names=names, places=places, delimiter=delimiter, start=start)


def _place(header: tuple[str, ...], name: str) -> int | None:
    """The index of a column, under the first of its names there. Raises ValueError for a duplicate."""
    for alias in FRAME if name in FRAME else (name,):
        if header.count(alias) > 1:
            raise ValueError(f"header: expected one column {alias}, got {header.count(alias)}")
        if alias in header:
            return header.index(alias)
    return None


def _cells(line: str, delimiter: str) -> list[str]:
    """The cells of a line; empty if it cannot be split at this delimiter."""
    try:
        return next(_reader([line], delimiter), [])
    except csv.Error:
        return []


def _reader(lines: Iterable[str], delimiter: str) -> Any:
    """Strict: else a quote that is not closed would swallow the rows below it."""
    blanks = delimiter == " "
    lines = (" ".join(line.split()) for line in lines) if blanks else lines
    return csv.reader(lines, delimiter=delimiter, skipinitialspace=not blanks, strict=True)


def _read_rows(text: Iterable[str], layout: _Layout, texts: Sequence[str]) -> NumberTable:
    """Parse the lines below the header, in chunks."""
    reader, width = _reader(text, layout.delimiter), len(layout.names)
    lines, numbers = array("q"), {name: array("d") for name in layout.places}
    words: dict[str, list[str]] = {name: [] for name in texts if name in layout.names}

    def checked(values: list[Any], where: str = "") -> list[Any]:
        """Raise ValueError for the first row of the chunk whose value is None."""
        if None in values:
            line, row = list(rows.items())[values.index(None)]
            got = layout.delimiter.join(row)[:80]
            raise ValueError(f"line {line}: {expected(layout.columns)}, got {got!r}{where}")
        return values

    while chunk := [(layout.start + reader.line_num, row) for row in islice(reader, CHUNK)]:
        rows = {
            n: row for n, row in chunk if _holds_data(row, starts_with_name=0 not in layout.places.values())
        }
        lines.extend(rows)
        fitted = checked([row if len(row) == width else layout.fitted(row) for row in rows.values()])
        for name, place in layout.places.items():
            numbers[name].fromlist(checked(layout.numbers(name, fitted), f" in column {layout.names[place]}"))
        for name, cells in words.items():  # interned: a column repeats the same few words
            place = layout.names.index(name)
            cells += [intern(unescape_formula(row[place].strip())) for row in fitted]
    columns = {name: np.asarray(values) for name, values in numbers.items()}
    return NumberTable(columns=columns, texts=words, lines=np.fromiter(lines, np.int64), names=layout.names)


def _holds_data(row: list[str], *, starts_with_name: bool) -> bool:
    """Whether a row is neither empty nor a comment. People call their points #1 and #2."""
    if not "".join(row).strip():
        return False
    if SPREADSHEET_ERROR.fullmatch(row[0]):
        return True
    is_numbered = starts_with_name and len(row) > 1 and row[0][1:2].isdecimal()
    return is_numbered or not row[0].startswith(COMMENTS)


class Sheet:
    """A table whose columns only its reader knows, such as one with several rows of headings."""

    def __init__(self, path: str | Path, lines: list[str], delimiter: str, start: int) -> None:
        """``start`` lines reach down to the header, and include it."""
        self.path = path
        *self.above, self.header = (_headings(line, delimiter) for line in lines[:start])
        self.names = [cell.strip().lower() for cell in self.header]
        self.delimiter = delimiter
        self._lines = lines
        self._start = start
        self._place_of = {name: place for place, name in reversed(list(enumerate(self.names)))}
        # In a table delimited by commas, one in a number may separate thousands.
        self.has_decimal_commas = delimiter != "," and any(map(DECIMAL_COMMA.search, lines[start:]))

    def find(self, *names: str) -> int | None:
        """The place of the first of these columns that is there."""
        return next((self._place_of[name] for name in map(str.lower, names) if name in self._place_of), None)

    def place(self, name: str) -> int:
        """The place of a column that must be there, once."""
        count = self.names.count(name.lower())
        if count != 1:
            raise self.mistake(f"expected one column {name}, got {count}")
        return self._place_of[name.lower()]

    def rows(self) -> Iterator[Row]:
        """The rows below the header that are not empty."""
        reader = _reader(self._lines[self._start :], self.delimiter)
        try:
            for cells in reader:
                row = Row(self, self._start + reader.line_num, cells)
                if not _holds_data(cells, starts_with_name=True):
                    continue
                if "".join(cells[len(self.names) :]).strip():
                    raise row.mistake(f"expected {len(self.names)} cells as in the header, got {len(cells)}")
                yield row
        except csv.Error as error:
            raise ValueError(f"{self.path}, line {self._start + reader.line_num}: {error}") from error

    def numbers(self, places: Sequence[int]) -> Float64[np.ndarray, "L C"]:
        """Some columns of all rows, as ``Row.number`` reads them, but fast enough for a long video.

        Raises ValueError if the file ends within a row, whose last number may then lack digits.
        """
        values = array("d")
        for row in self.rows():
            if len(row.cells) < len(self.names) and not self._lines[row.line - 1].endswith(("\n", "\r")):
                raise row.mistake(f"is cut off after {len(row.cells)} of {len(self.names)} cells")
            values.fromlist(row.numbers(places))
        return np.reshape(values, (-1, len(places)))

    def mistake(self, message: str) -> ValueError:
        return ValueError(f"{self.path}, line {self._start}: {message}")


class Row(NamedTuple):
    """The cells of a line. A place of None stands for a column that is not there, whose cells are empty."""

    sheet: Sheet
    line: int  # of the file, from 1
    cells: list[str]

    def text(self, place: int | None) -> str:
        return self.cells[place].strip() if place is not None and place < len(self.cells) else ""

    def number(self, place: int | None) -> float:
        """NaN for an empty cell. Raises ValueError for one that holds no number."""
        number = _number(self.text(place).lower(), "", comma=self.sheet.has_decimal_commas)
        if number is None:
            raise self._expected("a number", place)
        return number

    def numbers(self, places: Sequence[int]) -> list[float]:
        """As ``number``, for several cells."""
        cells = self.cells
        if not self.sheet.has_decimal_commas:
            with suppress(ValueError, IndexError):
                return [float(cells[place] or "nan") for place in places]
        return list(map(self.number, places))

    def frame(self, place: int, first: int = 0) -> float:
        """A frame's number from 0 on, in a table that calls the first frame ``first``."""
        number = self.number(place)
        if not (number >= first and number % 1 == 0):
            raise self._expected(f"a whole number from {first} on", place)
        return number - first

    def mistake(self, message: str) -> ValueError:
        return ValueError(f"{self.sheet.path}, line {self.line}: {message}")

    def _expected(self, what: str, place: int | None) -> ValueError:
        column = self.sheet.header[place or 0]
        return self.mistake(f"expected {what} in column {column}, got {self.text(place)[:80]!r}")


def open_sheet[Kind](
    path: str | Path, kind_of: Callable[[list[str], list[list[str]]], Kind | None]
) -> tuple[Sheet, Kind] | None:
    """The table below the first line that ``kind_of`` takes for a header, and its kind; None without one.

    ``kind_of`` gets the cells of a line, and those of the lines above it.
    """
    with open_text(path, newline="", code_page="cp1252") as file:
        top = list(islice(file, TOP))
        for delimiter in DELIMITERS[:-1]:  # headings have blanks in them
            rows = [_headings(line, delimiter) for line in top]
            for start, header in enumerate(rows, 1):
                kind = kind_of(header, rows[: start - 1]) if len(header) > 1 else None
                if kind is not None:
                    return Sheet(path, [*top, *file], delimiter, start), kind
    return None


def _headings(line: str, delimiter: str) -> list[str]:
    """The cells of a line without blanks around them, but for the blank that ImageJ's headers start with."""
    cells = [cell.strip() for cell in _cells(line, delimiter)]
    return [" ", *cells[1:]] if cells and line.startswith((f" {delimiter}", f'" "{delimiter}')) else cells
