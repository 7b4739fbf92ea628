"""The requests for the table of a study, its pictures, visits and positions."""

import json
from collections.abc import Callable, Iterator
from dataclasses import replace
from math import isnan
from secrets import token_urlsafe
from typing import NamedTuple

import cv2
import numpy as np
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import Route

from retracker.demo.cameras import Cameras
from retracker.demo.requests import Json, json_body, query_numbers
from retracker.demo.spreading import waiting_points
from retracker.demo.workspace import Workspace
from retracker.media.files import fingerprint
from retracker.media.labels.records import listed
from retracker.media.track_files import frame_numbers
from retracker.media.video import read_frames
from retracker.study.errors import NotFound, UserError, naming
from retracker.study.project.session import Session
from retracker.study.setup.entries import setup_entries, zone_entries
from retracker.study.setup.links import SetupLink
from retracker.study.setup.setups import NO_SETUP, Setup, taking
from retracker.study.table.animal_paths import AnimalPath
from retracker.study.table.notes import REDRAW, REMEDIES, SETUP_KEYS, TRACK_AGAIN
from retracker.study.table.other_results import SAVE_NPZ
from retracker.study.table.recordings import STATE_RATE, Recording
from retracker.study.table.study_table import Measured, StudyTable, Summary, setup_of
from retracker.study.table.study_videos import StudyVideo
from retracker.study.table.table_setups import PlacedSetup, TableSetups
from retracker.visualize.tracks import animal_colours

ARENA_PX = 360  # the longer side of the image below a path
MAX_TABLES = 16  # whose visits and positions can be downloaded: each tab may show another
MAX_JUMPS = 100  # of a video, that the page leads to
OF_THE_ANIMALS = ("body_parts", "body_ends", "darts", "num_animals", "trial")
# What the table advises users of the command, and what the page says instead.
ADVICE = {
    REMEDIES[0]: "press Setup is right or Move setup.",
    REDRAW: REDRAW.removeprefix("in the app "),
    **{f"{key}.": "." for key in SETUP_KEYS},
    TRACK_AGAIN: "Press Continue beside the list of videos.",
    STATE_RATE: "state their rate under Filmed at",
    SAVE_NPZ: "track its video here",
}


class Known(NamedTuple):
    """What the latest table had of one video."""

    inputs: object  # all that the rest depends on
    measured: Measured
    drawing: Json


