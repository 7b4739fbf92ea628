"""``retracker track``: a video keeps its corrections, or the command says that its new files lack them."""

import os
from dataclasses import replace

from retracker.commands.output_names import owner_of, place_of, record_of
from retracker.commands.result_files import INDEX, Request, ResultFiles, earlier_files
from retracker.commands.shell import say


def with_earlier_corrections(request: Request, planned: str) -> Request:
    """Take over the latest run that differs only by its keyframes, if its tracks were saved."""
    runs = [
        (files.name, written.contents.run)
        for files in _of_video(request, planned)
        for written in files.written.values()
        if written.contents.uncorrected_run == request.run
    ]
    if not runs:
        return request
    name, run = runs[-1]
    corrected = replace(request, run=run, uncorrected_run=request.run)
    done = ResultFiles(corrected, name)
    return corrected if done.has_tracks() or set(done.missing()) <= {INDEX} else request


def name_lacking_corrections(files: ResultFiles) -> None:
    """Say which earlier keyframes and edits are not in the files that are about to be written."""
    request = files.request
    if set(files.missing()) <= {INDEX}:
        return
    earlier = _of_video(request, files.name)
    written = [(one.name, own.contents) for one in earlier for own in one.written.values()]
    names = {contents.run: name for name, contents in written if contents.uncorrected_run}
    if names and not request.uncorrected_run:
        *_, name = names.values()
        remedy = "to keep them, give their file or the corrected .npz as --keyframes"
        say(f"the new files of {request.video} lack the corrections of the earlier {name}_tracks; {remedy}")
    elif names and request.run not in names:
        say(f"{request.video} was corrected before; of those keyframes, only the ones given again count")

    for path in (one.path("npz") for one in earlier if "npz" in one.written and not one.is_unchanged("npz")):
        if not any(map(path.samefile, request.inputs)):
            remedy = "to export them, open it with retracker.read_tracks and save it in another format"
            say(f"the new files lack the edits in {path}; {remedy}")


def _of_video(request: Request, planned: str) -> list[ResultFiles]:
    """List the results of this video, the latest last. A namesake that is gone may have moved here."""

    def is_own(files: ResultFiles) -> bool:
        owner = owner_of(request.out, files.name)
        return owner in (None, place_of(request.video)) or not os.path.exists(str(owner))

    own = filter(is_own, earlier_files(request, planned))
    return sorted(own, key=lambda files: record_of(request.out, files.name).stat().st_mtime_ns)
