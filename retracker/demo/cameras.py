"""The setups of the browser app's videos: changing, sharing and placing them."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from threading import RLock
from typing import Any

from retracker.demo.workspace import Workspace
from retracker.media.cropping import crop_of
from retracker.media.files import folded
from retracker.media.track_files import stored_frame_size
from retracker.study.errors import Conflict, NotFound, UserError, naming
from retracker.study.project.migrations import with_background
from retracker.study.project.session import Session
from retracker.study.project.store import facts_of
from retracker.study.setup.entries import ENTRIES, setup_entries, setup_from, zone_entries
from retracker.study.setup.links import SetupLink
from retracker.study.setup.placements import Placement, Similarity
from retracker.study.setup.placer import Placer, basis_of
from retracker.study.setup.setups import (
    IN_PIXELS,
    OF_ITS_VIDEO,
    Setup,
    is_shared,
    placed_setup,
    rescaled,
    stated_in,
    taking,
    without,
)
from retracker.study.table.table_setups import PLACING

SAME_SHAPE = 0.01  # a smaller copy's sides are rounded
TITLES = {
    "fps": "frame rate",
    "min_confidence": "cut-off",
    "body_parts": "parts of the body",
    "body_ends": "ends of the body",
    "darts": "whether the animal darts",
    "num_animals": "number of animals",
}  # of the fields that the user knows by other names

Json = Mapping[str, Any]


class Cameras:
    """Placing takes seconds, so call what may place without the lock of a session."""

    def __init__(self, workspace: Workspace) -> None:
        self._sessions = workspace.sessions
        self._setups = workspace.sessions.setups
        self._store = workspace.store
        self._results = workspace.results
        self._lock = RLock()
        self.placer = Placer(workspace.results.folder / PLACING)

    def alike(self, session: Session, pattern: str) -> list[Session]:
        """Find the other videos of this frame shape whose paths in the study have some text."""
        height, width = session.clip.size
        text = folded(pattern.strip().replace("\\", "/"))
        others = []
        for other in self._sessions:
            name = folded(other.video.name)
            if other is not session and text in (name if "." in text else name.rpartition(".")[0] or name):
                with suppress(UserError):  # it cannot be read
                    facts = facts_of(other)
                    if abs(facts.width * height / (facts.height * width) - 1) < SAME_SHAPE:
                        others.append(other)
        return others

    def sharing(self, session: Session) -> list[Session]:
        """Find the other videos of a camera."""
        key = session.link.key
        return [one for one in self._sessions if key and one is not session and one.link.key == key]

    def share(self, session: Session, others: list[Session]) -> None:
        """Let other videos have the setup of this one. Those that have it already keep its place in them."""
        with self._lock:
            key = session.link.key
            if not is_shared(session.setup):
                of_video = self.drawn_on(session, Setup())
                self._replace(key, taking(session.setup, OF_ITS_VIDEO[1:], of_video))
            for other in others:
                if other.link.key != key:
                    self._take_size(other)
                    self._store.set_link(other, SetupLink(key))

    def _take_size(self, session: Session) -> None:
        """Give a session the frames that loading it would."""
        if session.is_loaded or not crop_of(session.video.path):
            return
        if session.stored is not None:
            session.take_size((session.stored.video.height, session.stored.video.width))
        elif result := self._results.of(session.video.path):
            session.take_size(stored_frame_size(result.path))

    def drawn_on(self, session: Session, setup: Setup) -> Setup:
        """Make a video the one that the pixels of a setup are of."""
        video, chosen = session.video, session.work.chosen
        with naming(video.path, video.name):
            if self.placer.view(video.path, chosen).is_bumped:
                advice = "with I and O, choose frames in which the setup is right"
                raise Conflict(f"the camera or the box moves in the middle of {video.name}: {advice}")
            return self.placer.drawn_on(replace(setup, video=video.name), video.path, chosen)

    @contextmanager
    def editing(self, session: Session) -> Iterator[None]:
        """Tell the other videos of a camera if an edit, or taking one back, changes its setup."""
        key, before = session.link.key, session.setup
        yield
        if is_shared(before) and self._setups[key] is not before:
            self._announce(key, editor=session)

    def change(self, session: Session, body: Json) -> Callable[[], None]:
        """Prepare the edit that a request asks for. What it draws is in the pixels of this video."""
        measuring = session.work.measuring.updated(body, session.points)
        changes = {key: body[key] for key in ENTRIES if key in body and key not in OF_ITS_VIDEO}
        if measuring.axes is not None:
            changes.pop("axes", None)
        found = (
            self._place_drawing(session, changes) if _draws(changes) and is_shared(session.setup) else None
        )

        def edit() -> None:
            setup, link = session.setup, session.link
            if measuring.axes is not None and is_shared(setup):  # the others have not that point
                setup, link = session.own_setup()
            elif found is not None and found.key == link.key:
                link = found
            changed = _changed(setup, changes, link, session)
            if link is found and link.found is not None:
                link = replace(link, found=replace(link.found, basis=basis_of(changed, session.work.chosen)))
            is_changed = bool(changes) or link.key != session.link.key
            session.edit(setup=changed if is_changed else None, link=link, measuring=measuring)

        return edit

    def _place_drawing(self, session: Session, changes: Json) -> SetupLink | None:
        """Find where the setup lies with these changes, so that they stay where they were drawn."""
        self.place(session)
        link, clip = session.link, session.clip
        if not link.holds(session.setup):
            advice = "confirm it or move it first, or press Stop sharing to give this video its own"
            raise Conflict(f"the setup has not been placed in this video: {advice}")
        draft = _changed(session.setup, changes, link, session)
        with suppress(ValueError, OSError):
            placed = link.placed(draft, clip.path, float(clip.pixel_aspect), session.work.chosen, self.placer)
            return placed if placed.holds(draft) and draft.background else None
        return None

    def place(self, session: Session) -> None:
        """Find where the setup lies in a video, if that is due. It stays so if the video cannot be read."""
        with session.lock:
            link, stored = session.link, session.setup
            work = session.work if session.is_loaded else session.stored
        if work is None or not link.is_due(work.measuring.applied_to(stored), work.chosen):
            return
        with suppress(ValueError, OSError):
            self._take_size(session)
            aspect = facts_of(session).pixel_aspect or 1
            placed = link.placed(stored, session.video.path, aspect, work.chosen, self.placer)
            with self._lock, session.lock:
                if session.link == link and session.setup.background is stored.background:
                    self._store.set_link(session, placed)

    def add_backgrounds(self) -> None:
        """Complete the setups of an older project, after it has been opened."""
        for key, setup in list(self._setups.items()):
            videos = ((one.video.path, one.link) for one in self._sessions if one.is_used)
            if (complete := with_background(key, setup, videos, self.placer)) is not setup:
                self._replace(key, taking(self._setups[key], OF_ITS_VIDEO[1:], complete))

    def set_following(self, session: Session, *, is_on: bool, from_here: bool = False) -> None:
        """Switch placing on or off for a camera. Off, its setup lies in all videos as it was drawn.

        The videos in which it was moved by hand keep that. If the setup has no background, switching on
        raises UserError unless it is to be taken ``from_here``.
        """
        with self._lock:
            link, setup = session.link, session.setup
            if not is_shared(setup):
                raise NotFound("this video shares its setup with no other")
            if is_on and setup.background is None:
                if not from_here:
                    raise Conflict("the video in which this setup was made is not known, or is missing")
                setup = self._take_from(session)
            self._replace(link.key, replace(setup, follows_camera=is_on))

    def _take_from(self, session: Session) -> Setup:
        """Bring a camera's setup into the pixels of a video, with the repairs of the others."""
        link = session.link
        back = link.placement(session.setup, session.clip.size[0]).inverse()
        setup = self.drawn_on(session, session.own_setup()[0])
        for one in [*self.sharing(session), session]:
            with one.lock:
                repair = None if one is session else one.link.repair
                self._store.set_link(one, SetupLink(link.key, repair=repair and repair.after(back)))
                one.forget_history()  # it is in the former pixels
        return setup

    def _replace(self, key: str, setup: Setup) -> None:
        """Change how a setup is placed, which is not undone."""
        self._setups[key] = setup
        self._announce(key)

    def _announce(self, key: str, editor: Session | None = None) -> None:
        """Begin a revision in the loaded videos of a camera, so that other tabs notice its change."""
        for session in (one for one in self._sessions if one.is_loaded and one is not editor):
            with session.derived():
                if editor is not None:
                    session.forget_setups([key])
                if session.link.key == key:
                    session.touch(())


