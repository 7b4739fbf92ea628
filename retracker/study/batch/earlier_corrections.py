"""``retracker track``: a video keeps its corrections, or the command says that its new files lack them."""

import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from retracker.media.labels.tracked_video import tracked_video
from retracker.shell import say
from retracker.study.videos.output_names import owner_of, place_of, record_of
from retracker.study.videos.result_files import Request, ResultFiles, earlier_files


def with_earlier_corrections(request: Request, planned: str) -> Request:
    """Take over the latest run that differs only by its keyframes, if its tracks were saved."""
    origin = request.uncorrected_run or request.run
    runs = [
        (files.name, written.contents)
        for files in _of_video(request, planned)
        for written in files.written.values()
        if written.contents.uncorrected_run == origin or written.contents.run == request.uncorrected_run != ""
    ]
    for name, contents in reversed(runs):
        corrected = replace(request, run=contents.run, uncorrected_run=contents.uncorrected_run)
        done = ResultFiles(corrected, name)
        if done.has_tracks() or done.is_complete():
            return corrected
    return request


def name_lacking_corrections(files: ResultFiles) -> None:
    """Say which earlier keyframes and edits are not in the files that are about to be written."""
    request = files.request
    if files.is_complete():
        return
    earlier = _of_video(request, files.name)
    written = (own.contents for one in earlier for own in one.written.values())
    runs = [contents.run for contents in written if contents.uncorrected_run]
    if runs and not request.uncorrected_run:
        remedy = "if they are of this recording, give those --keyframes again"
        say(f"the new files of {request.video} lack the corrections of an earlier result; {remedy}")
    elif runs and request.run not in runs:
        say(f"{request.video} was corrected before; of those keyframes, only the ones given again count")
    elif runs and request.run != runs[-1]:
        say(f"the new files of {request.video} lack its latest corrections; give those --keyframes again")

    for path in (one.path("npz") for one in earlier if "npz" in one.written and not one.is_unchanged("npz")):
        if not any(map(path.samefile, request.inputs)):
            remedy = "to export them, open it with retracker.read_tracks and save it in another format"
            say(f"the new files lack the edits in {path}; {remedy}")


def _of_video(request: Request, planned: str) -> list[ResultFiles]:
    """List the results of this video, the latest last. A namesake that is gone may have moved here."""

    def is_own(files: ResultFiles) -> bool:
        owner = owner_of(request.out, files.name)
        if owner is None or owner == place_of(request.video):
            return True
        if os.path.exists(owner):
            return False
        with suppress(OSError, ValueError):
            return not tracked_video(files.path("npz")).is_other_file(Path(request.video))
        return True

    own = filter(is_own, earlier_files(request, planned))
    return sorted(own, key=lambda files: record_of(request.out, files.name).stat().st_mtime_ns)
