"""``retracker data prepare``: write the files that a public dataset lacks."""

import sys
from argparse import Namespace

from retracker.data.prepare import megadepth, movi, yfcc1500
from retracker.shell import pick, say


def run(arguments: Namespace) -> None:
    """Prepare the dataset that the arguments name."""
    preparations = {"movi": convert_movi, "megadepth": index_megadepth, "yfcc1500": select_yfcc1500}
    preparations[arguments.dataset](arguments)


def convert_movi(arguments: Namespace) -> None:
    """Convert the clips that are not converted yet."""
    options = pick(arguments, "name", "source", "split", "out", "points", "seed", "workers")
    conversion = movi.Conversion(**options)
    folder = conversion.out / conversion.split
    num_clips = movi.count_clips(conversion)
    num_wanted = min(num_clips, arguments.limit or num_clips)
    chunks = movi.missing_chunks(folder, num_wanted)
    num_finished = num_wanted - sum(map(len, chunks))
    say(f"{folder}: {num_finished} of {num_wanted} clips are there already ({num_clips} in the split)")

    point_counts: list[int] = []
    for counts in movi.convert_all(conversion, chunks):
        point_counts += counts
        say(f"{num_finished + len(point_counts)} of {num_wanted} clips")
        sys.stdout.flush()  # so that a log file shows the progress
    mean_points = sum(point_counts) / max(len(point_counts), 1)
    say(f"{folder}: {len(point_counts)} clips written, {mean_points:.0f} points in each")


def index_megadepth(arguments: Namespace) -> None:
    for scene in arguments.scenes or megadepth.find_scenes(arguments.root):
        pair_counts = megadepth.write_scene(arguments.root, scene, arguments.out, arguments.smallest_depth)
        files = ", ".join(f"{name} {count}" for name, count in pair_counts.items())
        say(f"{scene}: {files or 'no pairs'}")
    megadepth.write_train_list(arguments.out)


def select_yfcc1500(arguments: Namespace) -> None:
    for path in yfcc1500.write_index(arguments.pairs, arguments.out):
        say(f"{path}: {yfcc1500.PAIRS} pairs")
