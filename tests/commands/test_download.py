"""``retracker data download``, against a server on loopback that stands for a mirror and for the hub."""

import errno
import io
import json
import re
import shutil
import socket
import subprocess
import tarfile
import threading
import zipfile
from dataclasses import replace
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace

import pytest
from huggingface_hub import constants
from layouts import kubric, pointodyssey, tapvid
from layouts.truth import rendered
from omegaconf import OmegaConf

from retracker.__main__ import main
from retracker.benchmarks.protocol import locate
from retracker.commands.data import open_data_set
from retracker.configuration import config_dir
from retracker.data import safe_pickle
from retracker.data.download.catalogue import read_catalogue
from retracker.data.download.transfer import RemoteFile, group_parts
from retracker.data.storage import INITIAL_RETRIES, PAUSES
from retracker.host import locked

CATALOGUE = read_catalogue()
HPATCHES = {"hpatches-sequences-release/v_wall/H_1_2": bytes(range(256)) * 8}  # no check reads it
HOMOGRAPHY = Path("data/hpatches-sequences-release/v_wall/H_1_2")
ON_HUB = "datasets/vbalnt/hpatches/resolve/main/hpatches-sequences-release.zip"
ARRIVING = Path("data/hpatches-sequences-release/.download/hpatches/archives")


class Handler(SimpleHTTPRequestHandler):
    """Serves a folder, with ranges if the server has them, and lists it as the hub does.

    A request meets the server's next fault, if there is one: a word, or a status with body and headers.
    """

    def do_GET(self):
        self.server.requests.append((self.path, self.headers))
        asked = re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers.get("Range", ""))
        faults = self.server.file_faults if asked else self.server.list_faults
        self.fault = faults.pop(0) if faults else None
        if isinstance(self.fault, tuple):
            self.answer(*self.fault)
        elif self.fault == "silence":
            self.rfile.read()  # until the client hangs up
        elif self.fault == "hang up":
            return
        elif listed := re.match(r"/api(/datasets/.+)/tree/main", self.path):
            root = Path(self.directory + listed[1], "resolve/main")
            files = [
                {"type": "file", "oid": "0", "path": str(path.relative_to(root)), "size": path.stat().st_size}
                for path in root.rglob("*.*")
            ]
            self.answer(200, json.dumps(files).encode(), {})
        elif asked and self.server.has_ranges:
            whole, start = Path(self.translate_path(self.path)).read_bytes(), int(asked[1])
            last = int(asked[2] or len(whole) - 1)
            self.answer(206, whole[start : last + 1], {"Content-Range": f"bytes {start}-{last}/{len(whole)}"})
        elif asked:
            self.answer(200, Path(self.translate_path(self.path)).read_bytes(), {})
        else:
            super().do_GET()

    def answer(self, status, body, headers):
        self.send_response(status)
        for name, value in (headers | {"Content-Length": len(body)}).items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(body[:100] if self.fault == "cut off" else body)

    def log_message(self, *_):
        pass


