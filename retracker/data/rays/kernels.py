"""Casting one ray and shading one pixel, in the Python that Numba compiles for a CPU and for CUDA.

Every shape is a unit form under an affine map. Rays are given in the camera's frame, with x right, y down and
z ahead, and are scaled to a depth of 1. Python's own floats would turn all arithmetic into float64, which is
slow on a GPU, so every number here is a float32. No index is checked.
"""

from collections.abc import Callable
from inspect import isfunction, unwrap
from math import copysign, floor, log2, sqrt
from types import FunctionType
from typing import Any, NamedTuple

import numpy as np

f32 = np.float32
Real = Any  # a float32, in a kernel
Vector = Any  # three of them
Function = Any  # plain or compiled
Pose = Any  # see below
Record = Any  # one row of a table below

ZERO, QUARTER, HALF, ONE, TWO, FOUR = (f32(x) for x in (0, 0.25, 0.5, 1, 2, 4))
TINY, FAR = f32(1e-12), f32(1e9)
NEAR = f32(0.05)  # nothing is drawn closer to a ray's origin; scenes are about 10 deep
WHITE = f32(255)
SOFTENING = f32(0.3)  # keeps the lobes of an outline finite at its centre and far away
SAME_PLACE = f32(2)  # pixels within which a pixel's samples on one shape are shaded as one
GRAZING = f32(0.02)  # cosine below which a texture is blurred no further
FACE_SHIFT = f32(0.37)  # of a texture between opposite faces, which would else be mirror images
SAMPLES = 4  # of a pixel, each at its own place and time
ROUNDS = 3  # of so many samples, where motion blurs a pixel, and
SPECKLE = f32(32)  # the first ones differ by more grey levels than this
CELLS = 24  # along each side of the grids that list the shapes which a ray can meet
LEVELS = 6  # sizes of a texture, each half of the last

# A sheet is z = (a x² + b y²) / 2. A dome and a room are an ellipsoid and a box that are seen from inside.
SHEET, CYLINDER, ELLIPSOID, BOX, DOME, ROOM = range(6)

# The pose of a shape in a frame is a table of float32, since CUDA reads the fields of a record byte by byte.
# Its first three rows map the camera's frame to the form. These are the others:
CHANGE = 3  # three rows: of that map, until the exposure ends
BEND = 6  # a and b of a sheet
PHASE = 7  # two of its ripple, in cycles
NEAREST = 8  # no part of the shape has a smaller depth than the first number
POSE_SHAPE = 9, 4

FORM = np.dtype(
    [
        ("kind", "i4"),
        ("has_outline", "i4"),  # else a sheet has no end
        ("outline", "f4", 3),  # three lobes, four lobes, and the squared radius of a hole
        ("ripple", "f4", (2, 2)),  # amplitude and frequency of two crossed shears that deform a sheet
        ("radii", "f4", 3),  # world units per unit of the form, at rest: textures are laid out in these
        ("holes", "f4"),  # there is no surface where the red of ``mask`` is below this
        ("mask", "i4"),
        ("mask_scale", "f4"),  # widths of that texture per world unit
    ],
    align=True,
)
PAINT = np.dtype(
    [
        ("texture", "i4", 2),  # the colours, and a detail that scales their brightness
        ("layout", "f4", (2, 2, 3)),  # of each, affine: from world units to widths of the texture
        ("detail", "f4"),  # its strength
        ("mixing", "f4", (3, 4)),  # affine: from the texture's colour to the surface's, from 0 to 255
        ("gloss", "f4"),  # share of white in the middle of a highlight
        ("is_lit", "i4"),
    ],
    align=True,
)
VIEW = np.dtype(
    [
        ("focal", "f4"),  # pixels
        ("light", "f4", 3),  # of unit length, towards the light
        ("sky", "f4", 3),  # the ambient light grows by its product with a normal
        ("ambient", "f4"),
        ("direct", "f4"),
        ("shadow", "f4"),  # share of the direct light that a shape in between takes
        ("to_cells", "f4", (2, 4)),  # from the camera's frame to the grid that the light sees
        ("gain", "f4", 3),
        ("noise", "f4"),  # standard deviation, in grey levels
        ("is_grey", "i4"),
        ("seed", "i4"),
    ],
    align=True,
)


