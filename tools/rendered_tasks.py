"""Learn and score detectors on rendered subjects that are hard for a pose: python tools/rendered_tasks.py

lever: a hand and a lever move apart before a fixed camera. A second video is shifted by a fifth of the frame.
licking: the tongue of a head-fixed mouse is out in a third of the frames, and is skipped in the others.
shelter: the mouse of the tutorial passes under its shelter, in its four videos and in four others.
"""

import argparse
import sys
import warnings
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Complex, UInt8

import retracker
from retracker.commands import example
from retracker.data.arena.open_field import PARTS, OpenField
from retracker.detection.body import as_complex
from retracker.detection.detector import Detector
from retracker.media.image import write_image
from retracker.media.labels.formats import deeplabcut
from retracker.media.labels.records import Label, Provenance

HEIGHT, WIDTH = 240, 320
NUM_FRAMES, NUM_LABELLED = 200, 20
TOLERANCE_PX = 4.0
TUTORIAL_STEPS = 150
OTHER_SEEDS = (1, 2, 3, 4)  # of the tutorial's mouse
FUR, SKIN, METAL, TONGUE = (96, 84, 78), (214, 160, 150), (190, 196, 204), (200, 96, 110)
SUBPIXEL_BITS = 4

Image = UInt8[np.ndarray, "H W 3"]
Parts = dict[str, complex]  # NaN for one that is hidden
Scene = Callable[[Image, float], Parts]  # draws a moment


class Clip(NamedTuple):
    """A video with the true positions of its parts."""

    images: list[Image]
    names: list[str]
    points: Complex[np.ndarray, "T P"]
    visible: Bool[np.ndarray, "T P"]


def lever(image: Image, t: float) -> Parts:
    """The hand goes round the knob of a lever, which swings by itself."""
    knob = 170 + 135j + 22 * np.sin(0.13 * t) + 8j * np.sin(0.31 * t)
    _line(image, knob, 170 + 260j, 7, METAL)
    _line(image, knob - 9, knob + 9, 13, (50, 60, 130))
    wrist = 160 + 125j + (62 + 14 * np.sin(0.17 * t)) * np.exp(1j * (4.2 + 1.3 * np.sin(0.071 * t)))
    heading = np.exp(1j * (0.6 + 0.25 * np.sin(0.23 * t)))
    digits = wrist + heading * (20 + 3 * np.sin(0.4 * t)) * np.exp(1j * np.array([-0.5, 0.0, 0.5]))
    _line(image, 20 + 10j, wrist, 15, FUR)
    _line(image, wrist, wrist + 6 * heading, 12, SKIN)
    for digit in digits:
        _line(image, wrist, digit, 4, SKIN)
    return {
        "wrist": wrist,
        "thumb": digits[0],
        "finger": digits[2],
        "knob_near": knob - 14,
        "knob_far": knob + 14,
    }


def licking(image: Image, t: float) -> Parts:
    """A head from the side. Its jaw opens with each lick, and between licks too."""
    head = 130 + 95j + 2 * np.sin(0.11 * t) + 2j * np.sin(0.19 * t)
    lick = np.sin(0.9 * t + 2 * np.sin(0.05 * t))
    nose, mouth = head + 78 + 22j + 2j * np.sin(0.7 * t), head + 48 + 44j
    jaw = mouth - 4 + (12 + 4 * lick + 2 * np.sin(0.37 * t)) * 1j
    tongue = mouth + (14 + 14 * lick) * np.exp(1j * (0.4 + 0.2 * np.sin(0.29 * t))) if lick > 0.5 else np.nan
    paw = head + 10 + 95j + 14 * np.sin(0.21 * t) + 6j * np.sin(0.13 * t)
    _line(image, 262 + 175j, 330 + 190j, 7, METAL)
    if np.isfinite(tongue):
        _line(image, mouth - 6, tongue, 8, TONGUE)
    _line(image, head + 25j, jaw, 14, FUR)
    _line(image, head - 70, head, 92, FUR)
    _line(image, head + 10 + 6j, nose - 16, 36, FUR)
    _line(image, head - 30 + 40j, paw, 13, FUR)
    for place, width, colour in ((nose, 9, SKIN), (paw, 14, SKIN), (head + 22 - 6j, 11, (12, 12, 12))):
        _line(image, place, place, width, colour)
    return {"nose": nose, "eye": head + 22 - 6j, "jaw": jaw, "paw": paw, "tongue": tongue}


def filmed(scene: Scene, times: Sequence[float], shift: complex = 0j) -> Clip:
    """Render a scene before a mottled rig, with noise, and with a camera that may have shifted."""
    rng = np.random.default_rng(round(times[0]))
    mottles = cv2.GaussianBlur(np.random.default_rng(0).normal(0, 120, (HEIGHT, WIDTH)), (0, 0), 4)
    images, parts = [], []
    for t in times:
        image = (mottles[..., None] + (46, 48, 52)).clip(0, 255).astype(np.uint8)
        parts.append(scene(image, t))
        matrix = np.array([[1, 0, shift.real], [0, 1, shift.imag]])
        image = cv2.warpAffine(image, matrix, (WIDTH, HEIGHT), borderMode=cv2.BORDER_REPLICATE)
        noisy = cv2.GaussianBlur(image, (0, 0), 0.8) + rng.normal(0, 3, image.shape)
        images.append(noisy.clip(0, 255).astype(np.uint8))
    points = np.array([list(own.values()) for own in parts], complex) + shift
    return Clip(images, list(parts[0]), points, np.isfinite(points))


