"""The table of a study, which the browser app, ``retracker measure`` and Python all take from here."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from math import inf, nan
from os import PathLike
from pathlib import Path
from typing import NamedTuple

from retracker.defaults import usual_defaults
from retracker.media.files import replacing
from retracker.media.labels import MIN_CONFIDENCE
from retracker.progress import progress_bar, with_progress
from retracker.study.project.points import Kind
from retracker.study.project.records import Chosen
from retracker.study.setup.placer import Placer
from retracker.study.setup.setups import Setup
from retracker.study.table.notes import Notes, Oddities, oddities_of
from retracker.study.table.readings import Reading, likeliest, settled
from retracker.study.table.recordings import Recording, recording_of
from retracker.study.table.rows import (
    POSITION_COLUMNS,
    VISIT_COLUMNS,
    Row,
    csv_line,
    position_lines,
    visit_lines,
)
from retracker.study.table.study_videos import StudyVideo, results_in, study_videos
from retracker.study.table.table_setups import PLACING, PlacedSetup, TableSetups
from retracker.types import VideoTracks

MIN_BIN_S = 1
BYTE_ORDER_MARK = "\ufeff"  # by which Excel recognises UTF-8

Video = StudyVideo | VideoTracks


@dataclass(frozen=True, kw_only=True)
class Summary:
    """The table of a study, as ``summarise`` returns it. ``pandas.DataFrame(summary.rows)`` takes it.

    Attributes:
        rows: A dictionary for each video and animal, and for each bin of time. All have the same keys, and
            a number that is not known, or that the tracks and the setup do not settle, is NaN.
        notes: Sentences on what is left out, and on what is odd about a video, such as jumps of its path.
    """

    rows: list[Row]
    notes: list[str]
    _videos: list[tuple[str, Video]]
    _setup: TableSetups
    _part: str | None = None

    def __repr__(self) -> str:
        return "\n".join([f"<Summary: {len(self.rows)} rows of {len(self._videos)} videos>", *self.notes])

    @property
    def text(self) -> str:
        """The table as the contents of a .csv."""
        lines = [csv_line(self.rows[0]), *(csv_line(row.values()) for row in self.rows)]
        text = "\r\n".join(lines) + "\r\n"
        return text if text.isascii() else BYTE_ORDER_MARK + text

    def save(self, path: str | PathLike) -> None:
        """Write the table to a .csv."""
        _write_csv(Path(path), [self.text])

    @usual_defaults()
    def save_visits(self, path: str | PathLike) -> None:
        """Read the tracks again, and write one .csv with a row for each visit of an animal to a zone."""
        with progress_bar("writing visits", len(self._videos), "videos") as step:
            _write_csv(Path(path), self.visits_text(step))

    def visits_text(self, after_video: Callable[[], None] = lambda: None) -> Iterator[str]:
        """Yield the contents of that file in pieces."""
        yield BYTE_ORDER_MARK + csv_line(VISIT_COLUMNS) + "\r\n"
        for name, video in self._videos:
            agreed = settled(_read(name, video, setup_of(video, self._setup)), self._part, None)
            yield "".join(visit_lines(agreed.reading.recording, agreed.reading.followed, agreed.unsettled))
            after_video()

    @usual_defaults()
    def save_positions(self, path: str | PathLike) -> None:
        """Read the tracks again, and write one .csv with a row for each video, point and frame."""
        with progress_bar("writing positions", len(self._videos), "videos") as step:
            _write_csv(Path(path), self.positions_text(step))

    def positions_text(self, after_video: Callable[[], None] = lambda: None) -> Iterator[str]:
        """Yield the contents of that file in pieces."""
        yield BYTE_ORDER_MARK + csv_line(POSITION_COLUMNS) + "\r\n"
        for name, video in self._videos:
            yield from position_lines(likeliest(_read(name, video, setup_of(video, self._setup)))[0])
            after_video()


@usual_defaults()
def summarise(
    study: str | PathLike | Mapping[str, VideoTracks],
    setup: Setup | None = None,
    *,
    part: str | None = None,
    bin_s: float | int | None = None,
    confirmed: Collection[str] | bool = False,
) -> Summary:
    """Measure how far and how fast each animal of a study has moved, and how long it was in each zone.

    Args:
        study: A folder that the browser app has worked on, or a folder of results of ``retracker track``,
            DeepLabCut or SLEAP. Results that are in memory can be given by the names of their videos.
        setup: What it states is used for all videos, in place of what was set in the browser app.
        part: The body part that is measured. The default is the middle of the body, and ``"mean"`` is
            the mean of its parts.
        bin_s: If given, each animal gets a row for every so many seconds.
        confirmed: The names of videos in which the setup could not be placed, but is right as it stands; True
            for all. Otherwise, their numbers that depend on the setup are NaN.

    Raises:
        ValueError: If no video can be measured. Otherwise, ``notes`` names those that cannot.
    """
    table = StudyTable(part, bin_s)
    videos: list[tuple[str, Video]] = (
        list(study.items()) if isinstance(study, Mapping) else _videos_in(Path(study))
    )
    in_folder = [video for _, video in videos if isinstance(video, StudyVideo)]
    placer = Placer(None if isinstance(study, Mapping) else results_in(Path(study)) / PLACING)
    setups = TableSetups(setup or Setup(), in_folder, placer, confirmed)
    for name, video in with_progress(videos, "measuring", unit="videos"):
        with table.noting_failure(name):
            placed = setup_of(video, setups)
            table.add(name, video, placed, table.measure(name, video, placed)[0])
    return table.summary(setups)


class Measured(NamedTuple):
    """What the table keeps of one video."""

    rows: list[Row]
    oddities: Oddities


class StudyTable:
    """Collects the rows of one video after another, and keeps none of their tracks."""

    def __init__(self, part: str | None, bin_s: float | int | None) -> None:
        if bin_s is not None and not MIN_BIN_S <= bin_s < inf:
            raise ValueError(f"bins of time: expected at least {MIN_BIN_S} second, got {bin_s:g}")
        self.part = part
        self.bin_s = None if bin_s is None else float(bin_s)
        self.notes = Notes()
        self._rows: list[Row] = []
        self._videos: list[tuple[str, Video]] = []

    def measure(self, name: str, video: Video, placed: PlacedSetup) -> tuple[Measured, Reading]:
        """Return a video's rows, and what they were measured on. Raises ValueError or OSError."""
        agreed = settled(_read(name, video, placed), self.part, self.bin_s)
        return Measured(agreed.rows, oddities_of(video, placed, agreed)), agreed.reading

    def add(self, name: str, video: Video, placed: PlacedSetup, measured: Measured) -> None:
        # A point that is an animal of its own has no other part to choose.
        parts = (str(row["part"]) for row in measured.rows if row["part"] != row["animal"])
        number = self.notes.add(name, placed, measured.oddities, parts)
        self._rows += [row | {"setup": number} for row in measured.rows]
        self._videos.append((name, video))

    @contextmanager
    def noting_failure(self, name: str) -> Iterator[None]:
        """Turn an error of one video into a note, so that it does not cost the table."""
        try:
            yield
        except (ValueError, OSError) as error:
            self.notes.leave_out(name, str(error))

    def summary(self, setups: TableSetups) -> Summary:
        """Finish the table. Raises ValueError if it has no row."""
        if not self._rows:
            raise ValueError(self.notes.why_empty())
        headings = [heading for row in self._rows for heading in row if heading != "setup"]
        empty: Row = dict.fromkeys(headings, nan)
        rows = [empty | row for row in self._rows]
        notes = self.notes.sentences(setups)
        return Summary(rows=rows, notes=notes, _videos=self._videos, _setup=setups, _part=self.part)


