"""python -m retracker.eval, from the command line to its files, on benchmarks of a few small clips."""

import json
import multiprocessing
import os
import pickle
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path
from unittest.mock import patch

import pytest
from layouts.tapvid import as_video
from layouts.truth import rendered
from small_net import save_small_net

from retracker.benchmarks.runner import Store
from retracker.commands.methods import choices
from retracker.configuration import compose_config
from retracker.eval import configs_of_all, main
from retracker.media.video import probe

ROOT = Path(__file__).parents[2]
ENVIRONMENT = {
    **os.environ,
    "PYTHONPATH": os.pathsep.join([str(ROOT), os.environ.get("PYTHONPATH", "")]),
    "OMP_NUM_THREADS": "1",
}


@pytest.fixture(scope="module")
def davis(tmp_path_factory):
    """A folder of benchmarks that has one: DAVIS, of four short clips."""
    clips = [rendered(seed, num_frames=4, num_points=3, height=64, width=64) for seed in range(4)]
    root = tmp_path_factory.mktemp("benchmarks")
    (root / "tapvid_davis").mkdir()
    content = {f"clip-{index}": as_video(clip) for index, clip in enumerate(clips)}
    (root / "tapvid_davis/tapvid_davis.pkl").write_bytes(pickle.dumps(content))
    return root


@pytest.fixture(scope="module")
def net(tmp_path_factory):
    return save_small_net(tmp_path_factory.mktemp("net"))


def words(root, net, out, *overrides):
    common = [f"data_root={root}", f"ckpt={net}", "image_size=64", "device=cpu", f"paths.output_dir={out}"]
    return ["benchmark=tapvid_davis", *common, *overrides]


def files(folder):
    """The content of every file of a run, but for those that say how fast it was."""
    return {
        path.relative_to(folder).as_posix(): path.read_bytes()
        for path in sorted(folder.rglob("*"))
        if path.is_file() and path.relative_to(folder).parts[0] not in ("timing", "timing.json")
    }


@pytest.fixture(scope="module")
def whole(davis, net, tmp_path_factory):
    """One run, from beginning to end, which also tracks points alone."""
    out = tmp_path_factory.mktemp("whole")
    assert main(words(davis, net, out, *EVERYTHING)) == 0
    return out


BOOSTED = "benchmark=photo_homographies baselines=[] matcher=sift_boosted"
EVERYTHING = [
    "save_predictions=true",
    "worst=1",
    "check_independence=true",
    "independence={videos:2,points:1}",
]


def test_the_command_scores_all_methods_and_writes_its_files(whole):
    content = json.loads((whole / "results.json").read_text())
    assert list(content["contestants"]) == ["stay", "lucas_kanade", "ReTracker"]
    assert {len(method["items"]) for method in content["contestants"].values()} == {4}
    ours = content["contestants"]["ReTracker"]
    assert ours["independence"] == {
        "largest_px_at_256": 0.0, "videos": 2, "points_of_each": 1, "passed": True
    }  # fmt: skip
    assert len(ours["settings"]["sha256"]) == 64 and ours["settings"]["ckpt"] == "net.safetensors"
    assert str(whole.parent) not in (whole / "results.json").read_text()  # nor any path of this machine
    assert {"code", "torch", "numpy"} <= set(content["versions"])
    assert all(word in (whole / "table.md").read_text() for word in ("AJ", "delta_avg", "OA", "CoTracker3"))
    assert len(list((whole / "predictions/ReTracker").glob("*.npz"))) == 4
    [worst] = (whole / "worst").iterdir()
    assert probe(worst).height >= 256
    assert (whole / "curves.png").read_bytes().startswith(b"\x89PNG")


def evaluate_until_killed(arguments):
    keep = Store.keep

    def keep_or_die(store, method, index, *rest):
        if (method, index) == ("ReTracker", 2):
            signal.raise_signal(signal.SIGKILL)
        keep(store, method, index, *rest)

    Store.keep = keep_or_die
    main(arguments)


def evaluate_as_rank(arguments, rank, port):
    os.environ.update(RANK=str(rank), WORLD_SIZE="2", MASTER_ADDR="127.0.0.1", MASTER_PORT=str(port))
    sys.exit(main(arguments))


def exit_codes(target, *calls):
    """Run each call in a process of its own. They are forked from a server that imports torch once."""
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload(["retracker.eval", "retracker.models.backbones.xfeat", "pytest"])
    processes = [context.Process(target=target, args=call, daemon=True) for call in calls]
    for process in processes:
        process.start()
    for process in processes:
        process.join(300)
    return [process.exitcode for process in processes]


def test_killed_and_finished_by_two_processes_it_gives_the_same(whole, davis, net, tmp_path):
    arguments, items = words(davis, net, tmp_path, *EVERYTHING), tmp_path / "items/ReTracker"
    assert exit_codes(evaluate_until_killed, [arguments]) == [-signal.SIGKILL]
    done = {path.name: path.stat().st_mtime_ns for path in items.glob("0*.json")}
    assert len(done) == 2 and not (tmp_path / "results.json").exists()
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    assert exit_codes(evaluate_as_rank, [arguments, 0, port], [arguments, 1, port]) == [0, 0]
    assert files(tmp_path) == files(whole)
    assert len(list((tmp_path / "timing").iterdir())) == 2  # both had something to do
    assert {name: (items / name).stat().st_mtime_ns for name in done} == done  # they were not done again


