"""Tracking a list of videos, several at once; one that fails does not stop the others."""

import traceback
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from itertools import chain
from math import ceil
from typing import Any

import torch
from torch import nn

from retracker import devices, progress, shell
from retracker.backends import choice
from retracker.benchmarks.batches import Demand, fitting_places
from retracker.cpu.accelerate import can_accelerate
from retracker.host import FAILURE
from retracker.media.camera import source_name
from retracker.media.track_formats import TRACK_FORMATS
from retracker.memory import FUSED_POSITION_BYTES, POSITION_BYTES
from retracker.progress import Stage, with_progress
from retracker.results.colmap import import_pycolmap
from retracker.shell import Stop, say
from retracker.study.batch import detecting, jobs, points, writing
from retracker.study.batch.forecast import Forecast, Workload, draw_trial, stages_left, workload_of
from retracker.study.batch.jobs import PROGRAM
from retracker.study.batch.one_video import Outcome, chosen_points, chosen_window, track_video
from retracker.study.batch.options import TrackOptions
from retracker.study.batch.own_points import OwnPoints
from retracker.study.batch.requests import identified, request_of
from retracker.study.results.inputs import Video, is_live
from retracker.study.results.result_files import (
    earlier_files,
)
from retracker.study.results.result_folder import note_failure
from retracker.tracking.checks import check_tracker
from retracker.tracking.keyframes import Keyframes


