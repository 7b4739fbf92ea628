"""In a real browser: the button offers what can be done, a double click counts once, and the view is kept."""

import json
import zipfile

import pytest
import torch
from shared_app import ask, language, page, served  # noqa: F401 -- fixtures
from test_demo_browser import (  # noqa: F401
    address,
    chromium,
    click,
    compiled,
    errors,
    go,
    on_screen,
    on_server,
    press,
    track,
    wait,
    wait_for_points,
)
from test_demo_browser import page as own_page  # noqa: F401

from retracker.results import TrackResult

# ruff: noqa: F811 -- the fixtures are arguments, too

PARTS = ("nose", "ear", "tail")


@pytest.fixture
def give(page, tmp_path):
    """Gives the video a detector's tracks, which are doubtful in the first frames of the first two parts."""

    def given(names=PARTS, num_frames=6):
        tracks = torch.tensor([[20.0 + 6 * n, 30 + 9 * (n % 3)] for n in range(len(names))])
        confidence = torch.full((num_frames, len(names)), 0.9)
        confidence[:3, :2] = 0.4
        tracks = tracks.repeat(num_frames, 1, 1)
        result = TrackResult(tracks=tracks, visible=confidence > 0, confidence=confidence, names=names)
        result.save(tmp_path / "a.npz")
        page.set_input_files("#file", tmp_path / "a.npz")
        wait(page, "body[data-step=review]")
        wait_for_points(page, len(names))

    return given


def test_a_point_of_the_last_frame_is_tracked_backwards(page):
    go(page, 5)
    click(page, 40, 30, 1)
    assert page.inner_text("#track:enabled") == "Track 1 point backwards"
    track(page)
    assert on_server(page)[0]["t"] == list(range(6))


def test_a_point_that_was_tracked_from_a_later_frame_can_be_tracked_backwards(page):
    go(page, 3)
    click(page, 40, 30, 1)
    track(page)
    assert page.inner_text("#track") != "This video is tracked"
    page.click("text=Track 1 point backwards")
    wait(page, "#track-back-row[hidden] + #bar", "#track:visible:has-text('tracked')")
    assert on_server(page)[0]["t"] == list(range(6))


def test_the_tracker_is_not_offered_what_only_a_detector_can_track(page, give):
    give(num_frames=4)
    page.click("#span-label")
    page.wait_for_selector("#span-label", state="hidden")
    assert page.inner_text("#track:disabled") == "The rest needs a detector"
    page.click("#step-track")
    click(page, 100, 70, 4)
    page.click("#track:text-is('Track 1 point')")
    wait(page, "#track:visible:text-is('The rest needs a detector')")
    assert ask(page, "GET")["job"]["condition"] == "done"

    detector = {"name": "a.safetensors", "points": PARTS, "num_frames": 9, "report": None}
    state = {"condition": "idle", "share": 0, "remarks": [], "detector": detector}
    page.route("**/api/detector", lambda route: route.fulfill(json=state))
    page.route("**/detect?*", lambda route: route.fulfill(json={"num_started": 1}))
    with page.expect_request("**/detect?only=*"):
        page.click("#track:text-is('Track the rest with the detector')")


def hold(page, key):
    for _ in range(3):
        page.keyboard.down(key)
    page.keyboard.up(key)


def num_answers(page):
    """After all that was sent: a download waits for that."""
    with page.expect_download():
        page.click("#save")
    return sum(len(point["anchors"]) + len(point["occluded"]) for point in on_server(page))


TWICE = {
    "image": lambda page: page.dblclick("#stage", delay=60),
    "button": lambda page: page.dblclick("#occluded", delay=60),
    "key on a button": lambda page: (page.focus("#occluded"), hold(page, "Enter")),
}


@pytest.mark.parametrize("twice", TWICE)
def test_a_double_click_or_a_held_key_answers_one_question(page, give, twice):
    give()
    wait(page, "#stretches li")
    press(page, "u")
    wait(page, "#task:has-text('nose belongs')")
    TWICE[twice](page)
    assert num_answers(page) == 1
    wait(page, "#task:has-text('ear belongs')")


def test_a_double_click_labels_one_part_and_quick_clicks_label_one_each(own_page, address):
    page = own_page
    page.request.put(f"{address}api/workspace/scheme", data={"parts": list("abcdefg")})
    page.click("#step-label")
    wait(page, "#task:text-is('Click a')")
    page.mouse.dblclick(*on_screen(page, 20, 20), delay=60)
    page.dblclick("#label-hidden", delay=60)
    for x in (50, 54, 58):
        page.mouse.click(*on_screen(page, x, 60))
    assert num_answers(page) == 5
    hold(page, "Backspace")
    assert num_answers(page) == 4


def test_each_video_keeps_the_range_of_its_fit(page, give):
    give()
    name = page.inner_text("#clip-name")
    page.select_option("#quantity", "x")
    page.select_option("#fit", "line")
    page.fill("#fit-first", "1")
    page.fill("#fit-last", "4")
    for other, expected in [("23.mp4", ["", ""]), (name, ["1", "4"])]:
        page.click(f"#video-list .video:has-text('{other}')")
        wait(page, f"#clip-name:text-is('{other}')")
        assert [page.input_value(f"#fit-{end}") for end in ("first", "last")] == expected


def test_a_plot_of_all_points_shows_all(page, give):
    give(tuple("abcdefghijklmnop"))
    page.select_option("#quantity", "x")
    wait(page, "#plot-save:enabled", "#strip-label:has-text('of all points')")
    assert page.locator("#rows .sure span").all_inner_texts()[-1] == "110"


def test_a_download_after_a_drag_says_what_it_lacks(page):
    click(page, 40, 30, 1)
    track(page)
    go(page, 2)
    page.on("dialog", lambda dialog: dialog.accept())
    press(page, "ArrowDown")  # which is sent only after a pause
    with page.expect_download() as download, page.expect_event("dialog") as dialog:
        page.click("#download")
    assert "Not tracked in 3 of the frames from 3 to 5: #1" in dialog.value.message
    assert download.value.suggested_filename.endswith("_tracks_incomplete.csv")


def test_a_plot_says_so_if_it_lacks_points(page):
    ask(page, "POST", "/points", t=0, grid=11)
    wait_for_points(page, 121)
    page.select_option("#quantity", "x")
    wait(page, "#plot-save:enabled")
    assert " of 121 points" in page.inner_text("#strip-label")
    with page.expect_download():
        page.click("#plot-save")
    assert "first 12 points" in page.inner_text("#toast")


def test_saving_takes_the_name_that_is_being_typed(page):
    click(page, 40, 30, 1)
    press(page, "n")
    page.keyboard.type("snout")
    with page.expect_download() as waiting:
        press(page, "Control+s")
    with zipfile.ZipFile(waiting.value.path()) as project:
        assert '"snout"' in json.dumps(json.loads(project.read("project.json")))


@pytest.mark.parametrize("step", ["track", "measure"])
def test_a_reload_keeps_the_step_and_the_frame(page, give, step):
    give()
    page.click(f"#step-{step}")
    go(page, 4)
    page.reload()
    wait_for_points(page, 3)
    wait(page, "#stage[data-frame]")
    assert (page.get_attribute("body", "data-step"), page.input_value("#frame")) == (step, "4")
