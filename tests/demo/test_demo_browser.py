"""The page in a real browser: a user loads a video, clicks, tracks, corrects, and downloads the tracks."""

import shutil
import socket
import threading
from contextlib import contextmanager

import numpy as np
import pytest
import torch
from packed_points import unpacked

import retracker
from retracker.media.video import probe
from retracker.media.video_writer import write_video
from retracker.results import TrackResult, read_tracks

WIDTH, HEIGHT = 128, 96
MARGIN = 12  # px of the canvas around a frame that fits
BROWSERS = ("chromium", "chromium-browser", "google-chrome", "google-chrome-stable")


@pytest.fixture(scope="module")
def chromium():
    playwright = pytest.importorskip("playwright.sync_api", reason="needs playwright to drive a browser")
    path = next(filter(None, map(shutil.which, BROWSERS)), None)
    if path is None:
        pytest.skip(f"needs a browser: none of {', '.join(BROWSERS)} is installed")
    with playwright.sync_playwright() as driver, driver.chromium.launch(executable_path=path) as browser:
        yield browser


@pytest.fixture(scope="module", autouse=True)
def compiled(chromium, net, clip):  # noqa: ARG001 -- without a browser, nothing is needed
    """A first run compiles the tracker, which on a busy machine takes longer than the browser waits."""
    retracker.track(net, clip, [[0, 40, 40], [4, 40, 40]], names=["a", "a"], backward=True)


@contextmanager
def serving(app):
    """Run a real server, and give its address."""
    uvicorn = pytest.importorskip("uvicorn")
    server = uvicorn.Server(uvicorn.Config(app, log_level="warning"))
    with socket.create_server(("127.0.0.1", 0)) as listening:
        thread = threading.Thread(target=server.run, kwargs={"sockets": [listening]})
        thread.start()
        yield f"http://127.0.0.1:{listening.getsockname()[1]}/"
        server.should_exit = True
        thread.join(timeout=30)


@pytest.fixture
def address(make_app):
    """Where a real server listens, as long as the test runs."""
    with serving(make_app(frozenset({"127.0.0.1"}))) as own:
        yield own


@pytest.fixture
def errors():
    return []


@pytest.fixture
def page(chromium, address, clip, errors):
    """The page with the clip loaded. No tab may log an error, or ask another host for anything."""
    with chromium.new_context(viewport={"width": 1440, "height": 800}) as context:
        context.set_default_timeout(120_000)  # ms: many tests may share a processor
        context.on("request", lambda sent: address in sent.url or errors.append(sent.url))
        context.on("weberror", lambda raised: errors.append(str(raised.error)))
        context.on("console", lambda line: line.type == "error" and errors.append(line.text))
        page = context.new_page()
        page.goto(address)
        load(page, clip)
        yield page
    assert errors == []


def load(page, video):
    page.set_input_files("#file", video)
    wait(page, f"#clip-name:has-text('{video.name}')", '#stage[data-frame="0"]')


def wait(page, *selectors):
    for selector in selectors:
        page.wait_for_selector(selector)


def press(page, *keys):
    for key in keys:
        page.keyboard.press(key)


def on_screen(page, x, y):
    """Where a position (px of the video) is when the frame fits."""
    box = page.locator("#stage").bounding_box()
    scale = min((box["width"] - 2 * MARGIN) / WIDTH, (box["height"] - 2 * MARGIN) / HEIGHT)
    left, top = box["x"] + box["width"] / 2, box["y"] + box["height"] / 2
    return left + (x - WIDTH / 2) * scale, top + (y - HEIGHT / 2) * scale


def click(page, x, y, num_points):
    """Click into the frame, after which there are so many points."""
    page.bring_to_front()
    page.mouse.click(*on_screen(page, x, y))
    wait_for_points(page, num_points)


def wait_for_points(page, count):
    wait(page, f"#rows tr:nth-child({count}):last-child")


def on_server(page):
    return unpacked(page.request.get(page.url.replace("#", "api/sessions/")).json())["changed"]


def track(page):
    page.click("#track")
    wait(page, "#track:visible:disabled:has-text('tracked')")


def go(page, t):
    page.fill("#frame", str(t))
    page.press("#frame", "Enter")
    wait(page, f'#stage[data-frame="{t}"]')


def download(page, kind, folder, name="street_tracks"):
    page.click("#step-export")
    with page.expect_download() as waiting:
        page.select_option("#kind", kind)
        page.click("#download")
    assert waiting.value.suggested_filename == f"{name}.{kind}"
    waiting.value.save_as(folder / f"tracks.{kind}")
    page.click("#step-track")
    return folder / f"tracks.{kind}"


