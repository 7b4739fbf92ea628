"""Learn from unlabelled videos: label them with several trackers, check the labels, fine-tune on them.

python tools/self_train.py control                               # how good labels are where truth is known
python tools/self_train.py label FILMS... --out LABELS           # can be interrupted and continued
retracker data check tracks_folder LABELS/train                  # look at them
python -m retracker.train +experiment=self_training labels=LABELS
python tools/self_train.py compare LABELS --trackers tiny,runs/best.ckpt
python tools/self_train.py run FILMS... --out DIR --steps 2000   # all of it
"""

import argparse
import json
import os
import sys
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import torch
from hydra.errors import InstantiationException
from omegaconf import OmegaConf
from rich.console import Console
from rich.table import Table
from torch import Tensor

from retracker import checkpoint, train
from retracker.benchmarks.methods import file_digest, load_method
from retracker.benchmarks.protocol import NamedMethod, Tracked
from retracker.commands.arguments import OneLineParser
from retracker.commands.shell import (
    check_folder,
    check_positive,
    complain,
    exit_code,
    load_model,
    progress_bar,
    say,
)
from retracker.configuration import config_dir
from retracker.data.datasets.synthetic import Synthetic
from retracker.data.datasets.tracks_folder import TracksFolder
from retracker.geometry.coords import scale_256
from retracker.labelling.films import Cutting
from retracker.labelling.labeller import (
    VERDICTS,
    Agreement,
    Checks,
    Labeller,
    Recipe,
    agree,
    as_queries,
    cycle,
    folder_name,
    read_json,
    track_both_ways,
)
from retracker.matching.matcher import grid_points
from retracker.media.files import existing_file, write_text
from retracker.media.sources import pictures_in, videos_in
from retracker.tracking.video import track
from retracker.types import VideoSample

# Both sizes are stated: plain "tiny" equals one of them, and one tracker would vote twice.
TEACHERS = "tiny@256,tiny@384,lucas_kanade"
SEED = 27182818  # of control: far from any training run's, and from what thresholds are fitted on
WITHIN = (1.0, 2.0, 4.0, 8.0)  # px at 256 scale; compare leaves out the last
MOST_CLIPS = 32  # compared
OUTCOMES = ("kept", "static", "blank", "too few points")  # of a clip


def main(argv: list[str] | None = None) -> int:
    """Run the action that the first word names; returns the exit code."""
    parser = OneLineParser(prog="self_train", description=__doc__)
    parser.add_argument("action", choices=("label", "control", "compare", "run"))
    parser.add_argument("words", nargs=argparse.REMAINDER, help="self_train ACTION --help says more")
    chosen = parser.parse_args(sys.argv[1:] if argv is None else argv)
    return exit_code(f"self_train {chosen.action}", lambda: act(chosen.action, chosen.words))


def act(action: str, words: list[str]) -> None:
    """Parse the arguments of one action and do it."""
    defaults_shown = argparse.ArgumentDefaultsHelpFormatter
    parser = OneLineParser(prog=f"self_train {action}", formatter_class=defaults_shown)
    add = parser.add_argument
    add("--device", default="auto")
    add("--threads", type=int, default=1)
    if action == "control":
        add("--teachers", default=TEACHERS)
        add("--groups", default="medium,hard")
        add("--clips", type=int, default=4, help="of each group")
        add("--points", type=int, default=128)
        add("--frames", type=int, default=24)
        add_rule_arguments(parser)
        control(parser.parse_args(words))
    elif action == "compare":
        add("labels", type=Path, help="what label wrote")
        add("--trackers", default="lucas_kanade,tiny", help="as --teachers of label")
        add("--clips", type=int, default=MOST_CLIPS, help="held-out clips, spread evenly")
        add("--grid", type=int, default=16, help="points a side")
        add("--json", type=Path, help="also write the numbers there")
        compare(parser.parse_args(words))
    elif action == "label":
        add_label_arguments(parser, out="the folder of labels")
        label(parser.parse_args(words))
    else:
        add_label_arguments(parser, out="folder of labels, training and results")
        add("--steps", type=int, default=1000)
        add("--ckpt", default="tiny", help="the weights to start from")
        add("--grid", type=int, default=16, help="points a side, tracked forth and back")
        run(*parser.parse_known_args(words))


