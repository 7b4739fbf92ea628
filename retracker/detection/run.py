"""The training of one body's net.

There are two rounds on one schedule. The first leaves some labelled frames out, and ends with a report on
them. The second learns from all. For a subject in place whose net has proved imprecise, the second begins the
schedule again, with a new net in a reduced crop. Only such a subject keeps its usual place.
"""

import json
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

import numpy as np
import pytorch_lightning as pl
import torch
from hydra.utils import instantiate
from omegaconf import DictConfig
from torch import nn

from retracker.backends.cpu import keep_freed_memory
from retracker.checkpoint import build_net, fill, load, load_backbone_weights, read_weights
from retracker.checkpoint.files import steps_of
from retracker.configuration import to_dict
from retracker.data.datamodule import StreamModule, collate_clips
from retracker.data.stream import TrainingStream
from retracker.detection.body import zoom_for, zoomed
from retracker.detection.conditions import conditions_of
from retracker.detection.crops import Image
from retracker.detection.detector import Detector
from retracker.detection.earlier import adapted_weights
from retracker.detection.examples import (
    example_of,
    hand_labelled,
    held_out_frames,
    model_labelled,
    whole_videos,
)
from retracker.detection.labels.frames import LabelledFrame, with_images
from retracker.detection.lessons import Lesson
from retracker.detection.overview import Overview
from retracker.detection.report import Report, matched, picture_of, report_of, searched_part
from retracker.detection.settings import settings_of
from retracker.detection.skeleton import learn_skeleton
from retracker.detection.views import Example, Views, animals_of, with_mirror_images
from retracker.launch.trainer import build_trainer
from retracker.media.files import write_text
from retracker.media.image import write_image
from retracker.results.tracked_frames import Progress, silently
from retracker.training.callbacks import Checkpoints, Preempted
from retracker.training.parts.trainer import fit_interruptibly
from retracker.training.resume import checkpoint_to_resume

REPORT, PICTURE = "held_out.json", "held_out.png"
SPREADING_SHARE = 0.1  # of the progress, which the tracker's labelling takes
WORTH_A_START = 0.8  # the zoom below which learning starts again, in about the same total time
FEWEST_FOUND = 12  # held-out points that must be found, so that no stray one decides the zoom


@dataclass(frozen=True, kw_only=True)
class Listener:
    """Who is told of a run, and may stop it."""

    say: Callable[[str], None]  # remarks on the labels, before the training
    show: Callable[[Overview], object] = lambda _: None  # what was understood of them, before the remarks
    inform: Callable[[str], None] = lambda _: None  # what is being done
    progress: Callable[[float], object] = lambda _: None  # from 0 to 1
    stop: Callable[[], object] = lambda: False
    reading: Progress = silently  # of the labelled frames, before the training

    def between(self, start: float, end: float) -> Listener:
        """For a part of the work."""
        return replace(self, progress=lambda share: self.progress((1 - share) * start + share * end))


