"""The process that renders on a GPU for the data workers of one rank.

Workers draw a scene, and later label and augment its frames as those of any dataset. Only the pixels are
made here. Forked workers cannot use CUDA, and whatever fails in a process of its own, the training's CUDA
graphs and memory are untouched: the workers then render by themselves.
"""

import logging
import multiprocessing
import os
import pickle
import secrets
import subprocess
import sys
import threading
import weakref
from collections.abc import Mapping, Sequence
from contextlib import suppress
from importlib.util import find_spec
from multiprocessing.connection import Client, Listener
from typing import Any

import numpy as np
import torch
from jaxtyping import UInt8

from retracker.data.rays.cpu import on_cpu
from retracker.data.rays.kernels import Geometry, Lighting
from retracker.data.rays.rendering import Renderer

log = logging.getLogger(__name__)
MOST_WAITING = 256  # workers
MOST_DIFFERENCE = 0.5  # grey levels between a GPU's frame and the CPU's, on average


class RenderProcess:
    """A renderer for all workers, which asks a program that calls ``serve``. The process ends with it."""

    def __init__(self, arguments: Sequence[str], environment: Mapping[str, str]) -> None:
        process = subprocess.Popen(
            [sys.executable, *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**os.environ, **environment},
            start_new_session=True,  # Ctrl-C and a scheduler's signals let the workers finish their clips
        )
        assert process.stdin is not None and process.stdout is not None
        self._end = weakref.finalize(self, _end, process)
        self._key, self._address = secrets.token_bytes(), ""
        self._is_over = multiprocessing.get_context("spawn").RawValue("b")  # also works with forked workers
        try:
            pickle.dump(self._key, process.stdin)
            process.stdin.flush()
            self._address = pickle.load(process.stdout)
        except EOFError, OSError, pickle.UnpicklingError:
            self._give_up("its process did not start")

    def __call__(
        self, geometry: Geometry, lighting: Lighting, height: int, width: int
    ) -> UInt8[np.ndarray, "F 3 H W"]:
        answer: np.ndarray | str = "its process has ended"
        if not self._is_over.value:
            with suppress(EOFError, OSError), Client(self._address, authkey=self._key) as connection:
                connection.send((geometry, lighting, height, width))
                answer = connection.recv()
        if isinstance(answer, str):
            self._give_up(answer)
            return on_cpu(geometry, lighting, height, width)
        return answer

    def close(self) -> None:
        """From now on, each caller renders by itself."""
        self._is_over.value = True
        self._end()

    def _give_up(self, reason: str) -> None:
        was_over, self._is_over.value = self._is_over.value, True
        if not was_over:
            log.warning("the GPU cannot render the clips, so the data workers do: %s", reason)

    def __getstate__(self) -> dict[str, Any]:
        """A worker that is not forked gets only the way to the process."""
        return {name: value for name, value in vars(self).items() if name != "_end"}


def _end(process: subprocess.Popen) -> None:
    with suppress(OSError), process:
        process.kill()  # a forked worker finds that it is not its child, and sends no signal


def render_process(device: torch.device) -> RenderProcess | None:
    """That of an NVIDIA GPU; None without the extra."""
    if find_spec("numba_cuda_mlir") is None:
        if not device.index:  # once for each machine
            log.info(
                "the data workers render the 3-D clips, which takes nine tenths of their time; with "
                'pip install "retracker[cuda]" the GPU would take that over'
            )
        return None
    index, visible = device.index or 0, os.environ.get("CUDA_VISIBLE_DEVICES")
    own = visible.split(",")[index] if visible else str(index)
    return RenderProcess(["-m", "retracker.data.rays.gpu"], {"CUDA_VISIBLE_DEVICES": own})


def serve(renderer: Renderer) -> None:
    """Answer one worker after the other, until the renderer fails or the starting process is gone."""
    key = pickle.load(sys.stdin.buffer)
    threading.Thread(target=lambda: (os.read(0, 1), os._exit(0)), daemon=True).start()
    with Listener(backlog=MOST_WAITING, authkey=key) as listener:
        pickle.dump(listener.address, sys.stdout.buffer)
        sys.stdout.flush()
        os.dup2(2, 1)  # nobody reads the pipe any more
        answer: np.ndarray | str | None = None
        while not isinstance(answer, str):
            with suppress(EOFError, OSError), listener.accept() as connection:  # a worker may die
                answer = _answer(renderer, *connection.recv(), is_first=answer is None)
                connection.send(answer)


def _answer(
    renderer: Renderer, geometry: Geometry, lighting: Lighting, height: int, width: int, *, is_first: bool
) -> np.ndarray | str:
    """The frames, or why there are none. The very first frame is compared with the CPU's."""
    try:
        video = renderer(geometry, lighting, height, width)
    except Exception as error:  # noqa: BLE001 -- the compiler and the driver raise all kinds
        return f"{type(error).__name__}: {str(error).strip().partition('\n')[0]}"
    if is_first:
        expected = on_cpu(geometry, lighting._replace(views=lighting.views[:1]), height, width)
        if (difference := np.abs(video[:1].astype(float) - expected).mean()) > MOST_DIFFERENCE:
            return f"its first frame differs from the CPU's by {difference:.1f} grey levels"
    return video
