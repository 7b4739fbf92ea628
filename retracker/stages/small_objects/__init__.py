"""Small objects: how a ball is followed when the network stays behind.

The network's features describe mostly what surrounds a small ball, so its track stays on the background when
the ball leaves. This stage watches every query that is a *spot*, a blob that stands out from its background
on nearly all sides. When a spot's place changes and the background around does not, a small CNN, the
*spotter*, looks for it along its trajectory, and its answer is reported until the network has caught up.

    step.py      one frame: which spots have moved, and what the stage says of them. Start here.
    phases.py    the four phases of a spot, and the rules that lead from one to another
    search.py    where the spotter looks, and when its answer counts
    windows.py   a spot's colour and size, and the image windows that the spotter sees
    spotter.py   the CNN; ``loss.py`` has its loss, ``configs/part/spotter.yaml`` its training
    state.py     what is remembered of each spot
    settings.py  the thresholds, which configurations call ``spots``

``origin`` and ``is_vacated`` belong to the lookout (``stages/lookout``), which new models do not have.
Positions are pixels of the colour image, which may be larger than the working size.
"""
