"""Learn a detector: ``retracker.learn``, ``retracker learn`` and ``train +experiment=detector``.

There are two rounds on one schedule. The first leaves some labelled frames out, and ends with a report on
them. The second learns from all.
"""

import hashlib
import json
import logging
import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import asdict, dataclass, replace
from os import PathLike
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
import pytorch_lightning as pl
import torch
from hydra.utils import instantiate
from omegaconf import DictConfig, OmegaConf

from retracker.checkpoint import build_net, fill, load, load_backbone_weights, read_weights
from retracker.checkpoint.files import steps_of
from retracker.configuration import compose_config, dotted, quoted, to_dict
from retracker.cpu.threads import keep_to_quota
from retracker.data.datamodule import StreamModule, collate_clips
from retracker.data.stream import TrainingStream
from retracker.defaults import usual_defaults
from retracker.detection.body import Body, learn_body, with_partners, with_sizes_of
from retracker.detection.detector import Detector, read_detector
from retracker.detection.examples import (
    example_of,
    hand_labelled,
    held_out_frames,
    model_labelled,
    posed_animals,
    usable_labels,
    without_contradictions,
)
from retracker.detection.labels import LabelledFrame, LabelledFrames, read_labelled_frames
from retracker.detection.report import Report, matched, picture_of, report_of, searched_part
from retracker.detection.skeleton import learn_skeleton
from retracker.detection.views import Example, Views, animals_of
from retracker.devices import best_device
from retracker.launch.trainer import build_trainer
from retracker.media.files import write_text
from retracker.media.image import write_image
from retracker.media.labels.individuals import guess_individuals
from retracker.media.labels.records import Label, StoredVideo
from retracker.media.sources import open_frames
from retracker.progress import share_bar
from retracker.tracking.encoding import keep_freed_memory
from retracker.tracking.snapshot import digest_of_tensors
from retracker.training.callbacks import Checkpoints, Preempted
from retracker.training.parts.trainer import fit_interruptibly
from retracker.training.resume import checkpoint_to_resume

DETECTOR, REPORT, PICTURE, DIGEST = "detector.safetensors", "held_out.json", "held_out.png", "labels.txt"
DOLLAR = "\0"  # stands for a $ in a path while the configuration is composed; no path has it
SPREADING_SHARE = 0.1  # of the progress, which the tracker's labelling takes
# Keys of the configuration that change no detector, or whose files count by their contents.
NOT_OF_THE_RUN = (
    "labels",
    "video",
    "ckpt",
    "name",
    "resume",
    "paths",
    "callbacks",
    "logger",
    "trainer",
    "module.guard",
    "cache",
    "selection",
    "by_memory",
    "gpu_memory_gb",
    "pilot_minutes",
    "labelled_videos",
)

Labelled = str | PathLike | Sequence[str | PathLike | Label]


@dataclass(frozen=True, kw_only=True)
class Listener:
    """Who is told of a run, and may stop it."""

    say: Callable[[str], None]  # remarks on the labels, before the training
    inform: Callable[[str], None] = lambda _: None  # what is being done
    progress: Callable[[float], object] = lambda _: None  # from 0 to 1
    stop: Callable[[], object] = lambda: False


@usual_defaults()
def learn(
    labels: Labelled,
    video: Any = None,
    *,
    earlier: Detector | str | PathLike | None = None,
    folder: str | PathLike | None = None,
    progress: Callable[[float], object] | bool = False,
    stop: Callable[[], object] | None = None,
    overrides: Sequence[str] = (),
) -> Detector:
    """Learn to find the named points of a few labelled frames in any video like theirs. It takes minutes.

    Labels that are few, or that contradict the others, are named in warnings before the training.

    Args:
        labels: A project of DeepLabCut, SLEAP or the page, a table of named queries, a ``tracks_folder``,
            or a list of these, or of ``Label``.
        video: The video of labels that do not say where theirs is: a file, or frames as ``track`` takes them.
        earlier: A detector of the same parts to go on from, or its file.
        folder: Where to keep curves, checkpoints and a picture of the report. A call that was interrupted
            goes on from there.
        progress: True for a bar, or called with the share of the work that is done.
        stop: Once it returns True, the run ends with InterruptedError.
        overrides: Changes to ``+experiment=detector``, such as ``total_steps=2000``.

    Raises:
        FileNotFoundError: If a file does not exist, or the backbone's weights cannot be downloaded.
        ValueError: If the labels are damaged or too few, or are not of the parts of ``earlier``.
    """
    with ExitStack() as stack:
        stack.callback(torch.set_num_threads, torch.get_num_threads())  # a quota may lower the number
        scratch = Path(stack.enter_context(TemporaryDirectory()))
        if progress is True:
            progress = stack.enter_context(share_bar("learning", always=True))
        listener = Listener(
            say=lambda remark: warnings.warn(remark, stacklevel=2),
            progress=progress or (lambda _: None),
            stop=stop or (lambda: False),
        )
        return learn_in(Path(folder or scratch / "run"), labels, video, earlier, listener, overrides)[0]


