"""Files come from wherever they lie, through the cache or not, the same bit for bit."""

import errno
import os
import pickle
import socket
import sys
import threading
import warnings
import zipfile
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from operator import itemgetter
from pathlib import Path

import fsspec
import numpy as np
import pytest
import torch
from compare import same
from layouts import tracks_folder
from layouts.truth import rendered
from torch.utils.data import DataLoader

from retracker.data.cache import DiskCache
from retracker.data.datasets.tracks_folder import TracksFolder
from retracker.data.safe_pickle import UnsafePickleError
from retracker.data.storage import (
    CORRUPT,
    Outage,
    Storage,
    is_outage,
    map_array,
    npz_names,
    read_npz_array,
    write_array,
)
from retracker.media.image import read_frame, write_image

pytestmark = pytest.mark.filterwarnings("ignore:.*trying again")


@pytest.fixture(autouse=True)
def pauses(monkeypatch):
    """Storage that fails is asked again at once."""
    monkeypatch.setattr("retracker.data.storage.PAUSES", (0, 0, 0))


@pytest.fixture
def tree(tmp_path):
    """A few files below a folder."""
    root = tmp_path / "root"
    (root / "a" / "b").mkdir(parents=True)
    (root / "a" / "notes.txt").write_text("hello")
    (root / "a" / "b" / "deep.txt").write_text("deep")
    np.savez_compressed(root / "labels.npz", tracks=np.arange(24.0).reshape(4, 3, 2), visible=np.ones((4, 3)))
    for t in range(3):
        write_image(root / "frames" / f"{t}.png", torch.full((3, 6, 8), 40 * t, dtype=torch.uint8))
    return root


def in_memory(tree):
    """The same files in fsspec's memory, under a name of their own."""
    files = fsspec.filesystem("memory")
    for path in filter(Path.is_file, tree.rglob("*")):
        files.pipe(f"/{tree.parent.name}/{path.relative_to(tree)}", path.read_bytes())
    return f"memory://{tree.parent.name}"


def in_zip(tree):
    with zipfile.ZipFile(tree.parent / "all.zip", "w") as archive:
        for path in tree.rglob("*"):
            archive.write(path, f"top/{path.relative_to(tree)}")
    return f"zip://top::file://{tree.parent / 'all.zip'}"


ROOTS = {
    "folder": str,
    "file": lambda tree: f"file://{tree}",
    "memory, slash": lambda tree: in_memory(tree) + "/",
    "zip": in_zip,
    "all of a zip": lambda tree: in_zip(tree).replace("top", "*"),
    "cached by fsspec": lambda tree: f"filecache::{in_memory(tree)}",
}


@pytest.fixture(params=["no cache", "a cache"])
def cache(request, tmp_path):
    return DiskCache(str(tmp_path / "cache"), limit_gb=1) if request.param == "a cache" else None


@pytest.mark.parametrize("root", ROOTS.values(), ids=ROOTS)
def test_files_are_found_and_read_wherever_they_lie(tree, cache, root):
    root = root(tree)
    top = "top/" if "*" in root else ""
    storage = Storage(root, cache)
    for _ in range(2):
        assert storage.names(top) == ("a", "frames", "labels.npz")
        assert storage.names(f"{top}a") == ("b", "notes.txt")
        assert storage.names(f"{top}a/notes.txt") == storage.names(f"{top}nowhere") == ()
        assert storage.exists(f"{top}a/b") and storage.exists(f"{top}a/notes.txt")
        assert not storage.exists(f"{top}a/nowhere")
        assert storage.load(f"{top}a/b/deep.txt", Path.read_text) == "deep"
        tracks, visible = storage.arrays(f"{top}labels.npz", ("tracks", "visible"))
        np.testing.assert_array_equal(tracks, np.arange(24.0).reshape(4, 3, 2))
        assert visible.shape == (4, 3) and not tracks.flags.writeable
        video = storage.video([f"{top}frames/{t}.png" for t in (2, 0, 2)])
        assert video.shape == (3, 3, 6, 8) and video[:, 0, 0, 0].tolist() == [80, 0, 80]
    with pytest.raises(FileNotFoundError, match=r"nowhere\.txt.*: no such file|No such file.*nowhere\.txt"):
        storage.load(f"{top}a/nowhere.txt", Path.read_text)