def quickly(root, *overrides):
    """A run of one clip without a net."""
    few = ["limit=1", "worst=0", "tracker=lucas_kanade", f"data_root={root}", "ckpt=nobody asks for it"]
    with patch("retracker.benchmarks.report.write_benchmark_curves"):  # half of such a run's time
        return main(["benchmark=tapvid_davis", *few, *overrides])


def test_a_folder_is_named_after_what_numbers_depend_on_and_baselines_may_join(davis, tmp_path, capsys):
    for window, baselines in ((21, "[stay]"), (21, "[dis_flow]"), (15, "[]")):
        settings = [f"tracker.method.settings.window={window}", f"baselines={baselines}"]
        assert quickly(davis, *settings, f"outputs={tmp_path}") == 0
    folders = sorted((tmp_path / "eval_tapvid_davis").iterdir(), key=lambda folder: folder.stat().st_mtime)
    assert len(folders) == 2
    assert len((folders[0] / "timing/rank0.jsonl").read_text().splitlines()) == 3  # each was run once
    shown = capsys.readouterr().out
    assert all(word in shown for word in ("dis_flow", "Track-On-R", "1 of 4", "results.json"))


def test_rotations_are_part_of_the_name_and_strided_queries_have_baselines(davis, tmp_path):
    options = ["rotations=[0,1]", "benchmark.query_mode=strided", f"paths.output_dir={tmp_path}"]
    assert quickly(davis, *options) == 0
    names = list(json.loads((tmp_path / "results.json").read_text())["contestants"])
    assert names == ["stay", "lucas_kanade", "lucas_kanade x 2 rotations"]


def test_under_torchrun_the_first_process_reports_an_error_of_the_second(tmp_path):
    whole = as_video(rendered(0, num_frames=4, num_points=3, height=64, width=64), jpeg=True)
    broken = whole | {"video": [whole["video"][0], b"no picture", *whole["video"][2:]]}
    (tmp_path / "0000_of_0010.pkl").write_bytes(pickle.dumps([whole, broken]))
    command = "-m torch.distributed.run --standalone --nproc-per-node=2 -m retracker.eval".split()
    command += ["benchmark=tapvid_kinetics", "tracker=stay", f"data_root={tmp_path}", f"outputs={tmp_path}"]
    ended = subprocess.run([sys.executable, *command], env=ENVIRONMENT, capture_output=True, timeout=300)
    [error] = [line for line in ended.stderr.splitlines() if line.startswith(b"error: ")]
    assert ended.returncode != 0 and b"0000_of_0010.pkl" in error and not list(tmp_path.rglob("results.json"))


def limit_benchmarks(monkeypatch, *names):
    """Let ``benchmark=all`` stand for these: composing the configurations of all takes seconds."""
    assert set(names) < set(choices("benchmark"))
    monkeypatch.setattr(
        "retracker.eval.choices", lambda group: names if group == "benchmark" else choices(group)
    )


def test_of_all_benchmarks_the_broken_are_named_and_the_others_evaluated(davis, tmp_path, capfd, monkeypatch):
    sound = ("photo_homographies", "synthetic_pose", "tapvid_davis_strided")
    limit_benchmarks(monkeypatch, "hpatches", "robotap", *sound)
    root, out = shutil.copytree(davis, tmp_path / "root"), tmp_path / "out"
    (root / "robotap_split0.pkl").write_bytes(b"\x80\x04half a pickle")
    arguments = ["benchmark=all", "tracker=stay", "matcher=sift", "baselines=[]", "limit=1", "worst=0"]
    assert main([*arguments, f"data_root={root}", "ckpt=nobody asks for it", f"paths.output_dir={out}"]) == 2
    for name in sound:
        title = json.loads((out / name / "results.json").read_text())["title"]
        assert title in (out / "overview.md").read_text()
    output, errors = capfd.readouterr()
    assert "hpatches-sequences-release/[iv]_*" in output and not (out / "robotap").exists()
    assert "robotap_split0.pkl" in errors and "robotap: could not be evaluated" in errors


def test_of_all_benchmarks_each_takes_what_is_for_its_kind(davis, monkeypatch):
    limit_benchmarks(monkeypatch, "synthetic_pose", "tapvid_davis")

    def configured(baselines):
        options = [
            "rotations=[0,1]",
            "check_independence=true",
            f"baselines={baselines}",
            f"data_root={davis}",
        ]
        return configs_of_all(options, compose_config("eval", options))[0]

    both = configured("[stay,sift,retracker]")
    videos, pairs = both["tapvid_davis"], both["synthetic_pose"]
    assert (videos.baselines, pairs.baselines) == (["stay", "retracker"], ["sift", "retracker"])
    assert videos.check_independence and not pairs.check_independence
    assert (videos.rotations, pairs.rotations) == ([0, 1], [0])
    assert configured("[stay]")["synthetic_pose"].baselines is None  # the usual ones
    with pytest.raises(ValueError, match="there is no 'raft'; there are trackers: .*; matchers: aliked"):
        configured("[stay,raft]")