@pytest.fixture(autouse=True)
def server(tmp_path, monkeypatch):
    """Serves ./mirror, also as the hub; no other host can be reached. Datasets go to ./data."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("RETRACKER_DATA", raising=False)
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setenv("HF_TOKEN", "made-up")
    resolve = socket.getaddrinfo

    def only_loopback(host, *more, **named):
        assert host == "127.0.0.1"
        return resolve(host, *more, **named)

    monkeypatch.setattr(socket, "getaddrinfo", only_loopback)
    monkeypatch.setattr("retracker.commands.data.contact_sheet", lambda clips, _: clips[0].video[0])  # slow
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(Handler, directory=tmp_path / "mirror")) as server:
        server.requests, server.has_ranges = [], True
        server.file_faults, server.list_faults = [], []
        server.pauses = []
        monkeypatch.setattr(
            "retracker.data.download.faults.time", SimpleNamespace(sleep=server.pauses.append)
        )
        server.address = f"http://127.0.0.1:{server.server_port}"
        template = constants.HUGGINGFACE_CO_URL_TEMPLATE.replace(constants.ENDPOINT, server.address)
        monkeypatch.setattr(constants, "HUGGINGFACE_CO_URL_TEMPLATE", template)
        monkeypatch.setattr(constants, "ENDPOINT", server.address)
        monkeypatch.setattr(constants, "HF_HUB_OFFLINE", False)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def download(server):
    return lambda *words: main(["data", "download", *words, "--mirror", server.address])


@pytest.fixture(scope="module")
def truths():
    return [rendered(0), rendered(1)]


def files_of(write, truths, around=""):
    """What a layout's writer writes, by path."""
    write(Path("written"), truths)
    paths = [path for path in Path("written").rglob("*") if path.is_file()]
    files = {around + path.relative_to("written").as_posix(): path.read_bytes() for path in paths}
    shutil.rmtree("written")
    return files


def publish(path, files, num_parts=1):
    """Put an archive on the server, whole or in parts; returns its bytes."""
    content = io.BytesIO()
    if path.endswith(".zip"):
        with zipfile.ZipFile(content, "w") as archive:
            for name, data in files.items():
                archive.writestr(name, data)
    else:
        with tarfile.open(fileobj=content, mode="w:gz", compresslevel=0) as archive:
            for name, data in files.items():
                member = tarfile.TarInfo(name)
                if isinstance(data, Path):
                    member.type, member.linkname, data = tarfile.SYMTYPE, str(data), b""
                member.size = len(data)
                archive.addfile(member, io.BytesIO(data))
    whole = content.getvalue()
    size = len(whole) // num_parts + 1
    Path("mirror", path).parent.mkdir(parents=True, exist_ok=True)
    for index in range(num_parts):
        ending = f".parta{'abc'[index]}" if num_parts > 1 else ""
        Path("mirror", path + ending).write_bytes(whole[index * size : (index + 1) * size])
    return whole


def fetched(server):
    return [path for path, _ in server.requests if re.search(r"\.(zip|tar)", path)]


@pytest.mark.parametrize(
    ("name", "write"),
    [
        ("tapvid_davis", tapvid.write_davis),
        ("robotap", tapvid.write_robotap),
        ("tapvid_rgb_stacking", tapvid.write_rgb_stacking),
    ],
)
def test_tapvid_is_checked_and_lies_where_its_benchmark_and_training_look(
    download, truths, capsys, name, write
):
    publish(f"{name}/{name}.zip", files_of(write, truths))
    assert download(name) == 0
    assert "nothing wrong was found" in capsys.readouterr().out
    assert locate("data", OmegaConf.load(config_dir() / f"benchmark/{name}.yaml").needs, name)
    assert len(open_data_set("tapvid", None, [f"subset={CATALOGUE[name].settings['subset']}"])) == 2


@pytest.mark.parametrize(
    ("archive", "around", "num_parts"),
    [("all.tar.gz", "", 1), ("all.zip", "train/", 2), ("all.tar.gz", "./home/me/data/kubric_lbm/", 3)],
)
def test_kubric_is_found_however_it_is_packed(download, truths, archive, around, num_parts):
    files = files_of(kubric.write_cotracker, truths, around) | {f"{around}0000/depths/000.png": b"unused"}
    publish(f"kubric/{archive}", files, num_parts)
    assert download("kubric") == 0
    assert len(open_data_set("kubric", None, [])) == 2
    assert not list(Path("data").rglob("depths")) + list(Path("data").rglob("all.*"))


@pytest.fixture
def cotracker3(truths):
    """Publishes two recordings, each in an archive of its own."""
    files = files_of(kubric.write_cotracker, truths)
    for name in ("0000", "0001"):
        publish(
            f"kubric_cotracker3/{name}.tar.gz", {path: x for path, x in files.items() if path[:4] == name}
        )


