"""``retracker self-train``: label videos with several trackers, check the labels, and fine-tune on them."""

import importlib
import json
import os
from argparse import Namespace
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path

import torch
from rich.console import Console
from rich.table import Table

from retracker import checkpoint
from retracker.commands.arguments.self_train import COMPARED_CLIPS
from retracker.configuration import compose_config, run_command
from retracker.data.datasets.tracks_folder import TracksFolder
from retracker.labelling.control import WITHIN, Tally, control_clips, tally_clips
from retracker.labelling.films import Cutting
from retracker.labelling.held_out import NEAR_LABEL, score_trackers, spread_evenly
from retracker.labelling.labeller import VERDICTS, Agreement, Checks, Labeller, Recipe
from retracker.labelling.teachers import teacher_names, teachers_of
from retracker.labelling.workspace import Workspace, count_finished_videos, count_labels, films_in
from retracker.media.files import write_text
from retracker.options import training_overrides
from retracker.progress import progress_bar
from retracker.shell import check_folder, complain, find_device, say

OUTCOMES = ("kept", "static", "blank", "too few points")  # of a clip
TABLE_WIDTH = 110  # characters
SCORE_HEADINGS = {
    "survived %": "survive %",
    "of textured %": "textured %",
    "cycle error px": "error px",
    "moved px": "moved px",
    **{name: f"<{limit:g} px %" for name, limit in NEAR_LABEL.items()},
}


def run(arguments: Namespace) -> int:
    """Do the action that the arguments name; returns the exit code."""
    find_device(arguments.device)
    torch.set_num_threads(arguments.threads)
    if arguments.action == "run":
        return label_train_compare(arguments)
    if arguments.action == "label":
        label(arguments, arguments.out)
    elif arguments.action == "control":
        control(arguments)
    else:
        compare(arguments, arguments.labels, arguments.trackers, arguments.clips, arguments.json)
    return 0


def label_train_compare(arguments: Namespace) -> int:
    """Do all three steps, except those that an earlier run has finished; returns the exit code."""
    workspace = Workspace(arguments.out)
    overrides = workspace.training_overrides(arguments.ckpt, arguments.steps, arguments.seed)
    overrides += training_overrides(arguments.device)
    overrides += model_for(arguments.ckpt)
    # Labelling can take hours: mistakes in the training's settings are reported before it.
    if exit_code := run_command(check_overrides, [*overrides, *arguments.overrides]):
        return exit_code

    label(arguments, workspace.labels)
    if not workspace.has_clips("train"):
        raise ValueError(f"{workspace.labels}: nothing was kept to train on; the table above says why")

    if not workspace.is_trained(arguments.steps):
        if not workspace.has_clips("held_out"):
            overrides.append("~callbacks.held_out")
        train = importlib.import_module("retracker.train")  # only here: Lightning takes seconds to load
        if exit_code := train.main([*overrides, *arguments.overrides]):
            return exit_code

    if not workspace.has_clips("held_out"):
        say("nothing was held out, so there is nothing to compare on")
    elif workspace.is_compared():
        say(f"compared already: {workspace.results}")
    else:
        trackers = f"lucas_kanade,{arguments.ckpt},{workspace.last_checkpoint}"
        compare(arguments, workspace.labels, trackers, COMPARED_CLIPS, workspace.results)
    return 0


def model_for(ckpt: str) -> list[str]:
    """The model that some weights need, if the default does not fit them; they keep their settings."""
    stored, _ = checkpoint.read_weights(ckpt)
    return ["model=dino", "~model.tracking"] if stored.get("backbone", {}).get("dino") else []


def check_overrides(overrides: Sequence[str]) -> None:
    compose_config("train", overrides, strict=True)


def label(arguments: Namespace, out: Path) -> None:
    """Label all videos that are not labelled yet. Damaged ones are named; raises ValueError if all are."""
    recipe = recipe_of(arguments)
    videos = films_in(arguments.videos, arguments.part, out)
    teachers = teachers_of(arguments.teachers, arguments.device)
    check_folder("--out", out)
    labeller = Labeller(teachers, recipe, out)
    damaged = []

    def on_damage(video: Path, error: Exception) -> None:
        complain(f"retracker self-train {arguments.action}", error)
        damaged.append(video.name)

    with progress_bar("labelling", None, "clips") as progress:
        labeller.label(videos, progress, on_damage)
    print_labels(out, len(videos), damaged)
    if videos and len(damaged) == len(videos):
        raise ValueError(f"none of the {len(videos)} videos could be labelled to its end")


