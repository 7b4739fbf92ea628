"""Tracking a list of videos, several at once; one that fails does not stop the others."""

from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

from torch import nn

from retracker import shell
from retracker.cpu.accelerate import can_accelerate
from retracker.devices import net_device
from retracker.host import FAILURE
from retracker.media.camera import source_name
from retracker.shell import Stop, say
from retracker.study.batch import detecting, jobs, points, writing
from retracker.study.batch.forecast import Forecast, Workload, draw_trial, stages_left, workload_of
from retracker.study.batch.one_video import Outcome, chosen_points, chosen_window, track_video
from retracker.study.batch.options import TrackOptions
from retracker.study.batch.requests import identified, request_of
from retracker.study.results.inputs import Video, is_live
from retracker.study.results.result_files import (
    earlier_files,
)
from retracker.study.results.result_folder import note_failure
from retracker.tracking.checks import check_tracker

PROGRAM = "retracker track"


@dataclass
class Batch:
    """The videos of a command, and the names that are planned for their results."""

    args: TrackOptions
    videos: list[Video]
    names: list[str]
    taken: frozenset[str]  # those names, folded, with the ones of other parts
    corrected: frozenset[Video] = frozenset()  # those that --keyframes is of
    forecast: Forecast | None = None  # of several recordings, once they are being tracked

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
        return replace(self.args, keyframes=keyframes)

    def track_all(self, stop: Stop) -> dict[int, Outcome]:
        """The outcomes of the videos that were begun, by their numbers."""
        device = net_device(self.model)
        num_jobs = self.args.jobs or jobs.default_num_jobs(self.videos, chosen_window(self.args), device)
        num_jobs = min(num_jobs, len(self.videos))
        if num_jobs > 1:
            say(f"{len(self.videos)} videos, {num_jobs} at a time")
        if len(self.videos) > 1 and not any(is_live(video.where) for video in self.videos):
            indices = shell.with_progress(range(len(self.videos)), "looking at the videos", unit="videos")
            self.forecast = Forecast([Workload() if stop() else self.workload(n) for n in indices], num_jobs)
        outcomes = {}
        for index, outcome in jobs.in_jobs(
            self.track, self.names, num_jobs, stop, on_cpu=device.type == "cpu"
        ):
            if isinstance(outcome, ChildProcessError):
                shell.complain(PROGRAM, f"{title_of(self.videos[index])}{outcome}")
                outcome = Outcome("failed", code=FAILURE, cause=str(outcome))
            outcomes[index] = outcome
            self.finish(index, outcome)
        return outcomes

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
            return workload_of(source, stages_left(request, name, is_checked=bool(args.check)))
        return Workload()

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
                self.try_drawing(index, self.forecast)
                stack.enter_context(self.forecast.working_on(index))
            code = shell.attempt(PROGRAM, action, title_of(video))
        return outcome._replace(code=stop() or code)

    def try_drawing(self, index: int, forecast: Forecast) -> None:
        """Measure how fast a video is drawn, if the forecast needs that."""
        if num_frames := forecast.trial_frames(index):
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