def test_points_are_clicked_tracked_corrected_and_downloaded(page, tmp_path):
    assert "128 × 96 px · 6 frames · 8 frames/s" in page.inner_text("#clip")
    click(page, 40, 30, 1)
    press(page, "ArrowRight")
    wait(page, '#stage[data-frame="1"]')
    click(page, 100, 70, 2)
    track(page)
    wait(page, '#stage[data-frame="5"]')  # the page follows the tracker
    before = read_tracks(download(page, "npz", tmp_path))
    np.testing.assert_allclose(before.queries, [[0, 40, 30], [1, 100, 70]], atol=0.2)

    go(page, 3)
    page.mouse.move(*on_screen(page, *before.tracks[3, 1].tolist()))
    page.mouse.down()
    page.mouse.move(*on_screen(page, 60, 50), steps=3)
    page.mouse.up()
    wait(page, "#track:enabled:has-text('Track 1 point')")
    np.testing.assert_allclose(on_server(page)[1]["anchors"], [[1, 100, 70], [3, 60, 50]], atol=0.5)
    track(page)
    after = read_tracks(download(page, "csv", tmp_path))
    assert torch.equal(after.tracks[:, 0], before.tracks[:, 0])
    assert torch.equal(after.tracks[:2], before.tracks[:2])  # up to its keyframe before
    for n, point in enumerate(on_server(page)):
        np.testing.assert_allclose(after.tracks[point["t"], n], point["xy"], atol=0.006)  # in hundredths
    video = probe(download(page, "mp4", tmp_path))
    assert (video.width, video.height, video.num_frames) == (WIDTH, HEIGHT, 6)
    page.reload()
    wait_for_points(page, 2)


def test_the_stage_names_no_frame_until_one_of_a_new_video_is_drawn(page, clip):
    page.evaluate("() => { Image.prototype.decode = () => new Promise(() => {}); }")
    other = clip.with_stem("cut")
    page.set_input_files("#file", other)
    wait(page, f"#clip-name:has-text('{other.name}')")
    assert page.get_attribute("#stage", "data-frame") is None


def test_tabs_share_their_points_and_another_video_leaves_them_there(page, address, clip):
    other = page.context.new_page()
    other.goto(page.url)
    wait(other, '#stage[data-frame="0"]')
    click(other, 40, 30, 1)
    click(page, 100, 70, 2)
    other.bring_to_front()
    wait_for_points(other, 2)
    load(page, clip.with_stem("cut"))
    click(page, 40, 30, 1)
    track(page)
    wait(page, "#toast:has-text('Cut before frame 6')")
    assert not any(on_server(page)[0]["visible"][6:])
    page.go_back()
    wait_for_points(page, 2)
    page.goto("about:blank")
    page.goto(address)  # as after the tab was closed
    wait_for_points(page, 2)


def test_a_page_that_is_reloaded_after_a_restart_reports_no_error(page, address, errors):
    hello = page.request.get(f"{address}api/hello").json() | {"session": page.url.split("#")[1]}
    page.route("**/api/hello", lambda route: route.fulfill(json=hello))
    page.goto("about:blank")
    page.goto(f"{address}#of-the-earlier-server")
    wait(page, '#stage[data-frame="0"]')
    assert page.inner_text("#toast") == ""
    errors.clear()  # the browser logs the 404


def test_after_files_that_are_refused_a_shorter_video_opens_and_can_be_zoomed(page, errors, tmp_path):
    go(page, 5)
    for name, size, words in (("a.mov", 9, ": is no video"), ("b.mp4", 2**20 + 1, " is larger than 1 MB")):
        (tmp_path / name).write_bytes(b"x" * size)
        page.set_input_files("#file", tmp_path / name)
        wait(page, f"#toast.bad:has-text('{name}{words}')")
    assert "400" in errors.pop()  # the browser logs the refused upload
    write_video(tmp_path / "short.mp4", torch.zeros(3, 3, HEIGHT, WIDTH).byte(), 25, times=[0, 0.1, 0.5])
    load(page, tmp_path / "short.mp4")
    assert (page.input_value("#frame"), page.inner_text("#last")) == ("0", "/ 2")
    assert page.inner_text("#time").strip() == "· 0.00 s"

    page.mouse.move(*on_screen(page, 30, 60))
    page.mouse.wheel(0, -1000)
    wait(page, "#zoom-fit:has-text('495')")
    click(page, 30, 60, 1)
    press(page, "Control+z")
    wait(page, "#no-points:visible")
    click(page, 30, 60, 1)
    np.testing.assert_allclose(on_server(page)[0]["anchors"], [[0, 30, 60]], atol=0.1)


