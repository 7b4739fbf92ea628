"""Learn from unlabelled videos: label them with several trackers, check the labels, fine-tune on them.

python tools/self_train.py control                               # how good labels are where truth is known
python tools/self_train.py label FILMS... --out LABELS           # can be stopped, and goes on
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
from collections.abc import Mapping, Sequence
from dataclasses import asdict, replace
from pathlib import Path

import torch
from hydra.errors import InstantiationException
from omegaconf import OmegaConf
from rich.console import Console
from rich.table import Table
from torch import Tensor

from retracker import checkpoint, train
from retracker.benchmarks.protocol import NamedMethod, Tracked
from retracker.commands.arguments import OneLineParser
from retracker.commands.methods import file_digest, load_method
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
from retracker.inference.matching import grid_points
from retracker.inference.tracking import track
from retracker.labelling.agreement import VERDICTS, Agreement, Checks, agree, track_both_ways
from retracker.labelling.films import PARTS, Cutting, Film, LabelFolder, as_film
from retracker.labelling.labeller import Labeller, Recipe, cycle
from retracker.media.files import existing_file, replacing
from retracker.media.sources import pictures_in, videos_in
from retracker.types import VideoSample

# Both sizes are stated: plain "tiny" equals one of them, and one tracker would vote twice.
TEACHERS = "tiny@256,tiny@384,lucas_kanade"
SEED = 27182818  # of control: far from any training run's, and from what thresholds are fitted on
WITHIN = (1.0, 2.0, 4.0, 8.0)  # px at 256 scale; compare leaves out the last
MOST_CLIPS = 32  # compared
OUTCOMES = ("kept", "static", "blank", "too few points")  # of a clip
REASONS = {
    "kept": "labelled",
    "unseen": "no teacher sees the point",
    "no way back": "tracked back, it does not return",
    "too few": "too few teachers confirm it",
    "disputed": "teachers disagree",
    "short": "the point is confirmed in too few frames",
}


def main(argv: list[str] | None = None) -> int:
    """Do what the first word says; returns the exit code."""
    parser = OneLineParser(prog="self_train", description=__doc__)
    parser.add_argument("action", choices=("label", "control", "compare", "run"))
    parser.add_argument("words", nargs=argparse.REMAINDER, help="self_train ACTION --help says more")
    chosen = parser.parse_args(sys.argv[1:] if argv is None else argv)
    return exit_code(f"self_train {chosen.action}", lambda: act(chosen.action, chosen.words))


def act(action: str, words: list[str]) -> None:
    """Parse the arguments of one action and do it."""
    parser = OneLineParser(
        prog=f"self_train {action}", formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    add = parser.add_argument
    add("--device", default="auto")
    add("--threads", type=int, default=1)
    if action == "control":
        add_control_arguments(parser)
        control(parser.parse_args(words))
    elif action == "compare":
        add_compare_arguments(parser)
        compare(parser.parse_args(words))
    elif action == "label":
        add_label_arguments(parser)
        add("--out", type=Path, required=True, help="the folder of labels")
        arguments = parser.parse_args(words)
        label(arguments, arguments.out)
    else:
        add_label_arguments(parser)
        add("--out", type=Path, required=True, help="folder of labels, training and results")
        add("--steps", type=int, default=1000)
        add("--ckpt", default="tiny", help="the weights to start from")
        add("--grid", type=int, default=16, help="points a side, tracked forth and back")
        run(*parser.parse_known_args(words))


def add_label_arguments(parser: argparse.ArgumentParser) -> None:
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


def add_rule_arguments(parser: argparse.ArgumentParser) -> None:
    """When a teacher's track becomes a label."""
    add = parser.add_argument
    add("--cycle", type=float, default=2.0, help="maximum cycle error, px at 256 scale")
    add("--agree", type=float, default=1.0, help="px at 256 scale, from the median of teachers")
    add("--confidence", type=float, default=0.5, help="of teachers that give one")
    add("--quorum", type=int, help="that must confirm a position; None: more than half")
    add("--least-frames", type=int, default=6, help="that a point must be confirmed in")


def add_control_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--teachers", default=TEACHERS)
    add("--groups", default="medium,hard")
    add("--clips", type=int, default=4, help="of each group")
    add("--points", type=int, default=128)
    add("--frames", type=int, default=24)
    add_rule_arguments(parser)


def add_compare_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("labels", type=Path, help="what label wrote")
    add("--trackers", default="lucas_kanade,tiny", help="as --teachers of label")
    add("--clips", type=int, default=MOST_CLIPS, help="held-out clips, spread evenly")
    add("--grid", type=int, default=16, help="points a side")
    add("--json", type=Path, help="also write the numbers there")