def control(arguments: Namespace) -> None:
    """Label rendered clips at points with true tracks, and print each filter's yield and accuracy."""
    checks, agreement = rules_of(arguments)
    teachers = teachers_of(arguments.teachers, arguments.device)
    for difficulty in arguments.groups.split(","):
        clips = control_clips(difficulty, arguments.clips, arguments.frames, arguments.points)
        with progress_bar(difficulty, len(clips), "clips") as progress:
            tallies = tally_clips(clips, teachers, checks, agreement, progress)
        print_tallies(difficulty, tallies)


def compare(arguments: Namespace, labels: Path, names: str, max_clips: int, out: Path | None) -> None:
    """Score the named trackers on the held-out clips, print a table, and write the scores to ``out``."""
    clips = TracksFolder(str(labels / "held_out"))
    trackers = teachers_of(names, arguments.device)
    if out is not None:
        check_folder("--json", out.parent)
    indices = spread_evenly(len(clips), max_clips)
    with progress_bar("comparing", len(indices) * len(trackers), "clips") as progress:
        means = score_trackers(trackers, clips, indices, arguments.grid, progress)

    title = f"{len(indices)} held-out clips: forward and back, and distance from the labels"
    table = Table("tracker", *SCORE_HEADINGS.values(), title=title)
    for name, scores in means.items():
        table.add_row(name, *(f"{scores[key]:.{1 if '%' in key else 2}f}" for key in SCORE_HEADINGS))
    Console(width=TABLE_WIDTH).print(table)
    if out is not None:
        write_text(out, json.dumps(means, indent=2) + "\n")
        say(f"wrote {out}")


def recipe_of(arguments: Namespace) -> Recipe:
    checks, agreement = rules_of(arguments)
    return Recipe(
        cutting=Cutting(num_frames=arguments.frames, stride=arguments.stride or arguments.frames),
        points=arguments.points,
        most_clips=arguments.clips,
        max_size=arguments.max_size,
        size=arguments.size,
        least_points=max(1, arguments.points // 16),
        held_out=arguments.held_out,
        checks=checks,
        agreement=agreement,
        seed=arguments.seed,
    )


def rules_of(arguments: Namespace) -> tuple[Checks, Agreement]:
    majority = len(teacher_names(arguments.teachers)) // 2 + 1
    quorum = arguments.quorum or majority
    checks = Checks(cycle_px=arguments.cycle, confidence=arguments.confidence, attempts=3)
    return checks, Agreement(agree_px=arguments.agree, quorum=quorum, least_frames=arguments.least_frames)


def print_labels(root: Path, num_videos: int, damaged: Sequence[str]) -> None:
    """Print the statistics of all labels in a folder, those of earlier runs included."""
    damage = f", {len(damaged)} damaged: {', '.join(damaged)}" if damaged else ""
    say(f"{num_videos} videos, {count_finished_videos(root)} done to their end in all{damage}")
    table = Table("part", "clips", *OUTCOMES, "points", "kept points")
    verdicts: Counter[str] = Counter()
    for split in ("train", "held_out"):
        counts = count_labels(root / split)
        verdicts += counts.verdicts
        clips = [counts.outcomes.total(), *(counts.outcomes[name] for name in OUTCOMES)]
        table.add_row(split, *map(str, [*clips, counts.num_points, counts.num_kept_points]))
    Console(width=TABLE_WIDTH, highlight=False).print(table)
    if total := verdicts.total():
        shares = "; ".join(f"{meaning} {verdicts[name] / total:.1%}" for name, meaning in VERDICTS.items())
        say(f"of {total} positions (points x frames): {shares}")
    say(f"labels: {root}{os.sep}{{train,held_out}} (retracker data check tracks_folder ...)")


def print_tallies(difficulty: str, tallies: Mapping[str, Tally]) -> None:
    headings = ("labels", "yield", "right kind", *(f"<{limit:g} px" for limit in WITHIN))
    table = Table("filter", *headings, title=f"{difficulty}: labels against the truth, percent")
    for name, tally in tallies.items():
        num_labels, num_right, *nums_close, num_possible = tally.tolist()
        if name.endswith("hidden"):  # occluded points have no position
            nums_close = []
        label_yield = 100 * num_labels / max(num_possible, 1)
        accuracies = [100 * count / max(num_labels, 1) for count in (num_right, *nums_close)]
        table.add_row(name, str(num_labels), *(f"{share:.1f}" for share in (label_yield, *accuracies)))
    Console(width=TABLE_WIDTH).print(table)
