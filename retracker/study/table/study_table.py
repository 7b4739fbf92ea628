"""The table of a study, which the browser app, ``retracker measure`` and Python all take from here."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from math import inf, nan
from os import PathLike
from pathlib import Path

from retracker.defaults import usual_defaults
from retracker.media.files import replacing
from retracker.media.folders import is_video
from retracker.media.labels import MIN_CONFIDENCE
from retracker.media.labels.records import listed
from retracker.media.video import probe
from retracker.progress import progress_bar, with_progress
from retracker.study.project.points import Kind
from retracker.study.table.setups import Setup, overridden, stored_setup
from retracker.study.table.study_videos import StudyVideo, study_videos
from retracker.study.table.summary import (
    POSITION_COLUMNS,
    AnimalPath,
    Recording,
    Row,
    animal_paths,
    csv_line,
    position_lines,
    recording_of,
    summary_rows,
)
from retracker.types import VideoTracks

MIN_BIN_S = 1
MAX_CAUSES = 3
RENEW = "To renew them, press Continue in the browser app's list, or run retracker track again."
BYTE_ORDER_MARK = "\ufeff"  # by which Excel recognises UTF-8

Video = StudyVideo | VideoTracks


@dataclass(frozen=True, kw_only=True)
class Summary:
    """The table of a study, as ``summarise`` returns it. ``pandas.DataFrame(summary.rows)`` takes it.

    Attributes:
        rows: A dictionary for each video and animal, and for each bin of time. All have the same keys, and
            a number that is not known is NaN.
        notes: Sentences on the videos and results that are left out or outdated, and on setups that differ.
    """

    rows: list[Row]
    notes: list[str]
    _videos: list[tuple[str, Video]]
    _setup: Setup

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
    def save_positions(self, path: str | PathLike) -> None:
        """Read the tracks again, and write one .csv with a row for each video, point and frame."""
        with progress_bar("writing positions", len(self._videos), "videos") as step:
            _write_csv(Path(path), self.positions_text(step))

    def positions_text(self, after_video: Callable[[], None] = lambda: None) -> Iterator[str]:
        """Yield the contents of that file in pieces."""
        yield BYTE_ORDER_MARK + csv_line(POSITION_COLUMNS) + "\r\n"
        for name, video in self._videos:
            yield from position_lines(_read(name, video, self._setup))
            after_video()


@usual_defaults()
def summarise(
    study: str | PathLike | Mapping[str, VideoTracks],
    setup: Setup | None = None,
    *,
    part: str | None = None,
    bin_s: float | int | None = None,
) -> Summary:
    """Measure how far and how fast each animal of a study has moved, and how long it was in each zone.

    Args:
        study: A folder that the browser app has worked on, or a folder of results of ``retracker track``.
            Results that are in memory can be given by the names of their videos.
        setup: What it states is used for all videos, in place of what was set in the browser app.
        part: The body part that is measured. The default is the centre of the body.
        bin_s: If given, each animal gets a row for every so many seconds.

    Raises:
        ValueError: If no video can be measured. Otherwise, ``notes`` names those that cannot.
    """
    table = StudyTable(setup or Setup(), part, bin_s)
    videos = study.items() if isinstance(study, Mapping) else _videos_in(Path(study))
    for name, video in with_progress(videos, "measuring", unit="videos"):
        with table.noting_failure(name):
            rows, recording, _ = table.measure(name, video)
            table.add(name, video, rows, recording.setup)
    return table.summary()


class StudyTable:
    """Collects the rows of one video after another, and keeps none of their tracks."""

    def __init__(self, setup: Setup, part: str | None, bin_s: float | int | None) -> None:
        if bin_s is not None and not MIN_BIN_S <= bin_s < inf:
            raise ValueError(f"bins of time: expected at least {MIN_BIN_S} second, got {bin_s:g}")
        self._setup = setup
        self.part = part
        self.bin_s = None if bin_s is None else float(bin_s)
        self._rows: list[Row] = []
        self._videos: list[tuple[str, Video]] = []
        self._setup_numbers: dict[Setup, int] = {}
        self._names_by_setup: dict[Setup, list[str]] = defaultdict(list)
        self._names_by_failure: dict[str, list[str]] = defaultdict(list)

    def measure(self, name: str, video: Video) -> tuple[list[Row], Recording, dict[str, AnimalPath]]:
        """Return a video's rows, and what they were measured on. Raises ValueError or OSError."""
        recording = _read(name, video, self._setup)
        followed = animal_paths(recording, self.part)
        return list(summary_rows(recording, followed, self.bin_s)), recording, followed

    def add(self, name: str, video: Video, rows: list[Row], setup: Setup) -> None:
        self._names_by_setup[setup].append(name)
        number = self._setup_numbers.setdefault(setup, len(self._setup_numbers) + 1)
        self._rows += [row | {"setup": number} for row in rows]
        self._videos.append((name, video))

    def leave_out(self, name: str, cause: str) -> None:
        self._names_by_failure[cause].append(name)

    @contextmanager
    def noting_failure(self, name: str) -> Iterator[None]:
        """Turn an error of one video into a note, so that it does not cost the table."""
        try:
            yield
        except (ValueError, OSError) as error:
            self.leave_out(name, str(error))

    def summary(self) -> Summary:
        """Finish the table. Raises ValueError if it has no row."""
        failures = [f"{_counted(names)}: {cause}" for cause, names in self._names_by_failure.items()]
        if not self._rows:
            causes = "; ".join(failures[:MAX_CAUSES])
            raise ValueError(f"cannot measure {causes}" if failures else "there are no tracked videos")
        notes = [f"Left out {failure}." for failure in failures]
        outdated = [
            name for name, video in self._videos if isinstance(video, StudyVideo) and video.is_outdated
        ]
        if outdated:
            notes.append(f"The tracks of {listed(outdated)} are outdated. {RENEW}")
        groups = self._names_by_setup
        if len(groups) > 1:
            setups = listed(
                f"setup {n}{self._lacks(setup)} for {_counted(names)}"
                for n, (setup, names) in enumerate(groups.items(), 1)
            )
            notes.append(f"The videos differ in their setup: {setups}.")

        headings = [heading for row in self._rows for heading in row if heading != "setup"]
        empty: Row = dict.fromkeys(headings, nan)
        rows = [empty | row for row in self._rows]
        return Summary(rows=rows, notes=notes, _videos=self._videos, _setup=self._setup)

    def _lacks(self, setup: Setup) -> str:
        """Say what other videos have and this setup has not, since that leaves cells of its rows empty."""
        lacking = [what for other in self._names_by_setup for what in _parts_of(other) - _parts_of(setup)]
        return f" (no {' and no '.join(sorted(set(lacking)))})" if lacking else ""


