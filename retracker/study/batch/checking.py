"""``retracker track --check``: track back, and say which points do not return."""

from jaxtyping import Bool
from torch import Tensor, nn

from retracker import shell
from retracker.media.sources import FrameSource, Window
from retracker.progress import Stage, progress_bar
from retracker.results import TrackResult
from retracker.study.batch import points
from retracker.study.batch.options import TrackOptions
from retracker.tracking.driver import Driver
from retracker.tracking.journal import Journal
from retracker.tracking.video import keyframes_to_check
from retracker.tracking.way_back import DOUBTFUL, with_doubt

MAX_NAMED = 8  # points


def run(
    args: TrackOptions,
    model: nn.Module,
    source: FrameSource,
    result: TrackResult,
    stop: shell.Stop,
    journal: Journal,
) -> TrackResult:
    """The checked result; as it was, if the check is interrupted."""
    driver = Driver(points.online_tracker(args, model), source, stop, journal)
    steps = driver.check(result, keyframes_to_check(result, source.window), at_once=args.points_per_chunk)
    bar = progress_bar(
        f"checking {source.where}", steps.total, "frames", earlier=steps.earlier, stage=Stage.CHECKING
    )
    with points.precision(args, model), bar as progress:
        confirmed = steps.finish(progress)
    if confirmed is None:
        shell.say("--check was interrupted; the tracks are kept unchecked")
        return result
    shell.say(summary(result, confirmed, source.window))
    return with_doubt(result, confirmed)


def summary(result: TrackResult, confirmed: Bool[Tensor, "T N"], window: Window) -> str:
    """How much is in doubt, and where keyframes would help: at the points with most of it."""
    is_doubtful = result.visible & ~confirmed
    counts = is_doubtful.sum(0)
    if not counts.any():
        return "checked: all visible positions lead back to their queries"
    doubted = counts.argsort(descending=True, stable=True)[: int(counts.count_nonzero())].tolist()
    places = []
    for n in doubted[:MAX_NAMED]:
        name = result.names[n] if result.names and result.names[n] else f"point {n}"
        first = window.number(int(is_doubtful[:, n].int().argmax()))
        places.append(f"{name}: {int(counts[n])}, the first in frame {first}")
    if len(doubted) > MAX_NAMED:
        places.append(f"{len(doubted) - MAX_NAMED} more points")
    what = f"{int(counts.sum())} of {int(result.visible.sum())} visible positions"
    lines = [f"checked: {what} do not lead back to their queries, and get a confidence of {DOUBTFUL} at most"]
    return "\n  ".join([*lines, *places])
