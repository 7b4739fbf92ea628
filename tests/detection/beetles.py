"""Rendered beetles with four parts, a DeepLabCut project of them, and settings to learn it quickly."""

import csv

import cv2
import numpy as np

import retracker
from retracker.media.video_writer import VideoWriter
from retracker.visualize.drawing import to_image

PARTS = ("head", "tail", "left_foot", "right_foot")
SHAPE = np.array([16, -16, 4 - 9j, 4 + 9j])
COLOURS = ((255, 40, 40), (40, 40, 255), (40, 220, 40), (40, 220, 40))
SIZE = (128, 160)
QUICK = (
    "pretrained=none",
    "model.backbone.num_frozen=0",
    "model.backbone.body.strides=[8,4]",
    "model.backbone.body.offsets=[0.5,0.5]",
    "model.channels=[32,24]",
    "model.depth=1",
    "module.optimisation.backbone_lr_scale=0.5",
    "data.crop.min_length=32",
    "data.crop.margin=0.3",
    "data.views.wide=0.3",
    "data.tracked_frames=0",
    "trainer.accelerator=cpu",
)


def parts_at(centres, angles):
    """The parts of beetles, as complex numbers (..., 4)."""
    return np.asarray(centres)[..., None] + np.exp(1j * np.asarray(angles))[..., None] * SHAPE


def render(animals):
    """A frame with the beetles whose parts are the rows of ``animals``."""
    image = np.full((*SIZE, 3), 200, np.uint8)
    for parts in animals:
        places = [(round(16 * (z.real - 0.5)), round(16 * (z.imag - 0.5))) for z in parts]
        cv2.line(image, places[0], places[1], (30, 30, 30), 9, cv2.LINE_AA, 4)
        cv2.line(image, places[2], places[3], (30, 30, 30), 2, cv2.LINE_AA, 4)
        for place, colour in zip(places, COLOURS, strict=True):
            cv2.circle(image, place, 48, colour, -1, cv2.LINE_AA, 4)
    return image


def walk(num_frames):
    """Two beetles that pass each other while they turn, (T, 2, 4)."""
    t = np.linspace(0, 1, num_frames)[:, None]
    return parts_at([30 + 42j, 130 + 86j] + t * [100, -100], [0, np.pi] + t * [2.0, -2.5])


def write_video(path, frames):
    with VideoWriter(path, 25) as writer:
        for frame in frames:
            writer.write(to_image(frame))
    return path


def write_project(folder, animals):
    """A project without videos, with a labelled picture for each (2, 4) of ``animals``."""
    pictures = folder / "labeled-data" / "walk"
    pictures.mkdir(parents=True)
    rows = [
        ["scorer", *["me"] * 16],
        ["individuals", *["ann"] * 8, *["bob"] * 8],
        ["bodyparts", *[part for part in PARTS * 2 for _ in "xy"]],
        ["coords", *"xy" * 8],
    ]
    for n, parts in enumerate(animals):
        cv2.imwrite(str(pictures / f"img{n}.png"), render(parts)[..., ::-1])
        rows.append([f"labeled-data/walk/img{n}.png", *(parts.ravel() - (0.5 + 0.5j)).view(float)])
    with (pictures / "CollectedData_me.csv").open("w", newline="", encoding="utf-8") as file:
        csv.writer(file).writerows(rows)
    return folder


def barely_learnt(folder):
    """The file of a detector for tests in which it does not matter what it finds."""
    detector = retracker.learn(write_project(folder, walk(6)), overrides=[*QUICK, "total_steps=2"])
    detector.save(folder / "beetles.safetensors")
    return folder / "beetles.safetensors"
