"""Pictures and videos that go to a file if they are given a name, and else into a notebook's page."""

from base64 import b64encode
from collections.abc import Callable
from dataclasses import dataclass
from os import PathLike
from pathlib import Path
from tempfile import TemporaryDirectory


@dataclass(frozen=True)
class Inline:
    """An image or a video, which Jupyter shows if it is the last value of a cell or given to ``display``.

    Attributes:
        content: The bytes of its file.
        suffix: The format of that file: .png or .mp4.
    """

    content: bytes
    suffix: str

    def __repr__(self) -> str:
        return f"<{self.suffix} of {len(self.content):,} bytes for a notebook; give a path to get a file>"

    def _repr_png_(self) -> bytes | None:
        return self.content if self.suffix == ".png" else None

    def _repr_html_(self) -> str | None:
        if self.suffix != ".mp4":
            return None
        source = f"data:video/mp4;base64,{b64encode(self.content).decode()}"
        return f'<video src="{source}" style="max-width:100%" controls autoplay loop muted></video>'


def to_file_or_inline(
    path: str | PathLike | None, suffix: str, write: Callable[[Path], None]
) -> Inline | None:
    """Call ``write`` with the path. Without one, return what it writes to a temporary file of this suffix."""
    if path is not None:
        write(Path(path))
        return None
    with TemporaryDirectory() as folder:
        temporary = Path(folder, f"inline{suffix}")
        write(temporary)
        return Inline(temporary.read_bytes(), suffix)
