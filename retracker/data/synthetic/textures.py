"""Textures: procedural ones, and pieces of the photographs that scikit-image ships."""

from collections.abc import Sequence
from functools import cache
from pathlib import Path

import skimage
import torch
import torch.nn.functional as F
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.data.synthetic.seeds import SeededRandom
from retracker.media.image import read_image

# Matchers are benchmarked on these.
HELD_OUT = ("astronaut.png", "camera.png", "chelsea.png", "coffee.png", "rocket.jpg")
TEXTURES = (
    "brick.png", "coins.png", "grass.png", "gravel.png", "hubble_deep_field.jpg", "ihc.png", "moon.png",
    "motorcycle_left.png", "page.png", "retina.jpg",
)  # fmt: skip
PHOTOGRAPHS = tuple(sorted(HELD_OUT + TEXTURES))
LARGEST_PHOTOGRAPH = 640  # px; larger ones are shrunk once, so that cutting stays quick
PHOTO_SHARE = 0.55  # of the textures


def draw_texture(
    size: int, weak: float, rng: SeededRandom, photographs: Sequence[str], photo_share: float | int
) -> UInt8[Tensor, "3 K K"]:
    """A square texture: nearly blank with probability ``weak``, else often a piece of a photograph."""
    if rng.chance(weak):  # smooth and nearly flat, like a wall or the sky
        base = _colour(rng, 0.2, 0.8)
        slow = _noise(size, size / 10, 0.4, rng) * _colour(rng, 0.01, 0.05)
        texture = _grain(base + slow, rng, 0.008)
    elif rng.chance(photo_share):
        texture = _photograph(size, photographs, rng)
    else:
        texture = rng.pick((_clouds, _stripes, _blobs, _checks, _confetti))(size, rng)
    return (texture.clamp(0, 1) * 255).round().to(torch.uint8)


@cache
def photograph(name: str) -> Float[Tensor, "3 H W"]:
    """One of scikit-image's own photographs, in [0, 1]; nothing is ever downloaded."""
    image = read_image(Path(skimage.__file__).parent / "data" / name).float() / 255
    shrink = LARGEST_PHOTOGRAPH / max(image.shape[1:])
    if shrink < 1:
        image = F.interpolate(image[None], scale_factor=shrink, mode="bilinear", antialias=True)[0]
    return image


def _photograph(size: int, photographs: Sequence[str], rng: SeededRandom) -> Float[Tensor, "3 K K"]:
    image = photograph(rng.pick(photographs))
    side = int(min(image.shape[1:]) * rng.uniform(0.5, 1.0))
    top, left = (rng.integer(0, length - side) for length in image.shape[1:])
    piece = image[:, top : top + side, left : left + side]
    piece = F.interpolate(piece[None], size=(size, size), mode="bilinear", antialias=side > size)[0]
    if rng.chance(0.5):
        piece = piece.flip(-1)
    tint = _colour(rng, 0.75, 1.1)
    return _grain(piece ** rng.uniform(0.7, 1.3) * tint, rng, 0.04)


def _noise(size: int, finest: float, roughness: float, rng: SeededRandom) -> Float[Tensor, "K K"]:
    """Fractal noise of unit variance: octaves from the whole tile down to cells of ``finest`` px."""
    total = torch.zeros(1, 1, size, size)
    cells, height = 3, 1.0
    while size / cells >= finest:
        octave = torch.randn(1, 1, cells, cells, generator=rng.generator)
        mode = "bicubic" if cells < 32 else "bilinear"
        total = total + height * F.interpolate(octave, size=(size, size), mode=mode, align_corners=False)
        cells, height = cells * 2, height * roughness
    total = total[0, 0] - total.mean()
    return total / total.std().clamp(min=1e-6)


def _grain(texture: Float[Tensor, "3 K K"], rng: SeededRandom, strength: float) -> Float[Tensor, "3 K K"]:
    return texture + strength * _noise(texture.shape[-1], 2.5, 1.1, rng)