class Geometry(NamedTuple):
    """S shapes in F frames."""

    forms: np.ndarray  # S of FORM
    poses: np.ndarray  # F S of POSE_SHAPE
    spans: np.ndarray  # F CELLS CELLS 2: where each cell's shapes begin and end in ``listed``
    listed: np.ndarray  # the nearest first
    atlas: np.ndarray  # textures, texels: red, green and blue in one int32, level after level
    levels: np.ndarray  # LEVELS 2: the first texel of each, and its side


class Lighting(NamedTuple):
    """What their frames need besides."""

    paints: np.ndarray  # S of PAINT
    views: np.ndarray  # F of VIEW
    spans: np.ndarray  # as in ``Geometry``, for the rays to the light
    listed: np.ndarray


def shade_pixel(
    video: np.ndarray, geometry: Geometry, lighting: Lighting, frame: int, row: int, column: int
) -> None:
    """Write a pixel of a video (F 3 H W)."""
    view, size = lighting.views[frame], (video.shape[2], video.shape[3])
    seed = scrambled(view.seed + row * size[1] + column)
    total, rounds = (ZERO, ZERO, ZERO), ZERO
    for number in range(ROUNDS):
        dither = copysign((f32(seed & 255) / WHITE + f32(number) / f32(ROUNDS)) % ONE, f32(seed & 256) - ONE)
        colour, is_speckled = sampled(geometry, lighting, frame, (f32(column), f32(row)), size, dither)
        total, rounds = plus(total, colour, ONE), rounds + ONE
        if number == 0 and not is_speckled:
            break
    colour = sensed(view, scaled(total, ONE / rounds), seed)
    video[frame, 0, row, column] = to_byte(colour[0])
    video[frame, 1, row, column] = to_byte(colour[1])
    video[frame, 2, row, column] = to_byte(colour[2])


def sampled(
    geometry: Geometry, lighting: Lighting, frame: int, corner: Any, size: Any, dither: Real
) -> tuple[Vector, Any]:
    """The mean colour of a pixel's samples, and whether more are needed. Each place is shaded once."""
    focal = lighting.views[frame].focal
    colour = total = first = (ZERO, ZERO, ZERO)
    count = last_depth = last_time = ZERO
    last_shape, num_places, darkest, brightest = -1, 0, FAR, -FAR
    for sample in range(SAMPLES + 1):
        shape, depth, point, time = -1, FAR, total, ZERO
        if sample < SAMPLES:
            right, down, time = place_of_sample(sample, dither)
            shape, depth, point = cast(
                geometry, frame, time, corner[0] + right, corner[1] + down, focal, size
            )
        if last_shape >= 0:
            apart = times(plus(point, first, -ONE), geometry.forms[last_shape].radii)
            if shape != last_shape or sqrt(dot(apart, apart)) * focal > SAME_PLACE * depth:
                ray = ray_through(corner[0] + HALF, corner[1] + HALF, focal, size)
                hit = last_shape, last_depth, scaled(total, ONE / count)
                shaded = shade(geometry, lighting, frame, last_time, ray, hit)
                colour = plus(colour, shaded, count / f32(SAMPLES))
                darkest, brightest = min(darkest, shaded[1]), max(brightest, shaded[1])
                last_shape, num_places = -1, num_places + 1
        if last_shape < 0:
            last_shape, last_depth, last_time, first, total, count = shape, depth, time, point, point, ONE
        else:
            total, count = plus(total, point, ONE), count + ONE
    return colour, num_places > 2 and brightest - darkest > SPECKLE  # an edge at rest has two places


def sensed(view: Record, colour: Vector, seed: int) -> Vector:
    """What the camera's sensor makes of a colour."""
    noise = gaussian(seed + 1), gaussian(seed + 2), gaussian(seed + 3)
    colour = plus(times(colour, view.gain), noise, view.noise)
    if view.is_grey:
        grey = (colour[0] + colour[1] + colour[2]) / f32(3)
        return grey, grey, grey
    return colour


def place_of_sample(sample: int, dither: Real) -> Vector:
    """Where in a pixel a sample lies, on a rotated grid, and when: from -1 to 1 of the exposure's half."""
    right = (f32(sample) + HALF) * QUARTER
    down = (f32((0b10001101 >> (2 * sample)) & 3) + HALF) * QUARTER  # the rows 1, 3, 0 and 2
    time = (dither + copysign(f32(sample == 0 or sample == 3), dither)) * HALF  # opposite times cancel
    return right, down, time if sample > 1 else -time