def learn_in(
    folder: Path | None,
    labels: Labelled,
    video: Any,
    earlier: Detector | str | PathLike | None,
    listener: Listener,
    overrides: Sequence[str],
) -> tuple[Detector, Path]:
    """The one start of a run, which is continued: returns the detector, and the run's folder.

    That lies below ``folder``. Without one, the overrides are all the arguments of ``retracker.train``.
    Raises InterruptedError if it is stopped.
    """
    keep_to_quota()
    sources = [labels] if isinstance(labels, str | PathLike) else list(labels)
    # The configuration names the files; what is in memory goes beside it.
    in_memory = [one for one in sources if isinstance(one, Label)]
    frames = None if video is None or isinstance(video, str | PathLike) else StoredVideo.of(video)
    detector = earlier if isinstance(earlier, Detector) else None
    arguments = list(overrides)
    if folder is not None:
        files = [one for one in sources if not isinstance(one, Label)]
        earlier_file = None if isinstance(earlier, Detector) else earlier
        paths = arguments_for(files, None if frames else video, earlier_file, folder)
        arguments = [*paths, "~callbacks.progress", *overrides]
    cfg = composed(arguments)
    detector = detector if cfg.ckpt is None else read_detector(cfg.ckpt)
    checked, body = checked_labels(cfg, in_memory, frames, detector, listener)

    digest = digest_of(cfg, checked, detector)
    cfg = composed([*arguments, f"paths.date=labels-{digest}"])
    run_folder = claimed(Path(cfg.paths.output_dir), digest)
    if not (run_folder / DETECTOR).exists():
        cfg.model = (
            detector.net_config if detector else {**to_dict(cfg.model), "num_parts": len(checked.parts)}
        )
        OmegaConf.save(cfg, run_folder / "config.yaml")
        notes = nullcontext() if folder is None else without_lightnings_notes()
        with notes, torch.random.fork_rng(devices=[]), torch.enable_grad(), without_denormals():
            torch.default_generator.manual_seed(cfg.seed)
            try:
                Run(cfg, checked, body, detector, listener).finish().save(run_folder / DETECTOR)
            except Preempted:
                raise InterruptedError("learning was stopped") from None
        for checkpoint in (run_folder / "checkpoints").glob("*.ckpt"):
            checkpoint.unlink()
    return read_detector(run_folder / DETECTOR), run_folder


def device_overrides(device: torch.device | str) -> list[str]:
    chosen = torch.device(best_device(to_train=True) if device == "auto" else device)
    devices = f"[{chosen.index or 0}]" if chosen.type == "cuda" else "1"
    return [f"trainer.accelerator={chosen.type}", f"trainer.devices={devices}"]


def arguments_for(
    labels: str | PathLike | Sequence[str | PathLike],
    video: str | PathLike | None,
    earlier: str | PathLike | None,
    folder: Path,
) -> list[str]:
    """The overrides of a run that is kept below ``folder``."""

    def text(path: str | PathLike | None) -> str:
        return quoted(None if path is None else str(Path(path).absolute()).replace("$", DOLLAR))

    sources = [labels] if isinstance(labels, str | PathLike) else labels
    given = f"labels=[{','.join(map(text, sources))}]", f"video={text(video)}", f"ckpt={text(earlier)}"
    return ["+experiment=detector", *given, f"paths.outputs={text(folder)}", "name=."]


