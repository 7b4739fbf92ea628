"""The results of DeepLabCut and SLEAP in a real browser, from a folder to the table."""

import csv
import sys
from pathlib import Path

import numpy as np
import pytest
import torch
from test_demo_browser import address, chromium, errors, on_screen, wait  # noqa: F401 -- fixtures

from retracker.media.video_writer import write_video

sys.path.append(str(Path(__file__).parents[1] / "media"))
from foreign_files import NUM_FRAMES, SCORER, sleap_labels, walk, write_csv, write_metadata, write_sleap

# ruff: noqa: F811 -- the fixtures are arguments, too

SIZE = (96, 128)  # which ``on_screen`` expects


@pytest.fixture
def folder(tmp_path):
    folder = tmp_path / "videos"
    folder.mkdir()
    for name in ("a.mp4", "b.mp4"):
        write_video(folder / name, torch.full((NUM_FRAMES, 3, *SIZE), 90, dtype=torch.uint8), 15)
    return folder


@pytest.fixture
def make_app(make_app, folder):
    """The server of ``address`` opens the study."""
    return lambda hosts: make_app(hosts, videos=folder)


@pytest.fixture
def page(chromium, address, errors):
    with chromium.new_context(viewport={"width": 1440, "height": 900}) as context:
        context.set_default_timeout(120_000)  # ms: many tests may share a processor
        context.on("weberror", lambda raised: errors.append(str(raised.error)))
        page = context.new_page()
        page.goto(address)
        wait(page, '#stage[data-frame="0"]')
        yield page
    assert errors == []


def read_table(page, *headings):
    """Open the table, and return its notes and some columns of its download."""
    page.click("#summary-open")
    wait(page, "#summary-table td")
    notes = " ".join(page.locator("#summary-notes p").all_inner_texts())
    with page.expect_download() as download:
        page.click("#summary-save")
    page.click("#summary-close")
    rows = csv.DictReader(download.value.path().read_text(encoding="utf-8-sig").splitlines())
    return notes, [tuple(row[heading] for heading in headings) for row in rows]


@pytest.fixture
def deeplabcut(folder):
    """The same walk, analysed in whole frames, and less surely in a crop."""
    write_csv(folder / f"a{SCORER}.csv", {"": walk(2, 60)})
    write_csv(folder / f"b{SCORER}_filtered.csv", {"": walk(2, 60) - [2, 40, 0.2]})
    write_metadata(folder / f"b{SCORER}_meta.pickle", SIZE, [2, 100, 40, 90], "pytorch")


@pytest.mark.usefixtures("deeplabcut")
def test_deeplabcuts_tables_are_measured_with_the_zone_and_the_cut_off_of_the_app(page):
    page.click("#step-measure")
    page.click("#zone")
    for corner in ((39.5, 45), (100, 45), (100, 80), (39.5, 80)):
        page.mouse.click(*on_screen(page, *corner))
    page.fill("#zone-name", "right")
    page.click("#zone-set")
    wait(page, "#zone-list li")
    page.on("dialog", lambda dialog: dialog.accept(""))  # for all videos
    page.click("#camera")
    wait(page, "#camera-leave")
    assert read_table(page, "video", "time_in_right_s")[1] == [("a.mp4", "1"), ("b.mp4", "1")]

    page.click("#rules summary")
    page.fill("#cut-off", "0.8")
    with page.expect_response(lambda reply: reply.request.method == "PUT"):
        page.press("#cut-off", "Enter")
    notes, rows = read_table(page, "missing_percent")
    assert rows == [("0",), ("100",)] and "likelihood below 0.8" in notes


@pytest.fixture
def sleap(folder):
    """The first video was proofread. In the second, the tracker was not run."""
    pair = {"ann": walk(), "bob": walk(1, 60)}
    write_sleap(folder / "a.mp4.predictions.slp", sleap_labels({"track_0": walk()}, "a.mp4"))
    write_sleap(folder / "a.proofread.slp", sleap_labels(pair, "a.mp4"))
    is_odd = np.arange(NUM_FRAMES)[:, None, None] % 2
    slots = {1: np.where(is_odd, *pair.values()), 2: np.where(1 - is_odd, *pair.values())}
    write_sleap(folder / "labels.v001.000_b.analysis.h5", sleap_labels(slots, "b.mp4"))


@pytest.mark.usefixtures("sleap")
def test_sleaps_animals_have_rows_and_slots_without_identities_a_note(page):
    page.click("#step-measure")
    notes, rows = read_table(page, "video", "animal", "distance_px")
    assert rows == [("a.mp4", "ann", "58"), ("a.mp4", "bob", "29")]
    assert "Left out b.mp4" in notes and "has no identities" in notes
