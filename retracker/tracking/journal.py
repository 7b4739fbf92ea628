"""The state of a long run on disk, so that another process goes on from there with the same result.

A journal is a folder. ``state.zip`` is replaced at each save. What grows with the video is written once, into
``rows_0.zip``, ``rows_1.zip``, ..., which count only when ``state.zip`` says so. All are NumPy archives
without pickles: the bytes of tensors, and JSON that says where each belongs.
"""

import json
import shutil
import warnings
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from time import monotonic
from typing import Any, Protocol, runtime_checkable

import numpy as np
import torch
from jaxtyping import Int
from torch import Tensor

from retracker.media.files import open_npz, replacing
from retracker.stages.positions import FrameStages
from retracker.tracking.online import AnyFrame, OnlineTracker
from retracker.tracking.snapshot import tensor_bytes
from retracker.types import FrameTracks

JOURNAL_VERSION = 2
READABLE_VERSIONS = (1, 2)  # drop them if a run comes to make other calls of its tracker
SAVE_EVERY_S = 45.0  # with the time that saving takes, less than a minute is lost
NO_FRAME = torch.zeros(3, 0, 0, dtype=torch.uint8)  # stands for one that a journal has the answer to

Rows = Mapping[str, Tensor]  # all of the same length


@runtime_checkable
class Resumable(Protocol):
    """Its state is tensors and what JSON holds, in dicts and lists."""

    def state_dict(self) -> Mapping[str, Any]: ...

    def load_state_dict(self, state: Any, /) -> object: ...


class Journal:
    """Saves the parts of a run together. Whoever names the folder vouches that it is of the same run.

    A journal that is damaged, or of a later version, is left behind with a warning.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.notes: dict[str, Any] = {}  # what the run has decided, and must not decide otherwise
        self._states: dict[str, Any] = {}
        self._num_files = 0  # of rows
        self._parts: dict[str, tuple[Resumable, dict[str, int]]] = {}  # and the saved lengths of what grows
        self._appended: dict[str, list[Rows]] = defaultdict(list)
        self._unwritten: list[dict[str, Any]] = []  # the next files of rows
        self._saved_at = monotonic()
        if (folder / "state.zip").exists():
            try:
                self._load()
            except (ValueError, OSError) as error:
                warnings.warn(f"tracking starts anew: {error}", stacklevel=1)
        self._num_earlier_files = self._num_files

    @property
    def exists(self) -> bool:
        """Whether this run has been saved, by this process or an earlier one."""
        return self._num_files > 0

    def attach(self, name: str, part: Resumable, growing: Iterable[str] = ()) -> None:
        """Save ``part`` from here on, after giving it the state that was saved under this name, if any.

        The entries of its state that are ``growing`` only get further rows, and each row is written once.
        """
        grown = {}
        if name in self._states:
            grown = {key: torch.cat([x["rows"] for x in self.appended(f"{name}.{key}")]) for key in growing}
            part.load_state_dict(self._states.pop(name) | grown)
        self._parts[name] = part, {key: len(grown.get(key, ())) for key in growing}

    def append(self, name: str, rows: Rows) -> None:
        """Add to a log; the journal keeps the rows in memory only until it saves."""
        self._appended[name].append(rows)

    def appended(self, name: str) -> Iterator[Rows]:
        """What earlier processes added to a log, piece by piece."""
        for number in range(self._num_earlier_files):
            if log := read_state(self._rows_file(number)).get(name):
                pieces = [column.split(log["lengths"]) for column in log["columns"].values()]
                yield from (
                    dict(zip(log["columns"], piece, strict=True)) for piece in zip(*pieces, strict=True)
                )

    def save_if_due(self) -> None:
        """To be called between two frames."""
        if monotonic() - self._saved_at >= SAVE_EVERY_S:
            self.save()

    def save(self) -> bool:
        """Returns whether it worked. A failure does not stop the run, and the next save makes up for it."""
        states = self._states | {name: self._state_of(name) for name in self._parts}
        self._unwritten.append({name: _joined(pieces) for name, pieces in self._appended.items()})
        self._appended.clear()
        try:
            while self._unwritten:
                write_state(self._rows_file(self._num_files), self._unwritten[0])
                del self._unwritten[0]
                self._num_files += 1
            contents = {"num_files": self._num_files, "notes": self.notes, "states": states}
            write_state(self.folder / "state.zip", {"version": JOURNAL_VERSION} | contents)
        except OSError as error:
            warnings.warn(f"{self.folder}: the run's state cannot be saved ({error.strerror})", stacklevel=1)
            return False
        finally:
            self._saved_at = monotonic()
        return True

    def remove(self) -> None:
        shutil.rmtree(self.folder, ignore_errors=True)

    def _load(self) -> None:
        saved = read_state(self.folder / "state.zip")
        if saved.get("version") not in READABLE_VERSIONS:
            raise ValueError(f"{self.folder}: was saved by another release of ReTracker")
        for number in range(saved["num_files"]):
            read_state(self._rows_file(number))  # damage must show before any part goes on
        self.notes = saved["notes"]
        self._states = saved["states"]
        self._num_files = saved["num_files"]

    def _state_of(self, name: str) -> dict[str, Any]:
        """A part's state without what grows, whose new rows are appended."""
        part, lengths = self._parts[name]
        state = dict(part.state_dict())
        for key, length in lengths.items():
            rows = state.pop(key)[length:]
            new = rows.clone() if isinstance(rows, Tensor) else torch.tensor(rows, dtype=torch.float64)
            self.append(f"{name}.{key}", {"rows": new})
            lengths[key] += len(new)
        return state

    def _rows_file(self, number: int) -> Path:
        return self.folder / f"rows_{number}.zip"