def run(arguments: argparse.Namespace, overrides: Sequence[str]) -> None:
    """Label, train, compare; what an earlier run has finished is not done again."""
    check_positive("--steps", arguments.steps)
    unknown = [word for word in overrides if word.startswith("-")]
    if unknown:
        raise ValueError(f"{unknown[0]}: no such option; overrides of the training are words such as a.b=c")
    labels, training = arguments.out / "labels", arguments.out / "training"
    label(arguments, labels)
    if not any(labels.glob(f"{PARTS[0]}/*/*.npz")):
        raise ValueError(f"{labels}: nothing was kept to train on; the account above says why")
    validated = any(labels.glob(f"{PARTS[1]}/*/*.npz"))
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
    compare(argparse.Namespace(**{**vars(arguments), **compared}))


# label: pseudo-labels for videos, resumable, with an account of what was kept.


def label(arguments: argparse.Namespace, root: Path) -> None:
    """Label all films that are not labelled yet. Damaged ones are named; raises ValueError if all are."""
    torch.set_num_threads(arguments.threads)
    recipe = recipe_of(arguments)
    films = share_of(films_in(arguments.videos), arguments.part)
    teachers = teachers_of(arguments.teachers, arguments.device)
    check_folder("--out", root)
    settings = {teacher.name: dict(teacher.settings) for teacher in teachers}
    folder = LabelFolder(root, {"teachers": settings, **asdict(recipe)})
    labeller = Labeller({teacher.name: teacher.method for teacher in teachers}, recipe, folder)
    damaged = []
    with progress_bar("labelling", None, "clips") as progress:
        for film in films:
            try:
                labeller.label(film, progress)
            except (ValueError, OSError) as error:
                complain("self_train label", error)
                damaged.append(film)
    report(folder, len(films), damaged)
    if films and len(damaged) == len(films):
        raise ValueError(f"none of the {len(films)} films could be labelled to its end")