@pytest.mark.usefixtures("cotracker3")
def test_only_the_labels_of_cotracker3_are_kept_beside_its_frames(download, truths):
    assert download("kubric_cotracker3") == 0
    [path] = Path("data/kubric/cotracker3/0000").glob("*.npy")
    labels = {name: array.swapaxes(0, 1).tolist() for name, array in safe_pickle.load(path).items()}
    assert labels == {"coords": truths[0].tracks.tolist(), "visibility": (~truths[0].visible).tolist()}


@pytest.mark.usefixtures("cotracker3")
def test_a_download_goes_on_after_the_validation_split_of_the_manual(download):
    manual = (config_dir().parent / "docs/data.md").read_text(encoding="utf-8")
    assert download("kubric_cotracker3", "--limit", "1") == 0
    subprocess.run(
        ["bash", "-c", re.search("cd /data/kubric && (.*)", manual)[1]], cwd="data/kubric", check=True
    )
    assert download("kubric_cotracker3") == 0
    splits = [open_data_set("kubric", None, [f"split={split}"]) for split in ("train", "valid")]
    assert [clip.folder for split in splits for clip in split.clips] == ["cotracker3/0001", "valid/0000"]


@pytest.mark.usefixtures("cotracker3")
def test_a_recording_that_was_unpacked_by_hand_stays_whole(download, truths):
    kubric.write_cotracker(Path("data/kubric/cotracker3"), truths[:1])
    labels = Path("data/kubric/cotracker3/0000/0000.npy")
    whole = labels.read_bytes()
    assert download("kubric_cotracker3") == 0
    assert labels.read_bytes() == whole


def test_a_recording_is_not_replaced_by_another_of_its_name(download, truths, capsys):
    first, second = (files_of(kubric.write_cotracker, [truth]) for truth in truths)
    publish("kubric/a.zip", first)
    publish("kubric/b.zip", second)
    assert download("kubric") != 0
    assert "would replace" in capsys.readouterr().err
    assert all(Path("data/kubric/lbm", name).read_bytes() == content for name, content in first.items())


def test_an_archive_without_a_folder_gets_one_of_its_name(download, truths):
    files = files_of(pointodyssey.write, truths)
    for split in ("train", "val"):
        publish(f"pointodyssey/{split}.tar.gz", {name.removeprefix("train/"): x for name, x in files.items()})
    assert download("pointodyssey") == 0
    assert len(open_data_set("pointodyssey", None, ["split=val"])) == 2


def test_megadepth_is_put_together_from_three_archives(download, monkeypatch):
    monkeypatch.setattr("retracker.commands.data.check", lambda _: 0)
    paths = [
        "Undistorted_SfM/0001/images/12345.jpg",
        "depth_undistorted/0001/12345.h5",
        "scene_info/0001.npz",
    ]
    for path in paths:
        publish(f"megadepth_d2net/{path.partition('/')[0]}.tar.gz", {path: b""})
    assert download("megadepth_d2net") == 0
    assert [path for path in paths if not Path("data/megadepth", path).exists()] == []


def test_the_hub_is_asked_for_its_list_and_only_for_the_matching_files(server, truths):
    repository = "datasets/ZhengGuangze/LBM/resolve/main"
    publish(f"{repository}/train/kubric.tar.gz", files_of(kubric.write_cotracker, truths), num_parts=2)
    publish(f"{repository}/other.zip", {})
    assert main(["data", "download", "kubric"]) == 0
    assert fetched(server) == [f"/{repository}/train/kubric.tar.gz.parta{part}" for part in "ab"]
    assert server.requests[-1][1]["Authorization"] == "Bearer made-up"


def test_a_plain_link_is_fetched_without_the_token_of_the_hub(server, monkeypatch):
    entry = replace(CATALOGUE["hpatches"], address=f"{server.address}/public", files=["a b.zip"])
    monkeypatch.setattr("retracker.commands.data.read_catalogue", lambda: {"hpatches": entry})
    publish("public/a b.zip", HPATCHES)
    assert main(["data", "download", "hpatches"]) == 0 and HOMOGRAPHY.exists()
    assert not any("Authorization" in headers for _, headers in server.requests)


