"""Storing sessions, so that they can leave the memory: a description of each, and a cache of its tracks."""

import os
from contextlib import nullcontext, suppress
from dataclasses import replace
from fractions import Fraction
from pathlib import Path
from secrets import token_hex

import numpy as np

from retracker import host
from retracker.media.files import open_npz, replacing, sample_of
from retracker.media.video import probe
from retracker.study.errors import UserError, naming
from retracker.study.project.clips import SessionClip
from retracker.study.project.descriptions import UNREADABLE, About, answers_of, describe, work_of
from retracker.study.project.labelling import follow_scheme
from retracker.study.project.points import TRACK, Kind
from retracker.study.project.project_file import Project, is_in_place
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session, Work
from retracker.study.project.video_setups import VideoSetup
from retracker.study.results.output_names import HIDDEN
from retracker.study.setup.placements import Camera

SHARED = ("format", "version", "settings", "others", "scheme", "detector", "study")  # by a project's videos


class Store:
    """Each save writes the tracks that have changed into a new file, so a crash spoils no earlier save."""

    def __init__(self, home: Path, results: Path) -> None:
        self._home = home  # to which the paths of videos are relative
        self._folder = results / HIDDEN / "edited"
        self.replaced: set[str] = set()  # files that only earlier descriptions name

    def save(self, session: Session) -> None:
        """Store a session's tracks and description. It gets the latter also if this raises OSError."""
        with session.lock:
            if session.is_stored:  # it was only being loaded
                return
            about = describe(session)
            about |= {"result": session.result, "detected": share_detected(session.work)}
            try:
                self._write_tracks(session)
            finally:
                for entry, point in zip(about["points"], session.points.values(), strict=True):
                    entry.update(answers_of(point), tracks=session.track_files.get(point.key))
                about["film"] |= self._identity(session)
                earlier, session.stored = session.stored, about
                self.replaced.update(_files_of(earlier) - _files_of(about))
            session.stored_version = session.version

    def remove(self, replaced: set[str]) -> None:
        """Delete files of earlier descriptions, once the new ones are on disk."""
        self.replaced.difference_update(replaced)
        for name in replaced:
            host.remove(self._file(name))

    def setup_of(self, session: Session) -> VideoSetup:
        """Tell how a video is measured, without loading it."""
        with session.lock:
            if session.is_loaded:
                return VideoSetup(session.work.ruler, session.work.measuring)
            return VideoSetup.stored(session.stored or {})

    def camera_of(self, session: Session) -> Camera | None:
        """As ``setup_of``, but quick enough to be asked of all videos."""
        with session.lock:
            if session.is_loaded:
                return session.work.measuring.camera
            camera = (session.stored or {}).get("measuring", {}).get("camera")
        return Camera.from_json(camera) if camera else None

    def pixel_aspect_of(self, session: Session) -> float:
        stored = session.stored and session.stored["film"].get("pixel_aspect")
        return float(stored or session.clip.pixel_aspect)

    def sample_of(self, session: Session) -> str:
        return self._identity(session)["sample"]

    def set_setup(self, session: Session, setup: VideoSetup) -> None:
        """Change how a video is measured, without loading it. Of its edits, only the drags can be undone."""

        def changed(work: Work) -> Work:
            own, camera = work.measuring.camera, setup.camera
            moved = setup
            if own and camera and own.key == camera.key and work is not session.work:
                moved = setup.moved_to(replace(camera, dragged=own.dragged), float(session.clip.pixel_aspect))
            measuring = replace(work.measuring, **moved.shared, camera=moved.camera)
            return replace(work, ruler=moved.ruler, measuring=measuring)

        with session.lock:
            if session.is_loaded:
                session.rewrite(changed)
                session.drop_idle_steps()
            else:
                ruler = setup.ruler and setup.ruler._asdict()
                described = {"ruler": ruler, "measuring": setup.measuring.to_json()}
                session.stored = (session.stored or self.blank(session)) | described

    def set_camera(self, session: Session, camera: Camera | None) -> None:
        """Change only with whom a setup is shared, so that its earlier changes can still be undone."""
        with session.lock:
            if session.is_loaded:
                session.rewrite(lambda work: replace(work, measuring=replace(work.measuring, camera=camera)))
            else:
                self.set_setup(session, self.setup_of(session).with_camera(camera))

    def take(self, session: Session, video: Project) -> None:
        """Give an unused session what a study's project says of its video, without loading it."""
        session.unload()
        about = {key: value for key, value in video.about.items() if key not in SHARED}
        session.stored = about
        session.stored = about | {"film": about["film"] | self._identity(session)}  # it may have been renamed
        session.suggested = frozenset(video.suggested)
        session.stored_version = session.version

    def blank(self, session: Session) -> About:
        """Describe a video without work, whose frames have not been counted."""
        size = size_of(session)
        film = {"bytes": session.video.num_bytes, "sha256": "", "height": size[0], "width": size[1]}
        film |= {"num_frames": None, **self._identity(session)}
        return {"film": film, "frames": None, "ruler": None, "measuring": {}, "points": []}

    def load(self, session: Session) -> None:
        """Restore the stored work. A point whose file is lost keeps its labels."""
        if (about := session.stored) is None:
            return
        clip = replace(session.clip, num_frames=about["film"]["num_frames"] or session.clip.num_frames)
        if clip.num_bytes != about["film"]["bytes"]:
            raise UserError(f"{clip.name} has changed; its labels return when the earlier file does")
        tracks = self._read_tracks(about, clip.num_frames)
        with session.derived():
            session.restore(_checked_work(about, clip, tracks), session.settings)
        entries = about["points"]
        session.track_files = {entries[n]["id"]: entries[n]["tracks"] for n in tracks}
        is_whole = len(tracks) == sum(bool(entry.get("tracks")) or "column" in entry for entry in entries)
        session.result = about.get("result", "") if is_whole else ""

    def _write_tracks(self, session: Session) -> None:
        unsaved = (point for key, point in session.points.items() if key not in session.track_files)
        if not (points := [point for point in unsaved if point.has_track]):
            return
        name = f"{token_hex(8)}.npz"
        with replacing(self._file(name), durable=True) as partial:
            arrays: dict = {str(point.key): point.track for point in points}
            np.savez(partial, **arrays)
        session.track_files |= {point.key: name for point in points}

    def _read_tracks(self, about: About, num_frames: int) -> dict[int, np.ndarray]:
        tracks: dict[int, np.ndarray] = {}
        for name in _files_of(about):
            keys = {n: str(one["id"]) for n, one in enumerate(about["points"]) if one.get("tracks") == name}
            with suppress(OSError, *UNREADABLE), open_npz(self._file(name), "tracks") as archive:
                tracks |= {n: archive[key].astype(TRACK).reshape(num_frames) for n, key in keys.items()}
        return tracks

    def _file(self, name: str) -> Path:
        return self._folder / Path(name).name

    def _identity(self, session: Session) -> About:
        """Say how the video is found again."""
        video = session.video
        sample = session.stored["film"].get("sample", "") if session.stored else ""
        with suppress(OSError):  # a video that was moved away or replaced must not cost the labels
            sample = sample or (sample_of(video.path) if is_in_place(video) else "")
        path = video.path
        with suppress(ValueError):  # it is on another drive
            path = Path(os.path.relpath(path, self._home))
        return {"name": video.name, "path": path.as_posix(), "sample": sample}


