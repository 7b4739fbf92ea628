"""What a study refuses, and why."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


class UserError(ValueError):
    """A refusal. Its message may go to a browser, so it names files without their folders."""


class NotFound(UserError):
    """There is no such video, frame or point."""


class Conflict(UserError):
    """The present state of the work does not allow it."""


class MissingVideo(UserError):
    """A project needs a video that has not been opened."""


@contextmanager
def naming(path: Path, name: str) -> Iterator[None]:
    """Turn errors of a file into UserError, with its display name in place of its path."""
    try:
        yield
    except UserError:
        raise
    except (ValueError, OSError) as error:
        text = " ".join(str(error).split()).replace(str(path), name)
        readable = isinstance(error, ValueError | FileNotFoundError) and str(path.parent) not in text
        raise UserError(text if readable else f"{name}: cannot be used ({type(error).__name__})") from error