class SummaryRoutes:
    """Measures the result files of a workspace, as the command does."""

    def __init__(self, workspace: Workspace, cameras: Cameras, spread: Callable[[Session], None]) -> None:
        self._workspace = workspace
        self._cameras = cameras
        self._spread = spread
        self._known: dict[str, Known] = {}  # by the keys of the sessions
        # The latest tables, under keys that no other site can guess: their positions are a plain download.
        self._latest: dict[str, Summary] = {}
        self.routes = [
            Route("/api/workspace/summary", self.summary, methods=["POST"]),
            Route("/api/workspace/summary/{key}/positions", self.positions),
            Route("/api/workspace/summary/{key}/visits", self.visits),
            Route("/api/sessions/{session}/arena", self.arena),
        ]

    async def summary(self, request: Request) -> Response:
        """Answer with a line of JSON for each video, as progress, and then with one for the table."""
        body = await json_body(request)
        part = body.get("part")
        bin_s = body.get("bin_s")
        if not (isinstance(part, str | None) and isinstance(bin_s, int | float | None)):
            raise UserError("expected the name of a part, and a number of seconds as bin_s")
        try:
            table = StudyTable(part, bin_s)
        except (ValueError, OverflowError) as error:
            raise UserError(str(error)) from error
        lines = (json.dumps(message, separators=(",", ":")) + "\n" for message in self._measure(table))
        return StreamingResponse(lines, media_type="application/x-ndjson")

    def _measure(self, table: StudyTable) -> Iterator[Json]:
        sessions: list[str] = []  # of each row
        try:
            remarks = self._start_spreading()
            videos = self._workspace.study_videos()
            setups = TableSetups(Setup(), videos.values(), self._cameras.placer)
            for done, (key, video) in enumerate(videos.items(), 1):
                message: Json = {"done": done, "total": len(videos)}
                is_open = key in self._workspace.sessions  # a recording that another has replaced is not
                with table.noting_failure(video.name):
                    if video.result is not None and is_open:
                        self._cameras.place(
                            self._workspace.sessions.by_key[key]
                        )  # which stores what is found
                    placed = setup_of(video, setups)
                    if is_open:  # what is stated may be why measuring fails
                        message["stated"] = _stated(key, video, placed.setup)
                    known = self._measure_video(table, key, video, placed)
                    table.add(video.name, video, placed, known.measured)
                    sessions += [key] * len(known.measured.rows)
                    message["video"] = {"session": key, "is_open": is_open} | known.drawing
                yield message
            for name, cause in self._workspace.other_results().items():
                table.notes.leave_out(name, cause)
            summary = table.summary(setups)
        except (ValueError, OSError) as error:  # the answer has begun, so it is too late for a status
            yield {"error": _for_page(str(error))}
            return
        key = token_urlsafe(12)
        self._latest = dict([*self._latest.items(), (key, summary)][-MAX_TABLES:])
        yield {
            "columns": list(summary.rows[0]),
            "rows": [
                [None if isinstance(cell, float) and isnan(cell) else cell for cell in row.values()]
                for row in summary.rows
            ],
            "sessions": sessions,
            "notes": [*map(_for_page, summary.notes), *remarks],
            "doubts": {_for_page(note): doubt for doubt, note in table.notes.on_doubts().items()},
            "csv": summary.text,
            "positions": f"api/workspace/summary/{key}/positions",
            "visits": f"api/workspace/summary/{key}/visits",
        }

    def _measure_video(self, table: StudyTable, key: str, video: StudyVideo, placed: PlacedSetup) -> Known:
        """Measure only what has changed: people go back and forth between the table and its outliers."""
        inputs = (
            _without_link(video),
            video.result and fingerprint([video.result]),
            placed,
            table.part,
            table.bin_s,
        )
        known = self._known.get(key)
        if known is None or known.inputs != inputs:
            measured, (recording, _, followed) = table.measure(video.name, video, placed)
            drawing = _drawing(recording, followed) | {"jumps": measured.oddities.jumps[:MAX_JUMPS]}
            drawing |= {"doubts": measured.oddities.doubts, "landmarks": measured.oddities.landmarks}
            known = self._known[key] = Known(inputs, measured, drawing)
        return known

    def _start_spreading(self) -> list[str]:
        """Have waiting corrections spread, and say so. That can take minutes, so the table does not wait."""
        waiting = [one for one in self._workspace.sessions if one.is_loaded and waiting_points(one)]
        for session in waiting:
            self._spread(session)
        names = listed(one.video.name for one in waiting)
        remark = f"Corrections are still spreading in {names}. Open the table again for the final numbers."
        return [remark] if waiting else []

    def positions(self, request: Request) -> Response:
        headers = {"content-disposition": 'attachment; filename="positions.csv"'}
        return StreamingResponse(
            self._table(request).positions_text(), headers=headers, media_type="text/csv"
        )

    def visits(self, request: Request) -> Response:
        headers = {"content-disposition": 'attachment; filename="visits.csv"'}
        return StreamingResponse(self._table(request).visits_text(), headers=headers, media_type="text/csv")

    def _table(self, request: Request) -> Summary:
        summary = self._latest.get(request.path_params["key"])
        if summary is None:
            raise NotFound("this table has been replaced: open it again")
        return summary

    def arena(self, request: Request) -> Response:
        """Send a small frame without loading the video's work, which would push out that of others."""
        video = self._workspace.sessions[request.path_params["session"]].video
        with naming(video.path, video.name):
            [frame] = read_frames(video.path, query_numbers(request, "t", 0)[:1])
        image = cv2.cvtColor(frame.permute(1, 2, 0).numpy(), cv2.COLOR_RGB2BGR)
        factor = min(1, ARENA_PX / max(image.shape))
        image = cv2.resize(image, None, fx=factor, fy=factor, interpolation=cv2.INTER_AREA)
        cached = {"cache-control": "private, max-age=3600, immutable"}
        return Response(cv2.imencode(".jpg", image)[1].tobytes(), headers=cached, media_type="image/jpeg")


def _for_page(note: str) -> str:
    for advice, in_page in ADVICE.items():
        note = note.replace(advice, in_page)
    return note


def _without_link(video: StudyVideo) -> StudyVideo:
    """A placement that has been stored since the last table changes no number."""
    return video._replace(record=video.record and replace(video.record, link=SetupLink()))


def _stated(key: str, video: StudyVideo, setup: Setup) -> Json:
    """Describe what a video's setup says to settle its numbers. Videos of one ``camera`` share that."""
    entries = setup_entries(taking(NO_SETUP, OF_THE_ANIMALS, setup))
    entries["zones"] = [{"name": zone.name, "hides": zone.hides} for zone in setup.zones]
    camera = (video.record and video.record.link.key) or key
    return {"session": key, "name": video.name, "camera": camera, "entries": entries}


def _drawing(recording: Recording, followed: dict[str, AnimalPath]) -> Json:
    """Describe a video's paths and zones. The paths are in square pixels."""
    size = recording.tracks.size or (ARENA_PX, ARENA_PX)
    colours = animal_colours(list(followed))
    return {
        "name": recording.name,
        "size": size,
        "pixel_aspect": recording.scale.pixel_aspect,
        "first": frame_numbers(recording.tracks)[recording.rows][0],
        "parts": recording.parts,
        "is_placed": recording.is_placed,
        "zones": list(map(zone_entries, recording.setup.zones)),
        "arena": recording.setup.arena and zone_entries(recording.setup.arena),
        "paths": [
            {"colour": colours.get(animal), "line": _svg_path(path, max(size) / ARENA_PX)}
            for animal, path in followed.items()
        ],
    }


def _svg_path(path: AnimalPath, tolerance_px: float) -> str:
    """Leave out only the corners that would not show, since a brief jump is what people look for."""
    xy = np.column_stack([path.places.real, path.places.imag]).astype(np.float32)
    lines = []
    for start, stop in path.runs:
        corners = cv2.approxPolyDP(xy[start:stop], tolerance_px, closed=False)
        lines.append("M" + " ".join(f"{value:.0f}" for value in corners.ravel().tolist()) + "h0")
    return "".join(lines)
