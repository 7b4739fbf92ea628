"""``retracker example``: a small labelled study of rendered mice."""

import shlex
from argparse import Namespace

import numpy as np

from retracker import shell
from retracker.data.arena.open_field import EDGES, PARTS, SIZE, OpenField
from retracker.media.extracted_frames import VIDEOS, write_labelled_frames, write_portable_configuration
from retracker.media.labels.formats.deeplabcut import LABELED_DATA
from retracker.media.labels.records import Label, StoredVideo
from retracker.media.video_writer import write_video
from retracker.shell import say

SEEDS = (29, 57, 11, 33)  # one for each video: these mice stay within the walls, and pass under the shelter
NUM_LABELLED_VIDEOS = 3  # the last one shows what a detector makes of a new video
NUM_LABELLED_FRAMES = 5  # of each
NUM_FRAMES = 150
FPS = 25
POINTS = [("", part) for part in PARTS]  # the only animal needs no name


def run(args: Namespace) -> None:
    """Render the videos, and label some of their frames as a project of DeepLabCut."""
    folder = args.folder
    shell.check_folder("folder", folder)
    if folder.is_dir() and any(folder.iterdir()):
        raise ValueError(f"{folder} is not empty; choose a new folder")

    videos = [StoredVideo.at(f"{VIDEOS}/mouse{n + 1}.mp4", (SIZE, SIZE)) for n in range(len(SEEDS))]
    for n, video in enumerate(videos):
        field = OpenField(NUM_FRAMES, np.random.default_rng(SEEDS[n]))
        file = folder / video.path
        write_video(file, field.frames(), FPS)
        is_labelled = n < NUM_LABELLED_VIDEOS
        if is_labelled:
            images = folder / LABELED_DATA / video.name
            write_labelled_frames(images, file, NUM_FRAMES, _true_labels(field), POINTS)
        say(f"{file}: {NUM_FRAMES} frames, {NUM_LABELLED_FRAMES if is_labelled else 'none'} of them labelled")
    write_portable_configuration(folder, videos, POINTS, EDGES)
    say(f"to learn from it: retracker learn {shlex.quote(str(folder))} --out mouse.safetensors")


def _true_labels(field: OpenField) -> list[Label]:
    """Label the visible body parts in evenly spaced frames."""
    spacing = NUM_FRAMES // NUM_LABELLED_FRAMES
    labels = []
    for t in range(spacing // 2, NUM_FRAMES, spacing):
        xy, visible = field.parts_in(t)
        for (individual, part), (x, y), is_visible in zip(POINTS, xy.round(2).tolist(), visible, strict=True):
            if is_visible:
                labels.append(Label(part, t, x, y, individual))
    return labels