def test_keys_name_and_move_points_and_reach_the_video_whatever_was_used_before(page):
    click(page, 40, 30, 1)
    click(page, 100, 70, 2)
    press(page, "n")
    page.keyboard.type("left <b>gt\n")  # letters that are keys elsewhere
    page.locator("#rows input").first.dblclick()
    page.keyboard.type("nose\n")
    wait(page, "#strip-label:has-text('nose')")
    press(page, "ArrowDown", "ArrowLeft", "Shift+ArrowRight", "Alt+ArrowUp", "Enter")
    page.wait_for_selector("#task:empty", state="attached")
    press(page, "ArrowRight")  # a frame on, as no point is being moved
    wait(page, '#stage[data-frame="1"]')
    [nose, left] = on_server(page)
    assert (nose["name"], left["name"]) == ("nose", "left <b>gt")
    np.testing.assert_allclose(nose["anchors"], [[0, 49, 30.9]], atol=0.2)

    page.click("#more summary")
    page.fill("#grid-size", "1")
    for count, used in enumerate(["#zoom-in", "#scrubber", "#trail", "#hidden", "#grid-size"], 3):
        page.click(used)
        press(page, "gG"[count % 2])
        wait_for_points(page, count)
    assert on_server(page)[2]["anchors"] == [[1, 64, 48]]
    page.click("#undo")
    wait_for_points(page, 6)
    press(page, "Control+Shift+Z")
    wait_for_points(page, 7)
    press(page, "Space")
    wait(page, '#stage[data-frame="5"]')
    page.click("#show-keys")
    assert "next doubtful interval" in page.inner_text("#keys")


def test_a_known_length_gives_a_speed_in_the_chosen_frames(page):
    click(page, 40, 30, 1)
    press(page, "m")
    click(page, 20, 80, 1)
    click(page, 84, 80, 1)
    page.keyboard.type("1.6\n")
    wait(page, "#measure:has-text('Change scale')")
    for t, key in ((2, "i"), (4, "o")):
        go(page, t)
        press(page, key)
    wait(page, "#span-label:has-text('frames 2 – 4')")
    track(page)
    wait(page, "#strip-label:has-text('cm/s')")
    assert [point["t"] for point in on_server(page)] == [[0, 1, 2, 3, 4]]
    page.press("#final", "End")
    wait(page, "#track:has-text('Track 1 point')")
    page.click("#span-label")
    page.wait_for_selector("#span-label", state="hidden")
    page.select_option("#quantity", "x")
    go(page, 0)
    wait(page, "#strip-label:has-text('1.00 cm ')")  # 40 px


def test_typing_a_unit_chooses_it(page):
    press(page, "m")
    for x in (20, 84):
        page.mouse.click(*on_screen(page, x, 80))
    press(page, "3", "Tab", "k", "m", "Enter")
    wait(page, "#measure:has-text('Change scale')")
    assert (
        page.request.get(page.url.replace("#", "api/sessions/")).json()["measuring"]["scale"]["unit"] == "km"
    )


def test_axes_a_rate_and_a_wrong_stretch_change_the_plotted_numbers(page, tmp_path):
    rows = "".join(f"{t},{20 + 2 * t * t},60,ball\n" for t in range(6))  # 4 px a frame squared
    (tmp_path / "ball.csv").write_text("t,x,y,name\n" + rows)
    page.set_input_files("#file", tmp_path / "ball.csv")
    wait_for_points(page, 1)
    page.select_option("#quantity", "ax")
    wait(page, "#strip-label:has-text('ball: 256 px/s²')")
    page.click("#step-measure")
    page.fill("#fps", "1/0,5")
    press(page, "Enter")
    wait(page, "#strip-label:has-text('ball: 16.0 px/s²')", "#clip:has-text('filmed at 2 frames/s')")
    press(page, "x")
    click(page, 100, 60, 1)
    click(page, 10, 60, 1)  # x points left
    press(page, "Enter")
    wait(page, "#strip-label:has-text('ball: -16.0 px/s²')")

    press(page, "p")
    plot = page.locator("#plot").bounding_box()
    assert plot["height"] == page.locator("#stage").bounding_box()["height"]
    page.mouse.click(plot["x"] + plot["width"] - 30, plot["y"] + 99)
    wait(page, '#stage[data-frame="5"]', "#time:has-text('2.50 s')")
    press(page, "w")
    go(page, 4)
    press(page, "w")
    wait(page, "#measures:has-text('4 – 5')", "#rows .wrong", "#strip-label:has-text('ball: –')")
    page.click("#measures button:has-text('✕')")
    wait(page, "#strip-label:has-text('ball: -16.0 px/s²')")
    with page.expect_download() as waiting:
        page.click("#plot-save")
    assert waiting.value.suggested_filename == "street_ax.png"