def test_a_cache_fetches_and_decodes_each_array_once(tree, tmp_path):
    for root in (str(tree), in_memory(tree)):
        for decode in (read_frame, None):  # the second time it is not called
            storage = Storage(root, DiskCache(str(tmp_path / "cache"), limit_gb=1))
            assert storage.array("frames/1.png", decode, "rgb")[0, 0, 0] == 40
        assert storage.array("frames/1.png", lambda path: read_frame(path)[::2], "half").shape == (3, 8, 3)
    fsspec.filesystem("memory").rm(f"/{tree.parent.name}/frames/1.png")
    assert storage.load("frames/1.png", read_frame)[0, 0, 0] == 40  # the copy is still there


def test_a_changed_local_file_is_read_anew_and_frames_of_another_size_are_named(tree, cache):
    storage = Storage(str(tree), cache)
    assert storage.video(["frames/1.png"])[0, 0, 0, 0] == 40
    write_image(tree / "frames" / "1.png", torch.full((3, 6, 9), 41, dtype=torch.uint8))
    assert storage.video(["frames/1.png"])[0, 0, 0, 0] == 41
    with pytest.raises(ValueError, match=r"1\.png: expected a frame of \(6, 8\).*2\.png, got \(6, 9\)"):
        storage.video(["frames/2.png", "frames/1.png"])


ARRAYS = {
    "rows": np.arange(60, dtype=np.float16).reshape(5, 6, 2),
    "columns": np.asfortranarray(np.arange(12.0).reshape(3, 4)),
    "empty": np.zeros((0, 3)),
    "number": np.array(3.0),
    "swapped": np.arange(5, dtype=">i4")[::-2],
    "words": np.array(["a", "bcd"]),
}


@pytest.mark.parametrize("save", [np.savez, np.savez_compressed])
def test_arrays_come_back_one_by_one_and_are_mapped_where_they_can(tmp_path, save):
    path = tmp_path / "a.npz"
    save(path, **ARRAYS)
    assert npz_names(path) == tuple(ARRAYS)
    for name, array in ARRAYS.items():
        write_array(tmp_path / "a.npy", array)
        for found in (read_npz_array(path, name), map_array(tmp_path / "a.npy")):
            np.testing.assert_array_equal(found, array)
            assert found.dtype == array.dtype and found.shape == array.shape and type(found) is np.ndarray
        assert found.size == 0 or isinstance(found.base, np.memmap)
    assert isinstance(read_npz_array(path, "rows").base, np.memmap) == (save is np.savez)
    with pytest.raises(ValueError, match="expected an array of numbers or text, got .* object"):
        write_array(tmp_path / "a.npy", np.array([None]))


@pytest.mark.parametrize(
    ("root", "message"),
    [
        ("/nowhere/at/all", "/nowhere/at/all: no such folder"),
        ("memory://nowhere", "memory://nowhere: no such folder"),
        ("nonsense://bucket/x", "nonsense://bucket/x: cannot be opened .*nonsense"),
        ("zip://x::/nowhere.zip", r"zip://x::/nowhere\.zip: "),
        ("http://127.0.0.1:{port}/x", "http://127.0.0.1:.*/x: cannot be reached"),
        ("s3://bucket/x", "s3://bucket/x: cannot be opened .*s3fs"),
    ],
)
def test_a_wrong_root_is_named_in_one_sentence(root, message, monkeypatch):
    monkeypatch.setitem(sys.modules, "s3fs", None)  # as if it were not installed
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))  # our own, and it does not listen: nobody answers
        with pytest.raises((OSError, ValueError), match=message) as caught:
            Storage(root.format(port=silent.getsockname()[1]), None)
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(
    ("error", "kind", "message"),
    [
        (lambda path: UnsafePickleError(f"{path}: is unsafe"), UnsafePickleError, "is unsafe$"),
        (lambda _: OSError("unable to open"), OSError, "unable"),
        (lambda _: EOFError(), ValueError, "is damaged"),
        (lambda _: UnicodeDecodeError("utf-8", b"\xff", 0, 1, "invalid"), ValueError, ".*utf-8"),
    ],
)
def test_errors_keep_their_kind_and_name_the_file(tree, error, kind, message):
    def fail(path):
        raise error(path)

    with pytest.raises(kind, match=rf"^memory://.*/a/notes\.txt: {message}"):
        Storage(in_memory(tree), None).load("a/notes.txt", fail)


class Busy(SimpleHTTPRequestHandler):
    """Serves a folder; of each path the first requests fail, with a status or (0) a dropped connection."""

    def send_head(self):
        fails = self.server.fails.setdefault(self.path, [429, 0])
        if not fails:
            return super().send_head()
        if status := fails.pop():
            return self.send_error(status)
        return self.connection.shutdown(2)

    def log_message(self, *_):
        pass