def detach(session: Session) -> None:
    setup, link = session.own_setup()
    session.edit(setup=setup, link=link)


def drag(session: Session, step: Similarity | None) -> None:
    """Move the whole setup in this video alone; None takes back all moving and confirming."""
    link, setup, clip = session.link, session.setup, session.clip
    if step is None:
        session.edit(link=replace(link, repair=None))
    elif is_shared(setup):
        repair = link.placement(setup, clip.size[0]).dragged(step)
        _checked(placed_setup(setup, Placement.from_json(repair.to_json()), float(clip.pixel_aspect)))
        session.edit(link=replace(link, repair=repair))
    else:
        present = link.placement(setup, None)  # which only says why it does not hold
        moved = _checked(placed_setup(setup, present.dragged(step), float(clip.pixel_aspect)))
        session.edit(moved, link=link if link.holds(setup) else replace(link, repair=present))


def confirm(session: Session) -> None:
    """Say that the setup is right where it lies."""
    link = session.link
    session.edit(link=replace(link, repair=link.placement(session.setup, session.clip.size[0])))


def shared_settings(session: Session) -> list[str]:
    """Name what a video can give to others. Raises UserError if that is nothing."""
    if session.work.measuring.followed:
        raise Conflict("an origin that follows a point belongs to its own video")
    if not (names := stated_in(without(session.setup, OF_ITS_VIDEO))):
        advice = "set them here first, or press this button in a video that has them"
        raise Conflict(f"this video has neither a scale nor axes nor zones nor rules: {advice}")
    return [TITLES.get(name, name) for name in names]


