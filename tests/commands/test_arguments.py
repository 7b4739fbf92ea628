"""Help and typos are answered before anything heavy is loaded."""

import re
import subprocess
import sys

import pytest
from omegaconf import OmegaConf

from retracker.__main__ import COMMANDS, main
from retracker.commands import arguments, boost
from retracker.configuration import HelpAsked, compose_config, config_dir
from retracker.matching import matcher, ransac
from retracker.media import track_formats
from retracker.results import rendering
from retracker.study.batch.options import TrackOptions
from retracker.visualize import colouring, tracks


def test_the_parsers_copies_of_constants_are_equal():
    assert set(arguments.TRACK_FORMATS) <= set(track_formats.TRACK_FORMATS)  # a file may add one of labels
    assert arguments.SHEET_FRAMES == rendering.SHEET_FRAMES
    assert (arguments.COLOURS, arguments.HIDDEN) == (colouring.COLOURS, tracks.HIDDEN)
    assert arguments.EXTRACTORS == tuple(boost.EXTRACTORS)
    assert arguments.GEOMETRIES == tuple(ransac.SAMPLE_SIZE)
    assert (arguments.SOLVERS, arguments.THRESHOLD_PX) == (ransac.SOLVERS, ransac.THRESHOLD_PX)
    assert (arguments.MATCH_GRID, arguments.WARP_GRID) == (matcher.DEFAULT_GRID, matcher.DEFAULT_WARP_GRID)


@pytest.mark.parametrize(
    ("words", "code", "answer"),
    [
        (["-m", "retracker", "--version"], 0, "retracker 0."),
        (["-m", "retracker", "help", "track"], 0, "usage: retracker track"),
        (["-m", "retracker", "trakc"], 2, "did you mean track?"),
        (["-m", "retracker", "track", "a.mp4", "--gird", "5"], 2, "did you mean --grid?"),
        (["-m", "retracker", "data", "check", "kubric", "--fremes=3"], 2, "did you mean --frames?"),
        (["-m", "retracker", "help", "data", "prepare", "movi"], 0, "usage: retracker data prepare movi"),
        (["-m", "retracker", "data", "prepare", "megadept"], 2, "did you mean megadepth?"),
        (["-m", "retracker", "self-train", "run", "a", "--out=b", "--stps=5"], 2, "did you mean --steps?"),
        (["-m", "retracker", "self-train", "control", "--threads=0"], 2, "expected at least 1, got 0"),
        (["-m", "retracker", "export", "--out=a", "--hieght=64"], 2, "did you mean --height?"),
        (["-m", "retracker.train", "data.batchsize=3"], 2, "did you mean data.batch_size?"),
        (["-m", "retracker.train", "+experimnt=tracking"], 2, "did you mean experiment?"),
        (["-m", "retracker.eval", "benchmark=all", "quik=true"], 2, "did you mean quick?"),
    ],
)
def test_a_question_or_a_typo_is_answered_without_loading_torch(words, code, answer):
    done = subprocess.run([sys.executable, "-X", "importtime", *words], capture_output=True, text=True)
    errors = [line for line in done.stderr.splitlines() if not line.startswith("import time:")]
    assert done.returncode == code and answer in done.stdout + "".join(errors)
    assert len(errors) == (code == 2) and not re.search(r"\| +torch$", done.stderr, re.MULTILINE)


def test_the_options_of_a_batch_have_the_defaults_of_the_command():
    assert TrackOptions(**vars(arguments.parse_track(["clip.mp4"]))) == TrackOptions(video=["clip.mp4"])


def test_tracking_starts_without_the_slowest_imports_and_with_its_garbage_collector():
    script = (
        "import gc, sys; from retracker.__main__ import import_command;"
        "import_command('retracker.commands.track'); assert gc.isenabled(); print(*sys.modules)"
    )
    imported = subprocess.check_output([sys.executable, "-c", script], text=True).split()
    assert not {"timm", "torchvision", "torch._dynamo", "pytorch_lightning"}.intersection(imported)


@pytest.mark.parametrize("command", COMMANDS)
def test_every_command_has_help(command, capsys):
    with pytest.raises(SystemExit, match="0"):
        sys.exit(main([command, "--help"]))
    captured = capsys.readouterr()
    assert captured.out.startswith(f"usage: retracker {command}") and not captured.err
    assert main([]) == 0 and command in capsys.readouterr().out


@pytest.mark.parametrize("command", ["data prepare movi", "data prepare megadepth", "data prepare yfcc1500"])
def test_every_preparation_has_help(command, capsys):
    with pytest.raises(SystemExit, match="0"):
        main([*command.split(), "--help"])
    assert capsys.readouterr().out.startswith(f"usage: retracker {command} ")


def test_help_of_train_and_eval_names_all_groups_their_choices_and_keys(capsys):
    main(["train", "--help"])
    train = capsys.readouterr().out
    main(["eval", "benchmark=synthetic_val", "--help"])
    evaluation = capsys.readouterr().out
    for words in ("model=base|booster|detector|dino|small", "loss@module.loss=booster|", "total_steps: 2000"):
        assert words in train
    for words in ("|synthetic_val|", "matcher=aliked_lightglue|", "check_independence:"):
        assert words in evaluation
    assert "+experiment=" in train and "+experiment" not in evaluation
    groups = set(re.findall(r"^  \+?(\w+)(?:@[\w.]+)?=(?=\w)", train + evaluation, re.MULTILINE))
    assert {path.name for path in config_dir().iterdir() if path.is_dir()} <= groups


@pytest.mark.parametrize(
    ("name", "options", "keys"),
    [
        ("train", ["--cfg", "job"], {"seed", "data_root"}),
        ("eval", ["-c", "hydra"], {"hydra"}),
        ("train", ["--cfg=all", "--resolve"], {"seed", "hydra"}),
        ("eval", ["--cfg", "job", "--package", "paths"], {"cache_dir"}),
    ],
)
def test_a_configuration_is_shown_as_hydra_shows_it(name, options, keys):
    with pytest.raises(HelpAsked) as asked:
        compose_config(name, [*options, "seed=7"])
    shown = OmegaConf.create(str(asked.value))
    assert keys <= set(shown) and shown.get("seed", 7) == 7


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("measure a.npz --fps 30 --fps 60", "--fps is given twice, as 30.0 and as 60.0"),
        ("match a.jpg b.jpg --stitch c.jpg d.jpg --stitch e.jpg", "twice, as c.jpg d.jpg and as e.jpg"),
        ("learn project --landmarks a --landmarks b", "--landmarks is given twice"),
        ("self-train label videos --out a --out b", "--out is given twice"),
    ],
)
def test_every_command_refuses_a_second_value_of_an_option(capsys, line, message):
    command, *words = line.split()
    with pytest.raises(SystemExit):
        arguments.PARSE[command](words)
    assert message in capsys.readouterr().err


def test_an_option_may_be_repeated_with_its_value_or_if_it_collects_values():
    parsed = arguments.PARSE["measure"]("a.npz --fps 30 --fps 30 --distance a,b --distance b,c".split())
    assert (parsed.fps, parsed.distance) == (30, ["a,b", "b,c"])
