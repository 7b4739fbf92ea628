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

import pytest
from layouts.tapvid import as_video, write_davis
from layouts.truth import rendered
from torch.multiprocessing import ProcessExitedException, start_processes

from retracker.benchmarks.compare import read_run
from retracker.benchmarks.methods import choices
from retracker.benchmarks.runner import Evaluation
from retracker.configuration import compose_config
from retracker.eval import configs_of_all, main

ROOT = Path(__file__).parents[2]
BOOSTED = "benchmark=photo_homographies baselines=[] matcher=sift_boosted"


def small_clip(seed):
    return rendered(seed, num_frames=3, num_points=3, height=64, width=64)


@pytest.fixture(scope="module")
def davis(tmp_path_factory):
    """A folder of benchmarks that has one: DAVIS, of four short clips."""
    root = tmp_path_factory.mktemp("benchmarks")
    write_davis(root, map(small_clip, range(4)))
    return root


@pytest.fixture(scope="module")
def words(davis, small_ckpt):
    """A command that writes every kind of file, and also tracks points alone."""
    options = "save_predictions=true worst=1 check_independence=true independence={videos:2,points:1}"
    return f"benchmark=tapvid_davis data_root={davis} ckpt={small_ckpt} device=cpu {options}".split()


@pytest.fixture(scope="module")
def whole(words, tmp_path_factory):
    out = tmp_path_factory.mktemp("whole")
    assert main([*words, f"paths.output_dir={out}"]) == 0
    return out


def files(folder):
    """The content of every file of a run, but for those that say how fast it was."""
    kept = set(folder.rglob("*.*")) - {folder / "timing.json", *folder.glob("timing/*")}
    return {path.relative_to(folder): path.read_bytes() for path in kept}


def test_the_command_scores_all_methods_and_writes_its_files(whole):
    content = json.loads((whole / "results.json").read_text())
    assert list(content["contestants"]) == ["stay", "lucas_kanade", "ReTracker"]
    assert {len(method["items"]) for method in content["contestants"].values()} == {4}
    ours = content["contestants"]["ReTracker"]
    assert ours["independence"] == {"largest_px_at_256": 0, "videos": 2, "points_of_each": 1, "passed": True}
    assert len(ours["settings"]["sha256"]) == 64 and ours["settings"]["ckpt"] == "net.safetensors"
    assert str(whole.parent) not in (whole / "results.json").read_text()  # nor any path of this machine
    assert {"code", "torch", "numpy"} <= set(content["versions"])
    assert all(word in (whole / "table.md").read_text() for word in ("AJ", "delta_avg", "OA", "CoTracker3"))
    assert [len(list(whole.glob(name))) for name in ("predictions/ReTracker/*.npz", "worst/*.mp4")] == [4, 1]
    assert (whole / "curves.png").read_bytes().startswith(b"\x89PNG")


def evaluate_until_killed(_rank, arguments, _port):
    evaluate = Evaluation._store

    def evaluate_or_die(evaluation, method, index, *rest):
        if (method.name, index) == ("ReTracker", 2):
            signal.raise_signal(signal.SIGKILL)
        evaluate(evaluation, method, index, *rest)

    Evaluation._store = evaluate_or_die
    main(arguments)


def evaluate_as_rank(rank, arguments, port, errors=None):
    os.environ.update(RANK=str(rank), WORLD_SIZE="2", MASTER_ADDR="127.0.0.1", MASTER_PORT=str(port))
    sys.stderr = errors.open("a", buffering=1) if errors else sys.stderr
    sys.exit(main(arguments))


def launch(target, count, arguments, *more):
    """Like torchrun, which ends all processes when one fails; but forked from one that imports torch once."""
    multiprocessing.set_forkserver_preload(["retracker.eval", "retracker.models.backbones.xfeat", "pytest"])
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    start_processes(target, (arguments, port, *more), count, daemon=True, start_method="forkserver")


