"""``retracker weights``: check an action's options, run it in ``retracker.release``, print the result."""

from argparse import Namespace
from collections.abc import Mapping
from dataclasses import fields
from math import inf
from pathlib import Path

from rich.console import Console
from rich.table import Table

from retracker.checkpoint import read_weights, save_safetensors
from retracker.commands.shell import check_folder, find_device, pick, refuse, say
from retracker.media.sources import videos_in
from retracker.metrics.tracks import reliability
from retracker.release import calibrate, held_out
from retracker.release.distil.student import Options, distil
from retracker.release.distil.training import REFRESH_STEPS
from retracker.release.files import convert, load_tracker, reconfigured
from retracker.release.held_out import KINDS, Scores, describe_change, is_better
from retracker.release.interpolate import interpolate
from retracker.release.lookout import train_lookout
from retracker.release.prune import prune
from retracker.release.refiner.training import RefinerOptions, train_refiner
from retracker.release.spotter import train_spotter
from retracker.release.steerer import with_fitted_steerer
from retracker.release.verifier import train_verifier
from retracker.stages.tracker import ReTracker
from retracker.tracking.checks import check_probability

CHOICE_SEED = 14142135  # of the clips of ``choose``: neither training nor another action sees them
NUM_BINS = 10  # of confidence
SMALLEST_IMAGE_SIZE = 64


def run(args: Namespace) -> None:
    """Run the action that the arguments name."""
    actions = {
        "convert": run_convert,
        "calibrate": run_calibrate,
        "verifier": run_verifier,
        "steerer": run_steerer,
        "spotter": run_spotter,
        "lookout": run_lookout,
        "refiner": run_refiner,
        "distil": run_distil,
        "interpolate": run_interpolate,
        "prune": run_prune,
        "choose": run_choose,
    }
    actions[args.action](args)


def run_convert(args: Namespace) -> None:
    convert(args.source, args.target, half=args.half)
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
    calibration = calibrate.calibrate(start, held_out.render_clips(args.clips, calibrate.SEED))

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


def run_verifier(args: Namespace) -> None:
    check_at_least(args, clips=1, steps=1)
    check_output(args.out)
    start = load_on_device(args.start, args)
    outcome = train_verifier(start, args.clips, args.steps, args.textures, from_scratch=args.from_scratch)
    say(f"the verifier of step {outcome.best_step}: {describe_change(outcome.after, outcome.before)}")
    if not outcome.is_trained:
        say(f"that is no clear gain, so the verifier of {args.start} stays")
    write(outcome.net, args.out, half=args.half)


def run_steerer(args: Namespace) -> None:
    check_at_least(args, images=1)
    check_output(args.out)
    start = load_on_device(args.start, args)
    write(with_fitted_steerer(start, args.images, args.textures), args.out, half=args.half)


def run_spotter(args: Namespace) -> None:
    check_at_least(args, windows=2, steps=1)
    check_output(args.out)
    start = load_on_device(args.start, args)
    net, found_share = train_spotter(start, args.films, args.windows, args.steps)
    say(f"the spotter finds {found_share:.0%} of the visible spots in held-out windows")
    write(net, args.out, half=args.half)


def run_lookout(args: Namespace) -> None:
    check_at_least(args, places=1, steps=1)
    check_output(args.out)
    start = load_on_device(args.start, args)
    net, scores = train_lookout(start, args.films, args.places, args.steps)
    say(f"in held-out places the lookout notices {scores.noticed:.0%} of the things that have left")
    say(f"it raises a false alarm in {scores.mistaken:.1%} of the other places about which it is asked")
    write(net, args.out, half=args.half)


def run_refiner(args: Namespace) -> None:
    check_at_least(args, clips=1, steps=REFRESH_STEPS + 1, seed=0)
    refuse((not 0 < args.lr < 1, f"--lr: expected a number between 0 and 1, got {args.lr}"))
    check_output(args.out)
    options = RefinerOptions(**pick(args, *(field.name for field in fields(RefinerOptions))))
    train_refiner(options, report=say, device=find_device(args.device))
    say_written(args.out)
    say("its verifier knows the old refiner: `retracker weights verifier` adapts it")


def run_distil(args: Namespace) -> None:
    check_at_least(args, steps=1, pool=1, channels=1, backbone_steps=0, seed=0)
    check_probability("--visible-threshold", args.visible_threshold)
    check_output(args.out)
    if args.films and not videos_in(args.films):
        raise ValueError(f"{args.films}: holds no video")
    options = Options(**pick(args, *(field.name for field in fields(Options))))
    distil(options, report=say, device=find_device(args.device))
    say_written(args.out)


def run_interpolate(args: Namespace) -> None:
    check_probability("--share", args.share)
    check_probability("--pretrained-share", args.pretrained_share)
    check_output(args.out)
    _, start = read_weights(args.start)
    write(interpolate(start, load_tracker(args.tuned), args.share, args.pretrained_share), args.out)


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


def check_at_least(args: Namespace, **lowest: int) -> None:
    """Raise ValueError if one of these options is given and lower."""
    for name, value in pick(args, *lowest).items():
        if value is not None and value < lowest[name]:
            raise ValueError(f"--{name.replace('_', '-')}: expected {lowest[name]} or more, got {value}")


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