def test_an_angle_takes_the_points_that_are_clicked_and_makes_those_that_are_missing(page):
    click(page, 20, 20, 1)
    press(page, "a")
    click(page, 20, 20, 1)
    click(page, 20, 80, 2)
    click(page, 80, 20, 3)
    wait(page, "#measures:has-text('angle #1 – #2 – #3')", "#measures:has-text('45.')")
    page.click("#rows tr:first-child .remove")
    page.wait_for_selector("#measures:empty", state="attached")


def test_a_parabola_is_fitted_beside_a_fixed_point_and_from_a_moving_origin(page, tmp_path):
    rows = "".join(f"{t},{20 + 8 * t},{10 + 2 * t * t},ball\n{t},{90 + 2 * t},80,wall\n" for t in range(6))
    (tmp_path / "ball.csv").write_text("t,x,y,name\n" + rows, encoding="utf-8")
    page.set_input_files("#file", tmp_path / "ball.csv")
    wait_for_points(page, 2)
    press(page, "x")
    click(page, 90, 80, 2)
    page.check("#axes-follow")
    page.click("#axes-set")
    wait(page, "#axes:has-text('Edit axes')")
    press(page, "f")
    click(page, 60, 20, 3)
    wait(page, "#measures:has-text('#3 is fixed')", "#track:has-text('This video is tracked')")
    press(page, "Escape")
    page.select_option("#fit", "parabola")
    wait(page, "#fit-text:has-text('acceleration = -256.0')")  # 4 px a frame squared
    page.select_option("#against", "x")
    page.fill("#fit-first", "1")
    press(page, "Enter")
    wait(page, "#fit-text:has-text('frames 1 to 5')", "#fit-text:has-text('a = -0.05555')")  # -2 / 6²


def test_slow_playback_waits_longer_for_each_frame(page):
    page.clock.install(time=0)
    page.clock.pause_at(3600)
    press(page, "s", "s", "Space")  # a quarter of 8 frames a second
    page.clock.run_for(490)
    assert page.input_value("#frame") == "0"
    page.clock.run_for(20)
    assert page.input_value("#frame") == "1"


def go_to_a_doubtful_interval(page, tmp_path):
    confidence = torch.tensor([[1, 0.9, 0.9, 0.2, 0.2, 0.2]]).T
    finished = TrackResult(
        tracks=torch.full((6, 1, 2), 40.0), visible=confidence > 0.5, confidence=confidence
    )
    finished.save(tmp_path / "finished.npz")
    page.set_input_files("#file", tmp_path / "finished.npz")
    wait(page, "#track:has-text('1 point lost')", "#stretches li:has-text('3 – 5')")
    press(page, "u")
    wait(page, '#stage[data-frame="4"]', "#task:has-text('Y: it is right')")


def test_finished_tracks_are_reviewed_by_the_list(page, tmp_path):
    go_to_a_doubtful_interval(page, tmp_path)
    press(page, "y")
    wait(page, "#pace:has-text('6 frames tracked')", "#review[aria-busy=false]")
    assert on_server(page)[0]["anchors"] == [[0, 40, 40], [4, 40, 40]]
    assert "3 – 5" not in page.inner_text("#stretches")


def test_a_click_close_to_the_doubtful_point_corrects_it(page, tmp_path):
    go_to_a_doubtful_interval(page, tmp_path)
    page.mouse.click(*on_screen(page, 41, 41))
    wait(page, "#pace:has-text('6 frames tracked')", "#review[aria-busy=false]")
    np.testing.assert_allclose(on_server(page)[0]["anchors"], [[0, 40, 40], [4, 41, 41]], atol=0.2)


def test_the_name_under_the_pointer_does_not_follow_its_point_into_other_frames(page, tmp_path):
    tracks = torch.tensor([[[20.0 + 15 * t, 40]] for t in range(6)])
    ones = torch.ones(6, 1)
    TrackResult(tracks=tracks, visible=ones > 0, confidence=ones, names=("paw",)).save(tmp_path / "paw.npz")
    page.set_input_files("#file", tmp_path / "paw.npz")
    wait_for_points(page, 1)
    press(page, "Escape", "ArrowRight")
    wait(page, '#stage[data-frame="1"]')
    unnamed = page.locator("#stage").evaluate("(canvas) => canvas.toDataURL()")
    press(page, "ArrowLeft")
    wait(page, '#stage[data-frame="0"]')
    page.mouse.move(*on_screen(page, 20, 40))
    press(page, "ArrowRight")
    wait(page, '#stage[data-frame="1"]')
    assert page.locator("#stage").evaluate("(canvas) => canvas.toDataURL()") == unnamed