def ray_through(x: Real, y: Real, focal: Real, size: Any) -> Vector:
    return (x - HALF * f32(size[1])) / focal, (y - HALF * f32(size[0])) / focal, ONE


def cast(
    geometry: Geometry, frame: int, time: Real, x: Real, y: Real, focal: Real, size: Any
) -> tuple[int, Real, Vector]:
    """The nearest shape at a place of a frame, or -1; its depth, and the point of its unit form."""
    ray = ray_through(x, y, focal, size)
    row, column = cell_of(y * f32(CELLS) / f32(size[0])), cell_of(x * f32(CELLS) / f32(size[1]))
    shape, depth, point = -1, FAR, (ZERO, ZERO, ZERO)
    for index in range(geometry.spans[frame, row, column, 0], geometry.spans[frame, row, column, 1]):
        candidate = geometry.listed[index]
        pose = geometry.poses[frame, candidate]
        if pose[NEAREST, 0] >= depth:
            break
        origin = plus(last_column(pose, 0), last_column(pose, CHANGE), time)
        direction = moved(pose, time, ray, ZERO)
        distance = meet(geometry, geometry.forms[candidate], pose, origin, direction, depth)
        if distance < depth:
            shape, depth, point = candidate, distance, plus(origin, direction, distance)
    return shape, depth, point


def is_in_shadow(
    geometry: Geometry, lighting: Lighting, frame: int, time: Real, place: Vector, own: int
) -> bool:
    """Whether another shape lies between a place in the camera's frame and the light."""
    view = lighting.views[frame]
    row, column = cell_of(affine(view.to_cells, 1, place, ONE)), cell_of(affine(view.to_cells, 0, place, ONE))
    for index in range(lighting.spans[frame, row, column, 0], lighting.spans[frame, row, column, 1]):
        candidate = lighting.listed[index]
        if candidate != own:
            pose = geometry.poses[frame, candidate]
            origin, direction = moved(pose, time, place, ONE), moved(pose, time, triple(view.light), ZERO)
            if meet(geometry, geometry.forms[candidate], pose, origin, direction, FAR) < FAR:
                return True
    return False


def meet(
    geometry: Geometry, form: Record, pose: Pose, origin: Vector, direction: Vector, before: Real
) -> Real:
    """How far along a ray it first meets a unit form; FAR if it does not, or not ``before`` a distance."""
    if form.kind == SHEET:
        enter, leave = through_sheet(pose, origin, direction)
    elif form.kind == BOX or form.kind == ROOM:
        enter, leave = within_slab(origin[0], direction[0], -FAR, FAR)
        enter, leave = within_slab(origin[1], direction[1], enter, leave)
        enter, leave = within_slab(origin[2], direction[2], enter, leave)
    elif form.kind == CYLINDER:
        enter, leave = within_sphere((origin[0], origin[1], ZERO), (direction[0], direction[1], ZERO))
        enter, leave = within_slab(origin[2], direction[2], enter, leave)
    else:
        enter, leave = within_sphere(origin, direction)
    if enter > leave:
        return FAR
    # Only a sheet, a shape with holes and a hollow one show their far side.
    shows_far_side = form.kind == SHEET or form.kind >= DOME or form.holes > ZERO
    for side in range(int(form.kind >= DOME), 1 + int(shows_far_side)):
        distance = leave if side else enter
        if NEAR < distance < before and is_solid(geometry, form, pose, plus(origin, direction, distance)):
            return distance
    return FAR


def within_slab(origin: Real, direction: Real, enter: Real, leave: Real) -> tuple[Real, Real]:
    """The part of a stretch of a ray on which one coordinate lies between -1 and 1."""
    inverse = ONE / (direction if abs(direction) > TINY else TINY)
    middle = -origin * inverse
    return max(enter, middle - abs(inverse)), min(leave, middle + abs(inverse))