def test_killed_and_finished_by_two_processes_it_gives_the_same(whole, words, tmp_path):
    arguments, items = [*words, f"paths.output_dir={tmp_path}"], tmp_path / "items/ReTracker"
    with pytest.raises(ProcessExitedException, match="SIGKILL"):
        launch(evaluate_until_killed, 1, arguments)
    done = {path: path.stat().st_mtime_ns for path in items.glob("0*.json")}
    assert len(done) == 2 and not (tmp_path / "results.json").exists()
    launch(evaluate_as_rank, 2, arguments)
    assert files(tmp_path) == files(whole)
    assert len(list((tmp_path / "timing").iterdir())) == 2  # both had something to do
    assert {path: path.stat().st_mtime_ns for path in done} == done  # they were not done again


def test_the_first_process_reports_an_error_of_the_second(tmp_path):
    whole = as_video(small_clip(0), jpeg=True)
    broken = whole | {"video": [whole["video"][0], b"no picture", *whole["video"][2:]]}
    (tmp_path / "0000_of_0010.pkl").write_bytes(pickle.dumps([whole, broken]))
    arguments = ["benchmark=tapvid_kinetics", "tracker=stay", f"data_root={tmp_path}", f"outputs={tmp_path}"]
    with pytest.raises(ProcessExitedException, match="exit code 2"):
        launch(evaluate_as_rank, 2, arguments, tmp_path / "errors")
    [error] = [line for line in (tmp_path / "errors").read_text().splitlines() if line.startswith("error: ")]
    assert "0000_of_0010.pkl" in error and not list(tmp_path.rglob("results.json"))


@pytest.fixture
def quickly(davis, monkeypatch):
    """A run of one clip, without a net and without curves, which take half of its time."""
    monkeypatch.setattr("retracker.benchmarks.report.write_benchmark_curves", lambda *_: None)
    few = ["limit=1", "worst=0", "tracker=lucas_kanade", f"data_root={davis}", "ckpt=nobody asks for it"]
    return lambda *overrides, benchmark="tapvid_davis": main([f"benchmark={benchmark}", *few, *overrides])


def test_a_limit_keeps_all_four_orientations_of_its_videos(quickly, tmp_path):
    assert quickly("benchmark.four_orientations=true", "baselines=[]", f"paths.output_dir={tmp_path}") == 0
    (scores,) = json.loads((tmp_path / "results.json").read_text())["contestants"].values()
    videos = [item.split("/")[0] for item in scores["items"]]
    assert videos == videos[:1] * 4


def test_compare_takes_the_four_orientations_of_a_video_for_one_item(quickly, tmp_path):
    assert quickly("benchmark.four_orientations=true", "baselines=[]", f"paths.output_dir={tmp_path}") == 0
    run = read_run(tmp_path, None)
    (scores,) = run.items.values()
    ranked_by = run.content["ranked_by"]
    assert scores[ranked_by] == pytest.approx(run.means[ranked_by])


def test_a_folder_is_named_after_what_numbers_depend_on_and_baselines_may_join(quickly, tmp_path, capsys):
    for window, baselines in ((21, "[stay]"), (21, "[dis_flow]"), (15, "[]")):
        settings = [f"tracker.method.settings.window={window}", f"baselines={baselines}"]
        assert quickly(*settings, f"outputs={tmp_path}") == 0
    folders = sorted((tmp_path / "eval_tapvid_davis").iterdir(), key=lambda folder: folder.stat().st_mtime)
    assert len(folders) == 2
    assert len((folders[0] / "timing/rank0.jsonl").read_text().splitlines()) == 3  # each was run once
    shown = capsys.readouterr().out
    assert all(word in shown for word in ("dis_flow", "Track-On-R", "1 of 4", "results.json"))


