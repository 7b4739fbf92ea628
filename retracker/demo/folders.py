"""Opening a folder of videos, or another program's project, with the work that was saved on it."""

import logging
import os
from contextlib import suppress
from pathlib import Path

from retracker.demo.autosave import Autosave
from retracker.demo.importing import import_labels
from retracker.demo.workspace import Workspace
from retracker.media.files import spare_of
from retracker.media.folders import is_video
from retracker.media.labels.formats.project import project_file
from retracker.media.labels.records import counted
from retracker.study.errors import UserError
from retracker.study.project.clips import ListedVideo
from retracker.study.project.pairing import paired
from retracker.study.project.project_file import DETECTOR, Project
from retracker.study.project.reviewed import restore_record
from retracker.study.project.saved_study import copies_of, name_at, name_in, results_folder, study_root
from retracker.study.project.session import Session
from retracker.study.project.sources import MAX_VIDEOS, Source, contents_of
from retracker.study.project.store import rename_points
from retracker.study.project.stored_work import UNREADABLE
from retracker.study.results.following import follow_videos

log = logging.getLogger(__name__)


def source_of(project: Path) -> Path | None:
    """Find the folder or the file of SLEAP that a project was saved for; None if it is whole in itself."""
    study = Project(project, project.name).study
    source = project.parent / Path(str(study.get("source"))).name
    return source if study and project_file(source) == project and source.exists() else None


def open_folder(workspace: Workspace, source: Path) -> tuple[Autosave, list[str]]:
    """Open all videos, with the work that was saved or else with the other program's labels.

    Returns what saves the work, and remarks on what was left out. Raises ValueError if there are no videos or
    too many, or if the saved work is damaged.
    """
    contents = contents_of(source)
    videos, remarks = _playable(source, contents)
    if len(videos) > MAX_VIDEOS:
        advice = "label a folder with some of them, and give the detector to retracker track"
        raise ValueError(f"{source}: has more than the {MAX_VIDEOS} videos that the app opens; {advice}")
    saved = project_file(source)
    sessions = {video: _list(workspace, video, name_in(source, video)) for video in videos}

    _find_results(workspace)
    workspace.scheme = contents.scheme
    workspace.learner.set_images(contents.images)
    is_whole = True
    if saved.exists():
        is_whole, on_saved = _open_saved(workspace, saved)
        remarks += on_saved
    returned = _restore_from_copies(workspace, saved) if saved.exists() else []
    remarks += _on_spare(saved)

    for session in workspace.sessions:
        restore_record(session.stored, workspace.results.of(session.video.path))
    withheld = _under_former_names(workspace, saved) if saved.exists() and contents.labelled else []
    imports = {one: one.imported for one in workspace.sessions if one.is_used or one in withheld}
    remarks += import_labels(source, contents, sessions, workspace, withheld)
    workspace.refresh(sessions.values())
    remarks += _load_first(workspace)
    if not any(one.is_loaded for one in workspace.sessions):
        raise ValueError("; ".join([f"{source}: has no video that can be opened", *remarks[:1]]))
    autosave = Autosave(workspace, saved, "." if source.is_dir() else source.name, is_whole=is_whole)
    # The commands read neither the copies nor the other program's labels.
    if returned or any(one.imported != imported for one, imported in imports.items()):
        autosave.mark_unsaved()
    return autosave, remarks


def _playable(source: Path, contents: Source) -> tuple[list[Path], list[str]]:
    """Choose the video files and whatever a project's labels name, and add a remark on the other videos."""
    videos = [one for one in contents.videos if one in contents.labelled or (is_video(one) and one.is_file())]
    others = sorted(name_in(source, video).as_posix() for video in {*contents.videos} - {*videos})
    left_out = f"left out frame folders, image stacks and DICOM ({counted(others)})"
    return videos, [f"{left_out}, which only retracker track reads"] * bool(others) + contents.remarks


def _on_spare(saved: Path) -> list[str]:
    if not (spare := spare_of(saved)).exists():
        return []
    advice = f"if it is the latest one, end the app and rename it to {saved.name}"
    return [f"{spare} has work that was saved while {saved.name} could not be written; {advice}"]


def _list(workspace: Workspace, video: Path, relative: Path) -> Session:
    """Add a video under the end of its path, without reading it."""
    name = os.fsencode(relative.as_posix()).decode(errors="replace")  # JSON takes only UTF-8
    path = (
        video.parents[len(relative.parts) - 1].resolve() / relative
    )  # a link keeps its name, for its result
    return workspace.sessions[workspace.add_video(ListedVideo(path, name, video.stat().st_size))]