def test_a_click_on_the_selected_name_leaves_the_keys_to_the_video(page):
    click(page, 40, 30, 1)
    page.click("#rows tr.selected .name")
    press(page, "w", "w")
    wait(page, "#rows .wrong")
    assert page.input_value("#rows .name") == ""


def start_labelling(page, parts, animals=""):
    page.click("#step-label")
    page.keyboard.insert_text(parts)
    page.fill("#scheme-animals", animals)
    press(page, "Enter")
    wait(page, "#task:has-text('Click nose')", "#stage[data-frame]")


def test_ten_frames_of_four_parts_take_at_most_fifty_clicks_and_keys(page, address, clip):
    load(page, clip.with_stem("cut"))
    page.evaluate("""() => {
        window.numInputs = 0;
        for (const kind of ["pointerdown", "keydown"]) addEventListener(kind, () => numInputs++, true);
    }""")
    places = {"nose": (40, 30), "left ear": (40.6, 30), "<b>ear": (40, 31), "tail": (90, 70)}  # three touch
    start_labelling(page, ", ".join(places))
    for done in range(10):
        wait(page, f"#label-count:text-is('{done} of 10')", "#task:text-is('Click nose')")
        wait(page, f'#stage[data-frame="{page.input_value("#frame")}"]')
        for place in [on_screen(page, *xy) for xy in places.values()]:  # without waiting for the server
            page.mouse.click(*place)
    wait(page, "#task:has-text('All frames are labelled')")
    assert 40 < page.evaluate("numInputs") <= 50

    videos = page.request.get(f"{address}api/workspace").json()["videos"]
    assert [video["num_labelled"] for video in videos] == [5, 5]
    for video in videos:
        points = page.request.get(f"{address}api/sessions/{video['session']}").json()["changed"]
        expected = [[(frame["t"], *xy) for frame in video["frames"]] for xy in places.values()]
        assert [point["name"] for point in points] == list(places)
        np.testing.assert_allclose([point["anchors"] for point in points], expected, atol=0.2)


def test_keys_hide_an_animal_and_take_back_a_label_of_the_frame_before(page):
    start_labelling(page, "nose, tail", "ann, bob")
    press(page, "Shift+H", "h")
    page.mouse.click(*on_screen(page, 40, 30))
    wait(page, '#stage[data-frame="1"]')
    press(page, "Backspace")
    wait(page, '#stage[data-frame="0"]', "#task:text-is('Click tail of bob')")
    assert [point["anchors"] + point["occluded"] for point in on_server(page)] == [[0], [0], [0], []]


def test_a_name_that_another_has_shifted_gives_its_labels_away_only_after_asking(page):
    start_labelling(page, "nose, ear")
    asked = []
    page.on("dialog", lambda dialog: asked.append(dialog.message) or dialog.dismiss())
    page.click("#label-names")
    page.fill("#scheme-parts", "nose, neck, left_ear")
    page.click("#scheme-set")
    assert "ear → neck" in asked[0]
    assert page.is_visible("#scheme")


def test_a_skeleton_that_is_drawn_comes_with_the_tracks(page, tmp_path):
    start_labelling(page, "nose, ear, tail")
    page.mouse.click(*on_screen(page, 40, 30))
    wait(page, "#task:text-is('Click ear')")
    page.click("#label-skeleton")
    page.mouse.click(*on_screen(page, 40, 30))
    with page.expect_response("**/scheme"):
        page.click("#parts button:has-text('tail')")
    labels_alone = download(page, "npz", tmp_path, "street_tracks_incomplete")
    assert read_tracks(labels_alone).edges == (("nose", "tail"),)


def test_the_lines_of_a_skeleton_are_counted_before_any_label_can_show_them(page):
    start_labelling(page, "nose, tail")
    page.click("#label-skeleton")
    for count in (1, 0):
        page.click("#parts button:has-text('nose')")
        page.click("#parts button:has-text('tail')")
        wait(page, f"#task:has-text('({count} so far)')")


def test_a_detector_without_a_report_is_not_said_to_have_one(page):
    state = {"condition": "learning", "share": 0.0, "remarks": [], "error": None, "detector": None}
    page.route("**/api/detector", lambda route: route.fulfill(json=state))
    wait(page, "#step-learn.busy")
    detector = {"name": "detector.safetensors", "points": ["nose"], "num_frames": 9, "report": None}
    state.update(condition="done", detector=detector)
    assert "report" not in page.get_by_text("The detector is learnt").inner_text()
    assert "No labelled frames" in page.get_attribute("#detector-report", "title")