def test_of_all_benchmarks_each_takes_what_fits_it_and_the_broken_are_named(
    quickly, davis, tmp_path, capfd, monkeypatch
):
    sound = dict.fromkeys(["photo_homographies", "synthetic_pose"], ["sift", "orb"])  # its default baseline
    sound["tapvid_davis_strided"] = ["stay", "lucas_kanade x 2 rotations"]
    names = ["hpatches", "robotap", *sound]  # composing all takes seconds
    monkeypatch.setattr("retracker.eval.choices", lambda of: names if of == "benchmark" else choices(of))
    root, out = shutil.copytree(davis, tmp_path / "root"), tmp_path / "out"
    (root / "robotap_split0.pkl").write_bytes(b"\x80\x04half a pickle")
    options = f"matcher=orb rotations=[0,1] check_independence=true data_root={root} paths.output_dir={out}"
    assert quickly(*options.split(), "baselines=[stay]", "independence.points=1", benchmark="all") == 2
    for name, methods in sound.items():
        content = json.loads((out / name / "results.json").read_text())
        assert content["title"] in (out / "overview.md").read_text() and [*content["contestants"]] == methods
        assert bool(content["contestants"][methods[0]]["independence"]) == ("davis" in name)
    output, errors = capfd.readouterr()
    assert "hpatches-sequences-release/[iv]_*" in output and not (out / "robotap").exists()
    assert "robotap_split0.pkl" in errors and "robotap: could not be evaluated" in errors
    mixed = [f"data_root={root}", "baselines=[stay,orb,retracker]", "matcher=orb", "tracker=lucas_kanade"]
    *_, pairs, videos = configs_of_all(mixed, compose_config("eval", mixed))[0].values()
    assert (pairs.baselines, videos.baselines) == (["orb", "retracker"], ["stay", "retracker"])


def test_the_script_hands_over_any_path(tmp_path):
    (tmp_path / "bin").mkdir()
    stub = tmp_path / "bin/python"
    quotes = f'case "$1$2" in -V | *quoted*) exec {sys.executable} "$@" ;; esac'
    stub.write_text(f'#!/bin/sh\n{quotes}\n[ "$1" = -c ] && echo 0 || printf "%s\\n" "$@"\n')
    stub.chmod(0o755)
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
        ("rotations=[]", "rotations: expected different numbers of quarter turns, got []"),
        ("rotations=[0,4]", "rotations: expected different numbers of quarter turns, got [0, 4]"),
        ("threads=0", "threads: expected at least 1"),
        ("worst=true", "worst: expected a whole number"),
        ("visible_threshold=2", "visible_threshold: expected a number from 0 to 1, got 2"),
        ("match_threshold=high", "match_threshold: expected a number from 0 to 1, or null, got 'high'"),
        ("ckpt=tiny model.visible_threshold=0.9", "visible_threshold=P and match_threshold=P take the place"),
        ("ckpt=tiny backbone@model.backbone=xfeat", "only ckpt=untrained reads the model's settings"),
        ("precision=fp64", "precision: expected fp32 or bf16"),
        ("image_size=0", "image_size: expected a positive number"),
        ("points_at_once=0", "points_at_once: expected a positive number"),
        (f"{BOOSTED} booster=null", "a boosted matcher needs a FeatureBooster: booster=<path of its"),
        ("benchmark=all baselines=[stay,raft]", "there is no 'raft'; there are trackers: cotracker3_offline"),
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


def test_a_folder_that_cannot_be_used_is_refused_before_the_work(quickly, tmp_path, capfd, monkeypatch):
    out = f"paths.output_dir={tmp_path / 'out'}"
    assert quickly(out) == 0 and quickly(out, "threads=2", "overwrite=true") == 0
    monkeypatch.setattr(Evaluation, "run", lambda *_: pytest.fail("the work was done"))
    assert quickly(out) == 2 and "threads: there 2, now 1" in capfd.readouterr().err
    (tmp_path / "taken").touch()
    assert quickly(f"paths.output_dir={tmp_path / 'taken'}") == 2 and "taken" in capfd.readouterr().err
