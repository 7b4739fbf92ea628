"""The note on an empty cell has the control that settles it, in a real browser."""

import sys
from pathlib import Path

import numpy as np
import pytest
import torch
from test_demo_browser import address, chromium, errors  # noqa: F401 -- fixtures
from test_setups_in_browser import make_app, new_tab, tab  # noqa: F401

import retracker
from retracker.media.video_writer import write_video

sys.path.append(str(Path(__file__).parents[1] / "media"))
from foreign_files import NUM_FRAMES, SCORER, walk, write_csv

# ruff: noqa: F811 -- the fixtures are arguments, too

NEST = {"name": "<nest>", "centre": [50, 20], "radius": 5}
NOTE = "#summary-notes p:has-text('left empty')"


def vanishing():
    """It is not seen for 2 s of 3, from the border of the nest on."""
    cells = walk(0.5)
    cells[..., 0] += 25
    cells[5:25] = np.nan
    return {"": cells}


def darting():
    cells = walk(0.5)
    cells[15:, :, 0] += 50
    return {"": cells}


def with_ball():
    """Its last point moves by itself, and is seen before the others."""
    cells = walk()
    cells[:10, :-1] = np.nan
    cells[:, -1, :2] = np.linspace((90, 20), (10, 20), NUM_FRAMES)
    return {"": cells}


def in_two_tracks():
    first, second = walk(), walk()
    first[8:] = second[:22] = np.nan
    return {"ann": first, "bob": second}


@pytest.fixture
def folder(tmp_path, animals):
    folder = tmp_path / "videos"
    for name in ("mouse1", "mouse2"):
        write_csv(folder / f"{name}{SCORER}.csv", animals())
        write_video(folder / f"{name}.mp4", torch.zeros(NUM_FRAMES, 3, 64, 96, dtype=torch.uint8), 10)
    return folder


def open_table(tab):
    tab.page.goto(f"{tab.address}#{tab.keys[0]}")
    tab.wait('#stage[data-frame="0"]')
    tab.page.click("#step-measure")
    tab.open_table()


def press(tab, control, words):
    with tab.page.expect_response("**/workspace/summary"):
        control.get_by_role("button", name=words).click()
    tab.wait("#summary-statements:not([hidden])")


@pytest.mark.parametrize(
    ("animals", "entry", "answer"),
    [
        (vanishing, "hides", lambda control: control.get_by_label("<nest>").check()),
        (darting, "darts", lambda control: control.locator("select").select_option(index=0)),
        (with_ball, "body_parts", lambda _: None),
        (in_two_tracks, "num_animals", lambda control: control.locator("input").fill("1")),
    ],
)
def test_a_statement_beside_the_note_fills_the_cells_and_can_be_taken_back(tab, folder, entry, answer):
    tab.ask(0, "PUT", "/measuring", zones=[NEST])
    tab.ask(0, "POST", "/camera", apply=True)
    open_table(tab)
    control = tab.page.locator(f"{NOTE} [data-entry={entry}]")
    answer(control)
    press(tab, control, "Use for 2 videos")
    assert tab.page.locator(NOTE).count() == 0
    assert tab.download("#summary-save").read_bytes().decode() == retracker.summarise(folder).text

    tab.page.click("#summary-statements summary:has-text('1 statement')")
    press(tab, tab.page.locator(f"#summary-statements [data-entry={entry}]"), "Take back")
    assert control.is_visible()


@pytest.mark.parametrize("animals", [lambda: {"ann": walk(), "bob": walk(1, 40)}])
def test_a_statement_that_costs_the_whole_table_can_be_taken_back(tab):
    open_table(tab)
    tab.page.click("#summary-statements summary")
    control = tab.page.locator("[data-entry=num_animals]")
    control.locator("input").fill("1")
    press(tab, control, "Use for 2 videos")
    assert "more animals at once" in tab.page.inner_text("#summary-notes")
    press(tab, control, "Take back")
    assert tab.page.locator("#summary-table tbody tr").count() == 4