def checked_labels(
    cfg: DictConfig,
    in_memory: Sequence[Label],
    frames: StoredVideo | None,
    earlier: Detector | None,
    listener: Listener,
) -> tuple[LabelledFrames, Body]:
    """What is learnt from, and the body of its animals. The listener hears what was left out."""
    files = [cfg.labels] if isinstance(cfg.labels, str | int) else cfg.labels
    sources: list[str | Path | Sequence[Label]] = [Path(str(each)) for each in files]
    sources += [in_memory] if in_memory else []
    video = Path(cfg.video) if cfg.video else frames
    may_guess = earlier is None or earlier.num_animals > 1
    labels = usable_labels(read_labelled_frames(sources, video, may_guess=may_guess))
    labels = labels if earlier is None else in_order_of(earlier, with_animals_of(earlier, labels))
    labels = without_contradictions(labels, body_of(labels, earlier, cfg))

    with_video = sum(frame.video is not None for frame in labels.frames)
    counts = f"{len(labels.frames)} labelled frames, {with_video} of them with their video"
    listener.inform(f"{len(labels.names)} points in {counts}")
    for remark in labels.remarks:
        listener.say(remark)
    return labels, with_partners(body_of(labels, earlier, cfg), labels.parts)


def composed(arguments: Sequence[str]) -> DictConfig:
    """The configuration, with a ``Path`` for each path that has a $.

    Hydra interpolates ${ in any text. An escape does not help: it is used up by the first of several rounds.
    """

    def restored(value: Any) -> Any:
        if isinstance(value, dict):
            return {key: restored(each) for key, each in value.items()}
        if isinstance(value, list):
            return list(map(restored, value))
        return Path(value.replace(DOLLAR, "$")) if isinstance(value, str) and DOLLAR in value else value

    return DictConfig(restored(to_dict(compose_config("train", arguments))))


