"""The settings of tracking that act inside the network."""

from dataclasses import dataclass

from retracker.ranges import Amount, Probability, Scale


@dataclass(frozen=True, kw_only=True)
class RedetectionConfig:
    """The network's search near a lost point's last place (``Choice``). ``returns`` searches everywhere."""

    enabled: bool = True  # only networks with ``choice.redetect`` search so
    # Probability of being visible below which a point is lost, and its previous position is a poor start.
    lost_probability: Probability = 0.3
    # Cells: scale of the prior around the previous position. Of two similar places the nearer one wins.
    prior_cells: Scale = 3.0
    # Logits by which a cell may stay below the dustbin and still be tried; refinement rejects wrong ones.
    dustbin_margin: Amount = 3.5
    # Cells: scale of such a prior for certain matches, of any point. One far away must then beat the best
    # cell nearby by as much as the prior asks. None: any certain match wins, a look-alike too.
    rival_cells: Scale | None = None
    # Cells per frame up to which a point is expected to keep its velocity, so that look-alikes which cross
    # each go their way. A larger step was rather a re-detection. 0: it is expected where it was.
    max_speed_cells: Amount = 0.0
    # Probability of being visible above which its velocity counts.
    moving_probability: Probability = 0.5
