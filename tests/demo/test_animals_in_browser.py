"""Several animals in a real browser, from the first label to the table."""

import numpy as np
import pytest
from test_demo_browser import HEIGHT, WIDTH, address, chromium, errors, on_screen, start_labelling, wait  # noqa: F401
from test_demo_detector import quick_learning, render, write_video  # noqa: F401
from test_foreign_in_browser import make_app, page, read_table  # noqa: F401

# ruff: noqa: F811 -- the fixtures are arguments, too

NUM_FRAMES, NUM_LABELLED = 7, 6
STEPS = {"ann": 6, "bob": -3}  # pixels in a frame
CENTRES = np.array([30 + 25j, 95 + 70j]) + np.arange(NUM_FRAMES)[:, None] * [*STEPS.values()]
BEETLES = CENTRES[..., None] + np.sign([*STEPS.values()])[:, None] * [16, -16, 4 - 9j, 4 + 9j]


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "videos").mkdir()
    write_video(tmp_path / "videos/pair.mp4", [render(frame)[:HEIGHT, :WIDTH].copy() for frame in BEETLES])
    return tmp_path / "videos"


@pytest.mark.slow
def test_two_animals_are_labelled_learnt_detected_and_measured(page):
    """The detector hardly learns. Since all frames but one are labelled, the numbers are known anyway."""
    page.fill("#scheme-count", str(NUM_LABELLED))
    page.focus("#scheme-parts")
    start_labelling(page, "nose, tail", ", ".join(STEPS))
    for done in range(NUM_LABELLED):
        wait(page, f"#label-count:text-is('{done} of {NUM_LABELLED}')", "#task:text-is('Click nose of ann')")
        t = int(page.input_value("#frame"))
        wait(page, f'#stage[data-frame="{t}"]')
        for place in BEETLES[t, :, :2].ravel():
            page.mouse.click(*on_screen(page, place.real, place.imag))
    wait(page, "#task:has-text('All frames are labelled')")
    page.click("#step-learn")
    page.click("#learn")
    page.click("#detector-apply")
    wait(page, "#videos-tracked:has-text('1 of 1')")
    page.click("#step-measure")
    _, rows = read_table(page, "animal", "distance_px")
    expected = {animal: abs(step) * (NUM_FRAMES - 1) for animal, step in STEPS.items()}
    # A click lands on a whole pixel of the screen.
    assert {animal: float(distance) for animal, distance in rows} == pytest.approx(expected, abs=0.5)