def test_the_script_hands_over_any_path(tmp_path):
    (tmp_path / "bin").mkdir()
    stub = tmp_path / "bin/python"
    stub.write_text('#!/bin/sh\n[ "$1" = -c ] && echo 0 || printf "%s\\n" "$@"\n')
    stub.chmod(0o755)
    installed = [ROOT / name for name in ("setup.py", "requirements_a100.txt", "constraints.txt")]
    (tmp_path / ".retracker-installed").write_bytes(b"".join(path.read_bytes() for path in installed))
    names = "it's my net,a=1 {2}.ckpt", "2024"
    told = {**os.environ, "RETRACKER_VENV": str(tmp_path), "RETRACKER_PROCESSES": "1"}
    script = ["bash", str(ROOT / "scripts/evaluate.sh")]
    said = subprocess.run([*script, *names, "limit=1"], env=told, capture_output=True, text=True, check=True)
    module, benchmark, *overrides = said.stdout.splitlines()[1:]
    cfg = compose_config("eval", overrides)
    assert (module, benchmark) == ("retracker.eval", "benchmark=all")
    assert (cfg.ckpt, cfg.data_root, cfg.limit) == (*names, 1)
    told["RETRACKER_PROCESSES"] = "two"
    said = subprocess.run([*script, *names], env=told, capture_output=True, text=True)
    assert said.returncode == 2
    assert said.stderr == "RETRACKER_PROCESSES: expected a number of processes, got 'two'\n"


@pytest.mark.parametrize(
    ("override", "message"),
    [
        ("benchmark=tapvid_davos", "synthetic_val"),
        ("benchmark=robotap", "robotap_split"),
        ("ckpt=nowhere.ckpt", "nowhere.ckpt"),
        ("baselines=[raft]", "lucas_kanade"),
        ("data_root=/no/such/place", "/no/such/place"),
        ("device=abacus", "abacus"),
        ("qick=true", "qick"),
        ("benchmark=synthetic_val benchmark.groups=[]", "no item"),
        ("ckpt=5", "ckpt: expected a path or a packaged name, got 5"),
        ("data_root=2024", "data_root: expected a folder"),
        ("baselines=stay", "baselines: expected a list of names"),
        ("rotations=90", "rotations: expected a list"),
        ("threads=0", "threads: expected at least 1"),
        ("worst=true", "worst: expected a whole number"),
        ("visible_threshold=2", "visible_threshold: expected a number from 0 to 1, got 2"),
        ("match_threshold=high", "match_threshold: expected a number from 0 to 1, or null, got 'high'"),
        ("ckpt=tiny model.visible_threshold=0.9", "visible_threshold=P and match_threshold=P take the place"),
        ("ckpt=tiny backbone@model.backbone=xfeat", "only ckpt=untrained reads the model's settings"),
        ("precision=fp64", "precision: expected fp32 or bf16"),
        ("image_size=0", "image_size: expected a positive number"),
        ("points_at_once=0", "points_at_once: expected a positive number"),
        (
            f"{BOOSTED} booster=null",
            "a boosted matcher needs a FeatureBooster: booster=<path of its weights>",
        ),
        (f"{BOOSTED} booster=tiny", "expected a FeatureBooster, it holds a ReTracker"),
        ("independence.points=0", "independence: expected"),
        ("benchmark=synthetic_pose rotations=[1]", "rotations: synthetic_pose has pairs of images"),
    ],
)
def test_a_mistake_ends_in_one_line_and_exit_code_2(override, message, davis, tmp_path, capfd):
    defaults = {"data_root=": davis, "benchmark=": "tapvid_davis", "ckpt=": "untrained"}
    base = [f"{key}{value}" for key, value in defaults.items() if key not in override]
    assert main([*base, f"paths.output_dir={tmp_path / 'out'}", "pretrained=none", *override.split()]) == 2
    said = capfd.readouterr().err
    assert message in said and said.strip().count("\n") == 0 and "Traceback" not in said, said
    assert not (tmp_path / "out").exists()


def test_a_folder_that_cannot_be_used_is_refused_before_the_work(davis, tmp_path, capfd, monkeypatch):
    out = f"paths.output_dir={tmp_path / 'out'}"
    assert quickly(davis, out) == 0
    with monkeypatch.context() as patched:
        patched.setattr("retracker.eval.run", lambda *_: pytest.fail("the work was done"))
        assert quickly(davis, out, "threads=2") == 2
        assert "threads: there 1, now 2" in capfd.readouterr().err
        (tmp_path / "taken").touch()
        assert quickly(davis, f"paths.output_dir={tmp_path / 'taken'}") == 2
        assert "taken" in capfd.readouterr().err
    assert quickly(davis, out, "threads=2", "overwrite=true") == 0