def _parts_of(setup: Setup) -> set[str]:
    has = {"scale": setup.scale is not None and setup.scale.unit != "px", "zones": bool(setup.zones)}
    return {what for what in has if has[what]}


def _videos_in(folder: Path) -> list[tuple[str, Video]]:
    if not folder.is_dir():
        raise ValueError(f"{folder}: expected the folder of a study, or a folder of results")
    videos = study_videos(folder)
    if all(not (video.result or video.about or video.failure) for video in videos):
        advice = "name the folder that the app was started with, or the --out of retracker track --save npz"
        raise ValueError(f"{folder}: holds no results; {advice}")
    return [(video.name, video) for video in videos]


def _read(name: str, video: Video, stated: Setup) -> Recording:
    if isinstance(video, VideoTracks):
        return recording_of(name, video, stated)
    if video.result is None or not video.is_finished:
        cause = "not tracked" if video.result is None else "tracked only in part"
        raise ValueError(video.failure or cause)
    tracks = video.tracks(MIN_CONFIDENCE)
    about = video.about
    setup = overridden(stored_setup(about, _pixel_aspect(video)), stated)
    span = range(about["frames"][0], about["frames"][1] + 1) if about.get("frames") else None

    # A fixed point is no part of a body, nor is a point that was clicked beside those of a detector.
    kinds = (Kind.FIXED, Kind.TRACKED) if about.get("detected") else (Kind.FIXED,)
    labels = {
        point["name"] or str(point["id"]) for point in about.get("points", ()) if point["kind"] in kinds
    }
    landmarks = [n for n, label in enumerate(tracks.labels) if label in labels]
    return recording_of(name, tracks, setup, span, landmarks)


def _pixel_aspect(video: StudyVideo) -> float:
    """Ask the project, which knows it once the video has been opened, and else the video if it is there."""
    if stored := video.about.get("film", {}).get("pixel_aspect"):
        return float(stored)
    if is_video(video.path) and video.path.is_file():
        with suppress(ValueError, OSError):
            return float(probe(video.path).pixel_aspect)
    return 1.0


def _counted(names: list[str]) -> str:
    kind = "results" if all(name.endswith((".npz", ".csv")) for name in names) else "videos"
    return names[0] if len(names) == 1 else f"{len(names)} {kind} ({listed(names)})"


def _write_csv(path: Path, pieces: Iterable[str]) -> None:
    if path.suffix.lower() != ".csv":
        raise ValueError(f"{path}: expected a name that ends in .csv")
    with replacing(path) as partial, partial.open("w", newline="", encoding="utf-8") as file:
        file.writelines(pieces)