def _draws(changes: Json) -> bool:
    zones = changes.get("zones")
    is_drawn = isinstance(zones, list) and not all(map(_is_kept, zones))
    return is_drawn or any(changes.get(name) for name in IN_PIXELS if name != "zones")


def _is_kept(zone: object) -> bool:
    """The page names the zones that it has not drawn by their ``index``, since it may show them unplaced."""
    return isinstance(zone, dict) and type(zone.get("index")) is int


def _changed(setup: Setup, changes: Json, link: SetupLink, session: Session) -> Setup:
    """Give a setup some entries that are in the pixels of a video."""
    clip = session.clip
    aspect = float(clip.pixel_aspect)
    entries = dict(changes)
    if isinstance(entries.get("scale"), dict):
        entries["scale"] = entries["scale"] | {"pixel_aspect": aspect}
    zones = entries["zones"] if isinstance(entries.get("zones"), list) else []
    try:
        given = setup_from(
            entries | ({"zones": [zone for zone in zones if not _is_kept(zone)]} if zones else {})
        )
        given = placed_setup(given, link.placement(setup, clip.size[0]).inverse(), aspect)
        drawn = iter(given.zones)
        merged = [
            zone_entries(setup.zones[zone["index"]])
            | {"name": zone.get("name")}
            | {key: zone[key] for key in zone.keys() & {"hides"}}
            if _is_kept(zone)
            else zone_entries(next(drawn))
            for zone in zones
        ]
        given = replace(given, zones=setup_from({"zones": merged}).zones)
        return _checked(
            taking(rescaled(setup, given.scale) if "scale" in changes else setup, list(changes), given)
        )
    except IndexError:
        raise Conflict("the zones have been changed in another tab") from None
    except ValueError as error:
        raise UserError(str(error)) from error


def _checked(setup: Setup) -> Setup:
    """Raises ValueError unless a project with this setup could be opened again."""
    setup_from(setup_entries(without(setup, OF_ITS_VIDEO)))
    return setup