@pytest.fixture
def meeting(page, tmp_path):
    """The tracks of two animals of eight parts that touch in frame 3, opened for a review."""
    tracks = torch.zeros(6, 2, 8, 2)
    tracks[..., 0] = 64 + torch.tensor([30, 20, 10, 2, 10, 20])[:, None, None] * torch.tensor([[-1], [1]])
    tracks[..., 1] = torch.linspace(30, 60, 8)
    result = TrackResult(
        tracks=tracks.flatten(1, 2),
        visible=torch.ones(6, 16, dtype=torch.bool),
        confidence=torch.full((6, 16), 0.9),
        names=tuple(f"{animal}_{part}" for animal in ("ann", "bob") for part in "abcdefgh"),
        individuals=("ann",) * 8 + ("bob",) * 8,
        edges=(("a", "b"),),
    )
    result.save(tmp_path / "meeting.npz")
    page.set_input_files("#file", tmp_path / "meeting.npz")
    wait(page, "#stretches li")


@pytest.mark.usefixtures("meeting")
def test_animals_are_exchanged_where_the_review_says_that_they_touch(page):
    page.click("#stretches li:has-text('ann and bob')")
    wait(page, '#stage[data-frame="3"]')
    press(page, "e")
    wait(page, "#toast:has-text('exchanged from frame 3')")
    assert [x for x, _ in on_server(page)[0]["xy"]] == [34, 44, 54, 66, 74, 84]
    press(page, "Backspace")  # as in labelling, it takes back, and removes no point
    wait(page, "#redo:enabled")
    assert [x for x, _ in on_server(page)[0]["xy"]] == [34, 44, 54, 62, 54, 44]


@pytest.mark.usefixtures("meeting")
def test_each_step_has_the_points_and_the_next_step_in_view(page):
    for step in ("track", "label", "learn", "review", "measure"):
        page.click(f"#step-{step}")
        points = page.locator("#parts" if step == "label" else "#table-box").bounding_box()
        button = page.locator("#next-step").bounding_box()
        assert points["y"] + 200 < points["y"] + points["height"] < button["y"] < 800 - button["height"], step


@pytest.mark.usefixtures("meeting")
def test_a_touch_that_is_right_leaves_the_list(page):
    page.click("#stretches li:has-text('ann and bob')")
    wait(page, '#stage[data-frame="3"]')
    press(page, "y")
    page.wait_for_selector("#stretches li:has-text('ann and bob')", state="detached")


@pytest.fixture
def questioned(page, tmp_path):
    """The question is about the nose and the ear in frame 1. The tail's is in frame 5."""
    tracks = torch.tensor([[40.0, 40], [50, 40], [50, 55]]).repeat(6, 1, 1)
    tracks[5, 2, 0] = 45
    confidence = torch.full((6, 3), 0.9)
    confidence[:3, :2] = torch.tensor([0.4, 0.5])
    names = ("nose", "ear", "tail")
    TrackResult(tracks=tracks, visible=confidence > 0, confidence=confidence, names=names).save(
        tmp_path / "a.npz"
    )
    page.set_input_files("#file", tmp_path / "a.npz")
    wait(page, "#review-count:text-is('2')")
    press(page, "u")
    wait(page, '#stage[data-frame="1"]', "#task:has-text('nose belongs. Y: the 2 circled are right')")


@pytest.mark.usefixtures("questioned")
def test_a_question_is_zoomed_to_its_animal(page):
    assert int(page.inner_text("#zoom-fit").split()[0]) > 300


@pytest.mark.usefixtures("questioned")
@pytest.mark.parametrize("place", [(50, 40), (50, 55)], ids=["circled", "not circled"])
def test_a_click_on_another_part_answers_the_question(page, place):
    press(page, "0")
    page.mouse.click(*on_screen(page, *place))
    wait(page, "#task:not(:has-text('nose belongs'))", "#review[aria-busy=false]", "#undo:enabled")
    np.testing.assert_allclose(on_server(page)[0]["anchors"], [[1, *place]], atol=0.3)


@pytest.mark.usefixtures("questioned")
def test_answers_go_on_while_a_correction_has_yet_to_spread(page):
    page.route("**/spread", lambda route: route.fulfill(json={}))
    page.click("#stage")
    wait(page, "#task:has-text('ear belongs')", "#track:has-text('Spreading')")
    press(page, "y")
    wait(page, '#stage[data-frame="5"]', "#task:has-text('tail belongs')")
    wait(page, "#stretches:not(:has-text('ear'))")
    page.unroute("**/spread")
    page.reload()
    wait(page, "#track:has-text('This video is tracked')")
    assert [len(point["anchors"]) for point in on_server(page)] == [1, 1, 0]


