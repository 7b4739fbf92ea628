"""Returns: finding a lost point anywhere in the frame, however long it has been gone.

The coarse matcher learns from clips in which a point is never far away or long gone. After a gap its dustbin
wins even where its best cell is right, so the network re-detects a point only near its last place.

    propose   ``search.py`` compares the point's query with all cells; there is no dustbin
    try       the network and the patch start once more, from the best place, for these points alone
    accept    ``gate.py`` keeps the first result, unless the second is clearly the point
    report    a point that stays hidden may be reported at its best match

``step.py`` leads through these.
"""
