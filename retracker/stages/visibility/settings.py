"""The settings of visibility and of hard cuts."""

from dataclasses import dataclass

from retracker.ranges import NCC, Amount, Count, Probability, Scale


@dataclass(frozen=True, kw_only=True)
class VisibilityConfig:
    """What is reported as visible."""

    # Probability above which the network sees a point, so that its patch is aligned, and below which the
    # verifier vetoes it. Chosen for each set of weights; ``model.visible_threshold`` in yaml.
    threshold: Probability = 0.2
    # Replaces ``threshold`` in what is reported, while positions and confidence stay the same: 0 shows every
    # point, 1 none after its query. It is the ``visible_threshold`` of ``track``, and turns ``cuts`` off.
    report_threshold: Probability | None = None
    # Factor on the odds of that threshold for the verifier's veto: 4 makes 0.35 of 0.12. A verifier that
    # knows of look-alikes is worth hearing sooner.
    veto_odds: Scale = 1.0
    # Confidence of a point whose patch is certain, at least: about how often such a point is right.
    patch_confidence: Probability = 0.9
    # The network's probability of occlusion above which a hidden point is called occluded, not lost. It
    # only chooses between these two reasons, so the more probable one is named.
    occluded_probability: Probability = 0.5


@dataclass(frozen=True, kw_only=True)
class CutConfig:
    """Hard cuts between shots, found by ``cuts.py``. Only ``track`` hides points behind them."""

    enabled: bool = True  # whether points are hidden; cuts are listed in either case
    # Share of the colour histogram that must change. Neighbouring frames typically differ by 0.03 and at
    # most by 0.22; those of different videos by 0.77.
    colour_distance: Probability = 0.2
    # Mean NCC of the frames' tiles from which they show the same scene, in which only the light has changed.
    same_structure: NCC = 0.8
    # Grey levels. Tiles with a smaller deviation look alike everywhere, and do not count.
    flat_deviation: Amount = 3.0
    # Frames within which the image must return for the change to be a flash.
    flash_frames: Count = 4
    # Behind a cut, a point stays hidden until it exceeds this confidence in so many frames in a row: in an
    # unrelated shot, single frames do so by chance.
    return_confidence: Probability = 0.5
    return_frames: Count = 3