def write_project(folder: Path, clip: Clip) -> Path:
    """Label all frames of a clip as in DeepLabCut, where a hidden part is skipped."""
    labels = []
    for t, image in enumerate(clip.images):
        file = folder / deeplabcut.LABELED_DATA / "day1" / f"img{t:03}.png"
        write_image(file, torch.from_numpy(image).permute(2, 0, 1))
        for name, point, is_visible in zip(clip.names, clip.points[t], clip.visible[t], strict=True):
            provenance = Provenance.PLACED if is_visible else Provenance.HIDDEN
            labels.append(Label(name, t, point.real, point.imag, "", provenance, image=str(file)))
    deeplabcut.write(file.with_name(f"{deeplabcut.TABLE}_renderer.csv"), labels)
    return folder


def project_of(scene: Scene, folder: Path) -> Path:
    return write_project(folder, filmed(scene, [1000.0 + 41 * n for n in range(NUM_LABELLED)]))


def open_field(seed: int) -> Clip:
    field = OpenField(example.NUM_FRAMES, np.random.default_rng(seed))
    xy, visible = map(np.array, zip(*map(field.parts_in, range(example.NUM_FRAMES)), strict=True))
    images = [frame.permute(1, 2, 0).numpy() for frame in field.frames()]
    return Clip(images, list(PARTS), as_complex(xy), visible)


def tracked(detector: Detector, clip: Clip) -> tuple[np.ndarray, Bool[np.ndarray, "T P"]]:
    """Give the error of each part in pixels, and whether it is shown."""
    result = retracker.track(retracker.load("tiny"), clip.images, detector)
    columns = [detector.names.index(name) for name in clip.names]
    errors = abs(as_complex(result.tracks.numpy()[:, columns]) - clip.points)
    return errors, result.visible.numpy()[:, columns]


def score_lever(detector: Detector) -> Iterator[str]:
    for title, shift in (("in place", 0j), ("shifted", complex(WIDTH, HEIGHT) / 5)):
        errors, shown = tracked(detector, filmed(lever, range(NUM_FRAMES), shift))
        right, wrong = shown & (errors <= TOLERANCE_PX), shown & (errors > 2 * TOLERANCE_PX)
        yield f"{title}: {right.mean():.1%} right, {wrong.mean():.1%} wrong"


def score_licking(detector: Detector) -> Iterator[str]:
    clip = filmed(licking, range(NUM_FRAMES))
    shown, is_out = tracked(detector, clip)[1][:, -1], clip.visible[:, -1]
    yield f"tongue shown in {shown[~is_out].mean():.1%} while in, and in {shown[is_out].mean():.1%} while out"


def score_shelter(detector: Detector) -> Iterator[str]:
    for seed in (*example.SEEDS, *OTHER_SEEDS):
        clip = open_field(seed)
        errors, shown = tracked(detector, clip)
        length = np.median(abs(clip.points[:, 0] - clip.points[:, -1]))
        worst, found = errors[shown].max() / length, shown[clip.visible].mean()
        yield f"seed {seed}: at most {worst:.2f} body lengths off; {found:.1%} of the visible parts are shown"


def learnt(task: str, folder: Path, seed: int) -> Detector:
    overrides = [f"seed={seed}"]
    if task == "shelter":
        example.run(argparse.Namespace(folder=folder))
        overrides.append(f"total_steps={TUTORIAL_STEPS}")
    else:
        project_of({"lever": lever, "licking": licking}[task], folder)
    with warnings.catch_warnings(action="ignore"):
        return retracker.learn(folder, overrides=overrides)


def _line(image: Image, start: complex, end: complex, width: int, colour: Sequence[int]) -> None:
    """Draw a line with round ends. OpenCV counts from the centre of the first pixel."""
    ends = (np.array([[one.real, one.imag] for one in map(complex, (start, end))]) - 0.5) * 2**SUBPIXEL_BITS
    first, last = ends.round().astype(int).tolist()
    cv2.line(image, first, last, colour, width, cv2.LINE_AA, SUBPIXEL_BITS)


SCORES = {"lever": score_lever, "licking": score_licking, "shelter": score_shelter}


def main(argv: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("tasks", nargs="*", metavar="TASK", help=f"of {', '.join(SCORES)} (default: all)")
    parser.add_argument("--seed", type=int, default=0, help="of the training")
    arguments = parser.parse_args(argv)
    if unknown := set(arguments.tasks) - SCORES.keys():
        parser.error(f"expected tasks of {', '.join(SCORES)}, got {', '.join(sorted(unknown))}")
    for task in arguments.tasks or SCORES:
        with TemporaryDirectory() as folder:
            detector = learnt(task, Path(folder), arguments.seed)
        for line in SCORES[task](detector):
            sys.stdout.write(f"{task}, {line}\n")


if __name__ == "__main__":
    main()
