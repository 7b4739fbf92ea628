"""``retracker track --check``: track back, and say which points do not return."""

from argparse import Namespace
from collections.abc import Iterator
from itertools import takewhile

from jaxtyping import Bool
from torch import Tensor, nn

from retracker.commands import points, shell
from retracker.media.sources import Frame, FrameSource, Window
from retracker.results import TrackResult
from retracker.tracking.journal import NO_FRAME, Journal
from retracker.tracking.video import read_span, way_back_of
from retracker.tracking.way_back import DOUBTFUL, with_doubt

MAX_NAMED = 8  # points


def run(
    args: Namespace,
    model: nn.Module,
    source: FrameSource,
    result: TrackResult,
    stop: shell.Stop,
    journal: Journal,
) -> TrackResult:
    """The checked result; as it was, if the check is interrupted."""
    way_back = way_back_of(result, source, args.points_per_chunk)
    tracker = points.online_tracker(args, model)
    tracker.record(journal, "checking")
    bar = shell.progress_bar(
        f"checking {source.where}", way_back.steps, "frames", earlier=tracker.num_recorded
    )
    with points.precision(args, model), bar as progress:

        def read(span: range) -> Iterator[tuple[int, Frame]]:
            recorded = span[: tracker.num_recorded]
            yield from ((t, NO_FRAME) for t in recorded)
            for numbered in takewhile(lambda _: not stop(), read_span(source, span[len(recorded) :])):
                yield numbered
                progress()
                journal.save_if_due()

        confirmed = way_back.confirmed(tracker, read)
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
