"""Kernels of attention: over a frame's cells, over a point's few memories, and over its past frames."""

import numpy as np
import torch
from torch import Tensor

from retracker.cpu.gemm import dot_products
from retracker.cpu.jit import Array, Unsupported, array, expect, inline, jit, spaced_rows, view
from retracker.cpu.simd import LANES, exp, largest, load, repeat, store, total
from retracker.cpu.threads import in_parts

QUERIES_AT_ONCE = 320  # so that memory does not grow with the square of a frame's cells


def rotate(x: Tensor, angles: tuple[Tensor, Tensor]) -> Tensor:
    values = view(x)
    cos, sin = map(array, angles)
    while cos.ndim > 1 and len(cos) == 1:
        cos, sin = cos[0], sin[0]
    dim = values.shape[-1]
    if not cos.shape == sin.shape == values.shape[-cos.ndim :] or dim % 2:  # any other broadcast
        raise Unsupported
    rows = values.reshape(-1, cos.size)
    rotated = _rotate(*spaced_rows(rows), len(rows), cos.reshape(-1, dim), sin.reshape(-1, dim))
    return torch.from_numpy(rotated.reshape(values.shape))


def attention(q: Tensor, k: Tensor, v: Tensor, mask: Tensor | None) -> Tensor:
    arrays = queries, keys, values = view(q), view(k), view(v)
    batch, heads, _, dim = queries.shape
    size = keys.shape[2]
    if not keys.shape == values.shape == (batch, heads, size, dim):
        raise Unsupported

    def of_heads(part: slice) -> Array:
        return _attend_to_many(*(np.ascontiguousarray(x[0, part]) for x in arrays))

    if mask is None and batch == 1:
        attended = np.concatenate(in_parts(of_heads, heads, 2 * queries.size * size), axis=1)[None]
    elif mask is not None and mask.dtype == torch.bool and mask.shape == (batch, 1, 1, size):
        attended = _attend_to_few(*map(np.ascontiguousarray, (*arrays, mask.numpy()[:, 0, 0])))
    else:
        raise Unsupported
    return torch.from_numpy(attended.transpose(0, 2, 1, 3))


def attend_to_past(
    query: Tensor, key: Tensor, value: Tensor, past_keys: Tensor, past_values: Tensor, filled: Tensor
) -> Tensor:
    batch, count, frames, heads, dim = shape = past_keys.shape
    if batch != 1 or dim % LANES:
        raise Unsupported
    expect(
        query.shape == key.shape == value.shape == (1, count, heads * dim),
        "the points' tokens and their past",
    )
    expect(past_values.shape == shape and filled.shape == (1, count, frames), "the points' past")
    present = array(query)[0], array(key)[0], array(value)[0]
    values = spaced_rows(view(past_values).reshape(count, frames * heads * dim))
    past = array(past_keys)[0], *values, np.ascontiguousarray(filled.numpy()[0])
    return torch.from_numpy(_attend_to_past(*present, *past)[None])


@jit
def _rotate(x: Array, step: int, count: int, cos: Array, sin: Array) -> Array:
    places, dim = cos.shape
    half = dim // 2
    whole = half // LANES * LANES
    out = np.empty((count, places, dim), np.float32)
    for n in range(count):
        for p in range(places):
            source, target, angle = n * step + p * dim, (n * places + p) * dim, p * dim
            for k in range(0, whole, LANES):
                first, second = load(x, source + k), load(x, source + half + k)
                store(out, target + k, first * load(cos, angle + k) + second * load(sin, angle + k))
                store(
                    out,
                    target + half + k,
                    second * load(cos, angle + half + k) + first * load(sin, angle + half + k),
                )
            for k in range(whole, half):
                one, other = x[source + k], x[source + half + k]
                out[n, p, k] = one * cos[p, k] + other * sin[p, k]
                out[n, p, half + k] = other * cos[p, half + k] + one * sin[p, half + k]
    return out


@jit
def _attend_to_many(queries: Array, keys: Array, values: Array) -> Array:
    """Queries (h L d) over keys and values (h S d), by matrix products; the result is (L h d)."""
    heads, count, dim = queries.shape
    size = keys.shape[1]
    gain = np.float32(dim**-0.5)
    sums = np.empty(QUERIES_AT_ONCE, np.float32)
    out = np.empty((count, heads, dim), np.float32)
    for h in range(heads):
        for first in range(0, count, QUERIES_AT_ONCE):
            weights = dot_products(queries[h, first : first + QUERIES_AT_ONCE], keys[h])
            for n in range(len(weights)):
                highest = largest(weights[n, :size])
                row_sum = np.float32(0)
                for k in range(size):
                    weights[n, k] = exp(gain * (weights[n, k] - highest))
                    row_sum += weights[n, k]
                sums[n] = row_sum
            attended = dot_products(weights, values[h].T)
            for n in range(len(weights)):
                for k in range(dim):
                    out[first + n, h, k] = attended[n, k] / sums[n]
    return out


@jit
def _attend_to_few(queries: Array, keys: Array, values: Array, usable: Array) -> Array:
    """Queries (B h L d) over their own ``usable`` keys (B h S d); the result is (B L h d)."""
    batch, heads, count, dim = queries.shape
    weights = np.empty(keys.shape[2], np.float32)
    out = np.zeros((batch, count, heads, dim), np.float32)
    for b in range(batch):
        for h in range(heads):
            for n in range(count):
                for s in range(len(weights)):
                    logit = np.float32(0)
                    for k in range(dim):
                        logit += queries[b, h, n, k] * keys[b, h, s, k]
                    weights[s] = logit if usable[b, s] else -np.inf
                _softmax(weights, np.float32(dim**-0.5))
                for s in range(len(weights)):
                    for k in range(dim):
                        out[b, n, h, k] += weights[s] * values[b, h, s, k]
    return out


@jit
def _attend_to_past(
    query: Array, key: Array, value: Array, keys: Array, values: Array, step: int, filled: Array
) -> Array:
    """The present (N D) and the past (N F h d), whose heads fill vectors; ``values`` are spaced rows."""
    count, frames, heads, dim = keys.shape
    width = heads * dim
    weights = np.empty(frames + 1, np.float32)  # the present comes last
    out = np.empty((count, width), np.float32)
    for n in range(count):
        for h in range(heads):
            now = n * width + h * dim
            past = n * frames * width + h * dim
            weights[frames] = _dot(query, now, key, now, dim)
            for f in range(frames):
                weights[f] = _dot(query, now, keys, past + f * width, dim) if filled[n, f] else -np.inf
            _softmax(weights, np.float32(dim**-0.5))
            for k in range(0, dim, LANES):
                lanes = weights[frames] * load(value, now + k)
                for f in range(frames):
                    lanes += weights[f] * load(values, n * step + h * dim + f * width + k)
                store(out, now + k, lanes)
    return out


@inline
def _softmax(logits: Array, gain: np.float32) -> None:
    """Of a few logits times a gain, in place; minus infinity becomes exactly 0."""
    highest = logits[0]
    for logit in logits:
        highest = max(highest, logit)
    row_sum = np.float32(0)
    for s in range(len(logits)):
        logits[s] = exp(gain * (logits[s] - highest)) if logits[s] != -np.inf else 0
        row_sum += logits[s]
    for s in range(len(logits) if row_sum != 0 else 0):  # with nothing to attend to, the result is 0
        logits[s] /= row_sum


@inline
def _dot(one: Array, first: int, other: Array, other_first: int, count: int) -> np.float32:
    products = repeat(0)
    for k in range(0, count, LANES):
        products += load(one, first + k) * load(other, other_first + k)
    return total(products)