def _find_results(workspace: Workspace) -> None:
    videos = [one.video.path for one in workspace.sessions]
    out = workspace.results.folder
    for remark in follow_videos(out, videos, study_root(out)):
        log.warning("%s", remark)
    workspace.results.find_videos(videos)


def _load_first(workspace: Workspace) -> list[str]:
    """Load the first video that can be read, for the browser to begin with. Return remarks on the others."""
    remarks = []
    for key, session in workspace.sessions.by_key.items():
        try:
            workspace.sessions[key].load()
            break
        except UserError as error:
            remarks.append(str(error))
            if not session.is_used:
                workspace.sessions.close(key)
    return remarks


def _open_saved(workspace: Workspace, saved: Path) -> tuple[bool, list[str]]:
    """Return whether saving would keep all that the file holds, and remarks."""
    try:
        project = Project(saved, str(saved))
        workspace.open_shared(project)
        missing = _open_study(workspace, project) if project.study else workspace.open_videos(project)[1]
    except UNREADABLE as error:
        cause = error if isinstance(error, UserError) else f"{saved}: is damaged"
        raise ValueError(f"{cause}; to start without it, move it to another folder") from error
    remarks = [f"{name} is missing or has changed; its labels return when it does" for name in missing]
    try:
        if project.study and project.detector_name:
            workspace.open_saved_detector(project.detector_name)
    except (UserError, OSError) as error:
        remarks.append(f"{error}; the detector belongs in {results_folder(saved) / DETECTOR}")
    return bool(project.study) and not missing, remarks


def _restore_from_copies(workspace: Workspace, saved: Path) -> list[Session]:
    """Give the videos that were missing or closed their work again, and return them."""
    used = {one for one in workspace.sessions if one.is_used}
    for copy in copies_of(saved):
        with suppress(*UNREADABLE):  # a damaged copy does not keep the project from opening
            _take_from_copy(workspace, Project(copy, copy.name))
    return [one for one in workspace.sessions if one.is_used and one not in used]


def _open_study(workspace: Workspace, project: Project) -> list[str]:
    """Give the videos their records, and return the names of those that are missing."""
    workspace.renamed = project.renamed
    videos, missing = project.videos(), []
    for video, session in zip(videos, _sessions_of(workspace, videos), strict=True):
        if len(videos) == 1 and not (video.record.was_opened or video.record.link.key):
            # It only fills the first video's place.
            continue
        if session is None:
            missing.append(video.video_name)
        else:
            workspace.store.take(session, video)
            workspace.work_done(session)  # damage shows here, and not in the list
    return missing


def _under_former_names(workspace: Workspace, saved: Path) -> list[Session]:
    """List the videos that have got another's name, by which its labels would go to them."""
    videos = Project(saved, str(saved)).videos()
    sessions = list(workspace.sessions)
    pairs = paired(videos, [one.video for one in sessions], workspace.home)
    renamed = {
        videos[n].video.name: videos[n]
        for n in pairs
        if sessions[pairs[n]].video.name != videos[n].video.name
    }
    return [
        one for one in sessions if (video := renamed.get(one.video.name)) and not video.is_of(one.video.path)
    ]


def _sessions_of(workspace: Workspace, videos: list[Project]) -> list[Session | None]:
    """Find each saved video's session. One that lies outside the folder is added, if it is still there."""
    places = {one.video.path.resolve() for one in workspace.sessions}
    for video in videos:
        path = Path(os.path.normpath(workspace.home / video.video.path))
        if path.resolve() not in places and video.is_of(path):
            places.add(path.resolve())
            _list(workspace, path, name_at(video, path))
    sessions = list(workspace.sessions)
    pairs = paired(videos, [one.video for one in sessions], workspace.home, workspace.results.of)
    return [sessions[pairs[n]] if n in pairs else None for n in range(len(videos))]


def _take_from_copy(workspace: Workspace, project: Project) -> None:
    # If all videos of a size have work, none of them needs to be read.
    sizes = {one.video.num_bytes for one in workspace.sessions}
    full = sizes - {one.video.num_bytes for one in workspace.sessions if not one.is_used}
    videos = [video for video in project.videos() if video.video.bytes not in full]
    for video, session in zip(videos, _sessions_of(workspace, videos), strict=True):
        if session is None or session.is_used:
            continue
        if video.study:
            workspace.store.take(session, video)
        else:
            video.restore(session)
        rename_points(session, video.scheme, workspace.scheme)