class RecordedTracker(OnlineTracker):
    """A tracker that writes its answers into a journal, and gives them again in a later process.

    Code that drives it needs no state of its own: it runs again from the start, and makes the same calls.
    The recorded ones compute nothing. After the last of them the tracker is as it was when it was saved.
    """

    num_recorded = 0  # the next steps that are answered from the journal; any frame will do for them
    _journal: Journal | None = None
    _num_calls = _num_steps = 0
    _saved: Mapping[str, Any] | None = None  # until its calls have been made again

    def record(self, journal: Journal, name: str) -> None:
        """Start to record, or to replay what the journal has under this name."""
        self._journal = journal
        self._name = name
        self._num_calls = self._num_steps = 0
        self._answers = journal.appended(name)
        journal.attach(name, self)

    def state_dict(self) -> Mapping[str, Any]:
        return self._saved or {
            "calls": self._num_calls,
            "steps": self._num_steps,
            "snapshot": self.snapshot(),
        }

    def load_state_dict(self, state: Mapping[str, Any]) -> None:
        self._saved = state if state["calls"] else None
        self.num_recorded = state["steps"]

    def reset(self) -> None:
        super().reset()
        self._count_call()

    def add_queries(self, points_xy: Tensor | np.ndarray | Sequence) -> Int[Tensor, " N"]:
        ids = super().add_queries(points_xy)
        self._count_call()
        return ids

    def remove_queries(self, ids: Iterable[int] | Int[Tensor, " N"]) -> None:
        if self._saved is None:
            super().remove_queries(ids)
        self._count_call()

    def step(
        self,
        frame: Tensor | np.ndarray | AnyFrame,
        on_stages: Callable[[FrameStages], object] | None = None,
    ) -> FrameTracks:
        if self.num_recorded:
            tracks = FrameTracks(**next(self._answers))
            self.num_recorded -= 1
            self._born.clear()
        else:
            tracks = super().step(frame, on_stages)
            if self._journal is not None:
                self._journal.append(self._name, vars(tracks))
        self._num_steps += 1
        self._count_call()
        return tracks

    def _count_call(self) -> None:
        self._num_calls += 1
        if self._saved is not None and self._num_calls == self._saved["calls"]:
            assert self._journal is not None
            try:
                self.restore(self._saved["snapshot"] | {"config": self._overrides})
            except ValueError as error:
                raise ValueError(f"{error}; to start anew, remove {self._journal.folder}") from None
            self._num_calls = self._saved["calls"]  # without the reset in ``restore``
            self._saved = None


def write_state(path: Path, state: Mapping[str, Any]) -> None:
    """Write tensors in plain containers, atomically and so that they outlast a power cut."""
    arrays: list[np.ndarray] = []

    def described(value: Any) -> Any:
        if isinstance(value, Tensor):
            arrays.append(np.asarray(tensor_bytes(value)))  # NumPy has no bfloat16
            return {"tensor": len(arrays) - 1, "dtype": str(value.dtype), "shape": value.shape}
        if isinstance(value, Mapping):
            return {"items": [[key, described(part)] for key, part in value.items()]}  # keys may be numbers
        return [described(part) for part in value] if isinstance(value, tuple | list) else value

    contents = np.frombuffer(json.dumps(described(state)).encode(), np.uint8)
    with replacing(path, durable=True) as partial, partial.open("wb") as file:
        np.savez(file, *arrays, contents=contents)


def read_state(path: Path) -> dict[str, Any]:
    """The inverse of ``write_state``, with lists for tuples. Raises ValueError if the file is damaged."""
    dtypes = {str(dtype): dtype for dtype in vars(torch).values() if isinstance(dtype, torch.dtype)}
    with open_npz(path, "state of a run") as archive:

        def rebuilt(entry: dict[str, Any]) -> Any:
            if "items" in entry:
                return dict(entry["items"])
            tensor = torch.empty(entry["shape"], dtype=dtypes[entry["dtype"]])
            np.asarray(tensor_bytes(tensor))[:] = archive[f"arr_{entry['tensor']}"]
            return tensor

        return json.loads(archive["contents"].tobytes(), object_hook=rebuilt)


def _joined(pieces: Sequence[Rows]) -> dict[str, Any]:
    columns = {key: torch.cat([piece[key] for piece in pieces]) for key in pieces[0]}
    return {"lengths": [len(next(iter(piece.values()))) for piece in pieces], "columns": columns}