def test_a_folder_can_be_the_mirror_and_keeps_its_archives():
    publish("hpatches/all.zip", HPATCHES)
    assert main(["data", "download", "hpatches", "--mirror", "mirror", "data_root=my data, 2"]) == 0
    assert Path("my data, 2", *HOMOGRAPHY.parts[1:]).exists() and Path("mirror/hpatches/all.zip").exists()


@pytest.mark.parametrize("has_ranges", [True, False])
def test_an_interrupted_transfer_goes_on(download, server, has_ranges):
    server.has_ranges = has_ranges
    ARRIVING.mkdir(parents=True)
    (ARRIVING / "all.zip").write_bytes(publish("hpatches/all.zip", HPATCHES)[:1000])
    assert download("hpatches") == 0
    assert server.requests[-1][1]["Range"] == "bytes=1000-"
    assert [HOMOGRAPHY.read_bytes()] == list(HPATCHES.values())


@pytest.mark.parametrize("has_ranges", [True, False])
@pytest.mark.parametrize(
    "fault",
    [
        "cut off",
        "hang up",
        "silence",
        (502, b"", {}),
        (429, b"", {}),
        (200, b"<html>Back soon</html>" * 9, {}),
        (206, b"another", {"Content-Range": "bytes 100-106/107"}),
    ],
    ids=lambda fault: str(fault)[:8],
)
def test_a_transfer_outlasts_a_passing_fault(download, server, monkeypatch, fault, has_ranges):
    monkeypatch.setattr("retracker.data.download.transfer.TIMEOUT_S", 0.3)
    publish("hpatches/all.zip", HPATCHES)
    server.has_ranges = has_ranges
    server.file_faults = ["cut off", fault]
    assert download("hpatches") == 0
    assert [HOMOGRAPHY.read_bytes()] == list(HPATCHES.values())


@pytest.mark.parametrize("fault", ["hang up", (503, b"", {})])
def test_a_listing_outlasts_a_passing_fault(download, server, fault):
    publish("hpatches/all.zip", HPATCHES)
    server.list_faults = [fault] * 2
    assert download("hpatches") == 0


def test_faults_do_not_add_up_while_bytes_arrive(download, server):
    publish("hpatches/all.zip", HPATCHES)
    server.file_faults = ["cut off"] * 2 * len(PAUSES)
    assert download("hpatches") == 0


@pytest.mark.parametrize("fault", ["cut off", (502, b"", {})])
def test_a_transfer_that_gets_no_further_is_given_up(download, server, fault):
    publish("hpatches/all.zip", HPATCHES)
    server.has_ranges = False
    server.file_faults = [fault] * 99
    assert download("hpatches") == 1 and server.pauses == list(PAUSES)


def test_a_server_that_never_answered_is_soon_given_up(download, server):
    server.list_faults = ["hang up"] * 99
    assert download("hpatches") == 1 and len(server.pauses) == INITIAL_RETRIES


def test_a_server_gets_the_pause_that_it_asks_for(download, server):
    publish("hpatches/all.zip", HPATCHES)
    server.file_faults = [(429, b"", {"Retry-After": 90})]
    assert download("hpatches") == 0 and server.pauses == [90]


@pytest.mark.parametrize("faults", ["list_faults", "file_faults"])
@pytest.mark.parametrize(
    ("is_hub", "status", "advice"),
    [(True, 401, "HF_TOKEN"), (True, 403, "terms"), (True, 404, "--mirror"), (False, 403, "server's owner")],
)
def test_a_refusal_says_at_once_what_helps(server, capsys, faults, is_hub, status, advice):
    publish(ON_HUB if is_hub else "hpatches/all.zip", HPATCHES)
    setattr(server, faults, [(status, b"", {})])
    mirror = [] if is_hub else ["--mirror", server.address]
    assert main(["data", "download", "hpatches", *mirror]) == 1
    assert advice in capsys.readouterr().err and not server.pauses