class Run:
    """The examples and the net of one run."""

    def __init__(
        self,
        cfg: DictConfig,
        labels: LabelledFrames,
        body: Body,
        earlier: Detector | None,
        listener: Listener,
    ) -> None:
        self.cfg, self.labels, self.body, self.earlier, self.listener = cfg, labels, body, earlier, listener
        self.folder = Path(cfg.paths.output_dir)
        self.resume = checkpoint_to_resume(cfg)
        if self.resume is not None:
            listener.inform(f"going on from step {steps_of(Path(self.resume))} of {cfg.total_steps}")
        self.net = build_net(to_dict(cfg.model), cfg.pretrained, Path(cfg.paths.cache_dir))
        if earlier is not None:
            fill(self.net, earlier.net.state_dict(), "the earlier detector")
        elif self.resume is None:
            load_backbone_weights(self.net, cfg.pretrained, Path(cfg.paths.cache_dir))

        keep_freed_memory()
        self.tracker = load(cfg.data.tracker)
        self.held_out = held_out_frames(labels, cfg.data.held_out, earlier.learnt_frames if earlier else ())
        self.examples = hand_labelled(labels, body, self.held_out)
        self.examples += model_labelled(
            self.tracker, labels, body, cfg.data.tracked_frames, self.spread_so_far
        )

    def spread_so_far(self, share: float) -> None:
        self.listener.progress(SPREADING_SHARE * share)
        if self.listener.stop():
            raise Preempted

    def finish(self) -> Detector:
        cfg, held_out = self.cfg, self.held_out
        if held_out and not (self.folder / REPORT).exists():
            names = {frame.name for frame in held_out}
            others = [each for each in self.examples if names.isdisjoint(each.sources)]
            self.assess(
                self.trained(others, held_out, max(1, round(cfg.first_round * cfg.total_steps))), held_out
            )
        detector = self.trained(self.examples, [], cfg.total_steps)
        if not held_out:
            return detector
        stored = json.loads((self.folder / REPORT).read_text(encoding="utf-8"))
        return replace(detector, report=Report(**stored))

    def trained(self, examples: list[Example], held_out: list[LabelledFrame], steps: int) -> Detector:
        """The detector after the run has reached a step, with its averaged weights."""
        cfg, last = self.cfg, self.folder / "checkpoints" / "last.ckpt"
        if self.resume is None or steps_of(Path(self.resume)) < steps:
            self.fit(examples, held_out, steps)
            self.resume = str(last)
        config, tensors = read_weights(self.resume)
        net = build_net(config, cfg.pretrained, Path(cfg.paths.cache_dir)).eval()
        fill(net, tensors, self.resume)
        animals = np.concatenate([animals_of(each) for each in examples])
        aligned = np.array([self.body.pose_of(points).to_crop(points) for points in animals])
        return Detector(
            names=self.labels.names,
            parts=self.labels.parts,
            individuals=self.labels.individuals,
            report=None,
            net=net,
            net_config=config,
            body=self.body,
            skeleton=learn_skeleton(aligned / self.body.length),
            learnt_frames=tuple(frame.name for frame in self.labels.frames),
        )

    def fit(self, examples: list[Example], held_out: list[LabelledFrame], steps: int) -> None:
        cfg = self.cfg.copy()
        cfg.trainer.max_steps = steps
        cfg.trainer.limit_val_batches = cfg.trainer.limit_val_batches if held_out else 0
        appearance = instantiate(cfg.data.appearance, _convert_="all")
        views = Views(examples, self.body, instantiate(cfg.data.views), appearance)
        stream = TrainingStream(
            {"views": views}, weights={}, transform=None, seed=cfg.seed, block=1, distinct=None
        )
        val = [crop for frame in held_out for crop in views.plain_crops(example_of(frame))]
        data = StreamModule(stream, val, collate_clips, cfg.data.batch_size, cfg.data.num_workers)

        net = self.net.to(memory_format=torch.channels_last).train()
        module = instantiate(cfg.module, _convert_="all")(net=net, net_config=to_dict(cfg.model))
        callbacks = [instantiate(callback, _convert_="all") for callback in cfg.callbacks.values()]
        (checkpoints,) = (each for each in callbacks if isinstance(each, Checkpoints))
        callbacks.append(Telling(self.listener, checkpoints, cfg.total_steps))
        trainer = build_trainer(cfg, callbacks, instantiate(cfg.logger, _convert_="all"))
        fit_interruptibly(trainer, module, data, self.resume)
        if checkpoints.signalled:
            raise Preempted

    def assess(self, detector: Detector, frames: list[LabelledFrame]) -> None:
        """Let the detector find its points in each frame alone, and write the report."""
        trials = []
        for frame in (searched_part(frame, self.body) for frame in frames):
            result = detector.find(self.tracker, open_frames(frame.image[None]))
            shape = frame.points.shape[:2]
            points = torch.view_as_complex(result.tracks[0]).numpy()
            trials.append(matched(frame, points.reshape(shape), result.visible.numpy().reshape(shape)))
        write_image(self.folder / PICTURE, picture_of(trials, self.body))
        write_text(self.folder / REPORT, json.dumps(asdict(report_of(trials, detector.parts))))


class Telling(pl.Callback):
    """Tells a listener of each step, and ends the run as a signal does if it asks for that."""

    def __init__(self, listener: Listener, checkpoints: Checkpoints, total_steps: int) -> None:
        self.listener, self.checkpoints, self.total_steps = listener, checkpoints, total_steps

    def on_train_batch_end(self, trainer: pl.Trainer, *_: object) -> None:
        self.listener.progress(
            SPREADING_SHARE + (1 - SPREADING_SHARE) * trainer.global_step / self.total_steps
        )
        self.checkpoints.signalled |= bool(self.listener.stop())


def body_of(labels: LabelledFrames, earlier: Detector | None, cfg: DictConfig) -> Body:
    """That of an earlier detector stays, since its net has learnt these crops."""
    animals = np.concatenate([posed_animals(frame) for frame in labels.frames])
    if earlier is not None:
        return with_sizes_of(earlier.body, animals)
    return learn_body(animals, min(labels.frames[0].image.shape[:2]), instantiate(cfg.data.crop))


