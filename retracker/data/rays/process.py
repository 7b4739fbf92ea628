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
import signal
import subprocess
import sys
import threading
import weakref
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from importlib.util import find_spec
from multiprocessing.connection import Client, Connection, Listener, arbitrary_address, default_family  # type: ignore[attr-defined]
from typing import Any

import numpy as np
import torch
from jaxtyping import UInt8

from retracker.data.rays.cpu import on_cpu
from retracker.data.rays.kernels import CELLS, FORM, LEVELS, PAINT, POSE_SHAPE, VIEW, Geometry, Lighting
from retracker.data.rays.rendering import Renderer
from retracker.host import signals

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
            start_new_session=True,  # Ctrl-C lets the workers finish their clips
        )
        assert process.stdin is not None and process.stdout is not None
        self._end = weakref.finalize(self, _end, process)
        self._key, self._address = secrets.token_bytes(), arbitrary_address(default_family)
        self._is_over = multiprocessing.get_context("spawn").RawValue("b")  # also works with forked workers
        try:
            pickle.dump((self._key, self._address), process.stdin)
            process.stdin.flush()
            pickle.load(process.stdout)  # it listens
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
    """Answer the workers until the starting process ends this one, or is gone."""
    key, address = pickle.load(sys.stdin.buffer)
    threading.Thread(target=lambda: (os.read(0, 1), os._exit(0)), daemon=True).start()
    for number in signals("SIGTERM", "SIGUSR1"):  # a scheduler sends them to all, and the run ends its step
        signal.signal(number, signal.SIG_IGN)
    checked, device = _Checked(renderer), ThreadPoolExecutor(1)  # the transfers have their own threads

    def answer(connection: Connection) -> None:
        with suppress(EOFError, OSError), connection:  # a worker may die
            connection.send(device.submit(checked, *connection.recv()).result())

    with Listener(address, backlog=MOST_WAITING, authkey=key) as listener:
        pickle.dump(None, sys.stdout.buffer)
        sys.stdout.flush()
        os.dup2(2, 1)  # nobody reads the pipe any more
        device.submit(renderer, *_nothing(), 1, 1)  # it compiles while the run builds its model
        while True:
            with suppress(EOFError, OSError):
                threading.Thread(target=answer, args=(listener.accept(),)).start()


class _Checked:
    """Gives a renderer's frames, or why there are none. The very first frame is compared with the CPU's."""

    def __init__(self, renderer: Renderer) -> None:
        self._renderer = renderer
        self._is_trusted = False

    def __call__(self, geometry: Geometry, lighting: Lighting, height: int, width: int) -> np.ndarray | str:
        try:
            video = self._renderer(geometry, lighting, height, width)
        except Exception as error:  # noqa: BLE001 -- the compiler and the driver raise all kinds
            return f"{type(error).__name__}: {str(error).strip().partition('\n')[0]}"
        if not self._is_trusted:
            expected = on_cpu(geometry, lighting._replace(views=lighting.views[:1]), height, width)
            if (difference := np.abs(video[:1].astype(float) - expected).mean()) > MOST_DIFFERENCE:
                return f"its first frame differs from the CPU's by {difference:.1f} grey levels"
            self._is_trusted = True
        return video


def _nothing() -> tuple[Geometry, Lighting]:
    """A frame in which no shape is listed, with the types of any other."""
    lists = np.zeros((1, CELLS, CELLS, 2), np.int32), np.zeros(1, np.int32)
    poses, levels = np.zeros((1, 1, *POSE_SHAPE), np.float32), np.zeros((LEVELS, 2), np.int32)
    geometry = Geometry(np.zeros(1, FORM), poses, *lists, atlas=levels, levels=levels)
    return geometry, Lighting(np.zeros(1, PAINT), np.ones(1, VIEW), *lists)