def test_the_offline_mode_of_the_hub_is_named_at_once(server, monkeypatch, capsys):
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    assert main(["data", "download", "hpatches"]) == 1
    assert "unset HF_HUB_OFFLINE" in capsys.readouterr().err and not server.pauses


def test_a_quota_that_runs_out_is_named_at_once(download, server, monkeypatch, capsys):
    def write(*_):
        raise OSError(errno.EDQUOT, "Disk quota exceeded")

    publish("hpatches/all.zip", HPATCHES)
    monkeypatch.setattr("retracker.data.download.transfer._append_range", write)
    assert download("hpatches") == 2
    assert "quota exceeded; make room" in capsys.readouterr().err and not server.pauses


def test_a_large_file_is_fetched_in_ranges(server, monkeypatch):
    monkeypatch.setattr("retracker.data.download.transfer.RANGE_BYTES", 1000)
    size = len(publish(ON_HUB, HPATCHES))
    assert main(["data", "download", "hpatches"]) == 0
    ranges = [headers["Range"] for _, headers in server.requests[1:]]
    assert ranges == ["bytes=0-999", "bytes=1000-1999", f"bytes=2000-{size - 1}"]


def test_a_redirection_is_followed(server):
    publish(ON_HUB, HPATCHES)
    publish("moved.zip", HPATCHES)
    server.file_faults = [(302, b"", {"Location": "/moved.zip"})]
    assert main(["data", "download", "hpatches"]) == 0 and fetched(server)[-1] == "/moved.zip"


def test_archives_that_are_in_place_are_not_fetched_again(download, server):
    for name in "ab":
        publish(f"hpatches/{name}.zip", {f"v_{name}/H_1_2": b""})
    assert download("hpatches", "--limit", "1") == 0 and fetched(server) == ["/hpatches/a.zip"]
    assert download("hpatches") == 0 and fetched(server) == ["/hpatches/a.zip", "/hpatches/b.zip"]
    assert len(list(Path("data").glob("*/v_*"))) == 2


def test_nothing_is_fetched_for_a_disk_that_is_too_small(download, server, monkeypatch, capsys):
    size = len(publish("hpatches/all.zip", HPATCHES))
    monkeypatch.setattr("retracker.data.download.unpacking.free_space", lambda _: 2 * size - 1)
    assert download("hpatches") == 2 and not fetched(server)
    assert "are free, but hpatches needs" in capsys.readouterr().err


@pytest.mark.parametrize("archive", ["all.zip", "all.tar.gz"])
@pytest.mark.parametrize("path", ["../../../../../../outside", "{}/outside", r"..\outside"])
def test_a_path_that_leads_out_of_the_folder_is_refused(download, tmp_path, capsys, archive, path):
    publish(f"hpatches/{archive}", HPATCHES | {path.format(tmp_path): b""})
    assert download("hpatches") == 2 and "outside of its folder" in capsys.readouterr().err
    assert not list(tmp_path.rglob("*outside")) and not HOMOGRAPHY.exists()


def test_links_are_left_out(download, tmp_path):
    publish("hpatches/all.tar.gz", {"link": tmp_path, "link/outside": b""} | HPATCHES)
    with pytest.warns(UserWarning, match="left out 1 links"):
        assert download("hpatches") == 0
    assert not (tmp_path / "outside").exists()