def with_animals_of(earlier: Detector, labels: LabelledFrames) -> LabelledFrames:
    """Labels of a few of its points do not say which animals and parts there are, but the detector does."""
    has_animals = len(labels.names) > len(labels.parts) and set(labels.parts) == set(earlier.parts)
    if earlier.num_animals == 1 or has_animals or set(labels.names) - set(earlier.names):
        return labels
    rows = [earlier.names.index(name) for name in labels.names]
    frames = []
    for frame in labels.frames:
        points = np.full((earlier.num_points, 2), np.nan, np.float32)
        points[rows] = frame.points.reshape(-1, 2)
        frames.append(replace(frame, points=points.reshape(earlier.num_animals, -1, 2)))
    return replace(
        labels,
        parts=earlier.parts,
        individuals=earlier.individuals,
        names=earlier.names,
        frames=tuple(frames),
    )


def in_order_of(earlier: Detector, labels: LabelledFrames) -> LabelledFrames:
    """The labels with their parts in the detector's order. Raises ValueError if it has other parts."""
    if differing := sorted(set(earlier.parts) ^ set(labels.parts)):
        raise ValueError(
            f"the labels and the earlier detector differ in the parts {', '.join(differing)}: learn anew"
        )
    order = [labels.parts.index(part) for part in earlier.parts]
    names = np.reshape(labels.names, (-1, len(order)))[:, order].ravel().tolist()
    frames = tuple(replace(frame, points=frame.points[:, order]) for frame in labels.frames)
    missing = set(earlier.learnt_frames).difference(*(frame.aliases for frame in frames))
    remarks = labels.remarks
    if missing:
        remarks += (
            f"{len(missing)} frames of the earlier detector are not among the labels, and may be forgotten.",
        )
    return replace(labels, parts=earlier.parts, names=tuple(names), frames=frames, remarks=remarks)


def digest_of(cfg: DictConfig, labels: LabelledFrames, earlier: Detector | None) -> str:
    """What tells a run from others: its labels, its settings, and the detector that it starts from."""
    settings: dict[str, Any] = {
        key: x for key, x in dotted(to_dict(cfg)) if not isinstance(x, dict) and not is_incidental(key)
    }
    digest = hashlib.sha256(json.dumps([settings, labels.names], sort_keys=True).encode())
    # Only where the names do not tell the animals, so that runs of 0.4.0 keep their folders.
    if len(labels.individuals) == 1 and (labels.individuals[0] or guess_individuals(labels.names)):
        digest.update(json.dumps(labels.individuals).encode())
    digest.update(b"" if earlier is None else digest_of_tensors(earlier.net.state_dict()).encode())
    for frame in labels.frames:
        # An image that is not in memory is not read again for this.
        digest.update(frame.checksum if callable(frame.pixels) else frame.pixels.tobytes())
        digest.update(frame.points.tobytes() + bytes([frame.video is None]))
    return digest.hexdigest()[:8]


def is_incidental(key: str) -> bool:
    return any(key == each or key.startswith(f"{each}.") for each in NOT_OF_THE_RUN)


def claimed(folder: Path, digest: str) -> Path:
    """The folder of a run. Raises ValueError if it is that of other labels or settings."""
    folder.mkdir(parents=True, exist_ok=True)
    if (folder / DIGEST).exists() and (folder / DIGEST).read_text(encoding="utf-8") != digest:
        raise ValueError(
            f"{folder}: holds a run of other labels or settings; choose another paths.output_dir"
        )
    write_text(folder / DIGEST, digest)
    return folder


@contextmanager
def without_denormals() -> Iterator[None]:
    """Far from a peak, gradients get so small that a processor takes many times as long for them."""
    torch.set_flush_denormal(True)
    try:
        yield
    finally:
        torch.set_flush_denormal(False)


@contextmanager
def without_lightnings_notes() -> Iterator[None]:
    """They are for those who configure a trainer."""
    log = logging.getLogger("pytorch_lightning")
    level = log.level
    log.setLevel(logging.WARNING)
    try:
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", module="pytorch_lightning|lightning_fabric")
            yield
    finally:
        log.setLevel(level)
