"""Remarks on a file of points that is opened in a video: it may be another video's, or have other names."""

from collections.abc import Iterable
from pathlib import Path
from unicodedata import normalize

from retracker.media.labels.nearby import beginnings
from retracker.media.labels.queries import Labels
from retracker.media.labels.records import LabelledVideo, StoredVideo, listed, stem_of
from retracker.media.labels.resolving import Wanted, resolve
from retracker.media.labels.tracked_video import tracked_video
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session

NOT_LEARNT = "points that are not under Names are not learnt"


def remark_on_video(path: Path, name: str, session: Session, sessions: Iterable[Session]) -> str:
    """Say that a file is of another open video than the one that it is added to; empty if it may not be."""
    tracked = tracked_video(path)
    names = {_as_named(one): one.video.name for one in (session, *sessions)}
    for stored in [tracked] if tracked.name else map(StoredVideo, beginnings(stem_of(name))):
        wanted = Wanted(stored, None)
        if namesakes := list(filter(wanted.is_namesake, names)):
            match = resolve(wanted, namesakes)
            meant = [match.video] if match.evidence else match.others
            remark = f"seems to be of {names[meant[0]]}, but was added to {session.video.name}"
            return "" if _as_named(session) in meant else remark
    return f"made for the video {tracked.name}" if tracked.name else ""


def _as_named(session: Session) -> LabelledVideo:
    """The file of an uploaded video has another name than the user's."""
    return LabelledVideo(session.video.path.with_name(Path(session.video.name).name))


def remark_on_names(labels: Labels, scheme: Scheme) -> str:
    """Name the points that a study with names will not learn; empty if there are none."""
    roles = scheme.points
    known = set(roles.values())
    known |= {label.name for label in labels.records if (label.individual, label.part) in roles}
    unknown = [name for name in labels.names or () if name and normalize("NFC", name) not in known]
    return f"{NOT_LEARNT} ({listed(unknown)})" if roles and unknown else ""
