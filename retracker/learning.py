"""Learn a detector: ``retracker.learn``, ``retracker learn`` and ``train +experiment=detector``."""

import hashlib
import io
import json
import sys
import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import replace
from functools import partial
from itertools import groupby
from math import ceil, sqrt
from os import PathLike
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import torch
from hydra.utils import instantiate
from omegaconf import DictConfig, ListConfig

from retracker.configuration import compose_config, quoted, to_dict
from retracker.cpu.threads import keep_to_quota
from retracker.defaults import usual_defaults
from retracker.detection.detector import Detector, read_detector
from retracker.detection.labels.frames import LabelledFrames
from retracker.detection.labels.reading import read_labelled_frames
from retracker.detection.lessons import Lesson, edges_of, lessons_of, with_habits
from retracker.detection.overview import Overview, lines_of, sheet_of
from retracker.detection.run import Listener, Run, remove_checkpoints
from retracker.devices import best_device, device_of
from retracker.launch.folders import claim
from retracker.media.files import write_text
from retracker.media.image import write_image
from retracker.media.labels.records import Label, StoredVideo
from retracker.overrides import dotted
from retracker.progress import share_bar, with_progress, write_line
from retracker.results.tracked_frames import Progress, silently
from retracker.tracking.snapshot import digest_of_tensors
from retracker.training.callbacks import Preempted, without_announcements
from retracker.training.identity import store_config

DETECTOR, DIGEST, SHEET = "detector.safetensors", "labels.txt", "labels.png"
LANDMARKS = "landmarks"  # the folder of their run
LANDMARK_STEPS = 0.5  # relative to those of the animals: landmarks have no postures
STEPS_PER_MINUTE = 39  # on a busy core of 2 GHz, for the largest crops, and with the work around the steps
DOLLAR = "\0"  # stands for a $ in a path while the configuration is composed; no path has it
# Keys of the configuration that change no detector, or whose files count by their contents.
NOT_OF_THE_RUN = (
    "labels",
    "video",
    "landmarks",
    "skipped",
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
    "steps",
)

