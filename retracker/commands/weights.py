"""``retracker weights``: check an action's options, run it in ``retracker.training``, print the result."""

import json
import shlex
import shutil
from argparse import Namespace
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from math import inf
from pathlib import Path

from rich.console import Console
from rich.table import Table

from retracker import finishing
from retracker.checkpoint import read_weights, save_safetensors
from retracker.checkpoint.settings import with_settings
from retracker.commands.part_options import PARTS, check_at_least
from retracker.configuration import compose_config, quoted
from retracker.devices import net_device
from retracker.host import STOPPED
from retracker.launch.folders import claim
from retracker.metrics.tracks import reliability
from retracker.shell import check_folder, find_device, pick, refuse, say
from retracker.stages.tracker import ReTracker
from retracker.tracking.checks import check_probability
from retracker.train import set_up_logs
from retracker.training.callbacks import Preempted
from retracker.training.graft import graft
from retracker.training.interpolate import interpolate
from retracker.training.parts import calibration as calibrate
from retracker.training.parts import held_out
from retracker.training.parts.held_out import KINDS, Scores, describe_change, is_better
from retracker.training.prune import prune
from retracker.training.weight_files import convert, load_tracker, reconfigured

CHOICE_SEED = 14142135  # of the clips of ``choose``: neither training nor another action sees them
NUM_BINS = 10  # of confidence
SMALLEST_IMAGE_SIZE = 64
VERIFIER_NEEDS = ("patches.enabled", "patches.follow", "motion.enabled", "verifier.enabled")
MAY_CHANGE = ("half", "device")  # options, when a stopped run goes on


def run(args: Namespace) -> int | None:
    """Run the action that the arguments name; it may return an exit code."""
    actions = {
        "convert": run_convert,
        "calibrate": run_calibrate,
        "interpolate": run_interpolate,
        "graft": run_graft,
        "prune": run_prune,
        "choose": run_choose,
    }
    return run_part(args) if args.action in PARTS else actions[args.action](args)


def run_part(args: Namespace) -> int:
    """Fit one part as ``+experiment=parts`` does, and change nothing else."""
    overrides = PARTS[args.action](args)
    check_output(args.out)
    folder = args.out.with_suffix(".run")
    cfg = compose_config(
        "train", [*overrides, "ckpt=null", f"paths.output_dir={quoted(folder)}", "resume=auto"]
    )
    start = load_on_device(args.teacher if args.action == "distil" else args.start, args)
    if args.action == "verifier":
        start = reconfigured(start, with_settings(start.config, dict.fromkeys(VERIFIER_NEEDS, True)))
    fitting = finishing.fitting_of(cfg, folder / "unfinished", say, net_device(start))
    set_up_logs()
    try:
        with claim(folder), same_options(args, fitting.folder), finishing.stopped_by_signals():
            net = finishing.fit_parts(start, finishing.build_parts(cfg), fitting)
    except Preempted:
        say("stopped by a signal; the same command goes on from here")
        return STOPPED
    write(net, args.out, half=args.half)
    shutil.rmtree(fitting.folder)
    if folder.is_dir() and not any(folder.iterdir()):
        folder.rmdir()
    else:
        say(f"curves: tensorboard --logdir {shlex.quote(str(folder))}")
    if args.action == "refiner":
        say("its verifier knows the old refiner: `retracker weights verifier` adapts it")
    return 0


@contextmanager
def same_options(args: Namespace, folder: Path) -> Iterator[None]:
    """Raise ValueError if ``folder`` has the checkpoints of other options. Without any, it is not left."""
    free = (*MAY_CHANGE, "clips") if args.action == "refiner" else MAY_CHANGE  # it records anew in any case
    options = json.dumps({name: str(x) for name, x in vars(args).items() if name not in free})
    noted = folder / "options.json"
    if noted.exists() and noted.read_text("utf-8") != options and has_progress(folder):
        raise ValueError(f"{folder} is of a run with other options: repeat those, or delete it")
    folder.mkdir(parents=True, exist_ok=True)
    noted.write_text(options, "utf-8")
    try:
        yield
    except BaseException:
        if not has_progress(folder):
            shutil.rmtree(folder)
            with suppress(OSError):  # it has curves
                folder.parent.rmdir()
        raise


def has_progress(folder: Path) -> bool:
    return any(folder.glob("*/*.ckpt")) or any(folder.glob("*.safetensors"))


def run_convert(args: Namespace) -> None:
    convert(args.source, args.target, half=args.half, without_dinov2=args.without_dinov2)
    say_written(args.target)


