"""The clips whose tracks are recorded: animals to learn from, and everyday scenes not to forget."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import cycle
from typing import Any

from numpy.random import Generator

from retracker.data.appearance import Blur, Colour, Compress
from retracker.data.arena import Arena
from retracker.data.augment import Augment, Crop, Flip, Reverse
from retracker.data.datasets.synthetic import Synthetic
from retracker.data.datasets.tracks_folder import PseudoLabels
from retracker.data.recordings import NoUsablePoints
from retracker.data.sprites import Sprites
from retracker.data.warped_images import WarpedImages, Warping
from retracker.release.distil.data import ENDLESS
from retracker.release.held_out import progress
from retracker.types import VideoSample

SEED = 66274341  # far from any training run's
SIZE = 256
VIDEO_STRIDES = (2, 3, 4)  # the teachers saw every frame, so they knew better
VIDEO_FRAMES = 24
PAIR_REPEATS = 3  # a pair has one frame to learn from; among long tracks, matching would be forgotten


@dataclass(frozen=True, kw_only=True)
class Source:
    """One kind of clips, and how it is learnt from."""

    draw: Callable[[Generator], VideoSample]
    num_tracks: int  # that are kept of a clip
    retention: float  # weight of the starting refiner's positions as a second target
    label_noise: float = 0.15  # pixels within which the loss of positions is quadratic
    num_repeats: int = 1  # entries that each of its tracks gets in the replay buffer


def mixture(textures: str | None, labels: str | None) -> list[Source]:
    """The sources in the order of their turns. Raises ValueError if a folder holds nothing of use."""
    shared: dict[str, Any] = {"length": ENDLESS, "size": SIZE, "seed": SEED}
    arena = partial(Arena, textures, num_frames=40, num_points=48, pace=[0.5, 1.3], held_out=False, **shared)
    creatures, figures = (
        Source(draw=partial(any_clip, arena(kinds=kinds)), num_tracks=32, retention=0.0)
        for kinds in (["creatures"], ["animals", "walkers", "swarm"])
    )
    everyday = (
        Sprites(textures, num_frames=24, num_points=88, pace=[0.5, 2.0], **shared),
        Sprites(textures, num_frames=2, num_points=104, pace=[6.0, 25.0], **shared),
        Synthetic(difficulty="hard", num_frames=20, num_points=104, **shared),
    )
    sprites, pairs, rooms = (
        Source(draw=partial(any_clip, x), num_tracks=72, retention=0.25) for x in everyday
    )
    pairs = replace(pairs, num_repeats=PAIR_REPEATS)
    views = pairs if textures is None else replace(pairs, draw=partial(any_clip, warped_pairs(textures)))
    sources = [creatures, sprites, pairs, creatures, figures, sprites, creatures, rooms, views, sprites]
    if labels is None:
        return sources
    videos = PseudoLabels(labels, hidden=False)
    usable = [index for index in progress(range(len(videos)), "checking") if has_tracks(videos, index)]
    if not usable:
        raise ValueError(f"{labels}: no point of its videos is visible in two frames")
    draw = partial(sped_up_clip, videos, usable)
    return 2 * [Source(draw=draw, num_tracks=48, retention=0.5, label_noise=1.0)] + sources


def warped_pairs(textures: str) -> WarpedImages:
    """Pairs that differ by a homography, a slight spline warp and a change of colours."""
    return WarpedImages(
        textures,
        length=ENDLESS,
        num_frames=2,
        num_points=104,
        size=SIZE,
        seed=SEED,
        warping=Warping(zoom=2, turn=20, scale=0.35, stretch=0.45, shift=0.15, tilt=0.25, bend=0.02),
        looks=Colour(0.3, 0.3, 0.3, hue=10, gamma=0.2, grey=0.05, drift=0.5, independent=0.5),
        dense_flow=False,
    )


def draw_clips(sources: list[Source], rng: Generator) -> Iterator[tuple[VideoSample, Source]]:
    """Without end: clips of the sources in turn, some blurred and compressed as real videos are."""
    degrade = Augment([Blur(share=0.35, sigma=(0.3, 1.1)), Compress(share=0.5, quality=(40, 95))])
    for source in cycle(sources):
        try:
            yield degrade(source.draw(rng), rng), source
        except NoUsablePoints:
            continue


def any_clip(dataset: Sprites | Synthetic | WarpedImages, rng: Generator) -> VideoSample:
    return dataset[int(rng.integers(len(dataset)))]


def has_tracks(videos: PseudoLabels, index: int) -> bool:
    """Whether there is anything to follow. A broken file raises here, and not hours into the training."""
    with suppress(NoUsablePoints):
        videos.read(index, [0])
    visible = videos.stored(videos.clips[index].labels).masks["visible"]
    return bool((visible.sum(0) > 1).any())


def sped_up_clip(videos: PseudoLabels, usable: list[int], rng: Generator) -> VideoSample:
    """A moving view of some frames of a labelled video."""
    index = int(rng.choice(usable))
    length = videos.num_frames(index)
    stride = min(int(rng.choice(VIDEO_STRIDES)), length - 1)
    first = int(rng.integers(max(1, length - stride * (VIDEO_FRAMES - 1))))
    clip = videos.read(index, range(first, length, stride)[:VIDEO_FRAMES])
    crop = Crop((SIZE, SIZE), zoom=(0.9, 1.4), stretch=0.15, rotation=20, pan=0.15, drift=0.2, independent=0)
    return Augment([crop, Flip(horizontal=0.5, vertical=0.5), Reverse(share=0.5)])(clip, rng)