def _clouds(size: int, rng: SeededRandom) -> Float[Tensor, "3 K K"]:
    """Fractal noise in the colours of a path through a few random ones."""
    values = 0.5 + 0.28 * _noise(size, rng.uniform(2.0, 5.0), rng.uniform(0.55, 0.95), rng)
    count = rng.integer(2, 5)
    colours = rng.uniforms(3 * count, 0.02, 0.98).view(3, count)
    # Real surfaces are rarely saturated: move colours towards grey, keeping their brightness.
    colours = colours.mean(0) + (colours - colours.mean(0)) * rng.uniform(0.2, 1.0)
    if (colours.amax(1) - colours.amin(1)).max() < 0.45:
        colours[:, 0], colours[:, 1] = 0.1, 0.9
    place = values.clamp(0, 1) * (count - 1)
    low = place.floor().clamp(max=count - 2)
    part, low = place - low, low.long()
    return colours[:, low] * (1 - part) + colours[:, low + 1] * part


def _axes(size: int, rng: SeededRandom, bend: float) -> tuple[Tensor, Tensor]:
    """Rotated and gently bent coordinates, in units of the texture's side."""
    angle = rng.uniforms(1, 0.0, 6.2832)
    steps = torch.linspace(-0.5, 0.5, size)
    x, y = steps[None, :], steps[:, None]
    u, v = angle.cos() * x + angle.sin() * y, angle.cos() * y - angle.sin() * x
    if bend > 0:
        u = u + bend * _noise(size, size / 8, 0.4, rng)
        v = v + bend * _noise(size, size / 8, 0.4, rng)
    return u, v


def _soft_step(values: Tensor, softness: float) -> Tensor:
    return (values / softness).clamp(-1, 1) * 0.5 + 0.5


def _colour(rng: SeededRandom, low: float = 0.05, high: float = 0.95) -> Float[Tensor, "3 1 1"]:
    return rng.uniforms(3, low, high)[:, None, None]


def _two_materials(mask: Float[Tensor, "K K"], rng: SeededRandom) -> Float[Tensor, "3 K K"]:
    """Clouds, and one grainy colour where ``mask`` is 1."""
    size = mask.shape[-1]
    return _clouds(size, rng) * (1 - mask) + _grain(_colour(rng).expand(3, size, size), rng, 0.08) * mask


def _stripes(size: int, rng: SeededRandom) -> Float[Tensor, "3 K K"]:
    u, _ = _axes(size, rng, rng.uniform(0.0, 0.03))
    bands = (u * 6.2832 * rng.uniform(5.0, 14.0)).sin() + rng.uniform(-0.5, 0.5)
    return _two_materials(_soft_step(bands, 0.4), rng)


def _blobs(size: int, rng: SeededRandom) -> Float[Tensor, "3 K K"]:
    noise = _noise(size, size / rng.uniform(12.0, 40.0), 0.8, rng)
    return _two_materials(_soft_step(noise - rng.uniform(-0.3, 0.8), 0.15), rng)


def _checks(size: int, rng: SeededRandom) -> Float[Tensor, "3 K K"]:
    u, v = _axes(size, rng, rng.uniform(0.0, 0.015))
    count = rng.uniform(4.0, 10.0)
    board = (u * 3.1416 * count).sin() * (v * 3.1416 * count).sin()
    # Cells differ in brightness, or every crossing would look like every other.
    return _two_materials(_soft_step(board, 0.12), rng) * (0.85 + 0.15 * _noise(size, size / 12, 0.9, rng))


def _confetti(size: int, rng: SeededRandom) -> Float[Tensor, "3 K K"]:
    """Patches of flat colour with edges in all directions."""
    texture = _clouds(size, rng)
    for _ in range(3):
        u, v = _axes(size, rng, 0.04)
        cells = rng.uniform(5.0, 12.0)
        spot = 0.3 - ((u * cells) % 1 - 0.5).square() - ((v * cells) % 1 - 0.5).square()
        kept = _soft_step(_noise(size, size / 16, 0.9, rng), 0.1)
        kept = kept * _soft_step(spot - rng.uniform(0.12, 0.24), 0.02)
        texture = texture * (1 - kept) + _colour(rng) * kept
    return _grain(texture, rng, 0.03)