def run_calibrate(args: Namespace) -> None:
    check_at_least(args, clips=2, image_size=SMALLEST_IMAGE_SIZE)
    is_factor = args.most_enlarged is None or 1 <= args.most_enlarged < inf
    changes_file = args.half or args.most_enlarged is not None
    refuse(
        (not is_factor, f"--most-enlarged: expected a number of 1 or more, got {args.most_enlarged}"),
        (changes_file and not args.write, "--half and --most-enlarged: of the file that --write names"),
    )
    check_output(args.write)
    sizes = {key: value for key, value in pick(args, "image_size", "most_enlarged").items() if value}
    start = reconfigured(load_on_device(args.checkpoint, args), sizes)
    clips = held_out.render_clips(args.clips // 2, calibrate.SEED + 1)
    calibration = calibrate.calibrate(start, clips, held_out.render_clips(args.clips, calibrate.SEED))

    net = calibration.net
    fit = calibration.confidence
    console = Console()
    console.print(score_table("threshold", {f"{key:g}": x for key, x in calibration.by_threshold.items()}))
    console.print(reliability_table(fit.after if fit.is_accepted else fit.before))
    verdict = "taken" if fit.is_accepted else "not taken"
    say(
        f"the fitted scale {fit.scale} and shift {fit.shift} are {verdict}: "
        f"Brier score {fit.after.brier.mean():.4f} with them, {fit.before.brier.mean():.4f} without; "
        f"{describe_change(fit.after, fit.before)}"
    )
    if net.visible_threshold == start.visible_threshold:
        say("the threshold stays: no other raises AJ clearly without lowering OA")
    values = pick(net, "visible_threshold", "confidence_scale", "confidence_shift")
    say(", ".join(f"{key} {value}" for key, value in values.items()))
    write(net, args.write, half=args.half)


def run_interpolate(args: Namespace) -> None:
    check_probability("--share", args.share)
    check_probability("--pretrained-share", args.pretrained_share)
    check_output(args.out)
    _, start = read_weights(args.start)
    write(interpolate(start, load_tracker(args.tuned), args.share, args.pretrained_share), args.out)


def run_graft(args: Namespace) -> None:
    check_output(args.out)
    write(graft(load_tracker(args.base), load_tracker(args.donor)), args.out, half=args.half)


def run_prune(args: Namespace) -> None:
    check_at_least(args, images=1)
    check_output(args.out)
    write(prune(load_on_device(args.start, args), args.channels, args.images, args.textures), args.out)


def run_choose(args: Namespace) -> None:
    check_at_least(args, clips=1)
    refuse((args.half and not args.write, "--half: of the file that --write names"))
    check_output(args.write)
    new_net = load_on_device(args.new, args)
    old_net = load_on_device(args.old, args)
    clips = held_out.render_clips(args.clips, CHOICE_SEED)
    new = held_out.score(new_net, clips)
    old = held_out.score(old_net, clips)
    Console().print(score_table("weights", {"new": new, "old": old}))
    say(f"new against old: {describe_change(new, old)}")
    if is_better(new, old):
        say(f"the new weights are better: {args.new}")
    elif is_better(old, new):
        say(f"the old weights are better: {args.old}")
    else:
        say(f"neither is clearly better, so the old weights stay: {args.old}")
    write(new_net if is_better(new, old) else old_net, args.write, half=args.half)


def load_on_device(source: str, args: Namespace) -> ReTracker:
    """A tracker on the device of ``--device``; raises ValueError if there is no such device."""
    return load_tracker(source).to(find_device(args.device))


def check_output(path: Path | None) -> None:
    """Raise ValueError, before the work, if weights could not be written there or not be loaded again."""
    if path is None:
        return
    if path.suffix != ".safetensors":
        raise ValueError(f"{path}: expected a name that ends in .safetensors")
    check_folder(str(path), path.parent)


def write(net: ReTracker, path: Path | None, *, half: bool = False) -> None:
    """Save a net, if a file is named."""
    if path is not None:
        save_safetensors(net, net.config, path, half=half)
        say_written(path)


def say_written(path: Path) -> None:
    say(f"{path}: {path.stat().st_size / 2**20:.2f} MiB")


def score_table(title: str, rows: Mapping[str, Scores]) -> Table:
    """AJ on each kind of held-out clips, and TAP-Vid's three scores on all."""
    table = Table(title, *(f"AJ {kind}" for kind in KINDS), "AJ", "delta_avg", "OA", box=None)
    for name, scores in rows.items():
        columns = (*scores.jaccard.chunk(len(KINDS)), scores.jaccard, scores.delta, scores.occlusion_accuracy)
        table.add_row(name, *(f"{column.nanmean():.1f}" for column in columns))
    return table


def reliability_table(scores: Scores) -> Table:
    """How often answers of each confidence were right."""
    bins = reliability(scores.confidence, scores.correct, NUM_BINS)
    table = Table("confidence", "came true", "share of all", box=None)
    for confidence, accuracy, count in zip(bins.confidence, bins.accuracy, bins.count, strict=True):
        if count:
            table.add_row(f"{confidence:.2f}", f"{accuracy:.2f}", f"{count / len(scores.correct):.1%}")
    table.caption = f"expected calibration error {bins.error:.3f}"
    return table