def add_label_arguments(parser: argparse.ArgumentParser, out: str) -> None:
    add = parser.add_argument
    add("videos", nargs="+", help="films, folders of frames, or folders of those, at any depth")
    add("--teachers", default=TEACHERS, help="packaged names, paths, peers; @px: working size")
    add("--frames", type=int, default=24, help="of a clip, at the film's full rate")
    add("--stride", type=int, help="frames between starts of clips; None: no overlap")
    add("--clips", type=int, metavar="N", help="of each film and part, spread evenly; None: all")
    add("--points", type=int, default=256, help="tracked in each clip")
    add("--size", type=int, default=384, help="clips are stored with about N x N px")
    add("--max-size", type=int, default=1280, help="px: longer side of what teachers see")
    add("--held-out", type=float, default=0.1, help="share at each film's end, to validate on")
    add("--part", default="1/1", help="this process's share of the films, such as 3/16")
    add("--seed", type=int, default=0)
    add_rule_arguments(parser)
    add("--out", type=Path, required=True, help=out)


def add_rule_arguments(parser: argparse.ArgumentParser) -> None:
    """When a teacher's track becomes a label."""
    add = parser.add_argument
    add("--cycle", type=float, default=2.0, help="maximum cycle error, px at 256 scale")
    add("--agree", type=float, default=1.0, help="px at 256 scale, from the median of teachers")
    add("--confidence", type=float, default=0.5, help="of teachers that give one")
    add("--quorum", type=int, help="that must confirm a position; None: more than half")
    add("--least-frames", type=int, default=6, help="that a point must be confirmed in")


def rules_of(arguments: argparse.Namespace) -> tuple[Checks, Agreement]:
    quorum = arguments.quorum or len(teacher_names(arguments.teachers)) // 2 + 1
    return (
        Checks(cycle_px=arguments.cycle, confidence=arguments.confidence, attempts=3),
        Agreement(agree_px=arguments.agree, quorum=quorum, least_frames=arguments.least_frames),
    )


def run(arguments: argparse.Namespace, overrides: Sequence[str]) -> None:
    """Label, train, compare; what an earlier run has finished is not done again."""
    check_positive("--steps", arguments.steps)
    unknown = [word for word in overrides if word.startswith("-")]
    if unknown:
        raise ValueError(f"{unknown[0]}: no such option; overrides of the training are words such as a.b=c")
    labels, training = arguments.out / "labels", arguments.out / "training"
    label(argparse.Namespace(**vars(arguments) | {"out": labels}))
    if not any(labels.glob("train/*/*.npz")):
        raise ValueError(f"{labels}: nothing was kept to train on; the table above says why")
    validated = any(labels.glob("held_out/*/*.npz"))
    last = training / "checkpoints" / "last.ckpt"
    if (
        checkpoint.newest_valid(last.parent) != last
        or checkpoint.read_torch(last, mmap=True)["global_step"] < arguments.steps
    ):
        words = [
            "+experiment=self_training",
            f"labels='{labels}'",
            f"ckpt='{arguments.ckpt}'",
            f"total_steps={arguments.steps}",
            f"seed={arguments.seed}",
            f"paths.output_dir='{training}'",
            "resume=auto",
            *([] if validated else ["~callbacks.held_out"]),
        ]
        train.run([*words, *overrides])
    if not validated:
        say("nothing was held out, so there is nothing to compare on")
        return
    results = arguments.out / "results.json"
    if results.exists() and results.stat().st_mtime_ns > last.stat().st_mtime_ns:
        say(f"compared already: {results}")
        return
    trackers = f"lucas_kanade,{arguments.ckpt},{last}"
    compared = {"labels": labels, "clips": MOST_CLIPS, "trackers": trackers, "json": results}
    compare(argparse.Namespace(**vars(arguments) | compared))


