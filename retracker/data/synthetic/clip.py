"""One clip from one seed: its scene at the right pace, its queries and their exact tracks."""

from dataclasses import dataclass, replace

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.data.recordings import positions
from retracker.data.synthetic.content import (
    DIFFICULTIES,
    GROUPS,
    TILE,
    ClipSettings,
    Difficulty,
    sample_light,
    sample_scene,
    sample_sensor,
    shift_textures,
)
from retracker.data.synthetic.render import render_frames
from retracker.data.synthetic.scene import Posed, Scene, pose, raycast, scene_flow, trace_points
from retracker.data.synthetic.seeds import SeededRandom
from retracker.data.synthetic.textures import PHOTOGRAPHS, TEXTURES, draw_texture
from retracker.types import Queries, VideoSample

ATTEMPTS = 40  # scenes drawn before a strict clip is declared impossible
RETURNING = 0.15  # of a strict hard clip's queries: leave the frame and come back
HIDDEN = 0.25  # of a strict clip's queries: hidden for a while inside the frame
STILL = 1e-6  # px per frame: what a locked camera sees of a wall moves by less, which is rounding
RIM = 1 / 40  # of the frame's width: so far around a point, something else is in front
STEP = 0.05  # of the depth: walls that meet in a crease have a smaller one, and no rim


@dataclass(frozen=True, kw_only=True)
class Candidates:
    """Points that queries may be chosen from, with what happens to each."""

    xy: Float[Tensor, "T P 2"]
    visible: Bool[Tensor, "T P"]
    birth: Int[Tensor, " P"]
    foreground: Bool[Tensor, " P"]
    rim: Bool[Tensor, " P"]  # near an occlusion boundary, in the frame of its birth
    fastest: Float[Tensor, " P"]  # px per frame, while it is visible
    hidden: Int[Tensor, " P"]  # longest run of frames inside the frame but covered, after birth
    returns: Bool[Tensor, " P"]  # leaves the frame after birth and is visible again


def render_one(seed: int, settings: ClipSettings) -> VideoSample:
    """The clip of a seed."""
    scene, queries, tracks, visible = sample_clip(seed, settings)
    flow = None
    if settings.dense_flow:
        flow = scene_flow(scene, 0, range(settings.num_frames))
        flow = replace(flow, displacement=flow.displacement.float())
    return VideoSample(
        video=render_frames(scene),
        queries=queries,
        tracks=tracks,
        visible=visible,
        labelled=torch.ones_like(visible),
        located=torch.ones_like(visible),
        name=f"synthetic/{settings.difficulty}-{seed}",
        flow=flow,
    )


def sample_clip(
    seed: int, settings: ClipSettings
) -> tuple[Scene, Queries, Float[Tensor, "T N 2"], Bool[Tensor, "T N"]]:
    """The scene of a seed, its queries, and their tracks and visibility."""
    for attempt in range(ATTEMPTS):
        rng = SeededRandom(seed, attempt)
        group = rng.pick(DIFFICULTIES) if settings.difficulty == "train" else settings.difficulty
        scene = _scene(settings, GROUPS[group], rng)
        points = _candidates(scene, settings, rng)
        chosen = _choose(points, settings, GROUPS[group], rng)
        if chosen is not None:
            tracks, birth = points.xy[:, chosen].float(), points.birth[chosen]
            return scene, Queries(xy=positions(tracks, birth), frame=birth), tracks, points.visible[:, chosen]
    raise ValueError(
        f"no {settings.difficulty} clip of these settings was found in {ATTEMPTS} attempts: {settings}"
    )


def _scene(settings: ClipSettings, difficulty: Difficulty, rng: SeededRandom) -> Scene:
    surfaces, camera, focal = sample_scene(settings, difficulty, rng)
    tile = round(TILE * max(settings.width, settings.height))
    photographs = TEXTURES if settings.spare_held_out else PHOTOGRAPHS
    weak = difficulty.weak if settings.weak is None else settings.weak
    chances = [weak if surface.foreground else weak * settings.weak_walls for surface in surfaces]
    scene = Scene(
        camera=camera,
        focal=focal,
        textures=[draw_texture(tile, chance, rng, photographs, settings.photo_share) for chance in chances],
        surfaces=shift_textures(surfaces, rng),
        sensor=sample_sensor(settings, difficulty, rng),
        light=sample_light(rng) if settings.shaded > 0 and rng.chance(settings.shaded) else None,
        time=torch.arange(settings.num_frames, dtype=torch.float64) * settings.frame_stride,
        height=settings.height,
        width=settings.width,
    )
    pace = rng.uniform(0.35, 0.9) * difficulty.speed * settings.width
    for _ in range(2):  # speed is only nearly proportional to pace
        factor = float((pace / _usual_speed(scene).clamp(min=1e-3)).clamp(0.05, 8))
        surfaces = [surface if surface.occluder else surface.sped_up(factor) for surface in scene.surfaces]
        scene = replace(scene, surfaces=surfaces, camera=scene.camera.sped_up(factor))
    return scene


