"""The widgets in a real window, where Mesa draws. Offscreen, napari survives what kills it there."""

import os
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

pytest.importorskip("napari")
sys.path.append(str(Path(__file__).parents[1] / "detection"))

import pandas as pd
from beetles import PARTS, QUICK, render, walk, write_video

from retracker.media.labels.formats import deeplabcut
from retracker.media.labels.records import Label

ANIMALS = ("ann", "bob")
HUNG_SECONDS = 900  # as when a dialog waits for an answer


@pytest.mark.skipif(not os.environ.get("DISPLAY"), reason="needs a display: run it under xvfb-run")
def test_a_detector_is_learnt_and_applied_in_a_window(tmp_path):
    beetles = walk(30)[:4]
    write_video(tmp_path / "clip.mp4", np.array([render(animals) for animals in beetles]))
    labels = [
        Label(PARTS[part], t, z.real, z.imag, ANIMALS[animal], image=f"clip/img{t}.png")
        for (t, animal, part), z in np.ndenumerate(beetles[:3])
    ]
    deeplabcut.write(tmp_path / "labels.csv", labels)

    script = Path(__file__).with_name("in_a_window.py")
    words = [sys.executable, script, tmp_path, *QUICK, "total_steps=2"]
    variables = os.environ | {"QT_QPA_PLATFORM": "xcb", "NAPARI_CONFIG": str(tmp_path / "settings.yaml")}
    variables["TMPDIR"] = str(tmp_path)  # the script ends without tidying up
    done = subprocess.run(words, env=variables, capture_output=True, text=True, timeout=HUNG_SECONDS)
    assert done.returncode == 0, done.stderr
    rows = pd.read_csv(tmp_path / "detected.csv")[["axis-0", "id", "label"]].to_numpy().tolist()
    assert rows == [[t, animal, part] for t in range(4) for animal in ANIMALS for part in PARTS]
