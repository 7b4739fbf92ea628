"""One clip from one seed: its frames, its queries and their exact tracks."""

from collections.abc import Sequence
from dataclasses import replace

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.data.rays.cpu import on_cpu
from retracker.data.rays.rendering import Renderer
from retracker.data.rays.shot import Shot, follow, raycast
from retracker.data.recordings import positions_at
from retracker.data.synthetic.content import DIFFICULTIES, GROUPS, ClipSettings, Difficulty, sample_scene
from retracker.data.synthetic.scene import Scene, pose, render_frames, scene_flow
from retracker.data.synthetic.seeds import SeededRandom
from retracker.types import Queries, VideoSample

ATTEMPTS = 40  # scenes drawn before a clip is declared impossible
RETURNING = 0.15  # of a strict hard clip's queries leave the frame and come back
HIDDEN = 0.25  # of a strict clip's queries are occluded for a while inside the frame
RIM = 1 / 40  # of the frame's width: a point this close to an occlusion boundary lies beside it
DEPTH_JUMP = 0.05  # relative; walls that meet in a crease differ by less, and do not occlude each other


def render_one(seed: int, settings: ClipSettings, renderer: Renderer = on_cpu) -> VideoSample:
    """The clip of a seed."""
    scene, queries, tracks, visible = sample_clip(seed, settings)
    flow = scene_flow(scene, 0, range(settings.num_frames)) if settings.dense_flow else None
    return VideoSample(
        video=render_frames(scene, renderer),
        queries=queries,
        tracks=tracks,
        visible=visible,
        labelled=torch.ones_like(visible),
        located=torch.ones_like(visible),
        name=f"synthetic/{settings.difficulty}-{seed}",
        flow=None if flow is None else replace(flow, displacement=flow.displacement.float()),
    )


def sample_clip(
    seed: int, settings: ClipSettings
) -> tuple[Scene, Queries, Float[Tensor, "T N 2"], Bool[Tensor, "T N"]]:
    """The scene of a seed, its queries, and their tracks and visibility."""
    for attempt in range(ATTEMPTS):
        rng = SeededRandom(seed, attempt)
        difficulty = GROUPS[rng.pick(DIFFICULTIES) if settings.difficulty == "train" else settings.difficulty]
        scene = sample_scene(settings, difficulty, rng)
        if (labels := _sample_tracks(scene, settings, difficulty, rng)) is not None:
            return scene, *labels
    raise ValueError(
        f"no {settings.difficulty} clip of these settings was found in {ATTEMPTS} attempts: {settings}"
    )


def _sample_tracks(
    scene: Scene, settings: ClipSettings, difficulty: Difficulty, rng: SeededRandom
) -> tuple[Queries, Float[Tensor, "T N 2"], Bool[Tensor, "T N"]] | None:
    """Queries, tracks and visibility; None if too few points of the scene meet its difficulty."""
    # P candidates at random pixels of random frames.
    count = 4 * settings.num_points + 64
    birth = rng.uniforms(count, 0.0, max(1, settings.last_birth * settings.num_frames)).long()
    birth = torch.where(rng.uniforms(count, 0.0, 1.0) < settings.first_frame_share, 0, birth)
    birth = birth.clamp(max=settings.num_frames - 1)
    x, y = (rng.uniforms(count, 0.5, size - 0.5).double() for size in (scene.width, scene.height))
    shot = pose(scene, scene.time)
    _, points = raycast(shot, x, y, birth)
    xy, visible, inside = (value[:, 0] for value in follow(shot, points))  # T P
    foreground = torch.tensor([surface.foreground for surface in scene.surfaces])

    # Only those may be queried that are no faster, and occluded for no longer, than the difficulty allows.
    alive = torch.arange(len(visible))[:, None] >= birth
    speed = xy.diff(dim=0).norm(dim=-1) * (visible[1:] & visible[:-1]) / settings.frame_stride
    run = occlusion = torch.zeros_like(birth)  # the current and the longest one, frames
    for occluded in inside & ~visible & alive:
        run = (run + 1) * occluded
        occlusion = torch.maximum(occlusion, run)
    eligible = visible[birth, torch.arange(count)] & (occlusion <= difficulty.occlusion[1])
    eligible &= (speed <= difficulty.speed * settings.width).all(0)

    quotas = []
    if settings.strict and difficulty.occlusion[1]:
        quotas.append((occlusion >= difficulty.occlusion[0], HIDDEN))
    if settings.strict and difficulty.jumps:
        quotas.append((((~inside & alive).cummax(0).values & visible).any(0), RETURNING))
    if settings.rim_share:
        quotas.append((_beside_boundary(shot, foreground, birth, x, y), settings.rim_share))
    if difficulty.objects[1] and not settings.strict:
        quotas.append((foreground[points.surface], settings.object_share))
    chosen = _choose(eligible, quotas, settings, rng)
    if chosen is None:
        return None
    tracks, birth = xy[:, chosen].float(), birth[chosen]
    return Queries(xy=positions_at(tracks, birth), frame=birth), tracks, visible[:, chosen]


def _choose(
    eligible: Bool[Tensor, " P"],
    quotas: Sequence[tuple[Bool[Tensor, " P"], float | int]],
    settings: ClipSettings,
    rng: SeededRandom,
) -> Int[Tensor, " N"] | None:
    """Random eligible points, first a given share of each kind; None if there are too few."""
    order = torch.randperm(len(eligible), generator=rng.generator)
    order, preferred = order[eligible[order]], []
    for kind, share in quotas:
        picks = order[kind[order]][: int(share * settings.num_points + 0.999)]
        if settings.strict and len(picks) < share * settings.num_points:
            return None
        preferred += picks.tolist()
    if len(order) < settings.num_points:
        return None
    chosen = list(dict.fromkeys(preferred + order.tolist()))[: settings.num_points]
    return torch.tensor(chosen)[torch.randperm(len(chosen), generator=rng.generator)]


def _beside_boundary(
    shot: Shot,
    is_object: Bool[Tensor, " S"],
    frame: Int[Tensor, " P"],
    x: Float[Tensor, " P"],
    y: Float[Tensor, " P"],
) -> Bool[Tensor, " P"]:
    """Whether an occlusion boundary lies beside pixels, each in its own frame."""
    angle = torch.arange(8, dtype=torch.float64) * torch.pi / 4
    right, down = (
        torch.cat([torch.zeros(1), RIM * shot.width * part]) for part in (angle.cos(), angle.sin())
    )
    depth, found = raycast(
        shot, x[:, None] + right, y[:, None] + down, frame[:, None]
    )  # P 9, the pixel first
    surface, foreground = found.surface, is_object[found.surface]
    apart = (depth - depth[:, :1]).abs() > DEPTH_JUMP * depth[:, :1]
    return ((surface != surface[:, :1]) & (apart | foreground | foreground[:, :1])).any(-1)