def size_of(session: Session) -> tuple[int, int]:
    """Find the height and width of a video without loading it. Raises UserError if it cannot be read."""
    if session.stored is not None:
        return session.stored["film"]["height"], session.stored["film"]["width"]
    if session.is_loaded:
        return session.clip.size
    with naming(session.video.path, session.video.name):
        info = probe(session.video.path)
    return info.height, info.width


def without_tracks(session: Session) -> Session:
    """Return a used session if it is loaded, and else a stand-in with its labels, which reads no file."""
    if session.is_loaded or (about := session.stored) is None:
        return session
    film = about["film"]
    clip = SessionClip(
        **session.video._asdict(),
        size=(film["height"], film["width"]),
        num_frames=film["num_frames"] or 1,
        fps=1.0,
        times=None,
        pixel_aspect=Fraction(1),
    )
    stand_in = Session(clip, session.folder)
    stand_in.restore(_checked_work(about, clip, {}), {})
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
            pairs = zip(session.stored["points"], describe(stand_in)["points"], strict=True)
            session.stored = session.stored | {"points": [former | renamed for former, renamed in pairs]}


def share_detected(work: Work) -> float:
    """Find the share of the chosen frames for which a detector has given tracks."""
    points = [point for point in work.points.values() if point.kind is Kind.DETECTED and point.has_track]
    span = work.span
    return max((float(point.track["known"][span.start : span.stop].mean()) for point in points), default=0.0)


def _checked_work(about: About, clip: SessionClip, tracks: dict[int, np.ndarray]) -> Work:
    try:
        return work_of(about, clip, tracks)
    except UNREADABLE as error:
        raise UserError(f"the saved work on {clip.name} is damaged") from error


def _files_of(about: About | None) -> set[str]:
    return {entry["tracks"] for entry in about["points"] if entry.get("tracks")} if about else set()