def recipe_of(arguments: argparse.Namespace) -> Recipe:
    """Raises ValueError for a number that makes no sense."""
    return Recipe(
        cutting=Cutting(num_frames=arguments.frames, stride=arguments.stride or arguments.frames),
        points=arguments.points,
        most_clips=arguments.clips,
        max_size=arguments.max_size,
        size=arguments.size,
        least_points=max(1, arguments.points // 16),
        held_out=arguments.held_out,
        checks=checks_of(arguments),
        agreement=agreement_of(arguments, len(teacher_names(arguments.teachers))),
        seed=arguments.seed,
    )


def checks_of(arguments: argparse.Namespace) -> Checks:
    return Checks(cycle_px=arguments.cycle, confidence=arguments.confidence, attempts=3)


def agreement_of(arguments: argparse.Namespace, num_teachers: int) -> Agreement:
    quorum = arguments.quorum or num_teachers // 2 + 1
    return Agreement(agree_px=arguments.agree, quorum=quorum, least_frames=arguments.least_frames)


def films_in(given: Sequence[str]) -> list[Film]:
    """Every film below what is given, each content once. Raises ValueError or OSError if there is none."""
    paths = [path for name in given for path in film_paths(Path(name))]
    films = {film.name: film for film in map(as_film, paths)}
    if not films:
        raise ValueError(f"{', '.join(given)}: holds no film and no folder of frames")
    return list(films.values())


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


def share_of(films: list[Film], part: str) -> list[Film]:
    """Every n-th film. Raises ValueError unless ``part`` is such as 3/16."""
    number, slash, total = part.partition("/")
    if not (slash and number.isdecimal() and total.isdecimal() and 1 <= int(number) <= int(total)):
        raise ValueError(f"--part: expected a share such as 3/16, got {part!r}")
    return films[int(number) - 1 :: int(total)]


def report(folder: LabelFolder, num_films: int, damaged: Sequence[Film]) -> None:
    """Say what there is now, of this run and those before it."""
    broken = f", {len(damaged)} damaged: {', '.join(f.path.name for f in damaged)}" if damaged else ""
    say(f"{num_films} films, {len(folder.records('films'))} done to their end in all{broken}")
    table = Table("part", "clips", *OUTCOMES, "points", "kept points")
    places: Counter[str] = Counter()
    for part in PARTS:
        records = folder.records(part)
        outcomes = Counter(record["outcome"] for record in records)
        for record in records:
            places.update(record.get("places", {}))
        points = [sum(record.get(key, 0) for record in records) for key in ("points", "kept points")]
        table.add_row(part, *map(str, [len(records), *(outcomes[name] for name in OUTCOMES), *points]))
    Console(width=110, highlight=False).print(table)
    total = sum(places.values())
    if total:
        shares = "; ".join(f"{REASONS[name]} {places[name] / total:.1%}" for name in VERDICTS)
        say(f"of {total} places (points x frames): {shares}")
    say(f"labels: {folder.root}{os.sep}{{{','.join(PARTS)}}} (retracker data check tracks_folder ...)")


# The trackers that label: our own checkpoints, and those of configs/tracker, by name.


def teachers_of(words: str, device: str) -> list[NamedMethod]:
    """The trackers that a list such as ``tiny,tiny@384,lucas_kanade,runs/last.ckpt`` names.

    Raises ValueError or OSError, in one sentence, for one that there is not or that cannot be loaded.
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


# control: how good pseudo-labels are where the truth is known, filter by filter.


def control(arguments: argparse.Namespace) -> None:
    """Label rendered clips at points with true tracks, and print for each filter what is left and right."""
    for name in ("clips", "points", "frames"):
        check_positive(f"--{name}", getattr(arguments, name))
    torch.set_num_threads(arguments.threads)
    teachers = teachers_of(arguments.teachers, arguments.device)
    for group in arguments.groups.split(","):
        data = Synthetic(arguments.clips, group, arguments.frames, arguments.points, 256, SEED)
        tallies: dict[str, Tensor] = defaultdict(lambda: torch.zeros(3 + len(WITHIN), dtype=torch.float64))
        with progress_bar(group, len(data), "clips") as progress:
            for index in range(len(data)):
                for name, tally in tally_clip(data[index], teachers, arguments).items():
                    tallies[name] += tally
                progress()
        headings = ("labels", "yield", "right kind", *(f"<{px:g} px" for px in WITHIN))
        table = Table("filter", *headings, title=f"{group}: labels against the truth, percent")
        for name, total in tallies.items():
            labels, true, *close, possible = total.tolist()
            shares = [100 * labels / max(possible, 1), *(100 * n / max(labels, 1) for n in (true, *close))]
            shown = shares[:2] if name.endswith("hidden") else shares  # hidden points have no position
            table.add_row(name, f"{labels:.0f}", *(f"{share:.1f}" for share in shown))
        Console(width=110).print(table)


def tally_clip(
    sample: VideoSample, teachers: Sequence[NamedMethod], arguments: argparse.Namespace
) -> dict[str, Tensor]:
    """For each filter, how many labels there are, are really visible, lie within each distance of the truth,
    and how many there could be."""
    queries = torch.cat([sample.queries.frame[:, None].float(), sample.queries.xy], dim=-1)
    scale, rule = scale_256(sample.video), agreement_of(arguments, len(teachers))
    times = torch.arange(len(sample.video))[:, None]
    possible = (sample.visible & (times != sample.queries.frame)).sum()

    def tally(tracks: Tensor, labelled: Tensor) -> Tensor:
        labelled = labelled & (times != sample.queries.frame)
        distance = (tracks - sample.tracks).norm(dim=-1) / scale
        close = [(labelled & sample.visible & (distance < px)).sum() for px in WITHIN]
        return torch.tensor([labelled.sum(), (labelled & sample.visible).sum(), *close, possible]).double()

    found = {t.name: track_both_ways(t.method, sample.video, queries, checks_of(arguments)) for t in teachers}
    tallies = {}
    for name, tracked in found.items():
        tallies[f"{name}: seen"] = tally(tracked.tracks, tracked.visible)
        tallies[f"{name}: and back"] = tally(tracked.tracks, tracked.verified)
    for quorum in range(1, len(teachers) + 1):
        labels, _ = agree(list(found.values()), replace(rule, quorum=quorum), scale)
        tallies[f"quorum {quorum}"] = tally(labels.tracks, labels.located)
        hidden, truth = labels.labelled & ~labels.visible, ~sample.visible
        counts = [hidden.sum(), (hidden & truth).sum(), *[0] * len(WITHIN), truth.sum()]
        tallies[f"quorum {quorum}: hidden"] = torch.tensor(counts).double()
    return tallies


# compare: what training on pseudo-labels has changed.


def compare(arguments: argparse.Namespace) -> None:
    """Measure trackers on the held-out clips: forth and back, and against the labels. Prints a table."""
    for name in ("clips", "grid"):
        check_positive(f"--{name}", getattr(arguments, name))
    torch.set_num_threads(arguments.threads)
    clips = TracksFolder(str(arguments.labels / PARTS[1]))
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
        with replacing(arguments.json) as partial:
            partial.write_text(json.dumps(means, indent=2) + "\n")
        say(f"wrote {arguments.json}")


def measure(tracker: NamedMethod, sample: VideoSample, grid: int) -> dict[str, float]:
    """One clip's scores: of a grid of points forth and back, and the shares of points near their labels."""
    points = grid_points(sample.video.shape[-2], sample.video.shape[-1], grid)
    scores = cycle(tracker.method, sample.video, points).scores()
    queries = torch.cat([sample.queries.frame[:, None].float(), sample.queries.xy], dim=-1)
    found = tracker.method(sample.video, queries)
    compared = sample.located & (torch.arange(len(sample.video))[:, None] > sample.queries.frame)
    distance = (found.tracks - sample.tracks).norm(dim=-1)[compared] / scale_256(sample.video)
    near = {f"<{px:g} px of label %": 100 * (distance < px).float().mean().item() for px in WITHIN[:3]}
    return scores | near


def mean_scores(clips: Sequence[Mapping[str, float]]) -> dict[str, float]:
    """Means over clips, each where it is defined."""
    return {
        key: torch.tensor([clip[key] for clip in clips], dtype=torch.float64).nanmean().item()
        for key in clips[0]
    }


if __name__ == "__main__":
    sys.exit(main())
