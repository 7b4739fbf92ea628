"""One setup for all videos of a camera, in the browser app: sharing it, changing it, and placing it."""

from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from secrets import token_hex
from threading import RLock

from retracker.demo.workspace import Workspace
from retracker.study.errors import Conflict, NotFound, UserError
from retracker.study.project.session import Session
from retracker.study.project.store import size_of
from retracker.study.project.video_setups import OF_A_CAMERA, CameraVideo, VideoSetup
from retracker.study.setup.placements import UNMOVED, Camera, Placement, Placing
from retracker.study.setup.placer import Placer
from retracker.study.table.table_setups import PLACING

SAME_SHAPE = 0.01  # a smaller copy's sides are rounded


class Cameras:
    """Keeps the videos that share a setup alike. Call it without the lock of a session."""

    def __init__(self, workspace: Workspace) -> None:
        self._sessions = workspace.sessions
        self._store = workspace.store
        self._lock = RLock()
        self.placer = Placer(workspace.results.folder / PLACING)

    def alike(self, session: Session, pattern: str) -> list[Session]:
        """Find the other videos of this frame shape whose paths in the study have some text."""
        height, width = session.clip.size
        others = []
        for other in self._sessions:
            if other is not session and pattern.casefold() in other.video.name.casefold():
                with suppress(UserError):  # it cannot be read
                    size = size_of(other)
                    if abs(size[1] * height / (size[0] * width) - 1) < SAME_SHAPE:
                        others.append(other)
        return others

    def share(self, session: Session, others: list[Session]) -> None:
        """Let other videos have the setup of this one. Those that have it already keep its place in them."""
        with self._lock:
            camera = self._store.camera_of(session) or self._take_picture(session, token_hex(6))
            for other in others:
                own = self._store.camera_of(other)
                if own is None or own.key != camera.key:
                    self._give(session, other, camera.unplaced(size_of(other)[0]))

    @contextmanager
    def editing(self, session: Session) -> Iterator[None]:
        """Let a change of a shared setup reach the whole camera, unless its origin now follows a point."""
        before = self._store.setup_of(session)
        yield
        after = self._store.setup_of(session)
        is_changed = (after.ruler, after.shared) != (before.ruler, before.shared)
        was_moved = after.camera != before.camera  # as when a drag is undone
        if after.camera is None or was_moved or not is_changed:
            return
        with self._lock:
            if after.measuring.followed:
                self.detach(session)
                return
            for other, camera in self._sharing(session).items():
                self._give(session, other, camera)

    def detach(self, session: Session) -> None:
        self._store.set_camera(session, None)

    def drag(self, session: Session, step: Placement | None) -> None:
        """Move the whole setup in this video alone, as an edit; None takes back all dragging."""
        with session.lock:
            setup, aspect = self._store.setup_of(session), float(session.clip.pixel_aspect)
            if (camera := setup.camera) is None:
                ruler, measuring = setup.moved_by(step or UNMOVED, aspect)
            else:
                dragged = UNMOVED if step is None else step.after(camera.dragged)
                ruler, measuring = setup.moved_to(replace(camera, dragged=dragged), aspect)
            session.edit(ruler=ruler, measuring=measuring)

    def set_following(self, session: Session, *, is_on: bool, from_here: bool = False) -> None:
        """Switch placing on or off for a camera. Off, its setup lies in all videos as it was drawn.

        The videos in which it was dragged keep that. If the camera has no picture, switching on raises
        UserError unless the setup is to be taken ``from_here``.
        """
        with self._lock:
            if (camera := self._store.camera_of(session)) is None:
                raise NotFound("this video shares its setup with no other")
            sharing = self._sharing(session)
            if is_on and not camera.picture:
                if not from_here:
                    raise Conflict("it is not known in which video this setup was made")
                back = camera.placement.inverse()
                camera = self._take_picture(session, camera.key)
                sharing = {
                    other: replace(camera, found=own.found.after(back), dragged=own.dragged)
                    for other, own in sharing.items()
                }
            for other, own in (sharing | {session: camera}).items():
                placed = (
                    replace(own, placing=Placing.WAITING)
                    if own.is_dragged
                    else own.unplaced(size_of(other)[0])
                )
                self._give(session, other, replace(placed, follows=is_on))

    def place(self, session: Session) -> None:
        """Find where the setup lies in a video that waits for that. It waits on if a video cannot be read."""
        waiting = self._store.setup_of(session)
        if waiting.camera is None or not waiting.camera.is_waiting:
            return
        used = (one for one in self._sessions if one.is_used)
        others = [
            CameraVideo(one.video.path, self._store.sample_of(one), self._store.camera_of(one))
            for one in used
        ]
        with suppress(ValueError, OSError):
            aspect = float(session.clip.pixel_aspect)
            found = waiting.placed(session.video.path, others, self.placer, aspect).camera
            with self._lock, session.lock:  # matching takes seconds, in which the setup may have changed
                if found and found != waiting.camera == self._store.camera_of(session):
                    self._give(session, session, found)

    def unite_copies(self) -> None:
        """Make one setup of the equal copies that release 0.7.0 has stored. It stays where it is in each."""
        copies = defaultdict(list)
        for session in (one for one in self._sessions if one.is_used):
            setup = self._store.setup_of(session)
            is_in_pixels = setup.ruler or setup.measuring.zones or setup.measuring.axes
            if is_in_pixels and setup.camera is None and not setup.measuring.followed:
                copies[size_of(session), setup.ruler, *setup.shared.values()].append(session)
        for sessions in (sessions for sessions in copies.values() if len(sessions) > 1):
            camera = Camera(key=token_hex(6), picture="", height=size_of(sessions[0])[0], follows=False)
            for session in sessions:
                self._store.set_camera(session, camera)

    def catch_up(self, returned: Collection[Session]) -> None:
        """Give videos that were missing or closed what has become of their camera's setup."""
        for session in returned:
            source = next((other for other in self._sharing(session) if other not in returned), None)
            if source is not None and (camera := self._store.setup_of(session).camera):
                self._give(source, session, camera)

    def _take_picture(self, session: Session, key: str) -> Camera:
        """Make a video the one in which a camera's setup is right as it lies there."""
        picture, height = self._store.sample_of(session), session.clip.size[0]
        camera = Camera(key=key, picture=picture, height=height, placing=Placing.UNMOVED)
        self._store.set_camera(session, camera)
        return camera

    def _sharing(self, session: Session) -> dict[Session, Camera]:
        """Find the other videos of a camera."""
        own = self._store.camera_of(session)
        cameras = {one: self._store.camera_of(one) for one in self._sessions if own and one is not session}
        return {one: camera for one, camera in cameras.items() if own and camera and camera.key == own.key}

    def _give(self, source: Session, target: Session, camera: Camera) -> None:
        moved = self._store.setup_of(source).moved_to(camera, self._store.pixel_aspect_of(source))
        with target.lock:
            own = self._store.setup_of(target).measuring
            self._store.set_setup(
                target, VideoSetup(moved.ruler, replace(own, **moved.shared, camera=camera))
            )


def shared_settings(session: Session) -> list[str]:
    """Name what a video can give to others. Raises UserError if that is nothing."""
    work = session.work
    if work.measuring.followed:
        raise Conflict("an origin that follows a point belongs to its own video")
    names = ["scale"] if work.ruler else []
    names += [name for field, name in OF_A_CAMERA.items() if getattr(work.measuring, field) not in (None, ())]
    if not names:
        advice = "set them here first, or press this button in a video that has them"
        raise Conflict(f"this video has neither a scale nor axes nor zones nor rules: {advice}")
    return names
