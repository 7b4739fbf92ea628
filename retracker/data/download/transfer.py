"""Lists the archives of a dataset at its publisher or on a mirror, and fetches them."""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from fnmatch import fnmatch
from pathlib import Path, PurePosixPath
from typing import Any
from urllib.parse import unquote

import aiohttp
import fsspec
from huggingface_hub import HfApi, hf_hub_url
from huggingface_hub.errors import HfHubHTTPError
from huggingface_hub.file_download import http_get  # hf_hub_download begins anew after an interruption
from huggingface_hub.hf_api import RepoFile
from huggingface_hub.utils import build_hf_headers

from retracker.data.download.catalogue import Entry
from retracker.host import Outage

HUB = "https://huggingface.co/datasets/"
ENDING = r"\.(?:zip|tar|tgz|tar\.(?:gz|bz2|xz))"
PART = r"[._-]?(?:part[._-]?)?(?P<number>[a-z]{2}|\d+)"  # as `split` numbers its files
# The hub's HTTP library changes with its version; its errors share a base with the hub's own.
NETWORK_ERRORS: tuple[Any, ...] = (*HfHubHTTPError.__bases__, aiohttp.ClientError, OSError)
AGAIN = "the same command goes on from here"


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


def list_archives(entry: Entry, mirror: str | None) -> dict[str, list[RemoteFile]]:
    """The parts of each archive, by its name without the ending.

    Raises Outage if the server does not answer as it should, and ValueError if it has no archive.
    """
    place = entry.address if mirror is None else f"{mirror.rstrip('/')}/{entry.name}"
    with _reaching(place):
        if mirror is not None:
            files = _on_mirror(place)
        elif place.startswith(HUB):
            files = _on_hub(place.removeprefix(HUB), entry.files)
        else:
            files = [_linked(f"{place}/{name}") for name in entry.files]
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


def fetch(file: RemoteFile, folder: Path) -> Path:
    """Download what ``folder`` lacks of a file; one that is local stays where it is. Raises Outage."""
    if file.is_local:
        return Path(file.address)
    path = folder / file.name
    if num_fetched(file, folder) == file.size:
        return path
    start = num_fetched(file, folder)
    with path.open("ab" if start else "wb") as target, _reaching(file.address):
        http_get(file.address, target, resume_size=start, headers=dict(file.headers))
    if (size := path.stat().st_size) != file.size:
        raise Outage(f"{file.address}: sent {size} bytes instead of {file.size}; {AGAIN}")
    return path


def num_fetched(file: RemoteFile, folder: Path) -> int:
    """The bytes of a file that need no download. A copy that is too long is of another file."""
    if file.is_local:
        return file.size
    path = folder / file.name
    size = path.stat().st_size if path.exists() else 0
    return size if size <= file.size else 0


def _on_hub(repository: str, patterns: Sequence[str]) -> list[RemoteFile]:
    files = []
    for item in HfApi().list_repo_tree(repository, repo_type="dataset", recursive=True):
        if isinstance(item, RepoFile) and any(fnmatch(item.path, pattern) for pattern in patterns):
            address = hf_hub_url(repository, item.path, repo_type="dataset")
            files.append(RemoteFile(item.path.replace("/", "_"), address, item.size, build_hf_headers()))
    return files


def _on_mirror(place: str) -> list[RemoteFile]:
    """The files of a folder, or those that a server's page of a folder links to."""
    if "://" not in place:
        paths = [path for path in Path(place).iterdir() if path.is_file() and path.name[0] != "."]
        return [RemoteFile(path.name, str(path), path.stat().st_size) for path in paths]
    links = _web().ls(f"{place}/", detail=False)
    files = [_linked(link) for link in links if not link.endswith("/") and "?" not in link]
    return [file for file in files if file.name[0] != "."]


def _linked(address: str) -> RemoteFile:
    size = _web().size(address)
    if size is None:
        raise Outage(f"{address}: the server does not tell its size")
    name = PurePosixPath(unquote(address).replace("\\", "/")).name
    return RemoteFile(name, address, size)


def _web() -> Any:
    return fsspec.filesystem("http", client_kwargs={"trust_env": True})  # heeds proxies


@contextmanager
def _reaching(address: str) -> Iterator[None]:
    """Turn the errors of the network into Outage; those of the disk stay."""
    try:
        yield
    except NETWORK_ERRORS as error:
        cause = error.__cause__ or error  # fsspec calls every failure a missing file
        if type(error) in (OSError, PermissionError) and error.errno or "://" not in address:
            raise
        reason = "not found" if type(cause) is FileNotFoundError else str(cause) or type(cause).__name__
        raise Outage(f"{address}: could not be fetched ({reason.splitlines()[0]}); {AGAIN}") from error
