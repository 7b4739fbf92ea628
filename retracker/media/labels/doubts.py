"""What users are told of the labels that were left out, and of what had to be guessed."""

from collections.abc import Iterable
from typing import NamedTuple

from retracker.media.labels.records import MAX_LISTED


class Kind(NamedTuple):
    """One thing that may have to be said."""

    text: str
    remedy: str = ""
    is_loss: bool = False  # labels are left out
    limit: int = MAX_LISTED  # of the subjects that are named

    def of(self, *subjects: str) -> Doubt:
        return Doubt(self, subjects)


class Doubt(NamedTuple):
    """A kind, with the files, frames or names that it is about."""

    kind: Kind
    subjects: tuple[str, ...] = ()
    source: str = ""  # the file of labels, if the doubt is of only one

    def __str__(self) -> str:
        subjects = list(dict.fromkeys(self.subjects))
        named = ", ".join(subjects[: self.kind.limit])
        if len(subjects) > self.kind.limit:
            named += f", and {len(subjects) - self.kind.limit} more"
        statement = f"{self.kind.text} ({named})" if named else self.kind.text
        sentence = "; ".join(filter(None, [statement, self.kind.remedy]))
        return f"{self.source}: {sentence}" if self.source else sentence


def plain(*texts: str) -> list[Doubt]:
    """Wrap sentences that name their own subjects, unless they are empty."""
    return [Kind(text.removesuffix(".")).of() for text in texts if text]


def sentences(doubts: Iterable[Doubt]) -> list[str]:
    """Say each kind once for each source, and what is lost first."""
    subjects: dict[tuple[Kind, str], list[str]] = {}
    for doubt in sorted(doubts, key=lambda one: not one.kind.is_loss):
        subjects.setdefault((doubt.kind, doubt.source), []).extend(doubt.subjects)
    return [f"{Doubt(kind, tuple(own), source)}." for (kind, source), own in subjects.items()]