def _usual_speed(scene: Scene) -> Float[Tensor, ""]:
    """A high percentile, over a grid and some moments, of how far moving points go in a frame, px."""
    x = (torch.arange(8, dtype=torch.float64) + 0.5) / 8 * scene.width
    y = (torch.arange(8, dtype=torch.float64) + 0.5)[:, None] / 8 * scene.height
    moments = scene.time[torch.linspace(0, len(scene.time) - 1, 6).long()]
    _, points = raycast(pose(scene, moments), x, y)  # 6 8 8
    twice = points.map(lambda value: value.repeat(2, 1, 1))
    xy, visible, _ = trace_points(scene, twice, torch.cat([moments, moments + 1]))
    occluder = torch.tensor([surface.occluder for surface in scene.surfaces])[points.surface]
    step = (xy[6:] - xy[:6]).norm(dim=-1)
    step = step[~occluder & visible[:6] & visible[6:] & (step > STILL)]
    return step.quantile(0.96) if len(step) else torch.tensor(1.0)


def _candidates(scene: Scene, settings: ClipSettings, rng: SeededRandom) -> Candidates:
    """Points at random pixels of random birth frames, more than are needed."""
    count = 4 * settings.num_points + 64
    births = rng.uniforms(count, 0.0, max(1, settings.last_birth * settings.num_frames)).long()
    births = torch.where(rng.uniforms(count, 0.0, 1.0) < settings.first_frame_share, 0, births)
    births = births.clamp(max=settings.num_frames - 1)
    x, y = (rng.uniforms(count, 0.5, size - 0.5).double() for size in (scene.width, scene.height))
    posed = pose(scene, scene.time[births])  # one time per point
    _, points = raycast(posed, x[:, None, None], y[:, None, None])  # P 1 1
    points = points.map(Tensor.flatten)
    xy, visible, inside = (value[:, 0] for value in trace_points(scene, points, scene.time))
    alive = torch.arange(len(visible))[:, None] >= births
    step = (xy[1:] - xy[:-1]).norm(dim=-1) * (visible[1:] & visible[:-1])
    run = hidden = torch.zeros(count, dtype=torch.long)
    for covered in inside & ~visible & alive:
        run = (run + 1) * covered
        hidden = torch.maximum(hidden, run)
    return Candidates(
        xy=xy,
        visible=visible,
        birth=births,
        foreground=torch.tensor([surface.foreground for surface in scene.surfaces])[points.surface],
        rim=_beside_rim(posed, x, y, scene.width) if settings.rim_share else torch.zeros_like(visible[0]),
        fastest=torch.cat([step, torch.zeros_like(xy[:1, :, 0])]).amax(0) / settings.frame_stride,
        hidden=hidden,
        returns=((~inside & alive).cummax(0).values & visible).any(0),
    )


def _beside_rim(
    posed: list[Posed], x: Float[Tensor, " P"], y: Float[Tensor, " P"], width: int
) -> Bool[Tensor, " P"]:
    """Whether another surface ends or begins at any of eight places around pixels (x, y).

    ``posed``: at P times, one per pixel.
    """
    angle = torch.arange(8, dtype=torch.float64) * torch.pi / 4
    reach = torch.tensor(RIM * width)
    right, down = (torch.cat([torch.zeros(1), reach * part]) for part in (angle.cos(), angle.sin()))
    depth, found = raycast(posed, (x[:, None] + right)[:, None], (y[:, None] + down)[:, None])
    depth, surface = depth[:, 0], found.surface[:, 0]  # P 9, the pixel itself first
    foreground = torch.tensor([each.surface.foreground for each in posed])[surface]
    apart = (depth - depth[:, :1]).abs() > STEP * depth[:, :1]
    return ((surface != surface[:, :1]) & (apart | foreground | foreground[:, :1])).any(-1)


def _choose(
    found: Candidates, settings: ClipSettings, difficulty: Difficulty, rng: SeededRandom
) -> Int[Tensor, " N"] | None:
    """Which candidates become queries; None where the scene does not offer what its difficulty promises."""
    eligible = (
        found.visible.gather(0, found.birth[None])[0]
        & (found.fastest <= difficulty.speed * settings.width)
        & (found.hidden <= difficulty.occlusion[1])
    )
    if eligible.sum() < settings.num_points:
        return None
    # Kinds of points that come first, with the share of the queries that each shall have.
    quotas = [
        (settings.strict and difficulty.occlusion[1], found.hidden >= difficulty.occlusion[0], HIDDEN),
        (settings.strict and difficulty.jumps, found.returns, RETURNING),
        (settings.rim_share, found.rim, settings.rim_share),
        (difficulty.objects[1] and not settings.strict, found.foreground, settings.object_share),
    ]
    order = torch.randperm(len(eligible), generator=rng.generator)
    order = order[eligible[order]]
    ranked = []
    for wanted, kind, share in quotas:
        picks = order[kind[order]][: int(share * settings.num_points + 0.999)] if wanted else order[:0]
        if wanted and settings.strict and len(picks) < share * settings.num_points:
            return None
        ranked += picks.tolist()
    chosen = list(dict.fromkeys([*ranked, *order.tolist()]))[: settings.num_points]
    return torch.tensor(chosen)[torch.randperm(len(chosen), generator=rng.generator)]