Source = str | PathLike | Sequence[Label]
Labelled = str | PathLike | Sequence[Source | Label]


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
        labels: A project of DeepLabCut, SLEAP or the app, a table of named queries, a ``tracks_folder``,
            or a list of these, of ``Label``, or of lists of ``Label``. A later source changes the labels that
            it states.
        video: The video of labels that do not say where theirs is: a file, or frames as ``track`` takes them.
        earlier: A detector to go on from, or its file. Parts may have been added, removed or renamed, and
            a correction of a single point counts.
        folder: Where to keep curves, checkpoints, a sheet of the labelled frames and a picture of the report.
            A call that was interrupted goes on from there.
        progress: True for an overview of the labels and a bar, or called with the share that is done.
        stop: Once it returns True, the run ends with InterruptedError.
        overrides: Changes to ``+experiment=detector``, such as ``total_steps=2000``. ``landmarks=[a,b]``
            names the points that belong to no animal, and ``landmarks=[]`` leaves all parts with theirs.
            The landmarks of an ``earlier`` detector stay landmarks. ``skipped=unknown`` does not learn
            skipped parts as hidden.

    Raises:
        FileNotFoundError: If a file does not exist, or the backbone's weights cannot be downloaded.
        ValueError: If the labels are damaged or too few.
    """
    with ExitStack() as stack:
        stack.callback(torch.set_num_threads, torch.get_num_threads())  # a quota may lower the number
        scratch = Path(stack.enter_context(TemporaryDirectory()))
        reading: Progress = silently
        stream = sys.stderr if progress is True else io.StringIO()
        if progress is True:
            reading = partial(with_progress, always=True)
            progress = stack.enter_context(share_bar("learning", always=True))
        listener = Listener(
            say=lambda remark: warnings.warn(remark, stacklevel=2),
            progress=progress or (lambda _: None),
            stop=stop or (lambda: False),
            reading=reading,
            show=lambda overview: write_line(stream, str(overview)),
        )
        return learn_in(Path(folder or scratch / "run"), labels, video, earlier, listener, overrides)[0]


class Plan(NamedTuple):
    """A run whose labels have been read and checked."""

    arguments: list[str]  # of its configuration
    lessons: list[Lesson]
    earlier: Detector | None
    folder: Path


def learn_in(
    folder: Path | None,
    labels: Labelled,
    video: Any,
    earlier: Detector | str | PathLike | None,
    listener: Listener,
    overrides: Sequence[str],
) -> tuple[Detector, Path]:
    """Start or continue a run. Returns the detector, and the run's folder.

    That lies below ``folder``. Without one, the overrides are all the arguments of ``retracker.train``.
    Raises InterruptedError if it is stopped.
    """
    arguments, lessons, detector, run_folder = planned(folder, labels, video, earlier, listener, overrides)
    with claim(run_folder):
        if not (run_folder / DETECTOR).exists():
            with nullcontext() if folder is None else without_lightnings_notes():
                learnt = from_lessons(lessons, arguments, listener)
            if learnt.landmarks is None and detector is not None:
                learnt = learnt.with_landmarks(detector.landmarks)
            learnt.with_order(order_of(lessons[0].labels, detector)).save(run_folder / DETECTOR)
            for own in (run_folder, run_folder / LANDMARKS):
                remove_checkpoints(own)

        return finished(run_folder / DETECTOR, lessons), run_folder


def planned(
    folder: Path | None,
    labels: Labelled,
    video: Any,
    earlier: Detector | str | PathLike | None,
    listener: Listener,
    overrides: Sequence[str],
) -> Plan:
    """Do what ``learn_in`` does before it trains: read the labels, and show what was understood of them."""
    keep_to_quota()
    sources = [labels] if isinstance(labels, str | PathLike) else list(labels)
    # The configuration names the files; what is in memory goes beside it.
    files = [one for one in sources if isinstance(one, str | PathLike)]
    frames = None if video is None or isinstance(video, str | PathLike) else StoredVideo.of(video)
    detector = earlier if isinstance(earlier, Detector) else None
    arguments = list(overrides)
    if folder is not None:
        earlier_file = None if isinstance(earlier, Detector) else earlier
        paths = arguments_for(files, None if frames else video, earlier_file, folder)
        arguments = [*paths, "~callbacks.progress", *overrides]
    cfg = composed(arguments)
    detector = detector if cfg.ckpt is None else read_detector(cfg.ckpt)
    in_order = grouped(sources) or listed_in(cfg.labels)
    lessons = checked_labels(cfg, in_order, frames, detector, listener)

    if cfg.total_steps is None:
        steps = steps_for(len(lessons[0].labels.frames), cfg.steps.least, cfg.steps.frames, cfg.steps.most)
        arguments.append(f"total_steps={steps}")
        cfg = composed(arguments)

    digest = "".join(digest_of(cfg, one.labels, one.earlier, is_window=one.body.is_window) for one in lessons)
    arguments.append(f"paths.date=labels-{digest}")
    run_folder = Path(composed(arguments).paths.output_dir)
    with claim(run_folder):
        store_digest(run_folder, digest)
        write_image(run_folder / SHEET, sheet_of(lessons))
    listener.show(Overview(lines=lines_of(lessons), sheet=run_folder / SHEET))
    for remark in lessons[0].labels.remarks:
        listener.say(remark)
    if not (run_folder / DETECTOR).exists():
        listener.inform(duration(cfg.total_steps, with_landmarks=len(lessons) > 1))
    return Plan(arguments, lessons, detector, run_folder)


def order_of(labels: LabelledFrames, earlier: Detector | None) -> list[str]:
    """List the parts, and the landmarks that stand among them: as the labels do, unless they lack some."""
    if earlier is None or not earlier.landmark_columns or set(labels.order) >= set(earlier.landmark_names):
        return list(labels.order)
    return list(dict.fromkeys([*(part for _, part in earlier.points), *labels.order]))


def finished(path: Path, lessons: list[Lesson]) -> Detector:
    """The detector of a run, with all that needs no training: an earlier run may lack it, or a skeleton."""
    learnt = read_detector(path)
    replace(with_habits(learnt, lessons[0]), edges=edges_of(lessons, learnt)).save(path)
    return read_detector(path)


def steps_for(num_frames: int, least: int, frames: int, most: int) -> int:
    """More labels take more steps to learn; see ``configs/experiment/detector.yaml``."""
    return min(most, round(least * sqrt(max(1.0, num_frames / max(1, frames)))))


def duration(steps: int, *, with_landmarks: bool) -> str:
    """What is said before the training."""
    minutes = ceil(steps * (1 + LANDMARK_STEPS * with_landmarks) / STEPS_PER_MINUTE)
    return f"{steps} steps, which take up to {minutes} min on one core, and less on several or on a GPU"


def from_lessons(lessons: Sequence[Lesson], arguments: Sequence[str], listener: Listener) -> Detector:
    """Train the net of the animals, and then that of the landmarks, in a shorter run below the first."""
    cfg = composed(arguments)
    if len(lessons) == 1:
        return trained(cfg, lessons[0], listener)
    first = 1 / (1 + LANDMARK_STEPS)  # share of the work
    animals = trained(cfg, lessons[0], listener.between(0.0, first))
    shorter = [
        f"total_steps={max(2, round(LANDMARK_STEPS * cfg.total_steps))}",
        f"paths.output_dir={as_override(Path(cfg.paths.output_dir, LANDMARKS))}",
        "data.tracked_frames=0",
    ]
    landmarks = trained(composed([*arguments, *shorter]), lessons[1], listener.between(first, 1.0))
    return animals.with_landmarks(landmarks)


def trained(cfg: DictConfig, lesson: Lesson, listener: Listener) -> Detector:
    net_config = to_dict(cfg.model) if lesson.earlier is None else lesson.earlier.net_config
    cfg.model = {**net_config, "num_parts": len(lesson.labels.parts)}
    folder = Path(cfg.paths.output_dir)
    store_config(cfg, folder, is_fresh=not any(folder.glob("checkpoints/*.ckpt")))
    with torch.random.fork_rng(devices=[]), torch.enable_grad(), without_denormals():
        torch.default_generator.manual_seed(cfg.seed)
        try:
            return Run(cfg, lesson, listener).finish()
        except Preempted:
            raise InterruptedError("learning was stopped") from None


def device_overrides(device: torch.device | str) -> list[str]:
    chosen = device_of(best_device(to_train=True) if device == "auto" else str(device))
    devices = f"[{chosen.index}]" if chosen.type == "cuda" else "1"
    return [f"trainer.accelerator={chosen.type}", f"trainer.devices={devices}"]


def arguments_for(
    labels: str | PathLike | Sequence[str | PathLike],
    video: str | PathLike | None,
    earlier: str | PathLike | None,
    folder: Path,
) -> list[str]:
    """The overrides of a run that is kept below ``folder``."""
    sources = [labels] if isinstance(labels, str | PathLike) else labels
    return [
        "+experiment=detector",
        f"labels=[{','.join(map(as_override, sources))}]",
        f"video={as_override(video)}",
        f"ckpt={as_override(earlier)}",
        f"paths.outputs={as_override(folder)}",
        "name=.",
    ]


def landmarks_override(names: Sequence[str]) -> str:
    """Name the parts that belong to no animal. Without any, none are chosen by how they move."""
    return f"landmarks=[{','.join(quoted(name.replace('$', DOLLAR)) for name in names)}]"


def as_override(path: str | PathLike | None) -> str:
    return quoted(None if path is None else str(Path(path).absolute()).replace("$", DOLLAR))


def grouped(sources: Sequence[Source | Label]) -> list[Source]:
    """Make one source of the labels that follow each other in a list."""
    groups: list[Source] = []
    for are_labels, group in groupby(sources, key=lambda one: isinstance(one, Label)):
        members: list[Any] = list(group)
        groups += [members] if are_labels else members
    return groups


def listed_in(value: Any) -> list[str]:
    """Read a setting that is one name or a list of them; Hydra takes some names for numbers."""
    return list(map(str, value if isinstance(value, ListConfig) else [value]))


def checked_labels(
    cfg: DictConfig,
    sources: Sequence[Source],
    frames: StoredVideo | None,
    earlier: Detector | None,
    listener: Listener,
) -> list[Lesson]:
    """Read and check what is to be learnt."""
    if cfg.skipped not in ("hidden", "unknown"):
        raise ValueError(f"skipped: expected hidden or unknown, got {cfg.skipped}")
    known = {} if earlier is None else dict(zip(earlier.names, earlier.points, strict=True))
    labels = read_labelled_frames(
        [Path(one) if isinstance(one, str | PathLike) else one for one in sources],
        Path(cfg.video) if cfg.video else frames,
        known=known,
        may_guess=earlier is None or earlier.num_animals > 1,
        landmarks=None if cfg.landmarks == "auto" else listed_in(cfg.landmarks),
        are_skipped_hidden=cfg.skipped == "hidden",
        progress=listener.reading,
    )
    try:
        return lessons_of(labels, earlier, instantiate(cfg.data.crop))
    except ValueError:
        for remark in labels.remarks:  # they may tell why there are too few labels
            listener.say(remark)
        raise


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

    return DictConfig(restored(to_dict(compose_config("train", arguments, strict=True))))


def digest_of(
    cfg: DictConfig, labels: LabelledFrames, earlier: Detector | None, *, is_window: bool = False
) -> str:
    """What tells a run from others: its labels, its settings, and the detector that it starts from."""
    settings: dict[str, Any] = {
        key: x for key, x in dotted(to_dict(cfg)) if not isinstance(x, dict) and not is_incidental(key)
    }
    digest = hashlib.sha256(json.dumps([settings, labels.names, labels.individuals], sort_keys=True).encode())
    digest.update(b"" if earlier is None else digest_of_tensors(earlier.net.state_dict()).encode())
    digest.update(b"window" if is_window else b"")  # release 0.6.0 has learnt the same labels in other crops
    for frame in labels.frames:
        # An image that is not in memory is not read again for this.
        digest.update(frame.checksum if callable(frame.pixels) else frame.pixels.tobytes())
        digest.update(frame.points.tobytes() + bytes([frame.video is None]))
        digest.update(b"" if frame.hidden is None else frame.hidden.tobytes())
    digest.update(b"".join(frame.checksum for frame in labels.empty_frames))
    return digest.hexdigest()[:8]


def is_incidental(key: str) -> bool:
    return any(key == each or key.startswith(f"{each}.") for each in NOT_OF_THE_RUN)


def store_digest(folder: Path, digest: str) -> None:
    """Mark the folder of a run. Raises ValueError if it is that of other labels or settings."""
    if (folder / DIGEST).exists() and (folder / DIGEST).read_text(encoding="utf-8") != digest:
        raise ValueError(
            f"{folder}: holds a run of other labels or settings; choose another paths.output_dir"
        )
    write_text(folder / DIGEST, digest)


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
    with without_announcements(), warnings.catch_warnings():
        warnings.filterwarnings("ignore", module="pytorch_lightning|lightning_fabric")
        yield
