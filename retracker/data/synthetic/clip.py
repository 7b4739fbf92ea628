"""One clip from one seed: its scene at the right pace, its queries and their exact tracks."""

from dataclasses import dataclass, replace

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.data.synthetic.content import (
    DIFFICULTIES,
    GROUPS,
    ClipSettings,
    Difficulty,
    assemble,
    draw_lamp,
    no_lamp,
    sample_scene,
    sample_sensor,
)
from retracker.data.synthetic.scene import ATLAS_TILES, Posed, Scene, pose, raycast, trace_points
from retracker.data.synthetic.seeds import SeededRandom
from retracker.data.synthetic.textures import PHOTOGRAPHS, TEXTURES, draw_texture
from retracker.types import Queries, TensorStruct

ATTEMPTS = 40  # scenes drawn before a strict clip is declared impossible
TILE = 1.5  # side of a texture, in frame widths
RETURNING = 0.15  # of a strict hard clip's queries: leave the frame and come back
HIDDEN = 0.25  # of a strict clip's queries: hidden for a while inside the frame
STILL = 1e-6  # px per frame: what a locked camera sees of a wall moves by less, which is rounding
RIM = 1 / 40  # of the frame's width: so far around a point, something else is in front
STEP = 0.05  # of the depth: walls that meet in a crease have a smaller one, and no rim


@dataclass(frozen=True, kw_only=True)
class SceneClip(TensorStruct):
    """A scene and N points followed through it; axis B is 1 until clips are put together."""

    scene: Scene
    queries: Queries
    tracks: Float[Tensor, "B T N 2"]
    visible: Bool[Tensor, "B T N"]


@dataclass(frozen=True, kw_only=True)
class Candidates(TensorStruct):
    """Points that queries may be chosen from, with what happens to each."""

    xy: Float[Tensor, "T P 2"]
    visible: Bool[Tensor, "T P"]
    birth: Int[Tensor, " P"]
    mover: Bool[Tensor, " P"]
    rim: Bool[Tensor, " P"]  # beside one of any surface, in the frame of its birth
    fastest: Float[Tensor, " P"]  # px per frame, while it is visible
    hidden: Int[Tensor, " P"]  # longest run of frames inside the frame but covered, after birth
    returns: Bool[Tensor, " P"]  # leaves the frame after birth and is visible again


def sample_clip(seed: int, settings: ClipSettings) -> SceneClip:
    """Everything about one clip but its pixels, drawn from ``seed`` on the CPU."""
    for attempt in range(ATTEMPTS):
        rng = SeededRandom(seed, attempt)
        group = rng.pick(DIFFICULTIES) if settings.difficulty == "train" else settings.difficulty
        scene = _scene(settings, GROUPS[group], rng)
        points = _candidates(scene, settings, rng)
        chosen = _choose(points, settings, GROUPS[group], rng)
        if chosen is not None:
            tracks, birth = points.xy[:, chosen].float(), points.birth[chosen]
            return SceneClip(
                scene=scene,
                queries=Queries(xy=tracks[birth, torch.arange(len(birth))][None], frame=birth[None]),
                tracks=tracks[None],
                visible=points.visible[:, chosen][None],
            )
    raise ValueError(
        f"no {settings.difficulty} clip of these settings was found in {ATTEMPTS} attempts: {settings}"
    )


def _scene(settings: ClipSettings, difficulty: Difficulty, rng: SeededRandom) -> Scene:
    parts, camera = sample_scene(settings, difficulty, rng)
    tile = round(TILE * max(settings.width, settings.height))
    atlas = torch.zeros(3, ATLAS_TILES * tile, tile, dtype=torch.uint8)
    photographs = TEXTURES if settings.spare_held_out else PHOTOGRAPHS
    weak = difficulty.weak if settings.weak is None else settings.weak
    for index, part in enumerate(parts):
        own_weak = weak if part.mover else weak * settings.weak_walls
        texture = draw_texture(tile, own_weak, rng, photographs, settings.photo_share)
        atlas[:, index * tile : (index + 1) * tile] = texture
    scene = Scene(
        camera=camera,
        surfaces=assemble(parts, rng),
        film=sample_sensor(settings, difficulty, rng),
        lamp=draw_lamp(rng) if settings.shaded > 0 and rng.chance(settings.shaded) else no_lamp(),
        atlas=atlas,
        time=torch.arange(settings.num_frames, dtype=torch.float64) * settings.frame_stride,
        height=settings.height,
        width=settings.width,
    ).map(lambda value: value[None])
    pace = rng.uniform(0.35, 0.9) * difficulty.speed * settings.width
    for _ in range(2):  # speed is only nearly proportional to pace
        # Occluders keep their own pace.
        factor = (pace / _usual_speed(scene).clamp(min=1e-3)).clamp(0.05, 8)
        surfaces, own = scene.surfaces, torch.where(scene.surfaces.attached, 1.0, factor)
        surfaces = replace(
            surfaces, motion=surfaces.motion.sped_up(own), ripple_speed=surfaces.ripple_speed * own[..., None]
        )
        camera = replace(scene.camera, motion=scene.camera.motion.sped_up(factor.expand(1)))
        scene = replace(scene, surfaces=surfaces, camera=camera)
    return scene