@dataclass
class Batch:
    """The videos of a command, and the names that are planned for their results."""

    args: TrackOptions
    videos: list[Video]
    names: list[str]
    taken: frozenset[str]  # those names, folded, with the ones of other parts
    corrected: frozenset[Video] = frozenset()  # those that --keyframes is of
    own_points: Mapping[Video, OwnPoints] = field(default_factory=dict)  # unless all have the same
    forecast: Forecast | None = None  # of several recordings, once they are being tracked
    demands: dict[int, Demand] = field(default_factory=dict)  # of those that are tracked in batches
    job_devices: list[torch.device] = field(default_factory=list)  # one for each job

    @cached_property
    def model(self) -> nn.Module:
        args = self.args
        model = shell.load_model(args.ckpt, args.device, args.dino_every)
        points.precision(args, model)  # a card without bf16 is refused once, not for each video
        if args.compile and args.precision == "fp32" and can_accelerate(check_tracker(model)):
            say("--compile: changes nothing for these weights on this CPU, whose loops are always compiled")
        elif args.compile:
            shell.compile_model(model)
        return model

    def args_for(self, video: Video) -> TrackOptions:
        """The arguments for one video. Keyframes of others leave it as it is, with its own corrections."""
        keyframes = self.args.keyframes if video in self.corrected else None
        own = self.own_points[video]._asdict() if self.own_points else {}
        return replace(self.args, keyframes=keyframes, **own)

    def track_all(self, stop: Stop) -> dict[int, Outcome]:
        """The outcomes of the videos that were begun, by their numbers."""
        self.job_devices = self.choose_devices()
        num_jobs = len(self.job_devices)
        if num_jobs > 1 and self.job_devices[0].type == "cuda":
            gpus = ", ".join(map(str, dict.fromkeys(self.job_devices)))
            say(f"{len(self.videos)} videos, in {num_jobs} jobs on {gpus}")
        elif num_jobs > 1:
            say(f"{len(self.videos)} videos, {num_jobs} at a time")
        if len(self.videos) > 1 and not any(is_live(video.where) for video in self.videos):
            indices = with_progress(range(len(self.videos)), "looking at the videos", unit="videos")
            workloads = [Workload() if stop() else self.workload(n) for n in indices]
            self.forecast = Forecast(workloads, num_jobs)
            self.demands = {n: one.demand for n, one in enumerate(workloads) if one.demand}
        kinds = [self.demands[n].size if n in self.demands else None for n in range(len(self.videos))]
        outcomes = {}
        for index, outcome in jobs.in_jobs(self.work_on, kinds, self.job_devices, stop):
            if isinstance(outcome, ChildProcessError):
                shell.complain(PROGRAM, f"{title_of(self.videos[index])}{outcome}")
                outcome = Outcome("failed", code=FAILURE, cause=str(outcome))
            outcomes[index] = outcome
            self.finish(index, outcome)
        return outcomes

    def choose_devices(self) -> list[torch.device]:
        """The device of each job."""
        usable = devices.devices_for_jobs(self.args.device, devices.net_device(self.model))
        num_jobs = self.args.jobs or jobs.default_num_jobs(self.videos, chosen_window(self.args), usable)
        chosen = [usable[n % len(usable)] for n in range(min(num_jobs, len(self.videos)))]
        for device in chosen:
            devices.autocast(device, self.args.precision, "--precision")  # as for the model's own
        return chosen

    def finish(self, index: int, outcome: Outcome) -> None:
        if detecting.has_detector(self.args) and self.args.out.is_dir() and outcome.state != "not begun":
            note_failure(self.args.out, self.videos[index].where, outcome.cause)
        if self.forecast is not None:
            self.forecast.finish(index)

    def workload(self, index: int) -> Workload:
        """Find out what earlier runs have left to do for a video."""
        video, name = self.videos[index], self.names[index]
        args = self.args_for(video)
        with shell.quietly():
            source = detecting.open_recording(args, video, chosen_window(args))
            request = request_of(args, video.where, source)
            if earlier_files(request, name):  # else the queries need not be read
                request = identified(request, name, args, self.model, source, *chosen_points(args, source))
            workload = workload_of(source, stages_left(request, name, is_checked=bool(args.check)))
            num_frames = workload.frames.get(Stage.TRACKING)
            if num_frames is None or detecting.has_detector(args) or not devices.takes_batches(self.model):
                return workload
            queries = chosen_points(args, source)[0]
            has_keyframes = isinstance(queries, Keyframes) and len(queries.point) > queries.num_points
            position_bytes = FUSED_POSITION_BYTES if has_keyframes or args.min_distance else POSITION_BYTES
            num_bytes = num_frames * queries.num_points * position_bytes
            return replace(workload, demand=Demand(source.size(), queries.num_points, num_bytes))
        return Workload()

    def work_on(self, device: torch.device) -> jobs.Work[Outcome]:
        """Get ready to be a job. A process that is not forked loads the model here."""
        if "model" not in vars(self):
            self.args = replace(self.args, device=str(device))
            check_tracker(self.model)
        return partial(self.track_alike, device=device)

    def track_alike(
        self, indices: Iterator[int], stop: Stop, device: torch.device
    ) -> Iterator[tuple[int, Outcome]]:
        """Track videos of one kind: as a batch if they gain by that, and else in turns."""
        first = next(indices)
        num_places = self.num_places(first, device)
        indices = chain([first], indices)
        if num_places > 1:
            self.prepare_batch(first, num_places)
            yield from self.track_together(indices, num_places, stop)
            return
        for index in indices:
            with progress.titled(self.names[index] if len(self.job_devices) > 1 else ""):
                self.try_drawing(index)
                outcome = self.track(index, stop)
            yield index, outcome

    def num_places(self, index: int, device: torch.device) -> int:
        """How many videos of the size of this one a job takes at once. It leaves the others their share."""
        if index not in self.demands:
            return 1
        size, num_jobs = self.demands[index].size, len(self.job_devices)
        _, num_points, num_bytes = zip(*(x for x in self.demands.values() if x.size == size), strict=True)
        largest = Demand(size, max(num_points), max(num_bytes))
        fitting = fitting_places(check_tracker(self.model), largest, num_jobs, self.job_devices.count(device))
        return min(fitting, ceil(len(num_points) / num_jobs))

    def prepare_batch(self, first: int, num_places: int) -> None:
        """Do what concerns all threads, before those of the batch begin."""
        height, width = self.demands[first].size
        say(f"tracking videos of {width} x {height} px, {num_places} at a time")
        self.try_drawing(first)
        if "colmap" in shell.parse_formats(self.args.save, TRACK_FORMATS):
            import_pycolmap()  # only this thread can take SIGTERM back from it

    def track_together(
        self, indices: Iterator[int], num_places: int, stop: Stop
    ) -> Iterator[tuple[int, Outcome]]:
        begun: list[int] = []

        def job_of(index: int) -> Callable[[], Outcome]:
            begun.append(index)
            return progress.titled(self.names[index])(partial(self.track, index, stop))

        backend = choice.backend_for(check_tracker(self.model))
        with closing(backend.together(map(job_of, indices), num_places)) as outcomes:
            for number, outcome in outcomes:
                index = begun[number]
                if isinstance(outcome, Exception):  # no mistake of the user's, so its traceback is of use
                    traceback.print_exception(outcome)
                    shell.complain(PROGRAM, f"{title_of(self.videos[index])}{outcome}")
                    outcome = Outcome("failed", code=FAILURE, cause=str(outcome))
                yield index, outcome
        backend.rest()

    def track(self, index: int, stop: Stop) -> Outcome:
        video, outcome = self.videos[index], Outcome("failed")

        def action() -> None:
            nonlocal outcome
            try:
                outcome = track_video(
                    self.args_for(video), self.model, video, self.names[index], stop, self.taken
                )
            except shell.FAILURES as error:
                outcome = Outcome("failed", cause=writing.reason_of(error).removeprefix(title_of(video)))
                raise

        with ExitStack() as stack:
            if self.forecast is not None:
                stack.enter_context(self.forecast.working_on(index))
            code = shell.attempt(PROGRAM, action, title_of(video))
        return outcome._replace(code=stop() or code)

    def try_drawing(self, index: int) -> None:
        """Measure how fast a video is drawn, if the forecast needs that."""
        if (forecast := self.forecast) and (num_frames := forecast.trial_frames(index)):
            with shell.quietly():
                args = self.args_for(self.videos[index])
                source = detecting.open_recording(args, self.videos[index], chosen_window(args))
                num_points = chosen_points(args, source)[0].num_points
                forecast.record(index, draw_trial(source, num_frames, num_points, self.args.max_size))

    def __getstate__(self) -> dict[str, Any]:
        """A process that is not forked loads the model itself."""
        return {name: value for name, value in vars(self).items() if name != "model"}


def title_of(video: Video) -> str:
    return f"{source_name(video.where)}: "