def within_sphere(origin: Vector, direction: Vector) -> tuple[Real, Real]:
    """Where a ray enters and leaves the unit sphere. From its closest point, float32 serves far ones, too."""
    inverse = ONE / (dot(direction, direction) + TINY)
    middle = -dot(origin, direction) * inverse
    closest = plus(origin, direction, middle)
    inside = ONE - dot(closest, closest)
    if inside < ZERO:
        return FAR, -FAR
    half = sqrt(inside * inverse)
    return middle - half, middle + half


def through_sheet(pose: Pose, origin: Vector, direction: Vector) -> tuple[Real, Real]:
    """The two distances at which a ray meets a sheet; one of them is huge if that is a plane."""
    bent = HALF * pose[BEND, 0] * direction[0], HALF * pose[BEND, 1] * direction[1], ZERO
    a = dot(bent, direction)
    b = TWO * dot(bent, origin) - direction[2]
    c = HALF * (pose[BEND, 0] * origin[0] * origin[0] + pose[BEND, 1] * origin[1] * origin[1]) - origin[2]
    discriminant = b * b - FOUR * a * c
    if discriminant < ZERO:
        return FAR, -FAR
    stable = -HALF * (b + copysign(sqrt(discriminant) + TINY, b))
    one, other = c / stable, stable / a if abs(a) > TINY else FAR
    return min(one, other), max(one, other)


def is_solid(geometry: Geometry, form: Record, pose: Pose, point: Vector) -> bool:
    """Whether a point of a unit form lies within its outline, and in none of its holes."""
    if form.has_outline:  # a disc, a clover, a cross or a ring, of a radius of about 1
        u, v, _ = material_point(form, pose, point)
        square = u * u + v * v
        three_lobes = form.outline[0] * u * (u * u - f32(3) * v * v)
        four_lobes = form.outline[1] * (square * square - f32(8) * u * u * v * v)
        return form.outline[2] < square < ONE - (three_lobes + four_lobes) / (square + SOFTENING)
    if form.holes > ZERO:
        u, v = unwrapped(form, pose, point)
        return texel(geometry, form.mask, 0, u * form.mask_scale, v * form.mask_scale)[0] > form.holes
    return True


def shear(amplitude: Real, frequency: Real, phase: Real, along: Real) -> Real:
    """How far a ripple moves points on one axis, given their coordinate on the other: a wave of parabolas."""
    cycles = (along * frequency + phase) % ONE - HALF
    return amplitude * cycles * (f32(8) - f32(16) * abs(cycles))


def material_point(form: Record, pose: Pose, point: Vector) -> Vector:
    """What stays the same of a point of a unit form from frame to frame: on a sheet, its place unrippled."""
    if form.kind != SHEET:
        return point
    u, v = point[0], point[1]
    if form.ripple[0, 0] != ZERO or form.ripple[1, 0] != ZERO:
        v -= shear(form.ripple[1, 0], form.ripple[1, 1], pose[PHASE, 1], u)
        u -= shear(form.ripple[0, 0], form.ripple[0, 1], pose[PHASE, 0], v)
    return u, v, ZERO


def normal_of(form: Record, pose: Pose, point: Vector) -> Vector:
    """A normal of the unit form, of any length and to either side."""
    x, y, z = point
    if form.kind == SHEET:
        return pose[BEND, 0] * x, pose[BEND, 1] * y, -ONE
    if form.kind == CYLINDER:
        return (ZERO, ZERO, z) if z * z > x * x + y * y else (x, y, ZERO)
    if form.kind == BOX or form.kind == ROOM:
        if abs(x) > max(abs(y), abs(z)):
            return x, ZERO, ZERO
        return (ZERO, y, ZERO) if abs(y) > abs(z) else (ZERO, ZERO, z)
    return point


def unwrapped(form: Record, pose: Pose, point: Vector) -> tuple[Real, Real]:
    """A point's place on the plane of its texture, in world units. A solid is painted from six sides."""
    x, y, z = times(material_point(form, pose, point), form.radii)
    if form.kind == SHEET:
        return x, y
    normal = normal_of(form, pose, point)
    facing = normal[0] / form.radii[0], normal[1] / form.radii[1], normal[2] / form.radii[2]
    shift = FACE_SHIFT * (form.radii[0] + form.radii[1] + form.radii[2])
    if abs(facing[0]) > max(abs(facing[1]), abs(facing[2])):
        return y + copysign(shift, x), -z
    if abs(facing[1]) > abs(facing[2]):
        return x + copysign(TWO * shift, y), -z
    return x, y + copysign(TWO * shift, z)


