"""The options of ``retracker weights verifier`` and the like, as overrides of ``retracker.train``.

Each function raises ValueError for an option with which nothing could be learnt.
"""

from argparse import Namespace

from retracker.configuration import quoted
from retracker.media.listing import videos_below
from retracker.shell import pick, refuse
from retracker.tracking.checks import check_probability

UNDONE_STEPS = 25  # of configs/part/refiner.yaml
FEWEST_HELD_OUT = 4  # clips of the verifier; else a quarter as many as it is trained on


def verifier(args: Namespace) -> list[str]:
    check_at_least(args, clips=1, steps=1)
    values = {
        "start": None,
        "from_scratch": args.from_scratch,
        "clips": args.clips,
        "training.steps": args.steps,
    }
    values["held_out_clips"] = max(args.clips // 4, FEWEST_HELD_OUT)
    return [*of_part("verifier", values), "data=verifier_mix", f"textures={quoted(args.textures)}"]


def steerer(args: Namespace) -> list[str]:
    check_at_least(args, images=1)
    datasets = ("hard", "mixed", "still", "sprites", "swarm", "creatures", "figures")
    short = [f"data.train.{name}.num_frames=2" for name in datasets]  # only the first frame is read
    return [
        *of_part("steerer", {"images": args.images}),
        "data=verifier_mix",
        f"textures={quoted(args.textures)}",
        *short,
    ]


def spotter(args: Namespace) -> list[str]:
    check_at_least(args, windows=2, steps=1)
    return [
        *of_part("spotter", {"windows": args.windows, "training.steps": args.steps}),
        *on_videos(args.films),
    ]


def lookout(args: Namespace) -> list[str]:
    check_at_least(args, places=1, steps=1)
    return [
        *of_part("lookout", {"places": args.places, "training.steps": args.steps}),
        *on_videos(args.films),
    ]


def refiner(args: Namespace) -> list[str]:
    check_at_least(args, clips=1, steps=UNDONE_STEPS + 1, seed=0)
    refuse((not 0 < args.lr < 1, f"--lr: expected a number between 0 and 1, got {args.lr}"))
    values = {"clips": args.clips, "training.steps": args.steps, "training.optimizer.lr": args.lr}
    overrides = [*of_part("refiner", values, "tiny_refiner"), f"seed={args.seed}"]
    overrides.append(f"textures={quoted(args.textures)}")
    if args.textures is None:
        overrides += ["~data.train.warped", "+data.weights.pairs=2.0"]
    if args.labels is None:
        return [*overrides, "~data.train.labelled", "~data.weights.labelled"]
    return [*overrides, f"data.train.labelled.root={quoted(args.labels)}"]


def distil(args: Namespace) -> list[str]:
    check_at_least(args, steps=1, pool=1, channels=1, backbone_steps=0, seed=0)
    check_probability("--visible-threshold", args.visible_threshold)
    values = pick(args, "channels", "iterations", "pool", "visible_threshold")
    values |= {
        "student": quoted(args.student),
        "training.steps": args.steps,
        "training.optimizer.lr": args.lr,
    }
    values |= (
        {"backbone_training.steps": args.backbone_steps}
        if args.backbone_steps
        else {"backbone_training": None}
    )
    overrides = [*of_part("distillation", values), "data=distillation_mix", f"seed={args.seed}"]
    if args.films is None:
        return overrides
    videos = {
        "root": folder_of_videos(args.films),
        "num_frames": 24,
        "strides": [1, 2, 3, 5],
        "latest_start": 20,
    }
    overrides += ["+dataset@data.train.videos=videos", f"textures={videos['root']}"]
    return overrides + [f"data.train.videos.{key}={value}" for key, value in videos.items()]


PARTS = {action.__name__: action for action in (verifier, steerer, spotter, lookout, refiner, distil)}


def of_part(name: str, values: dict[str, object], experiment: str = "parts") -> list[str]:
    """The overrides that choose one part, and set its values."""
    words = [f"part.{name}.{key}={'null' if value is None else value}" for key, value in values.items()]
    return [f"+experiment={experiment}", f"part=[{name}]", *words]


def on_videos(folder: str) -> list[str]:
    return ["data=videos", f"data.train.videos.root={folder_of_videos(folder)}"]


def folder_of_videos(folder: str) -> str:
    if not videos_below(folder):
        raise ValueError(f"{folder}: holds no video")
    return quoted(folder)


def check_at_least(args: Namespace, **lowest: int) -> None:
    """Raise ValueError if one of these options is given and lower."""
    for name, value in pick(args, *lowest).items():
        if value is not None and value < lowest[name]:
            raise ValueError(f"--{name.replace('_', '-')}: expected {lowest[name]} or more, got {value}")