def setup_of(video: Video, setups: TableSetups) -> PlacedSetup:
    """Place the setup in a video that can be measured. Raises ValueError for another, or OSError."""
    if isinstance(video, StudyVideo) and video.result is None:
        raise ValueError(video.failure or "not tracked")
    return setups.of(video)


def _videos_in(folder: Path) -> list[tuple[str, Video]]:
    if not folder.is_dir():
        raise ValueError(f"{folder}: expected the folder of a study, or a folder of results")
    videos = study_videos(folder)
    if all(not (video.result or video.record or video.failure) for video in videos):
        advice = "name the folder that the app was started with, or the --out of retracker track --save npz"
        raise ValueError(f"{folder}: holds no results; {advice}")
    return [(video.name, video) for video in videos]


def _read(name: str, video: Video, placed: PlacedSetup) -> Recording:
    setup = placed.setup
    if isinstance(video, VideoTracks):
        return recording_of(name, video, setup, Chosen())
    tracks = video.tracks(MIN_CONFIDENCE if setup.min_confidence is None else float(setup.min_confidence))
    record = video.record
    chosen, points = (record.chosen, record.points) if record else (Chosen(), ())

    # A fixed point is no part of a body, nor is a point that was clicked beside those of a detector.
    kinds = (Kind.FIXED, Kind.TRACKED) if record and record.detected else (Kind.FIXED,)
    ids = range(len(points)) if tracks.ids is None else [point["id"] for point in points]
    labels = {one["name"] or str(key) for key, one in zip(ids, points, strict=True) if one["kind"] in kinds}
    landmarks = [n for n, label in enumerate(tracks.labels) if label in labels]
    try:
        recording = recording_of(name, tracks, setup, chosen, landmarks, is_placed=placed.holds)
    except ValueError as error:
        if video.is_finished:
            raise
        raise ValueError("tracked only in part") from error  # as when the tracks end before the trial
    return replace(recording, is_finished=video.is_finished, end_bumps=placed.end_bumps)


def _write_csv(path: Path, pieces: Iterable[str]) -> None:
    if path.suffix.lower() != ".csv":
        raise ValueError(f"{path}: expected a name that ends in .csv")
    with replacing(path) as partial, partial.open("w", newline="", encoding="utf-8") as file:
        file.writelines(pieces)