def shade(geometry: Geometry, lighting: Lighting, frame: int, time: Real, ray: Vector, hit: Any) -> Vector:
    """The colour of what ``cast`` has hit: Lambert's law with shadows, and Blinn's highlight."""
    shape, depth, point = hit
    form, pose = geometry.forms[shape], geometry.poses[frame, shape]
    paint, view = lighting.paints[shape], lighting.views[frame]
    towards_camera = unit(scaled(ray, -ONE))
    normal = unit(transposed(pose, normal_of(form, pose, point)))
    facing = dot(normal, towards_camera)
    normal = scaled(normal, copysign(ONE, facing))

    u, v = unwrapped(form, pose, point)
    footprint = depth / (view.focal * sqrt(max(abs(facing), GRAZING)))  # of a pixel, in world units
    colour = painted(geometry, paint, 0, u, v, footprint)
    colour = (
        max(affine(paint.mixing, 0, colour, ONE), ZERO),
        max(affine(paint.mixing, 1, colour, ONE), ZERO),
        max(affine(paint.mixing, 2, colour, ONE), ZERO),
    )
    if paint.detail != ZERO:
        colour = scaled(
            colour, ONE + paint.detail * (painted(geometry, paint, 1, u, v, footprint)[1] / WHITE - HALF)
        )
    if not paint.is_lit:
        return colour

    light = triple(view.light)
    cosine, share = max(dot(normal, light), ZERO), ONE
    if (
        view.shadow > ZERO
        and cosine > ZERO
        and is_in_shadow(geometry, lighting, frame, time, scaled(ray, depth), shape)
    ):
        share -= view.shadow
    highlight = max(dot(normal, unit(plus(light, towards_camera, ONE))), ZERO)
    for _ in range(5):  # to the 32nd power
        highlight *= highlight
    brightness = view.ambient + dot(normal, triple(view.sky)) + view.direct * share * cosine
    return plus(scaled(colour, brightness), (WHITE, WHITE, WHITE), paint.gloss * share * highlight)


def painted(geometry: Geometry, paint: Record, layer: int, u: Real, v: Real, footprint: Real) -> Vector:
    """The colour of a layer's texture, between the two levels whose texels are most like a pixel in size."""
    layout = paint.layout
    x = layout[layer, 0, 0] * u + layout[layer, 0, 1] * v + layout[layer, 0, 2]
    y = layout[layer, 1, 0] * u + layout[layer, 1, 1] * v + layout[layer, 1, 2]
    area = abs(layout[layer, 0, 0] * layout[layer, 1, 1] - layout[layer, 0, 1] * layout[layer, 1, 0])
    texels = footprint * sqrt(area) * f32(geometry.levels[0, 1])
    if texels <= ONE:
        return texel(geometry, paint.texture[layer], 0, x, y)
    level = min(f32(log2(texels)), f32(LEVELS - 1))
    finer = min(int(level), LEVELS - 2)
    colour = scaled(texel(geometry, paint.texture[layer], finer, x, y), ONE + f32(finer) - level)
    return plus(colour, texel(geometry, paint.texture[layer], finer + 1, x, y), level - f32(finer))


def texel(geometry: Geometry, texture: int, level: int, x: Real, y: Real) -> Vector:
    """The colour at a place of a texture, in its widths: bilinear, and mirrored beyond its border."""
    first, side = geometry.levels[level, 0], geometry.levels[level, 1]
    column, right = mirrored(x, side)
    row, down = mirrored(y, side)
    upper, lower = first + row * side + column, first + (row + 1) * side + column
    colour = scaled(unpacked(geometry.atlas[texture, upper]), (ONE - right) * (ONE - down))
    colour = plus(colour, unpacked(geometry.atlas[texture, upper + 1]), right * (ONE - down))
    colour = plus(colour, unpacked(geometry.atlas[texture, lower]), (ONE - right) * down)
    return plus(colour, unpacked(geometry.atlas[texture, lower + 1]), right * down)


def mirrored(place: Real, side: int) -> tuple[int, Real]:
    """The texel before a place, and the weight of the next one."""
    turn = HALF * place
    index = abs(turn - f32(floor(turn)) - HALF) * f32(2 * side) - HALF
    before = max(0, min(int(index), side - 2))
    return before, min(max(index - f32(before), ZERO), ONE)


