"""Exporting the tracks of all videos as one zip file, with remarks on what differs among them."""

import zipfile
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from secrets import token_hex

from retracker.demo.downloads import Download, remarks_on_file, unit_of
from retracker.demo.uploads import file_stem
from retracker.demo.workspace import Workspace
from retracker.media.track_files import distinct
from retracker.study.errors import Conflict, UserError
from retracker.study.project.session import Session

NOTES = "NOTES.txt"
UNTRACKED = "Left out, as they have no tracks"
UNREADABLE = "Left out, as they cannot be read"
INCOMPLETE = "Tracked only in part, so their files are named incomplete"
EXCERPT = "Cut to the frames that you chose with I and O"

Remarks = dict[str, list[str]]  # with the names of their videos


def write_archive(
    workspace: Workspace, kind: str, write: Callable[[Session], Download]
) -> tuple[Path, Remarks]:
    """Write the download of each video that has tracks into a new file, for the caller to delete."""
    sessions = list(workspace.sessions)
    workspace.refresh(sessions)
    if not any(map(workspace.has_tracks, sessions)):
        raise Conflict("no video has tracks yet")
    remarks: Remarks = defaultdict(list)
    units: Remarks = defaultdict(list)
    path = workspace.folder / f"{token_hex(8)}.zip"
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
        stems = distinct([file_stem(one.video.name) for one in sessions])
        for session, stem in zip(sessions, stems, strict=True):
            if cause := _why_left_out(workspace, session):
                remarks[cause].append(session.video.name)
                continue
            download = write(session)
            if download.missing:
                remarks[INCOMPLETE].append(f"{session.video.name} ({'. '.join(download.missing)})")
            is_cut = len(session.work.span) < session.clip.num_frames
            for on_file in remarks_on_file(download, session, workspace) + [EXCERPT] * is_cut:
                remarks[on_file].append(session.video.name)
            archive.write(download.path, stem + download.ending)
            download.path.unlink()
            units[f"The units differ; measured in {unit_of(session)}"].append(session.video.name)

        if kind == "csv" and len(units) > 1:  # the other formats have only pixels
            remarks |= units
        if remarks.keys() - {UNTRACKED}:  # what the files themselves do not show
            paragraphs = ("\n  ".join([f"{remark}:", *names]) for remark, names in remarks.items())
            archive.writestr(NOTES, "\n\n".join(paragraphs) + "\n")
    return path, remarks


def _why_left_out(workspace: Workspace, session: Session) -> str:
    if not workspace.has_tracks(session):
        return UNTRACKED
    try:
        work = session.work
    except UserError:
        return UNREADABLE
    if any(point.has_track for point in work.points.values()):
        return ""
    return UNREADABLE if session.fault else UNTRACKED