@pytest.mark.usefixtures("questioned")
def test_a_download_waits_until_corrections_have_spread(page, tmp_path):
    page.route("**/spread", lambda route: route.fulfill(json={}))
    page.click("#stage")
    wait(page, "#track:has-text('Spreading')")
    download(page, "csv", tmp_path)
    page.reload()
    wait(page, "#track:has-text('This video is tracked')")


@pytest.mark.usefixtures("questioned")
def test_an_answer_that_is_taken_back_is_asked_for_again(page):
    press(page, "Shift+H")
    wait(page, '#stage[data-frame="5"]', "#review-count:text-is('1')")
    press(page, "Backspace")
    wait(page, '#stage[data-frame="1"]', "#review-count:text-is('2')", "#task:has-text('nose belongs')")


@pytest.mark.usefixtures("questioned")
def test_a_second_h_does_not_undo_the_last_answer(page):
    press(page, "Shift+H")
    wait(page, '#stage[data-frame="5"]', "#task:has-text('tail belongs')")
    press(page, "h")
    wait(page, "#toast:has-text('No question is left')")
    page.click("#rows tr:last-child .name")
    press(page, "h", "u")
    wait(page, "#toast:has-text('No question is left')")
    assert on_server(page)[2]["occluded"] == [5]


@pytest.mark.usefixtures("questioned")
def test_the_last_questions_do_not_wait_for_a_correction_to_spread(page):
    page.route("**/spread", lambda route: route.fulfill(json={}))
    page.click("#stage")
    for part, t in (("ear", 1), ("tail", 5), ("tail", 4)):  # the tail jumps, so both sides are asked about
        wait(page, f'#stage[data-frame="{t}"]', f"#task:has-text('{part} belongs')")
        press(page, "y")
    wait(page, "#task:has-text('nose belongs')", "#track:has-text('Spreading')")


@pytest.mark.usefixtures("questioned")
def test_the_review_is_not_called_finished_while_a_correction_spreads(page):
    page.route("**/spread", lambda route: route.fulfill(json={}))
    press(page, "Shift+H")
    wait(page, '#stage[data-frame="5"]', "#task:has-text('tail belongs')")
    page.click("#stage")
    wait(page, "#toast:not(:empty)")
    assert "still spreading" in page.inner_text("#toast")


@pytest.fixture
def two_to_review(page, clip, tmp_path):
    """Each video has one question. The first is asked in cut.mp4, which is the more doubtful."""
    for name, num_frames, unsure in (("street", 6, [2]), ("cut", 12, [3, 4, 5])):
        if name == "cut":
            load(page, clip.with_stem(name))
        confidence = torch.full((num_frames, 1), 0.9)
        confidence[unsure] = 0.4
        tracks = torch.full((num_frames, 1, 2), 40.0)
        result = TrackResult(tracks=tracks, visible=confidence > 0, confidence=confidence, names=("nose",))
        result.save(tmp_path / f"{name}.npz")
        page.set_input_files("#file", tmp_path / f"{name}.npz")
        wait(page, "#review-count:text-is('1')")
    wait(page, "#video-list li:has-text('25.0 % doubtful')")
    press(page, "u")
    wait(page, '#stage[data-frame="4"]', "#task:has-text('nose belongs')")


def listed_videos(page):
    return page.locator("#video-list .video span").all_inner_texts()


@pytest.mark.usefixtures("two_to_review")
def test_the_review_goes_on_to_the_next_video_and_back_with_backspace(page):
    press(page, "h")
    wait(page, "#clip-name:text-is('street.mp4')", '#stage[data-frame="2"]', "#task:has-text('nose belongs')")
    press(page, "Backspace")
    wait(page, "#clip-name:text-is('cut.mp4')", '#stage[data-frame="4"]', "#task:has-text('nose belongs')")
    assert on_server(page)[0]["occluded"] == []


@pytest.mark.usefixtures("questioned")
def test_taking_back_an_answer_does_not_skip_the_question_after_it(page):
    press(page, "Shift+H")
    wait(page, '#stage[data-frame="5"]', "#review-count:text-is('1')")
    press(page, "Backspace")
    wait(page, '#stage[data-frame="1"]', "#review-count:text-is('2')")
    assert page.locator("#stretches li.visited:has-text('tail')").count() == 0