def unpacked(value: int) -> Vector:
    return f32(value & 255), f32((value >> 8) & 255), f32((value >> 16) & 255)


def to_byte(value: Real) -> Any:
    return np.uint8(min(max(value, ZERO), WHITE) + HALF)


def cell_of(place: Real) -> int:
    return max(0, min(int(min(max(place, ZERO), f32(CELLS))), CELLS - 1))


def scrambled(seed: int) -> int:
    """31 bits that look random: a pixel needs no state of a generator."""
    for _ in range(3):
        seed = ((seed ^ (seed >> 15)) * 0x2C1B3C6D) & 0x7FFFFFFF
    return seed ^ (seed >> 16)


def gaussian(seed: int) -> Real:
    """Nearly a standard normal number: the sum of three uniform ones."""
    red, green, blue = unpacked(scrambled(seed))
    return (red + green + blue) * (TWO / WHITE) - f32(3)


def moved(pose: Pose, time: Real, vector: Vector, last: Real) -> Vector:
    """A point, whose ``last`` coordinate is 1, or a direction, in the frame of a unit form."""
    return (
        affine(pose, 0, vector, last) + time * affine(pose, CHANGE, vector, last),
        affine(pose, 1, vector, last) + time * affine(pose, CHANGE + 1, vector, last),
        affine(pose, 2, vector, last) + time * affine(pose, CHANGE + 2, vector, last),
    )


def affine(matrix: Any, row: int, vector: Vector, last: Real) -> Real:
    return dot((matrix[row, 0], matrix[row, 1], matrix[row, 2]), vector) + matrix[row, 3] * last


def last_column(matrix: Any, first: int) -> Vector:
    return matrix[first, 3], matrix[first + 1, 3], matrix[first + 2, 3]


def transposed(matrix: Any, vector: Vector) -> Vector:
    return (
        dot((matrix[0, 0], matrix[1, 0], matrix[2, 0]), vector),
        dot((matrix[0, 1], matrix[1, 1], matrix[2, 1]), vector),
        dot((matrix[0, 2], matrix[1, 2], matrix[2, 2]), vector),
    )


def triple(values: Any) -> Vector:
    return values[0], values[1], values[2]


def dot(a: Vector, b: Vector) -> Real:
    return a[0] * b[0] + a[1] * b[1] + a[2] * b[2]


def plus(a: Vector, b: Vector, factor: Real) -> Vector:
    return a[0] + factor * b[0], a[1] + factor * b[1], a[2] + factor * b[2]


def scaled(a: Vector, factor: Real) -> Vector:
    return factor * a[0], factor * a[1], factor * a[2]


def times(a: Vector, b: Any) -> Vector:
    return a[0] * b[0], a[1] * b[1], a[2] * b[2]


def unit(a: Vector) -> Vector:
    return scaled(a, ONE / sqrt(dot(a, a) + TINY))


def shade_frame(video: np.ndarray, geometry: Geometry, lighting: Lighting, frame: int) -> None:
    """A CPU's loop over the pixels of a frame."""
    for row in range(video.shape[2]):
        for column in range(video.shape[3]):
            shade_pixel(video, geometry, lighting, frame, row, column)


def probe(
    found: np.ndarray, geometry: Geometry, frames: np.ndarray, xy: np.ndarray, focal: np.ndarray, size: Any
) -> None:
    """A CPU's loop over places (P 2) of some frames. It writes shape, depth and material point (P 5)."""
    for index in range(len(frames)):
        frame = frames[index]
        shape, depth, point = cast(geometry, frame, ZERO, xy[index, 0], xy[index, 1], focal[frame], size)
        if shape >= 0:
            point = material_point(geometry.forms[shape], geometry.poses[frame, shape], point)
        found[index, 0], found[index, 1] = shape, depth
        found[index, 2], found[index, 3], found[index, 4] = point


def compiled(compile_function: Callable[[Function], Function]) -> dict[str, Any]:
    """This module's names, with compiled copies of its functions, which call each other."""
    names = dict(globals())
    for name, value in globals().items():
        if isfunction(value) and value.__module__ == __name__:
            names[name] = compile_function(FunctionType(unwrap(value).__code__, names, name))
    return names