def test_a_server_that_is_busy_for_a_moment_is_asked_again(tree, cache):
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(Busy, directory=tree.parent)) as server:
        server.fails = {}
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        storage = Storage(f"http://127.0.0.1:{server.server_port}/root/", cache)
        assert set(storage.names()) == {"a", "frames", "labels.npz"}
        assert storage.load("a/notes.txt", Path.read_text) == "hello"
        assert storage.exists("a/notes.txt") and not storage.exists("a/nowhere.txt")
        assert all("//" not in path for path in server.fails)
        with pytest.raises(FileNotFoundError, match=r"nowhere\.txt"):
            storage.load("a/nowhere.txt", Path.read_text)
        server.shutdown()


def foreign(module, name="SomeError", cause=None, **fields):
    """An error as another package raises it."""
    error = type(name, (Exception,), {"__module__": module, **fields})("Slow down")
    error.__cause__ = cause
    return error


OUTAGES = {
    "gcsfs": foreign("gcsfs.retry", code="503"),
    "google": foreign("google.auth.exceptions"),
    "botocore": foreign("botocore.exceptions", response={"ResponseMetadata": {"HTTPStatusCode": 503}}),
    "s3fs": OSError(errno.EBUSY, "Please reduce your request rate"),
    "behind another": foreign("builtins", cause=foreign("aiohttp.client_exceptions", status=500)),
    "dropped": ConnectionResetError(),
}
FINAL = {
    "forbidden": (foreign("aiohttp.client_exceptions", status=403), OSError),
    "no credentials": (foreign("botocore.exceptions", "NoCredentialsError"), OSError),
    "no permission": (PermissionError("no"), OSError),
}


@pytest.fixture
def failing(tree, monkeypatch):
    """Storage whose next fetches raise these errors."""
    files, errors = type(fsspec.filesystem("memory")), []
    get = files.get_file

    def fetch(*arguments):
        if errors:
            raise errors.pop()
        return get(*arguments)

    monkeypatch.setattr(files, "get_file", fetch)
    return Storage(in_memory(tree), None), errors


@pytest.mark.parametrize("error", OUTAGES.values(), ids=OUTAGES)
def test_an_outage_is_waited_for_and_never_counts_as_damage(failing, error):
    storage, errors = failing
    errors.extend([error] * 2)
    assert storage.load("a/notes.txt", Path.read_text) == "hello"
    errors.extend([error] * 9)
    with pytest.raises(Outage, match="deep.txt: storage does not answer") as caught:
        storage.load("a/b/deep.txt", Path.read_text)
    assert not isinstance(caught.value, CORRUPT) and len(errors) == 5


@pytest.mark.parametrize(("error", "kind"), FINAL.values(), ids=FINAL)
def test_what_waiting_does_not_mend_is_raised_at_once(failing, error, kind):
    storage, errors = failing
    errors.append(error)
    with pytest.raises(kind, match=r"notes\.txt"):
        storage.load("a/notes.txt", Path.read_text)


def test_a_zipped_data_set_is_the_same_with_any_cache_and_leaves_nothing_behind(tmp_path, monkeypatch):
    clips, temporary = tmp_path / "clips" / "root", tmp_path / "temporary"
    temporary.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(temporary))
    tracks_folder.write(clips, [rendered(11), rendered(12)])
    direct, url, cache = list(TracksFolder(str(clips))), in_zip(clips), DiskCache(str(tmp_path / "cache"), 1)
    plain, cached = TracksFolder(url, None), TracksFolder(url, cache)
    with warnings.catch_warnings(action="error"):  # such as torch's, of read-only arrays
        for data in (plain, cached, pickle.loads(pickle.dumps(cached)), TracksFolder(str(clips), cache)):
            assert same(data[1], direct[1])
    descriptors = len(os.listdir("/proc/self/fd"))
    assert same(plain[0], direct[0]) and len(os.listdir("/proc/self/fd")) <= descriptors
    assert not list(temporary.iterdir())
    monkeypatch.undo()  # workers hand tensors over through a socket, whose path may not be as long
    evicting = TracksFolder(url, DiskCache(str(tmp_path / "small"), limit_gb=1e-4))
    assert all(map(same, DataLoader(evicting, num_workers=2, collate_fn=itemgetter(0)), direct, strict=True))


def test_a_file_that_an_archive_lacks_is_no_outage_on_systems_without_linuxs_error_numbers(monkeypatch):
    monkeypatch.delattr(errno, "EREMOTEIO", raising=False)
    assert not is_outage(FileNotFoundError(errno.ENOENT, "no such file"))