class Run:
    """The examples and the net of one run."""

    def __init__(self, cfg: DictConfig, lesson: Lesson, listener: Listener) -> None:
        labels, body, earlier = lesson.labels, lesson.body, lesson.earlier
        self.cfg, self.labels, self.body, self.earlier, self.listener = cfg, labels, body, earlier, listener
        self.may_zoom = lesson.is_in_place and earlier is None
        self.folder = Path(cfg.paths.output_dir)
        self.settings = settings_of(to_dict(cfg).get("thresholds") or {})
        self.resume = checkpoint_to_resume(cfg)
        if self.resume is not None:
            listener.inform(f"going on from step {steps_of(Path(self.resume))} of {cfg.total_steps}")
        self.net = self.new_net(is_pretrained=earlier is None and self.resume is None)
        if earlier is not None:
            fill(self.net, adapted_weights(earlier, lesson.origins), "the earlier detector")
        self.share_before = SPREADING_SHARE  # of the progress, at the first step

        keep_freed_memory()
        self.tracker = load(cfg.data.tracker)
        self.held_out = held_out_frames(labels, cfg.data.held_out, earlier.learnt_frames if earlier else ())
        self.held_out_videos = whole_videos(self.held_out, labels)
        self.conditions = conditions_of(labels.frames)
        self.examples = hand_labelled(labels, body, self.held_out)
        self.examples += model_labelled(
            self.tracker, labels, body, cfg.data.tracked_frames, self.spread_so_far
        )

    def new_net(self, *, is_pretrained: bool) -> nn.Module:
        cfg = self.cfg
        net = build_net(to_dict(cfg.model), cfg.pretrained, Path(cfg.paths.cache_dir))
        if is_pretrained:
            load_backbone_weights(net, cfg.pretrained, Path(cfg.paths.cache_dir))
        return net

    def spread_so_far(self, share: float) -> None:
        if self.resume is None:  # a continued run starts at its step, or its time left would be too short
            self.listener.progress(SPREADING_SHARE * share)
        if self.listener.stop():
            raise Preempted

    def finish(self) -> Detector:
        cfg, held_out = self.cfg, self.held_out
        if held_out and not (self.folder / REPORT).exists():
            names = {frame.name for frame in held_out}
            names |= {one.name for one in self.labels.frames if one.recording in self.held_out_videos}
            others = [each for each in self.examples if names.isdisjoint(each.sources)]
            self.assess(
                self.trained(others, held_out, max(1, round(cfg.first_round * cfg.total_steps))), held_out
            )
        stored = json.loads((self.folder / REPORT).read_text(encoding="utf-8")) if held_out else {}
        if "zoom" in stored:
            self.reduce_crop(stored.pop("zoom"))
        elif self.may_zoom:  # most precise nets err more with the usual place and the postures
            self.body = replace(self.body, place=None)
        detector = self.trained(self.examples, [], cfg.total_steps)
        return replace(detector, report=Report(**stored) if stored else None)

    def reduce_crop(self, zoom: float) -> None:
        """Give the second round its own crop and net. A net that has learnt the finer crop gains little."""
        self.body = zoomed(self.body, zoom)
        self.share_before += (1 - self.share_before) * self.cfg.first_round
        if "version" in (self.cfg.logger or ()):  # its curves begin at step 0, beside those of the first net
            self.cfg.logger.version = f"{self.cfg.logger.version}-reduced"
        torch.default_generator.manual_seed(self.cfg.seed)  # as in a run that was stopped here
        self.net = self.new_net(is_pretrained=self.resume is None)

    def trained(self, examples: list[Example], held_out: list[LabelledFrame], steps: int) -> Detector:
        """The detector after the run has reached a step, with its averaged weights."""
        cfg, last = self.cfg, self.folder / "checkpoints" / "last.ckpt"
        if self.resume is None or steps_of(Path(self.resume)) < steps:
            self.fit(examples, held_out, steps)
            self.resume = str(last)
        config, tensors = read_weights(self.resume)
        net = build_net(config, cfg.pretrained, Path(cfg.paths.cache_dir)).eval()
        fill(net, tensors, self.resume)
        animals = with_mirror_images(np.concatenate([animals_of(each) for each in examples]), self.body)
        aligned = np.array([self.body.pose_of(points).to_crop(points) for points in animals])
        learnt = [*(self.earlier.learnt_frames if self.earlier else ())]
        learnt += [
            one.name for one in self.labels.frames if one.is_by_hand and one.aliases.isdisjoint(learnt)
        ]
        return Detector(
            names=self.labels.names,
            parts=self.labels.parts,
            individuals=self.labels.individuals,
            report=None,
            net=net,
            net_config=config,
            body=self.body,
            skeleton=learn_skeleton(aligned / self.body.length),
            learnt_frames=tuple(learnt),
            settings=self.settings,
            conditions=self.conditions,
        )

    def fit(self, examples: list[Example], held_out: list[LabelledFrame], steps: int) -> None:
        cfg = self.cfg.copy()
        cfg.trainer.max_steps = steps
        cfg.trainer.limit_val_batches = cfg.trainer.limit_val_batches if held_out else 0
        appearance = instantiate(cfg.data.appearance, _convert_="all")
        unseen = self.held_out_videos if held_out else ()
        empty_frames = [frame for frame in self.labels.empty_frames if frame.recording not in unseen]
        views = Views(examples, self.body, instantiate(cfg.data.views), appearance, empty_frames)
        stream = TrainingStream(
            {"views": views}, weights={}, transform=None, seed=cfg.seed, block=1, distinct=None
        )
        val = [crop for _, frame in with_images(held_out) for crop in views.plain_crops(example_of(frame))]
        data = StreamModule(stream, val, collate_clips, cfg.data.batch_size, cfg.data.num_workers)

        net = self.net.to(memory_format=torch.channels_last).train()
        module = instantiate(cfg.module, _convert_="all")(net=net, net_config=to_dict(cfg.model))
        callbacks = [instantiate(callback, _convert_="all") for callback in cfg.callbacks.values()]
        (checkpoints,) = (each for each in callbacks if isinstance(each, Checkpoints))
        callbacks.append(Telling(self.listener.between(self.share_before, 1.0), checkpoints, cfg.total_steps))
        trainer = build_trainer(cfg, callbacks, instantiate(cfg.logger, _convert_="all"))
        with suppress(Preempted):
            fit_interruptibly(trainer, module, data, self.resume)
        if checkpoints.interrupted:  # now that the state is saved, it ends the caller's program, too
            raise KeyboardInterrupt
        if checkpoints.signalled or checkpoints.stopped:
            raise Preempted

    def assess(self, detector: Detector, frames: list[LabelledFrame]) -> None:
        """Let the detector find its points in each frame alone, and write the report."""
        searched = {}

        def images() -> Iterator[Image]:
            for n, whole in with_images(frames):
                part = searched_part(whole, self.body)
                searched[n] = frames[n] if part is whole else part  # whole images do not stay in memory
                yield part.image

        results = list(detector.in_images(images()))
        trials = []
        for _, frame, result in sorted(zip(searched, searched.values(), results, strict=True)):
            shape = frame.points.shape[:2]
            points = torch.view_as_complex(result.tracks[0]).numpy()
            trials.append(matched(frame, points.reshape(shape), result.visible.numpy().reshape(shape)))
        write_image(self.folder / PICTURE, picture_of(trials, self.body))
        self.end_first_round(report_of(trials, detector.parts, self.held_out_videos))

    def end_first_round(self, report: Report) -> None:
        """Store the report, and the zoom of the second round if that starts again."""
        stored = asdict(report)
        error_px = report.usual_px if self.may_zoom and sum(report.found) >= FEWEST_FOUND else None
        zoom = 1.0 if error_px is None else zoom_for(self.body, error_px)
        if zoom < WORTH_A_START:
            self.listener.inform("the held-out errors are large: starting again at a lower resolution")
            stored["zoom"] = zoom
            remove_checkpoints(self.folder)  # first, so that none of the full crop lies beside a stored zoom
            self.resume = None
        write_text(self.folder / REPORT, json.dumps(stored))


def remove_checkpoints(folder: Path) -> None:
    for checkpoint in folder.glob("checkpoints/*.ckpt"):
        checkpoint.unlink(missing_ok=True)  # the process of another device may be faster


class Telling(pl.Callback):
    """Tells a listener of each step, and ends the run as a signal does if it asks for that."""

    def __init__(self, listener: Listener, checkpoints: Checkpoints, total_steps: int) -> None:
        self.listener, self.checkpoints, self.total_steps = listener, checkpoints, total_steps

    def on_train_batch_end(self, trainer: pl.Trainer, *_: object) -> None:
        self.listener.progress(trainer.global_step / self.total_steps)
        self.checkpoints.signalled |= bool(self.listener.stop())
