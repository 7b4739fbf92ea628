"""The points in the server's answers, with their tracks unpacked as the page does it."""

from base64 import b64decode

import numpy as np

from retracker.study.project.points import TRACK, track_json


def unpacked(answer):
    """Give each changed point its known frames as ``t``, its positions in them, and its stale frames."""
    for point in answer.get("changed", ()):
        track = np.frombuffer(b64decode(point.pop("packed")), TRACK.newbyteorder("<"))
        frames = point.pop("first") + np.arange(len(track))
        point["t"] = frames[track["known"]].tolist()
        point["stale"] = frames[track["stale"]].tolist()
        point |= track_json(track[track["known"]])
    return answer
