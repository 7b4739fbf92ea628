"""The settings of turning."""

from dataclasses import dataclass

from retracker.ranges import NCC, Amount, Count, Probability, Scale


@dataclass(frozen=True, kw_only=True)
class TurningConfig:
    """Templates turn with their points. Probabilities of being visible are the network's."""

    enabled: bool = True  # only weights with a steerer have this stage
    # Cosine by which a point's centre cell must fit better at another angle, for its angle to be estimated.
    min_gain: Amount = 0.05
    # Cosine between that cell and the query's below which the point's look has changed, and is renewed.
    min_likeness: NCC = 0.8
    # Mean cosine by which another angle must beat the upright one until the point is known to turn: the
    # first look is exact, and the turned ones are estimates.
    upright_bonus: Amount = 0.075
    # Probability that a point turns by one step of the steerer between two frames, and to any given angle.
    step_probability: Probability = 0.3
    leap_probability: Probability = 1e-7
    # Logits per unit of the mean cosine between a turned template and the frame.
    sharpness: Amount = 40.0
    # Probability of being visible above which a point's look enters its mean, and its angle counts as seen.
    renew_probability: Probability = 0.55
    # Share by which one frame changes that mean.
    renew_rate: Probability = 0.06
    # Share of the mean in the templates. The rest is the first look, which pulls a drifting point back.
    mean_share: Probability = 0.5
    # Frames in which a point must have been seen turned to be known to turn. Others are looked for upright:
    # each further angle is a further chance of a false match.
    turned_frames: Count = 3
    # Probability of being visible below which a point is lost.
    lost_probability: Probability = 0.2
    # Frames for which a point that turns must be lost to forget what it last looked like: that is at another
    # angle, or of the place where it slipped off. None: it never forgets.
    forget_frames: Count | None = None
    # Share by which each further such frame takes its mean back to the first look.
    forget_rate: Probability = 0.15
    # Frames between two searches for a lost point that turns.
    search_every: Count = 3
    # Cells by which that search widens in each frame for which the point is lost. A look-alike further away
    # fits as well as the point itself, and better while that is half hidden.
    search_speed: Scale = 1.0
    # What a place loses in that search, of the sum of two cosines, per logarithm of its distance in cells.
    distance_cost: Amount = 0.05