def label(arguments: argparse.Namespace) -> None:
    """Label all videos that are not labelled yet. Damaged ones are named; raises ValueError if all are."""
    torch.set_num_threads(arguments.threads)
    checks, agreement = rules_of(arguments)
    recipe = Recipe(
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
    films = films_in(arguments.videos, arguments.part)
    teachers = teachers_of(arguments.teachers, arguments.device)
    check_folder("--out", arguments.out)
    labeller, damaged = Labeller(teachers, recipe, arguments.out), []
    with progress_bar("labelling", None, "clips") as progress:
        for film in films:
            try:
                labeller.label(film, progress)
            except (ValueError, OSError) as error:
                complain("self_train label", error)
                damaged.append(film.name)
    report(arguments.out, len(films), damaged)
    if films and len(damaged) == len(films):
        raise ValueError(f"none of the {len(films)} films could be labelled to its end")


def films_in(given: Sequence[str], part: str) -> list[Path]:
    """A ``part``, such as 3/16, of the videos below the given paths, without duplicates."""
    films = {folder_name(path): path for name in given for path in film_paths(Path(name))}
    if not films:
        raise ValueError(f"{', '.join(given)}: holds no film and no folder of frames")
    number, _, total = part.partition("/")
    if not (number.isdecimal() and total.isdecimal() and 1 <= int(number) <= int(total)):
        raise ValueError(f"--part: expected a share such as 3/16, got {part!r}")
    return list(films.values())[int(number) - 1 :: int(total)]


def film_paths(path: Path) -> list[Path]:
    if not path.is_dir():
        return [path]
    films, frames = videos_in(path), pictures_in(path)
    if films and frames:
        raise ValueError(f"{path}: holds films and pictures; name the films, or a folder of frames alone")
    if frames:
        return [path]
    folders = sorted(each for each in path.iterdir() if each.is_dir() and each.name[0] != ".")
    return [*films, *(film for folder in folders for film in film_paths(folder))]


def report(root: Path, num_films: int, damaged: Sequence[str]) -> None:
    """Print the statistics of all labels in a folder, those of earlier runs included."""
    broken = f", {len(damaged)} damaged: {', '.join(damaged)}" if damaged else ""
    done = [read_json(path) for path in root.glob("films/*.json")]
    say(f"{num_films} films, {len(done)} done to their end in all{broken}")
    table = Table("part", "clips", *OUTCOMES, "points", "kept points")
    verdicts: Counter[str] = Counter()
    for part in ("train", "held_out"):
        records = [read_json(path) for path in (root / part).rglob("*.json")]
        outcomes = Counter(record["outcome"] for record in records)
        for record in records:
            verdicts.update(record.get("places", {}))
        points = [sum(record.get(key, 0) for record in records) for key in ("points", "kept points")]
        table.add_row(part, *map(str, [len(records), *(outcomes[name] for name in OUTCOMES), *points]))
    Console(width=110, highlight=False).print(table)
    if total := verdicts.total():
        shares = "; ".join(f"{meaning} {verdicts[name] / total:.1%}" for name, meaning in VERDICTS.items())
        say(f"of {total} positions (points x frames): {shares}")
    say(f"labels: {root}{os.sep}{{train,held_out}} (retracker data check tracks_folder ...)")


def teachers_of(words: str, device: str) -> list[NamedMethod]:
    """The trackers that a list such as ``tiny,tiny@384,lucas_kanade,runs/last.ckpt`` names.

    Raises ValueError or OSError, for one that is unknown or cannot be loaded.
    """
    return [teacher(name, device) for name in teacher_names(words)]


def teacher_names(words: str) -> list[str]:
    names = list(dict.fromkeys(word.strip() for word in words.split(",") if word.strip()))
    if not names:
        raise ValueError("--teachers: expected at least one, such as tiny,lucas_kanade")
    return names


def teacher(name: str, device: str) -> NamedMethod:
    """A checkpoint of ours, perhaps at a working size of its own (tiny@384), or a yaml's tracker."""
    peers = {path.stem: path for path in sorted((config_dir() / "tracker").glob("*.yaml"))}
    peers.pop("retracker")  # named by its checkpoint instead
    if name in peers or name.endswith(".yaml"):
        return peer(peers.get(name, Path(name)), device)
    ckpt, _, size = name.rpartition("@")
    ckpt, image_size = (ckpt, int(size)) if ckpt and size.isdecimal() else (name, None)
    try:
        path = checkpoint.resolve(ckpt)
    except FileNotFoundError as error:
        raise FileNotFoundError(f"--teachers: {error}, or one of {', '.join(peers)}") from error
    net = load_model(ckpt, device)

    def method(video: Tensor, queries: Tensor) -> Tracked:
        found = track(net, video, queries, image_size=image_size)
        return Tracked(tracks=found.tracks, visible=found.visible, confidence=found.confidence)

    settings = {"sha256": file_digest(path), "image_size": image_size}
    return NamedMethod(name="/".join(Path(name).parts[-2:]), method=method, settings=settings)


def peer(path: Path, device: str) -> NamedMethod:
    """What a yaml describes, tracking all queries together: one by one is TAP-Vid's rule, not ours."""
    cfg = OmegaConf.create({"device": device})
    cfg.tracker = OmegaConf.load(existing_file(path))
    if OmegaConf.select(cfg, "tracker.method.settings.single_point") is not None:
        cfg.tracker.method.settings.single_point = False
    OmegaConf.resolve(cfg)
    try:
        return load_method(cfg.tracker)
    except InstantiationException as error:
        if isinstance(error.__cause__, ValueError | OSError):
            raise error.__cause__ from None
        raise


def control(arguments: argparse.Namespace) -> None:
    """Label rendered clips at points with true tracks, and print each filter's yield and accuracy."""
    for name in ("clips", "points", "frames"):
        check_positive(f"--{name}", getattr(arguments, name))
    torch.set_num_threads(arguments.threads)
    teachers = teachers_of(arguments.teachers, arguments.device)
    for group in arguments.groups.split(","):
        data = Synthetic(arguments.clips, group, arguments.frames, arguments.points, 256, SEED)
        tallies: dict[str, Tensor] = defaultdict(lambda: torch.zeros(3 + len(WITHIN), dtype=torch.long))
        with progress_bar(group, len(data), "clips") as progress:
            for index in range(len(data)):
                for name, tally in tally_clip(data[index], teachers, *rules_of(arguments)).items():
                    tallies[name] += tally
                progress()
        headings = ("labels", "yield", "right kind", *(f"<{px:g} px" for px in WITHIN))
        table = Table("filter", *headings, title=f"{group}: labels against the truth, percent")
        for name, total in tallies.items():
            labels, true, *close, possible = total.tolist()
            shares = [100 * labels / max(possible, 1), *(100 * n / max(labels, 1) for n in (true, *close))]
            shown = shares[:2] if name.endswith("hidden") else shares  # hidden points have no position
            table.add_row(name, str(labels), *(f"{share:.1f}" for share in shown))
        Console(width=110).print(table)


def tally_clip(
    sample: VideoSample, teachers: Sequence[NamedMethod], checks: Checks, rule: Agreement
) -> dict[str, Tensor]:
    """For each filter, how many labels there are, are really visible, lie within each distance of the truth,
    and how many there could be."""
    queries, scale = as_queries(sample.queries.frame, sample.queries.xy), scale_256(sample.video)
    counted = torch.arange(len(sample.video))[:, None] != sample.queries.frame
    visible = sample.visible & counted

    def tally(tracks: Tensor, labelled: Tensor) -> Tensor:
        distance = (tracks - sample.tracks).norm(dim=-1) / scale
        close = [labelled & visible & (distance < px) for px in WITHIN]
        return torch.stack([labelled & counted, labelled & visible, *close, visible]).sum((1, 2))

    found = {t.name: track_both_ways(t.method, sample.video, queries, checks) for t in teachers}
    tallies = {}
    for name, tracked in found.items():
        tallies[f"{name}: seen"] = tally(tracked.tracks, tracked.visible)
        tallies[f"{name}: and back"] = tally(tracked.tracks, tracked.verified)
    for quorum in range(1, len(teachers) + 1):
        labels, _ = agree(list(found.values()), replace(rule, quorum=quorum), scale)
        tallies[f"quorum {quorum}"] = tally(labels.tracks, labels.located)
        hidden, truth = labels.labelled & ~labels.visible, ~sample.visible
        counts = [hidden.sum(), (hidden & truth).sum(), *[0] * len(WITHIN), truth.sum()]
        tallies[f"quorum {quorum}: hidden"] = torch.tensor(counts)
    return tallies


def compare(arguments: argparse.Namespace) -> None:
    """Measure trackers on the held-out clips: forth and back, and against the labels. Prints a table."""
    for name in ("clips", "grid"):
        check_positive(f"--{name}", getattr(arguments, name))
    torch.set_num_threads(arguments.threads)
    clips = TracksFolder(str(arguments.labels / "held_out"))
    trackers = teachers_of(arguments.trackers, arguments.device)
    chosen = torch.linspace(0, len(clips) - 1, min(arguments.clips, len(clips))).round().long().tolist()
    found: dict[str, list[dict[str, float]]] = defaultdict(list)
    with progress_bar("comparing", len(chosen) * len(trackers), "clips") as progress:
        for index in chosen:
            sample = clips[index]
            for tracker in trackers:
                found[tracker.name].append(measure(tracker, sample, arguments.grid))
                progress()
    means = {name: mean_scores(scores) for name, scores in found.items()}
    headings = {
        "survived %": "survive %",
        "of textured %": "textured %",
        "cycle error px": "error px",
        "moved px": "moved px",
        **{f"<{px:g} px of label %": f"<{px:g} px %" for px in WITHIN[:3]},
    }
    title = f"{len(chosen)} held-out clips: forth and back, and from labels"
    table = Table("tracker", *headings.values(), title=title)
    for name, scores in means.items():
        table.add_row(name, *[f"{scores[key]:.{1 if '%' in key else 2}f}" for key in headings])
    Console(width=110).print(table)
    if arguments.json is not None:
        check_folder("--json", arguments.json.parent)
        write_text(arguments.json, json.dumps(means, indent=2) + "\n")
        say(f"wrote {arguments.json}")


def measure(tracker: NamedMethod, sample: VideoSample, grid: int) -> dict[str, float]:
    """One clip's scores: of a grid of points forth and back, and the shares of points near their labels."""
    points = grid_points(sample.video.shape[-2], sample.video.shape[-1], grid)
    scores = cycle(tracker.method, sample.video, points).scores()
    found = tracker.method(sample.video, as_queries(sample.queries.frame, sample.queries.xy))
    compared = sample.located & (torch.arange(len(sample.video))[:, None] > sample.queries.frame)
    distance = (found.tracks - sample.tracks).norm(dim=-1)[compared] / scale_256(sample.video)
    near = {f"<{px:g} px of label %": 100 * (distance < px).float().mean().item() for px in WITHIN[:3]}
    return scores | near


def mean_scores(clips: Sequence[dict[str, float]]) -> dict[str, float]:
    """Means over clips, each where it is defined."""
    scores = torch.tensor([list(clip.values()) for clip in clips], dtype=torch.float64)
    return {key: column.nanmean().item() for key, column in zip(clips[0], scores.T, strict=True)}


if __name__ == "__main__":
    sys.exit(main())