@pytest.mark.usefixtures("two_to_review")
def test_a_video_keeps_its_row_while_it_is_reviewed(page):
    page.select_option("#video-order", "doubt")
    page.select_option("#video-state", "doubtful")
    press(page, "y")
    wait(page, "#video-list li:has-text('nothing to review')")
    assert listed_videos(page) == ["cut.mp4", "street.mp4"]


@pytest.mark.usefixtures("two_to_review")
def test_the_review_keeps_to_the_videos_whose_name_was_typed(page):
    page.fill("#video-name", "CUT")
    press(page, "Enter", "y")
    wait(page, "#toast:has-text('No question is left in the videos that the filter shows')")
    assert listed_videos(page) == ["cut.mp4"]


def test_the_header_counts_the_videos_and_continues_tracking(page, address):
    study = page.request.get(f"{address}api/workspace").json()
    [video] = study["videos"]
    others = [video | {"session": state, "state": state} for state in ("done", "failed")]
    study |= {"videos": [video, *others], "is_study": True, "num_started": 2}
    learner = page.request.get(f"{address}api/detector").json()
    learner["detector"] = {"name": "a.safetensors", "points": ["nose"], "num_frames": 9, "report": None}
    for path in ("workspace", "workspace/detect*"):
        page.route(f"**/api/{path}", lambda route: route.fulfill(json=study))
    page.route("**/api/detector", lambda route: route.fulfill(json=learner))
    wait(page, "#videos-tracked:text-is('1 of 3 tracked, 1 failed')")
    page.click("#videos button:text-is('Continue')")
    wait(page, "#toast:has-text('Tracking 2 videos')")


def test_a_single_video_that_is_being_detected_opens_in_the_review(page, address):
    study = page.request.get(f"{address}api/workspace").json()
    study["videos"][0] |= {"condition": "running", "share": 0.5}
    learner = page.request.get(f"{address}api/detector").json()
    learner["detector"] = {"name": "a.safetensors", "points": ["nose"], "num_frames": 9, "report": None}
    page.route("**/api/workspace", lambda route: route.fulfill(json=study))
    page.route("**/api/detector", lambda route: route.fulfill(json=learner))
    page.goto("about:blank")
    page.goto(address)
    wait(page, 'body[data-step="review"]', "#video-list li:has-text('tracking, 50 %')")


@pytest.mark.usefixtures("questioned")
def test_no_track_is_removed_without_asking(page):
    asked = []
    page.on("dialog", lambda dialog: asked.append(dialog.message) or dialog.dismiss())
    press(page, "Delete")
    page.click("#rows tr:last-child .remove")
    page.click("#clear")
    press(page, "0", "f")
    page.evaluate("() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")
    page.mouse.click(*on_screen(page, 40, 40))
    assert [point["kind"] for point in on_server(page)] == ["detected"] * 3
    assert len(asked) == 4


@pytest.mark.usefixtures("questioned")
def test_a_doubtful_minimum_is_called_so(page):
    page.click("#rows tr:last-child .name")
    page.select_option("#quantity", "x")
    wait(page, "#strip-label:has-text('min 45.0 (doubtful; else 50.0) · max 50.0')")


def test_a_plot_leaves_room_for_the_video_in_a_low_window(page):
    page.set_viewport_size({"width": 1366, "height": 680})
    page.select_option("#quantity", "y")
    page.select_option("#fit", "parabola")
    assert page.locator("#stage").bounding_box()["height"] >= 300


def test_no_hint_covers_the_frame_while_a_zone_is_drawn_beside_a_plot(page):
    page.set_viewport_size({"width": 1366, "height": 680})
    page.click("#step-measure")
    page.select_option("#quantity", "y")
    page.check("#plot-large")
    page.click("#zone")
    for corner in [(20, 20), (100, 20), (100, 80)]:
        page.mouse.click(*on_screen(page, *corner))
    wait(page, "#task:has-text('press Enter')")
    hint = page.locator("#task").bounding_box()
    assert hint["y"] + hint["height"] <= on_screen(page, 0, 0)[1]


def test_the_page_says_that_it_is_cancelling_while_the_tracker_is_busy(page, monkeypatch):
    is_busy, may_go_on = threading.Event(), threading.Event()
    monkeypatch.setattr("retracker.demo.worker.report", lambda *_: (is_busy.set(), may_go_on.wait()))
    click(page, 40, 40, 1)
    try:
        page.click("#track")
        assert is_busy.wait(120)
        page.click("#cancel")
        wait(page, "#pace:has-text('Cancelling')")
    finally:
        may_go_on.set()
    wait(page, "#pace:has-text('Cancelled after')")
