"""Storing sessions, so that they can leave the memory: a record of each, and a cache of its tracks."""

import os
from contextlib import nullcontext, suppress
from dataclasses import replace
from fractions import Fraction
from pathlib import Path
from secrets import token_hex
from typing import Final, cast

import numpy as np

from retracker import host
from retracker.media.files import open_npz, replacing, sample_of
from retracker.media.video import probe
from retracker.study.errors import UserError, naming
from retracker.study.project.clips import SessionClip
from retracker.study.project.labelling import follow_scheme
from retracker.study.project.points import Kind
from retracker.study.project.project_file import Project, is_in_place
from retracker.study.project.records import PointEntry, VideoFacts, VideoRecord
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session, Work
from retracker.study.project.stored_tracks import StoredTrack, stored_entries
from retracker.study.project.stored_work import UNREADABLE, record_of_work, with_column, work_of
from retracker.study.results.output_names import HIDDEN
from retracker.study.setup.links import SetupLink

NAMES: Final = ("name", "individual", "part")  # of a point


class Store:
    """Each save writes the tracks that have changed into a new file, so a crash spoils no earlier save."""

    def __init__(self, home: Path, results: Path) -> None:
        self._home = home  # to which the paths of videos are relative
        self._folder = results / HIDDEN / "edited"
        self.replaced: set[str] = set()  # files that only earlier records name

    def save(self, session: Session) -> None:
        """Store a session's tracks and record. It gets the latter also if this raises OSError."""
        with session.lock:
            if session.is_stored:  # it was only being loaded
                return
            record = record_of_work(session)
            if _has_only_its_result(session):
                facts = replace(self._located(record.video, session), num_frames=None)
                session.stored = VideoRecord(video=facts, link=record.link, suggested=record.suggested)
                session.stored_version = session.version
                return
            try:
                self._write_tracks(session)
            finally:
                points = [
                    with_column(entry, point) | {"tracks": session.track_files.get(point.key)}
                    for entry, point in zip(record.points, session.points.values(), strict=True)
                ]
                record = replace(record, video=self._located(record.video, session), points=points)
                record = replace(record, result=session.result, detected=share_detected(session.work))
                earlier, session.stored = session.stored, record
                self.replaced.update(_files_of(earlier) - _files_of(record))
            session.stored_version = session.version

    def remove(self, replaced: set[str]) -> None:
        """Delete files of earlier records, once the new ones are on disk."""
        self.replaced.difference_update(replaced)
        for name in replaced:
            host.remove(self._file(name))

    def set_link(self, session: Session, link: SetupLink) -> None:
        """Change a video's link without loading it. That is no edit, and is not undone."""
        with session.lock:
            if not session.is_loaded:
                session.stored = replace(session.stored or self.blank(session), link=link)
                return
            present = session.work
            is_other = link.key != present.link.key
            session.rewrite(lambda work: replace(work, link=link) if is_other or work is present else work)
            if is_other:
                session.forget_setups(list(session.setups))

    def take(self, session: Session, video: Project) -> None:
        """Give an unused session what a study's project says of its video, without loading it."""
        session.unload()
        record = session.stored = video.record
        session.stored = replace(
            record, video=self._located(record.video, session)
        )  # it may have been renamed
        if record.link.key:  # a video that was away gets what has become of its camera's setup
            session.setups.setdefault(record.link.key, video.setups[record.link.key])
        session.suggested = record.suggested
        session.stored_version = session.version

    def blank(self, session: Session) -> VideoRecord:
        """Describe a video without work, whose frames have not been counted."""
        return VideoRecord(video=self._located(facts_of(session), session))

    def load(self, session: Session) -> None:
        """Restore the stored work. A point whose file is lost keeps its labels."""
        if (record := session.stored) is None:
            return
        session.take_size((record.video.height, record.video.width))
        clip = replace(session.clip, num_frames=record.video.num_frames or session.clip.num_frames)
        if clip.num_bytes != record.video.bytes:
            raise UserError(f"{clip.name} has changed; its labels return when the earlier file does")
        tracks = self._read_tracks(record, clip.num_frames)
        with session.derived():
            session.restore(_checked_work(record, clip, tracks), session.settings)
        entries = record.points
        session.track_files = {entries[n]["id"]: str(entries[n]["tracks"]) for n in tracks}
        is_whole = len(tracks) == sum(bool(entry.get("tracks")) or "column" in entry for entry in entries)
        session.result = record.result if is_whole else ""

    def _write_tracks(self, session: Session) -> None:
        unsaved = (point for key, point in session.points.items() if key not in session.track_files)
        if not (points := [point for point in unsaved if point.has_track]):
            return
        name = f"{token_hex(8)}.npz"
        arrays: dict = {}
        for point in points:
            stored = StoredTrack.of(point)
            arrays |= {str(point.key): stored.shown, **stored.arrays(point.key)}
        with replacing(self._file(name), durable=True) as partial:
            np.savez(partial, **arrays)
        session.track_files |= {point.key: name for point in points}

    def _read_tracks(self, record: VideoRecord, num_frames: int) -> dict[int, StoredTrack]:
        tracks: dict[int, StoredTrack] = {}
        for name in _files_of(record):
            keys = {n: one["id"] for n, one in enumerate(record.points) if one.get("tracks") == name}
            with suppress(OSError, *UNREADABLE), open_npz(self._file(name), "tracks") as archive:
                shown = {n: stored_entries(archive[str(key)]).reshape(num_frames) for n, key in keys.items()}
                tracks |= {n: StoredTrack.read(shown[n], archive, key) for n, key in keys.items()}
        return tracks

    def _file(self, name: str) -> Path:
        return self._folder / Path(name).name

    def _located(self, facts: VideoFacts, session: Session) -> VideoFacts:
        """Say how the video is found again."""
        video = session.video
        sample = session.stored.video.sample if session.stored else ""
        with suppress(OSError):  # a video that was moved away or replaced must not cost the labels
            sample = sample or (sample_of(video.path) if is_in_place(video) else "")
        path = video.path
        with suppress(ValueError):  # it is on another drive
            path = Path(os.path.relpath(path, self._home))
        return replace(facts, name=video.name, path=path.as_posix(), sample=sample)