def _usual_speed(scene: Scene) -> Float[Tensor, ""]:
    """A high percentile, over a grid and some moments, of how far moving points go in a frame, px."""
    x = (torch.arange(8, dtype=torch.float64) + 0.5) / 8 * scene.width
    y = (torch.arange(8, dtype=torch.float64) + 0.5)[:, None] / 8 * scene.height
    moments = scene.time[:, torch.linspace(0, scene.time.shape[1] - 1, 6).long()]
    _, points = raycast(pose(scene, moments), x, y)  # 1 6 8 8
    steps = []
    for index, moment in enumerate(moments[0]):
        now = points.map(lambda value, index=index: value[:, index].flatten(1))
        xy, visible, _ = trace_points(scene, now, torch.stack([moment, moment + 1])[None])
        own = ~scene.surfaces.attached[0, now.surface[0]] & visible[0].all(0)
        step = (xy[0, 1] - xy[0, 0]).norm(dim=-1)[own]
        steps.append(step[step > STILL])
    return torch.cat(steps).quantile(0.96) if any(len(step) for step in steps) else torch.tensor(1.0)


def _candidates(scene: Scene, settings: ClipSettings, rng: SeededRandom) -> Candidates:
    """Points at random pixels of random birth frames, more than are needed."""
    count = 4 * settings.num_points + 64
    births = rng.uniforms(count, 0.0, max(1, settings.last_birth * settings.num_frames)).long()
    births = torch.where(rng.uniforms(count, 0.0, 1.0) < settings.first_frame_share, 0, births)
    births = births.clamp(max=settings.num_frames - 1)
    x, y = (rng.uniforms(count, 0.5, size - 0.5).double() for size in (scene.width, scene.height))
    posed = pose(scene, scene.time[:, births])  # one time per point
    _, points = raycast(posed, x[:, None, None], y[:, None, None])  # 1 P 1 1
    points = points.map(lambda value: value[:, :, 0, 0])
    xy, visible, inside = (value[0] for value in trace_points(scene, points, scene.time))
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
        mover=scene.surfaces.mover[0, points.surface[0]],
        rim=_beside_rim(posed, x, y, scene.width) if settings.rim_share else torch.zeros_like(visible[0]),
        fastest=torch.cat([step, torch.zeros_like(xy[:1, :, 0])]).amax(0) / settings.frame_stride,
        hidden=hidden,
        returns=((~inside & alive).cummax(0).values & visible).any(0),
    )


def _beside_rim(
    posed: Posed, x: Float[Tensor, " P"], y: Float[Tensor, " P"], width: int
) -> Bool[Tensor, " P"]:
    """Whether another surface ends or begins at any of eight places around pixels (x, y).

    ``posed``: at P times, one per pixel.
    """
    angle = torch.arange(8, dtype=torch.float64) * torch.pi / 4
    reach = torch.tensor(RIM * width)
    right, down = (torch.cat([torch.zeros(1), reach * part]) for part in (angle.cos(), angle.sin()))
    depth, found = raycast(posed, (x[:, None] + right)[:, None], (y[:, None] + down)[:, None])
    depth, surface = depth[0, :, 0], found.surface[0, :, 0]  # P 9, the pixel itself first
    mover = posed.surfaces.mover[0, surface]
    apart = (depth - depth[:, :1]).abs() > STEP * depth[:, :1]
    return ((surface != surface[:, :1]) & (apart | mover | mover[:, :1])).any(-1)


def _choose(
    found: Candidates, settings: ClipSettings, difficulty: Difficulty, rng: SeededRandom
) -> Int[Tensor, " N"] | None:
    """Which candidates become queries; None where the scene does not offer what its difficulty promises."""
    fair = (
        found.visible.gather(0, found.birth[None])[0]
        & (found.fastest <= difficulty.speed * settings.width)
        & (found.hidden <= difficulty.occlusion[1])
    )
    if fair.sum() < settings.num_points:
        return None
    # Kinds of points that come first, with the share of the queries that each shall have.
    quotas = [
        (settings.strict and difficulty.occlusion[1], found.hidden >= difficulty.occlusion[0], HIDDEN),
        (settings.strict and difficulty.jumps, found.returns, RETURNING),
        (settings.rim_share, found.rim, settings.rim_share),
        (difficulty.objects[1] and not settings.strict, found.mover, settings.object_share),
    ]
    order = torch.randperm(len(fair), generator=rng.generator)
    order = order[fair[order]]
    ranked = []
    for wanted, kind, share in quotas:
        picks = order[kind[order]][: int(share * settings.num_points + 0.999)] if wanted else order[:0]
        if wanted and settings.strict and len(picks) < share * settings.num_points:
            return None
        ranked += picks.tolist()
    chosen = list(dict.fromkeys([*ranked, *order.tolist()]))[: settings.num_points]
    return torch.tensor(chosen)[torch.randperm(len(chosen), generator=rng.generator)]