@pytest.mark.parametrize("archive", ["all.zip", "all.tar.gz"])
@pytest.mark.parametrize(
    "damage",
    [lambda x: x[:1000], lambda x: x.replace(b"0123", b"3210"), lambda _: b"<html>Sign in</html>"],
    ids=["cut off", "changed", "a page"],
)
def test_a_damaged_archive_is_named_and_nothing_of_it_is_used(download, capsys, archive, damage):
    whole = publish(f"hpatches/{archive}", HPATCHES)
    Path("mirror/hpatches", archive).write_bytes(damage(whole))
    assert download("hpatches") == 2 and f"{ARRIVING / archive}: damaged" in capsys.readouterr().err
    assert not HOMOGRAPHY.exists()


def test_a_zip_of_an_unknown_compression_is_named(download, capsys):
    whole = bytearray(publish("hpatches/all.zip", HPATCHES))
    whole[whole.rindex(b"PK\x01\x02") + 10] = 9  # the method in the archive's directory: Deflate64
    Path("mirror/hpatches/all.zip").write_bytes(whole)
    assert download("hpatches") == 2 and "all.zip: cannot be unpacked" in capsys.readouterr().err


def test_an_archive_of_something_else_is_kept_and_named(download, capsys):
    publish("hpatches/all.zip", {"notes.txt": b""})
    assert download("hpatches") == 2 and "expected */H_1_2 in it, found notes.txt" in capsys.readouterr().err
    assert (ARRIVING / "all.zip").exists()


def test_a_dataset_that_fails_its_check_fails_the_download(download, truths):
    publish("kubric/all.zip", files_of(kubric.write_cotracker, truths) | {"0001/0001.npy": b"cut off"})
    assert download("kubric") == 1


def test_a_dataset_that_the_server_lacks_does_not_stop_the_others(download, capsys):
    publish("hpatches/all.zip", HPATCHES)
    assert download("robotap", "hpatches") == 1 and HOMOGRAPHY.exists()
    assert "/robotap: could not be fetched (not found)" in capsys.readouterr().err


def test_two_processes_do_not_download_the_same_dataset(download, capsys):
    publish("hpatches/all.zip", HPATCHES)
    ARRIVING.mkdir(parents=True)
    with (ARRIVING.parent / "done.txt").open("a") as file, locked(file.fileno(), wait=False):
        assert download("hpatches") == 2
    assert "by another process" in capsys.readouterr().err


def test_for_a_dataset_without_a_link_it_says_where_to_apply(download, server, capsys):
    assert download("scannet") == 1 and not server.requests
    assert CATALOGUE["scannet"].address in capsys.readouterr().out


@pytest.mark.parametrize(
    ("words", "message"),
    [(["kubrik"], "did you mean kubric"), (["kubric", "data_root=memory://a"], "a folder")],
)
def test_mistakes_are_named(download, capsys, words, message):
    assert download(*words) == 2 and message in capsys.readouterr().err


@pytest.mark.parametrize(
    "groups",
    [
        {"train": ["train.tar.gz.partaa", "train.tar.gz.partab"], "val": ["val.tar.gz"]},
        {"ce64_kub": ["ce64_kub_aa", "ce64_kub_ab"]},
        {"kubric": ["kubric_part_aa", "kubric_part_ab"]},
        {"a": ["a.zip.9", "a.zip.10"]},
        {"set_01": ["set_01.tar"], "set_02": ["set_02.tar.xz"]},
    ],
)
def test_the_parts_of_an_archive_are_joined_in_order(groups):
    names = [name for parts in groups.values() for name in parts] + ["README.md", "LICENSE", "a.zip.md5"]
    found = group_parts([RemoteFile(name, name, 1) for name in reversed(names)])
    assert {stem: [part.name for part in parts] for stem, parts in found.items()} == groups


@pytest.mark.parametrize("entry", CATALOGUE.values(), ids=CATALOGUE)
def test_the_manual_has_the_address_size_and_licence_of_each_entry(entry):
    manual = (config_dir().parent / "docs/data.md").read_text(encoding="utf-8").splitlines()
    row = next(line for line in manual if line.startswith(f"| `{entry.name}` |"))
    assert [fact for fact in (entry.address, entry.size, entry.licence) if fact not in row] == []