def _has_only_its_result(session: Session) -> bool:
    """Whether only its setup has changed since it took its result, which then has no edits to get."""
    adopted, work = session.as_adopted, session.work
    if adopted is None or session.was_tracked or (session.stored and session.stored.points):
        return False
    return replace(work, link=adopted.link).is_as(adopted)


def facts_of(session: Session) -> VideoFacts:
    """Find the shape of a video without loading it. Raises UserError if it cannot be read."""
    video, stored = session.video, session.stored
    if stored is not None and stored.video.pixel_aspect:
        return stored.video
    with naming(video.path, video.name):
        info = probe(video.path)
    aspect = float(info.pixel_aspect)
    return VideoFacts(
        name=video.name, bytes=video.num_bytes, height=info.height, width=info.width, pixel_aspect=aspect
    )


def without_tracks(session: Session) -> Session:
    """Return a used session if it is loaded, and else a stand-in with its labels, which reads no file."""
    if session.is_loaded or (record := session.stored) is None:
        return session
    clip = SessionClip(
        **session.video._asdict(),
        size=(record.video.height, record.video.width),
        num_frames=record.video.num_frames or 1,
        fps=1.0,
        times=None,
        pixel_aspect=Fraction(1),
    )
    stand_in = Session(clip, session.folder, session.setups)
    stand_in.restore(_checked_work(record, clip, {}), {})
    return stand_in


def rename_points(session: Session, before: Scheme, after: Scheme) -> None:
    """Give a session's points the names of a changed scheme, without loading it."""
    with session.lock:
        if session.is_loaded:
            with nullcontext() if session.is_used else session.derived():
                follow_scheme(session, before, after)
        elif session.stored is not None:
            stand_in = without_tracks(session)
            follow_scheme(stand_in, before, after)
            renamed = record_of_work(stand_in)
            points = [
                cast(PointEntry, former | {key: entry[key] for key in NAMES if key in entry})
                for former, entry in zip(session.stored.points, renamed.points, strict=True)
            ]
            session.stored = replace(
                session.stored, points=points, removed=renamed.removed, imported=renamed.imported
            )


def share_detected(work: Work) -> float:
    """Find the share of the chosen frames for which a detector has given tracks."""
    points = [point for point in work.points.values() if point.kind is Kind.DETECTED and point.has_track]
    span = work.span
    return max((float(point.track["known"][span.start : span.stop].mean()) for point in points), default=0.0)


def _checked_work(record: VideoRecord, clip: SessionClip, tracks: dict[int, StoredTrack]) -> Work:
    try:
        return work_of(record, clip, tracks)
    except UNREADABLE as error:
        raise UserError(f"the saved work on {clip.name} is damaged") from error


def _files_of(record: VideoRecord | None) -> set[str]:
    return {name for entry in record.points if (name := entry.get("tracks"))} if record else set()
