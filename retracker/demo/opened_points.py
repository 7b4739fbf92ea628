"""Remarks on a file of points that is opened in a video: it may be another video's, or have other names."""

from collections.abc import Iterable
from pathlib import Path
from unicodedata import normalize

from retracker.demo.scheme import Scheme
from retracker.demo.session import Session
from retracker.media.labels.queries import Labels
from retracker.media.labels.records import listed, stem_of
from retracker.media.labels.tracked_video import tracked_video
from retracker.media.labels.video_names import beginnings, num_shared_folders


def remark_on_video(path: Path, name: str, session: Session, sessions: Iterable[Session]) -> str:
    """Say that a file is of another open video than the one that it is added to; empty if it may not be."""
    tracked = tracked_video(path)
    for stem in [tracked.name] if tracked.name else beginnings(stem_of(name)):
        if namesakes := [one for one in (session, *sessions) if stem_of(one.video.name) == stem]:
            meant = max(namesakes, key=lambda one: num_shared_folders(tracked.path, one.video.path))
            remark = f"seems to be of {meant.video.name}, but was added to {session.video.name}"
            return "" if meant is session else remark
    return f"made for the video {tracked.name}" if tracked.name else ""


def remark_on_names(labels: Labels, scheme: Scheme) -> str:
    """Name the points that a study with names will not learn; empty if there are none."""
    roles = scheme.points
    known = set(roles.values())
    known |= {label.name for label in labels.records if (label.individual, label.part) in roles}
    unknown = [name for name in labels.names or () if name and normalize("NFC", name) not in known]
    return f"points that are not under Names are not learnt ({listed(unknown)})" if roles and unknown else ""
