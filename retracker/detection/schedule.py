"""When a detector's net looks at an animal, and when it searches for one.

These thresholds judge the optical flow and the pixels, not the net, so a detector's file does not store them.
"""

from dataclasses import dataclass, replace

MAX_DELAY_S = 0.5  # by which pauses may put off finding an animal


@dataclass(frozen=True, kw_only=True)
class Schedule:
    """How much of the net's work may be saved, and the checks that call it back."""

    max_carried: int = 7  # frames in a row in which the optical flow stands in for the net
    max_doubt: float = 0.15  # of a look that is carried: the mean chance that it errs about a part
    checked: float = 0.3  # probability from which a part's flow must pass the checks
    core: int = 6  # pixels of a crop: the side of the window that follows a part, and not its surroundings
    max_change: float = 0.8  # of the patch around a part since the last look, relative to its contrast
    max_drift: float = 0.08  # body lengths between a carried part and where the net then sees it
    max_surprise: float = 0.5  # probability that a place may gain or lose between two looks
    max_pause: int = 12  # frames between two searches
    pause_share: float = 0.25  # of the frames for which searching has been in vain
    min_change: int = 6  # grey levels by which an animal differs from its background, at least

    @property
    def max_skipped(self) -> int:
        """The most frames in a row in which the net does not look for an animal."""
        return max(self.max_carried, self.max_pause)

    def at_rate(self, fps: float | None) -> Schedule:
        """Shorten the pauses for a video with few frames per second."""
        if not fps:
            return self
        return replace(self, max_pause=min(self.max_pause, int(MAX_DELAY_S * fps)))

    def pause_after(self, num_vain: int) -> int:
        """Count the frames to skip when searches have found nothing for so many frames."""
        return min(self.max_pause, int(self.pause_share * num_vain))


EVERY_FRAME = Schedule(max_carried=0, max_pause=0, min_change=0)
