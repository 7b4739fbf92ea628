"""python tools/profilers/benchmark_app.py DETECTOR VIDEO [--videos 20 200]: time the app with a study.

The video is tracked once, and each study consists of links to it and to its result. The times are those of
the server's answers, from its start to the first frame and for a label. Memory is that of Linux's /proc.
The video needs at least 30 frames, each of which gets a label.
"""

import argparse
import json
import os
import re
import statistics
import subprocess
import sys
import time
import urllib.request
from pathlib import Path
from shutil import copyfile
from tempfile import TemporaryDirectory
from typing import Any

from retracker import read_detector
from retracker.media.files import write_text
from retracker.study.batch.states import ResultStates
from retracker.study.results.output_names import record_of, stored_name

RETRACKER = [sys.executable, "-u", "-m", "retracker"]
NUM_LABELS = 30
NUM_VISITED = 40  # videos that are opened and labelled before memory is measured, at most


def main(argv: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("detector", type=Path)
    parser.add_argument("video", type=Path)
    parser.add_argument("--videos", type=int, nargs="+", default=[20, 200], help="the sizes of the studies")
    parser.add_argument("--out", type=Path, default=Path("outputs/benchmark_app"), help="keeps the tracks")
    args = parser.parse_args(argv)
    words = ["track", args.video, "--queries", args.detector, "--save", "npz", "--out", args.out]
    subprocess.run([*RETRACKER, *words], check=True)
    for num_videos in args.videos:
        with TemporaryDirectory(dir=args.out) as folder:
            make_study(Path(folder).resolve(), args, num_videos)
            sys.stdout.write(f"{num_videos} videos: {measure(Path(folder), args.detector)}\n")
    return 0


def make_study(folder: Path, args: argparse.Namespace, num_videos: int) -> None:
    """Fill a folder with videos, and with the results and records that tracking them would leave."""
    results = ResultStates(folder / "tracks", "tiny", "auto")
    results.set_detector(read_detector(args.detector), args.detector.read_bytes())
    record = json.loads(record_of(args.out, args.video.stem).read_bytes())
    original = copyfile(args.video, folder / ".original")
    for n in range(num_videos):
        video = folder / f"{n}{args.video.suffix}"
        os.link(original, video)
        os.link(args.out / f"{args.video.stem}_tracks.npz", results.folder / f"{n}_tracks.npz")
        record["source"] = stored_name(results.folder, str(video))
        record["files"]["npz"]["contents"]["run"] = results.run_of(video, None)
        write_text(record_of(results.folder, str(n)), json.dumps(record))
    results.close()


def measure(folder: Path, detector: Path) -> str:
    def ask(path: str, body: object = None, method: str = "PUT") -> Any:
        data = None if body is None else json.dumps(body).encode()
        method = "GET" if body is None else method
        request = urllib.request.Request(f"{address}api/{path}", data, method=method)
        with urllib.request.urlopen(request) as reply:
            return json.load(reply) if "json" in reply.headers["content-type"] else reply.read()

    def label(video: str, t: int) -> float:
        before = time.perf_counter()
        ask(f"{video}/labels", {"t": t, "answers": {overview["scheme"]["points"][0]["name"]: [9, 9]}})
        return time.perf_counter() - before

    started = time.perf_counter()
    words = ["demo", folder, "--detector", detector, "--port", "0", "--no-browser"]
    with subprocess.Popen([*RETRACKER, *words], stdout=subprocess.PIPE, text=True) as server:
        try:
            address = re.search(r"http://\S+", server.stdout.readline())[0]
            overview = ask("workspace")
            videos = [f"sessions/{video['session']}" for video in overview["videos"]]
            ask(videos[0])
            ask(f"{videos[0]}/frames/0")
            first_page = time.perf_counter() - started
            ask(f"{videos[0]}/ruler", {"ends": [[0, 0], [9, 0]], "length": 1, "unit": "cm"})
            ask(f"{videos[0]}/camera", {"apply": True}, "POST")  # every video is in the project file
            for video in videos[:NUM_VISITED]:
                label(video, 0)
            saving = statistics.median(label(videos[0], t) for t in range(NUM_LABELS))
            peak = int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{server.pid}/status").read_text())[1])
        finally:
            server.terminate()
    return f"first page {first_page:.1f} s, a label {1000 * saving:.0f} ms, peak memory {peak / 1024:.0f} MB"


if __name__ == "__main__":
    sys.exit(main())
