"""The videos of a camera share one setup, which is placed in each of them."""

import json
import zipfile
from contextlib import contextmanager
from shutil import copytree

import cv2
import numpy as np
import pytest
import torch
from test_demo_browser import address, chromium, errors, on_screen, page  # noqa: F401 -- fixtures
from test_demo_summary import Study, walk  # noqa: F401

import retracker
from retracker.__main__ import main
from retracker.media.video import write_video

# ruff: noqa: F811 -- the fixtures are arguments, too

HEIGHT, WIDTH, BUMP = 240, 320, 24
ZONE = {"name": "nest", "centre": [160, 120], "radius": 42}
RULER = {"ends": [[2, 20], [302, 20]], "length": 30, "unit": "cm"}
SAME, BUMPED, SMALL, OTHER = 1, 2, 3, 4
TIME = "time_in_nest_s"


def room(seed):
    noise = np.random.default_rng(seed).uniform(0, 255, (HEIGHT // 8, (WIDTH + BUMP) // 8, 3))
    return cv2.resize(noise, None, fx=8, fy=8, interpolation=cv2.INTER_CUBIC).clip(0, 255).astype(np.uint8)


@pytest.fixture(scope="module")
def filmed(tmp_path_factory):
    """One walk, through the nest in 8 of 20 frames. The last video is of another room."""
    folder = tmp_path_factory.mktemp("filmed")
    (folder / "tracks").mkdir()
    for n, (shift, zoom, seed) in enumerate([(0, 1, 0), (0, 1, 0), (BUMP, 1, 0), (0, 0.5, 0), (0, 1, 1)]):
        image = room(seed)[:, shift : shift + WIDTH] // 2 + n
        image = cv2.resize(image, None, fx=zoom, fy=zoom, interpolation=cv2.INTER_AREA)
        write_video(folder / f"{n}.mp4", [torch.from_numpy(image).permute(2, 0, 1)] * 20, 10)
        xy = zoom * torch.tensor(
            [[[x + end - shift, 120.0] for end in (15, -15)] for x in range(125, 325, 10)]
        )
        visible = torch.ones(20, 2, dtype=torch.bool)
        about = {"names": ("nose", "tail"), "individuals": ("", ""), "fps": 10.0}
        result = retracker.TrackResult(tracks=xy, visible=visible, confidence=0.95 * visible, **about)
        result.save(folder / f"tracks/{n}_tracks.npz", video=folder / f"{n}.mp4")
    return folder


@pytest.fixture
def folder(filmed, tmp_path):
    return copytree(filmed, tmp_path / "study")


@pytest.fixture
def start(make_app, folder):
    @contextmanager
    def started():
        client = pytest.importorskip("starlette.testclient", reason="needs httpx2").TestClient
        with client(make_app(None, videos=folder)) as connected:
            yield Study(connected)

    return started


def set_up(study):
    study.ask(0, "PUT", "/ruler", **RULER)
    study.ask(0, "PUT", "/measuring", zones=[ZONE])
    study.ask(0, "POST", "/camera", apply=True)


@pytest.fixture
def study(start):
    with start() as study:
        set_up(study)
        yield study


def nest(study, n):
    [zone] = study.ask(n, "GET", "")["measuring"]["zones"]
    return [*zone["centre"], zone["radius"]]


def numbers(study, heading):
    return list(map(float, study.column(heading)))


def test_a_bump_and_a_smaller_copy_change_no_number(study):
    assert numbers(study, TIME) == pytest.approx([0.8] * 5)
    assert numbers(study, "distance_cm") == pytest.approx([19] * 5, rel=0.01)


def test_the_notes_say_where_the_setup_has_moved_and_where_it_is_lost(study):
    moved, lost = study.table()["notes"]
    assert "has moved or has another size in 2 videos (2.mp4, 3.mp4)" in moved and "placed in 4.mp4" in lost


def test_the_app_and_the_command_agree_whether_or_not_a_video_was_opened(study, folder):
    before = study.table()["csv"]
    assert retracker.summarise(folder).text == before
    study.ask(BUMPED, "POST", "/camera/place")
    assert retracker.summarise(folder).text == study.table()["csv"] == before


def test_an_unmoved_video_keeps_its_zone_exactly(study):
    study.ask(SAME, "POST", "/camera/place")
    assert nest(study, SAME) == [160, 120, 42]


def test_a_ruler_that_is_placed_outside_the_frame_is_saved_and_opened(start):
    with start() as study:
        set_up(study)
        study.ask(BUMPED, "POST", "/camera/place")
    with start() as study:
        assert study.ask(BUMPED, "GET", "")["ruler"]["start"] == pytest.approx([2 - BUMP, 20], abs=1)


def test_a_change_in_a_moved_video_reaches_all_and_is_undone_in_all(study):
    study.ask(BUMPED, "POST", "/camera/place")
    study.ask(BUMPED, "PUT", "/measuring", zones=[ZONE | {"centre": [100, 100]}])
    assert nest(study, 0) == pytest.approx([100 + BUMP, 100, 42], abs=1)
    study.ask(BUMPED, "POST", "/undo")
    assert nest(study, 0) == pytest.approx([160, 120, 42])


def test_neither_a_change_nor_sharing_again_destroys_a_repair(study):
    study.ask(OTHER, "POST", "/camera/place")
    study.ask(OTHER, "POST", "/camera/drag", step=[1, 0, 10, -5])
    study.ask(0, "PUT", "/measuring", zones=[ZONE | {"radius": 30}])
    study.ask(0, "POST", "/camera", apply=True)
    assert (nest(study, OTHER), nest(study, SAME)) == ([170, 115, 30], [160, 120, 30])
    assert set(study.column("setup")) == {"1"} and study.table()["notes"][-1].endswith("by hand in 4.mp4.")


def test_switching_placing_on_in_another_video_starts_from_the_first_one(study):
    study.ask(0, "PUT", "/camera/placing", on=False)
    study.ask(BUMPED, "PUT", "/camera/placing", on=True)
    assert numbers(study, TIME) == pytest.approx([0.8] * 5)


def test_a_setup_that_is_dragged_before_it_is_placed_stays_there(study):
    study.ask(BUMPED, "POST", "/camera/drag", step=[1, 0, -BUMP, 0])
    assert numbers(study, TIME)[BUMPED] == pytest.approx(0.8)


def test_the_others_are_placed_although_the_first_video_has_stopped_sharing(study):
    study.ask(0, "DELETE", "/camera")
    assert numbers(study, TIME) == pytest.approx([0.8] * 5)


def test_a_drag_can_be_undone_after_a_change_in_another_video(study):
    study.ask(SAME, "POST", "/camera/drag", step=[1, 0, 30, 0])
    study.ask(SAME, "PUT", "/measuring", fps=5)
    study.ask(0, "PUT", "/measuring", zones=[ZONE | {"radius": 30}])
    study.ask(SAME, "POST", "/undo")
    assert nest(study, SAME) == [160, 120, 30]


@pytest.mark.usefixtures("study")
def test_a_stated_setup_is_not_said_to_have_followed(folder):
    setup = retracker.Setup(
        scale=retracker.Scale(unit_per_px=1.0, unit="mm"), zones=[retracker.Circle(**ZONE)]
    )
    [note] = retracker.summarise(folder, setup).notes
    assert "one frame size" in note


def test_a_drag_that_shrinks_the_ruler_to_nothing_is_refused(study):
    assert (
        study.client.post(f"{study.urls[0]}/camera/drag", json={"step": [0.002, 0, 0, 0]}).status_code == 400
    )


def test_a_drag_in_the_first_video_moves_no_other(study):
    study.ask(0, "POST", "/camera/drag", step=[1, 0, 30, 0])
    study.ask(SAME, "POST", "/camera/place")
    assert (nest(study, 0), nest(study, SAME)) == ([190, 120, 42], [160, 120, 42])


def test_without_placing_the_setup_follows_only_the_size(study):
    study.ask(BUMPED, "POST", "/camera/place")
    study.ask(BUMPED, "PUT", "/camera/placing", on=False)
    assert nest(study, 0) == [160, 120, 42]
    assert (nest(study, BUMPED), nest(study, SMALL), study.table()["notes"]) == (
        [160, 120, 42],
        [80, 60, 21],
        [],
    )


def test_one_video_can_have_a_setup_of_its_own(study):
    study.ask(SAME, "DELETE", "/camera")
    study.ask(SAME, "PUT", "/measuring", fps=5)
    assert study.column("setup") == list("12111")


def test_a_video_that_was_away_gets_what_has_changed(start, folder, tmp_path):
    with start() as study:
        set_up(study)
    (folder / "1.mp4").rename(tmp_path / "away.mp4")
    with start() as study:
        study.ask(0, "PUT", "/measuring", zones=[ZONE | {"radius": 30}])
    (tmp_path / "away.mp4").rename(folder / "1.mp4")
    with start() as study:
        assert nest(study, SAME) == [160, 120, 30]


def as_of_0_7_0(project, zones):
    with zipfile.ZipFile(project) as archive:
        about = json.loads(archive.read("project.json"))
    for video in (about, *about["others"]):
        video["measuring"] = {"axes": None, "smoothing": None, "angles": [], "fps": None, "zones": zones}
    with zipfile.ZipFile(project, "w") as archive:
        archive.writestr("project.json", json.dumps(about | {"version": 6}))


def test_equal_copies_of_0_7_0_become_one_setup_and_stay_where_they_are(start, folder):
    with start() as study:
        set_up(study)
    as_of_0_7_0(folder / "labels.retracker", [ZONE])
    with start() as study:
        assert numbers(study, TIME)[:3] == pytest.approx([0.8, 0.8, 1.0], abs=0.11)
        study.ask(0, "PUT", "/measuring", zones=[ZONE | {"radius": 30}])
        assert nest(study, BUMPED) == [160, 120, 30]


def test_a_study_of_0_7_0_is_placed_by_the_video_in_which_the_user_has_put_it_right(start, folder):
    with start() as study:
        set_up(study)
    as_of_0_7_0(folder / "labels.retracker", [ZONE])
    with start() as study:
        study.ask(BUMPED, "POST", "/camera/drag", step=[1, 0, -BUMP, 0])
        assert study.client.put(f"{study.urls[BUMPED]}/camera/placing", json={"on": True}).status_code == 409
        study.ask(BUMPED, "PUT", "/camera/placing", on=True, from_here=True)
        study.ask(0, "POST", "/camera/place")
        assert nest(study, 0) + nest(study, BUMPED) == pytest.approx(
            [160, 120, 42, 160 - BUMP, 120, 42], abs=1
        )


def test_a_stored_zone_whose_sides_cross_opens_and_is_named(start, folder):
    with start() as study:
        set_up(study)
    as_of_0_7_0(folder / "labels.retracker", [{"name": "x", "corners": [[0, 0], [90, 0], [0, 90], [90, 90]]}])
    with start() as study:
        study.ask(0, "PUT", "/measuring", zones=[*study.ask(0, "GET", "")["measuring"]["zones"], ZONE])
        assert "sides of a zone cross" in study.table()["notes"][0]


def test_a_saved_setup_gives_the_apps_numbers_without_the_project(study, filmed, tmp_path):
    study.ask(0, "PUT", "/measuring", trial={"start_s": 0.2}, rest={"speed": 2, "duration_s": 1})
    (tmp_path / "setup.yaml").write_bytes(study.client.get(f"{study.urls[0]}/camera/file").content)
    plain = copytree(filmed, tmp_path / "plain")
    assert main(["measure", str(plain), "--setup", str(tmp_path / "setup.yaml"), "--out", str(tmp_path)]) == 0
    written = (tmp_path / "plain_summary.csv").read_text().splitlines()
    for ours, theirs in zip(written[1:], study.table()["csv"].splitlines()[1:], strict=True):
        # A moved video is matched near the ends of the ruler only in the app.
        assert [float(cell) for cell in ours.split(",")[4:]] == pytest.approx(
            [float(cell) for cell in theirs.split(",")[4:]], rel=0.01
        )


def test_a_saved_setup_finds_its_renamed_video_and_refuses_a_namesake(folder, tmp_path):
    retracker.save_setup(
        retracker.Setup(zones=[retracker.Circle(**ZONE)], video=folder / "0.mp4"), tmp_path / "s.yaml"
    )
    (folder / "0.mp4").rename(folder / "first.mp4")
    rows = retracker.summarise(folder, retracker.read_setup(tmp_path / "s.yaml")).rows
    assert [row[TIME] for row in rows] == pytest.approx([0.8] * 5)
    (folder / "2.mp4").rename(folder / "0.mp4")
    with pytest.raises(ValueError, match="is another file than the video in which the setup was made"):
        retracker.summarise(folder, retracker.read_setup(tmp_path / "s.yaml"))


def test_a_setup_whose_video_is_gone_is_refused(folder):
    setup = retracker.Setup(zones=[retracker.Circle(**ZONE)], video="day1.mp4")
    with pytest.raises(ValueError, match="day1.mp4: the video in which the setup was made"):
        retracker.summarise(folder, setup)


def test_the_page_states_an_arena_and_a_rule_and_drags_the_setup(page, walk):
    page.set_input_files("#file", walk)
    page.wait_for_selector("body[data-step=review]")
    page.click("#step-measure")
    page.keyboard.press("0")
    page.click("#arena")
    for corner in ((10, 10), (100, 10), (100, 80), (10, 80)):
        page.mouse.click(*on_screen(page, *corner))
    page.keyboard.press("Enter")
    page.wait_for_selector("#zone-list .arena")
    page.click("#rules summary")
    page.fill("#rest-speed", "3")
    page.keyboard.press("Tab")
    page.wait_for_selector("#rest-duration")
    page.click("#setup-move")
    page.mouse.move(*on_screen(page, 50, 50))
    page.mouse.down()
    page.mouse.move(*on_screen(page, 60, 45), steps=3)
    with page.expect_response("**/camera/drag") as reply:
        page.mouse.up()
    chosen = reply.value.json()["measuring"]
    assert chosen["arena"]["corners"][0] == pytest.approx([20, 5], abs=0.5)
    assert chosen["rest"] == {"speed": 3, "duration_s": 1}
