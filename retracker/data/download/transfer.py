"""Lists the archives of a dataset at its publisher or on a mirror, and fetches them."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from fnmatch import fnmatch
from functools import partial
from http import HTTPStatus
from pathlib import Path, PurePosixPath
from typing import IO, Any
from urllib.parse import unquote

import fsspec
from huggingface_hub import HfApi, get_session, hf_hub_url
from huggingface_hub.hf_api import RepoFile
from huggingface_hub.utils import build_hf_headers
from rich.console import Console
from rich.progress import DownloadColumn, Progress, TransferSpeedColumn

from retracker.data.download.catalogue import Entry
from retracker.data.download.faults import HUB, OWN_COPY, Retries
from retracker.host import Outage

ENDING = r"\.(?:zip|tar|tgz|tar\.(?:gz|bz2|xz))"
PART = r"[._-]?(?:part[._-]?)?(?P<number>[a-z]{2}|\d+)"  # as `split` numbers its files
RANGE_BYTES = 10**9  # asked for at once: the hub serves files above 50 GB only in ranges
TIMEOUT_S = 30  # of silence, after which a connection counts as lost


@dataclass(frozen=True)
class RemoteFile:
    """An archive, or a part of one."""

    name: str
    address: str  # a URL, or a path for a mirror that is a folder
    size: int  # bytes
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)  # the hub's token, for it alone

    @property
    def is_local(self) -> bool:
        return "://" not in self.address


def place_of(entry: Entry, mirror: str | None) -> str:
    """Name the address or folder that holds the archives of a dataset."""
    return entry.address if mirror is None else f"{mirror.rstrip('/')}/{entry.name}"


def list_archives(entry: Entry, mirror: str | None, retries: Retries) -> dict[str, list[RemoteFile]]:
    """The parts of each archive, by its name without the ending.

    Raises Outage if the server does not answer as it should, and ValueError if it has no archive.
    """
    place = place_of(entry, mirror)
    if mirror is not None:
        files = _on_mirror(place, retries)
    elif place.startswith(HUB):
        files = retries.run(place, partial(_on_hub, place.removeprefix(HUB), entry.files))
    else:
        files = [_linked(f"{place}/{name}", retries) for name in entry.files]
    archives = group_parts(files)
    if not archives:
        found = ", ".join(file.name for file in files[:3]) or "nothing"
        raise ValueError(f"{place}: expected zip or tar archives, whole or in parts, found {found}")
    return archives


def group_parts(files: Sequence[RemoteFile]) -> dict[str, list[RemoteFile]]:
    """Archives and their parts in order, such as x.zip, x.tar.gz.partaa or x_aa. Other files are left out."""
    groups: dict[str, list[RemoteFile]] = {}
    for file in sorted(files, key=lambda file: (len(file.name), file.name)):  # part 9 comes before part 10
        with_ending = re.fullmatch(rf"(?P<stem>.+?){ENDING}(?:{PART})?", file.name)
        match = with_ending or re.fullmatch(rf"(?P<stem>[^.]+?)(?=[_-]|\.part){PART}", file.name)
        if match:
            groups.setdefault(match["stem"], []).append(file)
    return dict(sorted(groups.items()))


def fetch(file: RemoteFile, folder: Path, retries: Retries) -> Path:
    """Download what ``folder`` lacks of a file; one that is local stays where it is. Raises Outage."""
    if file.is_local:
        return Path(file.address)
    path = folder / file.name
    mode = "ab" if num_fetched(file, folder) else "wb"
    # Not hf_hub_download, which begins anew after an interruption.
    with path.open(mode) as target, _progress_bar(file.size) as show:
        while target.tell() < file.size:
            retries.run(file.address, partial(_append_range, file, target, show), progress=target.tell)
    return path


def num_fetched(file: RemoteFile, folder: Path) -> int:
    """The bytes of a file that need no download. A copy that is too long is of another file."""
    if file.is_local:
        return file.size
    path = folder / file.name
    size = path.stat().st_size if path.exists() else 0
    return size if size <= file.size else 0


def _append_range(file: RemoteFile, target: IO[bytes], show: Callable[[int], None]) -> None:
    """Ask for the bytes that follow those of ``target``. Raises ConnectionError if none arrive."""
    start = target.tell()
    if start >= file.size:  # the connection broke after the last byte
        return
    last = min(start + RANGE_BYTES, file.size) - 1 if file.size > RANGE_BYTES else ""
    headers = {**file.headers, "Range": f"bytes={start}-{last}", "Accept-Encoding": "identity"}
    # The hub's client keeps the token from other hosts.
    with get_session().stream("GET", file.address, headers=headers, timeout=TIMEOUT_S) as response:
        response.raise_for_status()
        position = _first_byte(response, file.size)
        if position > start:
            raise ConnectionError(f"the server began at byte {position} instead of {start}")
        for chunk in response.iter_raw():
            num_known = max(0, start - position)  # a server without ranges sends them again
            target.write(chunk[num_known:])
            position += len(chunk)
            show(position)
    if position <= start:
        raise ConnectionError(f"the server stopped after {position} of {file.size} bytes")


def _first_byte(response: Any, size: int) -> int:
    """Find where in a file of this size an answer begins. Raises ConnectionError if it is something else."""
    headers = response.headers
    if response.status_code == HTTPStatus.PARTIAL_CONTENT:
        if match := re.fullmatch(rf"bytes (\d+)-\d+/(?:{size}|\*)", headers.get("Content-Range", "")):
            return int(match[1])
    elif "Content-Length" in headers:
        if headers["Content-Length"] == str(size):
            return 0
    elif "html" not in headers.get("Content-Type", ""):
        return 0
    raise ConnectionError(f"the server sent something other than the file of {size} bytes")


@contextmanager
def _progress_bar(size: int) -> Iterator[Callable[[int], None]]:
    """Yield a function that shows, in a terminal, how many bytes have arrived."""
    console = Console()
    columns = (*Progress.get_default_columns(), DownloadColumn(), TransferSpeedColumn())
    with Progress(*columns, console=console, transient=True, disable=not console.is_terminal) as bar:
        task = bar.add_task("", total=size)
        yield lambda num_bytes: bar.update(task, completed=num_bytes)


def _on_hub(repository: str, patterns: Sequence[str]) -> list[RemoteFile]:
    files = []
    for item in HfApi().list_repo_tree(repository, repo_type="dataset", recursive=True):
        if isinstance(item, RepoFile) and any(fnmatch(item.path, pattern) for pattern in patterns):
            address = hf_hub_url(repository, item.path, repo_type="dataset")
            files.append(RemoteFile(item.path.replace("/", "_"), address, item.size, build_hf_headers()))
    return files


def _on_mirror(place: str, retries: Retries) -> list[RemoteFile]:
    """The files of a folder, or those that a server's page of a folder links to."""
    if "://" not in place:
        paths = [path for path in Path(place).iterdir() if path.is_file() and path.name[0] != "."]
        return [RemoteFile(path.name, str(path), path.stat().st_size) for path in paths]
    links = retries.run(place, partial(_web().ls, f"{place}/", detail=False))
    files = [_linked(link, retries) for link in links if not link.endswith("/") and "?" not in link]
    return [file for file in files if file.name[0] != "."]


def _linked(address: str, retries: Retries) -> RemoteFile:
    size = retries.run(address, partial(_web().size, address))
    if size is None:
        raise Outage(f"{address}: the server does not tell its size; {OWN_COPY}")
    name = PurePosixPath(unquote(address).replace("\\", "/")).name
    return RemoteFile(name, address, size)


def _web() -> Any:
    return fsspec.filesystem("http", client_kwargs={"trust_env": True})  # heeds proxies
