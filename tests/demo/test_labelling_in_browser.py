"""In a real browser: a key answers for the frame that is shown, and takes back only what it names."""

import pytest
from test_changed_labels import MOVED, OURS, answer, in_deeplabcut, project, start  # noqa: F401 -- fixtures
from test_demo_browser import (  # noqa: F401 -- fixtures
    address,
    chromium,
    errors,
    on_screen,
    page,
    press,
    serving,
    wait,
)
from test_more_frames import PARTS, detected

# ruff: noqa: F811 -- the fixtures are arguments, too


def api(page, path):
    return f"{page.url.partition('#')[0]}api/{path}"


def videos(page):
    return [video["session"] for video in page.request.get(api(page, "workspace")).json()["videos"]]


def label(page, session, t, **answers):
    assert page.request.put(api(page, f"sessions/{session}/labels"), data={"t": t, "answers": answers}).ok


def answers(page):
    """Of each video, after all that the page has sent: saving waits for that."""
    with page.expect_download():
        page.click("#save")
    states = [page.request.get(api(page, f"sessions/{session}")).json() for session in videos(page)]
    return [[one["anchors"] + one["occluded"] for one in state["changed"]] for state in states]


@pytest.fixture
def labelled(page):
    """The step Label, with two labels in the frame that is shown."""
    page.request.put(api(page, "workspace/scheme"), data={"parts": PARTS})
    page.click("#step-label")
    for part, x in (("nose", 20), ("back", 60)):
        wait(page, f"#task:text-is('Click {part}')")
        page.mouse.click(*on_screen(page, x, 40))
    wait(page, "#task:text-is('Click tail')")
    return page


@pytest.mark.parametrize("slow", ["state", "picture", "picture of the same video"])
def test_keys_do_nothing_while_another_frame_is_on_its_way(labelled, clip, slow):
    page = labelled
    page.request.post(api(page, "sessions?name=other.mp4"), data=clip.read_bytes())
    session = videos(page)[0 if "same" in slow else 1]
    label(page, session, 4, nose=[9, 9])
    before = answers(page)

    held = []
    url = api(page, f"sessions/{session}" + "/frames/4" * ("picture" in slow))
    page.route(url, lambda route: held.append(route))
    with page.expect_request(url):
        page.click(".chips button:text-is('4')")
    press(page, "h", "Enter", "ArrowUp", "ArrowUp", "Delete")
    assert answers(page) == before
    held[0].continue_()
    wait(page, '#stage[data-frame="4"]', "#task:text-is('Click back')")
    press(page, "h")
    assert answers(page)[videos(page).index(session)][1][-1] == 4


def test_undoing_in_the_skeleton_takes_back_lines_and_no_label(labelled):
    page = labelled
    before = answers(page)
    page.click("#label-skeleton")
    for x in (20, 60):
        page.mouse.click(*on_screen(page, x, 40))
    wait(page, "#task:has-text('(1 so far)')")
    press(page, "Control+z")
    wait(page, "#task:has-text('(0 so far)')")
    press(page, "Control+z")
    wait(page, "#toast:has-text('No line to take back')")
    assert answers(page) == before


def test_backspace_in_a_review_takes_back_answers_and_no_label(page, tmp_path):
    detected(PARTS).save(tmp_path / "a.npz")
    page.set_input_files("#file", tmp_path / "a.npz")
    wait(page, "body[data-step=review]", "#stretches li")
    page.request.put(api(page, "workspace/scheme"), data={"parts": PARTS})
    page.click("#step-label")
    wait(page, "#task:has-text('Click nose')")
    press(page, "h")
    before = answers(page)

    page.click("#step-review")
    press(page, "u")
    wait(page, "#task:has-text('belongs')")
    press(page, "y", "Backspace")
    wait(page, "#redo:enabled")
    press(page, "Backspace")
    wait(page, "#toast:text-is('There is no answer to take back')")
    assert answers(page) == before == [[[0], [], []]]


def test_labels_that_deeplabcut_has_changed_too_are_shown_and_decided(chromium, make_app, start, project):
    with start(project) as client:
        for t in (1, 3):
            answer(client, t, nose=OURS)
    in_deeplabcut(project, {1: MOVED, 3: None})
    with serving(make_app(None, videos=project)) as address, chromium.new_context() as context:
        context.set_default_timeout(120_000)
        page = context.new_page()
        page.goto(address)
        wait(page, "#dispute:has-text('nose in frame 1 of day1.mp4')", '#stage[data-frame="1"]')
        page.dblclick("text=Take DeepLabCut's", delay=60)
        wait(page, "#dispute:has-text('removed in DeepLabCut')", '#stage[data-frame="3"]')
        page.click("#dispute-ours")
        page.wait_for_selector("#dispute", state="hidden")
        assert answers(page)[0][0] == [[1, *MOVED], [3, *OURS]]
