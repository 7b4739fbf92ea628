"""The videos of a camera share one setup, which is placed in each of them."""

import csv
import json
import zipfile
from contextlib import contextmanager
from dataclasses import replace
from math import isnan
from shutil import copytree, rmtree

import cv2
import numpy as np
import pytest
import torch
from test_demo_browser import address, chromium, errors, on_screen, page  # noqa: F401 -- fixtures
from test_demo_summary import Study, walk  # noqa: F401

import retracker
from retracker.__main__ import main
from retracker.media.files import sample_of
from retracker.media.video_writer import write_video

# ruff: noqa: F811 -- the fixtures are arguments, too

HEIGHT, WIDTH, BUMP = 240, 320, 24
ZONE = {"name": "nest", "centre": [160, 120], "radius": 42}
RULER = {"ends": [[2, 20], [302, 20]], "length": 30, "unit": "cm"}
SAME, BUMPED, SMALL, OTHER = 1, 2, 3, 4
TIME = "time_in_nest_s"
TIMES = pytest.approx([0.8] * 4 + [None])


def room(seed):
    noise = np.random.default_rng(seed).uniform(0, 255, (HEIGHT // 8, (WIDTH + BUMP) // 8, 3))
    return cv2.resize(noise, None, fx=8, fy=8, interpolation=cv2.INTER_CUBIC).clip(0, 255).astype(np.uint8)


def write_bumped(path):
    images = [room(0)[:, shift : shift + WIDTH] // 2 for shift in [0] * 12 + [BUMP] * 8]
    write_video(path, [torch.from_numpy(image).permute(2, 0, 1) for image in images], 10)


def walk_through(shift, zoom):
    xy = zoom * torch.tensor([[[x + end - shift, 120.0] for end in (15, -15)] for x in range(125, 325, 10)])
    visible = torch.ones(20, 2, dtype=torch.bool)
    about = {"names": ("nose", "tail"), "individuals": ("", ""), "fps": 10.0}
    size = round(zoom * HEIGHT), round(zoom * WIDTH)
    return retracker.TrackResult(tracks=xy, visible=visible, confidence=0.95 * visible, size=size, **about)


@pytest.fixture(scope="module")
def filmed(tmp_path_factory):
    """One walk, through the nest in 8 of 20 frames. The last video is of another room."""
    folder = tmp_path_factory.mktemp("filmed")
    (folder / "tracks").mkdir()
    for n, (shift, zoom, seed) in enumerate([(0, 1, 0), (0, 1, 0), (BUMP, 1, 0), (0, 0.5, 0), (0, 1, 1)]):
        image = room(seed)[:, shift : shift + WIDTH] // 2 + n
        image = cv2.resize(image, None, fx=zoom, fy=zoom, interpolation=cv2.INTER_AREA)
        write_video(folder / f"{n}.mp4", [torch.from_numpy(image).permute(2, 0, 1)] * 20, 10)
        walk_through(shift, zoom).save(folder / f"tracks/{n}_tracks.npz", video=folder / f"{n}.mp4")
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
    return [float(cell) if cell else None for cell in study.column(heading)]


def times_of(summary):
    return [None if isnan(row[TIME]) else row[TIME] for row in summary.rows]


def stored(folder):
    with zipfile.ZipFile(folder / "labels.retracker") as archive:
        return json.loads(archive.read("project.json"))


def test_a_bump_and_a_smaller_copy_change_no_number(study):
    assert numbers(study, TIME) == TIMES
    assert numbers(study, "distance_cm") == [pytest.approx(19, rel=0.01)] * 4 + [None]


def test_a_place_has_the_same_position_in_all_downloads_of_a_setup_without_axes(study):
    positions = csv.DictReader(
        study.client.get(study.table()["positions"]).text.lstrip("\ufeff").splitlines()
    )
    firsts = [(row["x"], row["y"]) for row in positions if (row["frame"], row["part"]) == ("0", "nose")]
    own = next(csv.DictReader(study.client.get(f"{study.urls[BUMPED]}/download/csv").text.splitlines()))
    places = np.array([*firsts[:OTHER], (own["x_cm"], own["y_cm"])], float)
    np.testing.assert_allclose(places, [(14, 12)] * 5, atol=0.05)  # half a pixel


def test_the_notes_say_where_the_setup_has_moved_and_where_it_is_lost(study):
    moved, resized, lost, empty = study.table()["notes"]
    assert "camera has moved in 2.mp4" in moved and "another size in 3.mp4" in resized
    assert "placed in 4.mp4" in lost and "left empty in 4.mp4" in empty


def test_a_setup_is_stored_once_and_the_table_stores_where_it_lies(study, folder):
    study.table()
    study.ask(0, "POST", "/camera/place")  # which is answered after saving
    project = stored(folder)
    [(key, setup)] = project["setups"].items()
    links = [video["setup"] for video in (project, *project["others"])]
    assert setup["zones"] == [ZONE] and json.dumps(project).count("nest") == 1
    assert [link["key"] for link in links] == [key] * 5
    assert [link["found"]["finding"] for link in links] == ["unmoved", "unmoved", "moved", "unmoved", "lost"]


def test_a_video_that_is_not_placed_has_only_the_numbers_that_need_no_setup(study, folder):
    summary = retracker.summarise(folder)
    known = {
        heading
        for heading, cell in summary.rows[OTHER].items()
        if isinstance(cell, float) and not isnan(cell)
    }
    assert known == {"duration_s", "measured_s", "missing_percent", "doubtful_percent", "leaps"}
    assert "4.mp4,,,middle of nose and tail,nest,,,,,,," in "".join(summary.visits_text())
    assert all(",,,cm," in line for line in "".join(summary.positions_text()).splitlines() if "4.mp4" in line)
    download = study.client.get(f"{study.urls[OTHER]}/download/csv")
    assert "x_px" in download.text and "could not be placed" in download.headers["retracker-remarks"]


def test_confirming_gives_the_numbers_until_it_is_undone(study, folder):
    study.ask(OTHER, "POST", "/camera/confirm")
    assert numbers(study, TIME) == times_of(retracker.summarise(folder)) == pytest.approx([0.8] * 5)
    study.ask(OTHER, "POST", "/undo")
    assert numbers(study, TIME) == TIMES


@pytest.mark.usefixtures("study")
@pytest.mark.parametrize(
    ("names", "last"), [([], "0.8"), (["study/4.mp4"], "0.8"), (["4"], "0.8"), (["1.mp4"], "")]
)
def test_the_command_confirms_with_one_option(folder, tmp_path, names, last):
    assert main(["measure", str(folder), "--out", str(tmp_path), "--confirm-setup", *names]) == 0
    rows = csv.DictReader((tmp_path / "study_summary.csv").read_text().splitlines())
    assert [row[TIME] for row in rows] == ["0.8"] * 4 + [last]


def test_an_unknown_video_cannot_be_confirmed(folder):
    with pytest.raises(ValueError, match="9.mp4: cannot be confirmed"):
        retracker.summarise(folder, confirmed=["9.mp4"])


def test_drawing_in_a_video_that_is_not_placed_cannot_spoil_the_others(study):
    reply = study.client.put(f"{study.urls[OTHER]}/measuring", json={"zones": [ZONE | {"radius": 9}]})
    assert (reply.status_code, nest(study, 0)) == (409, [160, 120, 42])


def test_the_others_are_placed_although_the_first_video_has_left_the_folder(start, folder, tmp_path):
    with start() as study:
        set_up(study)
    (folder / "0.mp4").rename(tmp_path / "0.mp4")
    rmtree(folder / "tracks/.retracker/placing")
    assert times_of(retracker.summarise(folder)) == pytest.approx([0.8] * 3 + [None])
    with start() as study:
        assert numbers(study, TIME) == pytest.approx([0.8] * 3 + [None])


def test_an_older_download_does_not_replace_the_setup_that_is_open(study):
    saved = study.client.post(f"{study.urls[0]}/project", json={"settings": {}}).content
    study.ask(0, "PUT", "/measuring", zones=[ZONE | {"radius": 30}])
    opened = study.client.post("/api/sessions?name=old.retracker", content=saved).raise_for_status().json()
    assert (opened["measuring"]["zones"], nest(study, 0)) == ([ZONE], [160, 120, 30])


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
        assert study.ask(BUMPED, "GET", "")["measuring"]["scale"]["ends"][0] == pytest.approx(
            [2 - BUMP, 20], abs=1
        )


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
    assert numbers(study, TIME) == TIMES


def test_a_setup_that_is_dragged_before_it_is_placed_stays_there(study):
    study.ask(BUMPED, "POST", "/camera/drag", step=[1, 0, -BUMP, 0])
    assert numbers(study, TIME)[BUMPED] == pytest.approx(0.8)


def test_the_others_are_placed_although_the_first_video_has_stopped_sharing(study):
    study.ask(0, "DELETE", "/camera")
    assert numbers(study, TIME) == TIMES


def test_a_drag_can_be_undone_after_a_change_in_another_video(study):
    study.ask(SAME, "POST", "/camera/drag", step=[1, 0, 30, 0])
    study.ask(SAME, "PUT", "/measuring", fps=5)
    study.ask(0, "PUT", "/measuring", zones=[ZONE | {"radius": 30}])
    study.ask(SAME, "POST", "/undo")
    assert nest(study, SAME) == [160, 120, 30]


@pytest.mark.usefixtures("study")
def test_a_stated_setup_that_names_no_video_is_of_the_most_usual_one(folder):
    setup = retracker.Setup(
        scale=retracker.Scale(unit_per_px=1.0, unit="mm"), zones=[retracker.Circle(**ZONE)]
    )
    summary = retracker.summarise(folder, setup)
    assert times_of(summary) == TIMES and "taken to be of 0.mp4" in summary.notes[-1]
    [note] = retracker.summarise(folder, replace(setup, follows_camera=False)).notes
    assert "one frame size" in note


def test_a_scale_holds_for_videos_that_each_show_another_scene(folder):
    for n in (SAME, BUMPED, SMALL):
        (folder / f"{n}.mp4").unlink()
        (folder / f"tracks/{n}_tracks.npz").unlink()
    summary = retracker.summarise(folder, retracker.Setup(scale=retracker.Scale(unit_per_px=0.1, unit="cm")))
    assert [row["distance_cm"] for row in summary.rows] == pytest.approx([19, 19])
    assert "different scenes" in summary.notes[0]


def test_zones_that_a_video_does_not_show_are_named(folder):
    strip = retracker.Polygon("strip", [(0, 0), (2 * BUMP, 0), (2 * BUMP, HEIGHT), (0, HEIGHT)])
    zones = [retracker.Circle("nest", (8, 100), 8), retracker.Circle("corner", (WIDTH - 30, 0), 25), strip]
    summary = retracker.summarise(folder, retracker.Setup(zones=zones, video="0.mp4"))
    assert times_of(summary) == [0, 0, None, 0, None]
    assert [note for note in summary.notes if "outside" in note] == [
        "In 2.mp4, a zone lies outside the frame, and has no numbers: nest.",
        "In 2.mp4, a zone lies partly outside the frame, where the animal is not seen: strip.",
    ]


def test_a_bump_in_the_middle_empties_the_zones_but_not_a_distance(tmp_path):
    write_bumped(tmp_path / "a.mp4")
    walk_through(0, 1).save(tmp_path / "tracks/a_tracks.npz", video=tmp_path / "a.mp4")
    in_cm = retracker.Setup(scale=retracker.Scale(unit_per_px=0.1, unit="cm"))
    summary = retracker.summarise(tmp_path, in_cm)
    assert summary.rows[0]["distance_cm"] == pytest.approx(19)
    assert summary.notes == ["The camera or the box moves in the middle of a.mp4."]
    assert times_of(retracker.summarise(tmp_path, replace(in_cm, zones=[retracker.Circle(**ZONE)]))) == [None]


def test_undo_does_not_reach_a_camera_that_the_video_has_left(study):
    study.ask(SAME, "PUT", "/measuring", zones=[ZONE | {"radius": 30}])
    for n in (SAME, BUMPED):
        study.ask(n, "DELETE", "/camera")
    study.ask(BUMPED, "POST", "/camera", named="1", apply=True)
    study.client.post(f"{study.urls[SAME]}/undo")
    assert nest(study, 0) == [160, 120, 30]


def test_a_setup_that_is_not_placed_stays_so_as_the_videos_own_until_it_is_moved(study):
    study.ask(OTHER, "DELETE", "/camera")
    assert numbers(study, TIME) == TIMES
    study.ask(OTHER, "POST", "/camera/drag", step=[1, 0, 0, 1])
    assert numbers(study, TIME) == pytest.approx([0.8] * 5)


def test_a_bumped_video_shares_its_setup_once_the_frames_are_chosen_in_which_that_is_right(start, folder):
    write_bumped(folder / "0.mp4")
    with start() as study:
        study.ask(0, "PUT", "/measuring", zones=[ZONE | {"centre": [160 - BUMP, 120]}])
        assert study.client.post(f"{study.urls[0]}/camera", json={"apply": True}).status_code == 409
        study.ask(0, "PUT", "/span", first=12)
        study.ask(0, "POST", "/camera", apply=True)
        for n in (0, SAME):
            study.ask(n, "POST", "/camera/place")
        assert study.ask(0, "GET", "")["measuring"]["camera"]["holds"]
        assert nest(study, SAME) == pytest.approx([160, 120, 42], abs=1)


def test_a_downloaded_project_of_0_8_0_is_placed_when_it_is_opened(start, folder):
    with start() as study:
        set_up(study)
        saved = study.client.post(f"{study.urls[0]}/project", json={"settings": {}}).content
    (folder / "labels.retracker").write_bytes(saved)
    as_of_0_8_0(folder)
    older = (folder / "labels.retracker").rename(folder.parent / "older.retracker").read_bytes()
    with start() as study:
        opened = study.client.post("/api/sessions?name=older.retracker", content=older).raise_for_status()
        assert opened.json()["measuring"]["camera"]["is_due"]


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


def rewrite_as_older(project, version, setups):
    """Give each video the ``ruler`` and the ``measuring`` that releases up to 0.8.0 have stored."""
    about = stored(project.parent)
    del about["setups"]
    for video, (ruler, measuring) in zip((about, *about["others"]), setups, strict=True):
        del video["setup"], video["chosen"]
        frames = video["film"]["num_frames"] and [0, video["film"]["num_frames"] - 1]
        video |= {"ruler": ruler, "measuring": measuring, "frames": frames}
    with zipfile.ZipFile(project) as archive:
        members = {name: archive.read(name) for name in archive.namelist() if name != "project.json"}
    with zipfile.ZipFile(project, "w") as archive:
        for name, content in members.items():
            archive.writestr(name, content)
        archive.writestr("project.json", json.dumps(about | {"version": version}))


def as_of_0_7_0(project, zones):
    measuring = {"axes": None, "smoothing": None, "angles": [], "fps": None, "zones": zones}
    rewrite_as_older(project, 6, [(None, measuring)] * 5)


def as_of_0_8_0(folder):
    """The third video has been placed, the fourth waits, and the last was dragged by 50 pixels."""
    camera = {"key": "abc", "picture": sample_of(folder / "0.mp4"), "height": HEIGHT, "follows": True}
    placings = [
        ("unmoved", 1, 0, 0),
        ("unmoved", 1, 0, 0),
        ("moved", 1, -BUMP, 0),
        ("waiting", 0.5, 0, 0),
        ("lost", 1, 0, 50),
    ]
    setups = []
    for placing, zoom, found, dragged in placings:
        x = found + dragged
        ruler = {
            "start": [2 * zoom + x, 20 * zoom],
            "end": [302 * zoom + x, 20 * zoom],
            "length": 30,
            "unit": "cm",
        }
        zone = {"name": "nest", "centre": [160 * zoom + x, 120 * zoom], "radius": 42 * zoom}
        own = camera | {"placing": placing, "found": [zoom, 0, found, 0], "dragged": [1, 0, dragged, 0]}
        setups.append((ruler, {"zones": [zone], "trial": {"start_s": None, "duration_s": 9}, "camera": own}))
    rewrite_as_older(folder / "labels.retracker", 7, setups)


@pytest.mark.parametrize("has_first", [True, False], ids=["whole", "without its first video"])
def test_a_study_of_0_8_0_opens_as_one_setup_with_its_repairs(start, folder, tmp_path, has_first):
    with start() as study:
        set_up(study)
    as_of_0_8_0(folder)
    if not has_first:
        (folder / "0.mp4").rename(tmp_path / "0.mp4")
    before = retracker.summarise(folder)
    assert [row["latency_to_nest_s"] for row in before.rows][-4:] == pytest.approx([0, 0, 0, 0.5])
    assert [row["distance_cm"] for row in before.rows][-4:] == pytest.approx([19] * 4, rel=0.01)
    with start() as study:
        assert study.table()["csv"] == before.text
        study.ask(0, "PUT", "/measuring", zones=[ZONE | {"radius": 30}])
        assert nest(study, -1) == [210, 120, 30]
    [setup] = stored(folder)["setups"].values()
    assert setup["background"] and setup["trial"] == {"start_s": "in_arena", "duration_s": 9}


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
    assert (tmp_path / "plain_summary.csv").read_bytes().decode() == study.table()["csv"]


def test_a_saved_setup_needs_its_video_no_longer(folder, tmp_path):
    retracker.save_setup(
        retracker.Setup(zones=[retracker.Circle(**ZONE)], video=folder / "0.mp4"), tmp_path / "s.yaml"
    )
    (folder / "tracks/0_tracks.npz").unlink()
    (folder / "2.mp4").replace(folder / "0.mp4")
    summary = retracker.summarise(folder, retracker.read_setup(tmp_path / "s.yaml"))
    assert times_of(summary) == pytest.approx([0.8] * 3 + [None])


def test_a_setup_without_a_background_finds_its_renamed_video_and_refuses_a_namesake(folder):
    setup = retracker.Setup(
        zones=[retracker.Circle(**ZONE)], video="0.mp4", video_sample=sample_of(folder / "0.mp4")
    )
    (folder / "0.mp4").rename(folder / "00.mp4")
    assert times_of(retracker.summarise(folder, setup)) == TIMES
    (folder / "2.mp4").rename(folder / "0.mp4")
    with pytest.raises(ValueError, match="is another file than the video in which the setup was made"):
        retracker.summarise(folder, setup)


@pytest.mark.parametrize("name", ["day1/2.mp4", "2.mp4"])
def test_a_namesake_in_another_folder_does_not_stand_in_for_the_video_of_a_setup(folder, name):
    (folder / "day2").mkdir()
    (folder / "2.mp4").rename(folder / "day2/2.mp4")
    (folder / "setup.yaml").write_text(f"video: {name}\nzones: [{json.dumps(ZONE)}]")
    with pytest.raises(ValueError, match="2.mp4: the video in which the setup was made is not found"):
        retracker.summarise(folder, retracker.read_setup(folder / "setup.yaml"))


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


def test_the_note_on_a_mirrored_video_says_to_draw_its_setup_anew(start, folder):
    image = room(0)[:, :WIDTH][:, ::-1] // 2
    write_video(folder / "4.mp4", [torch.from_numpy(image).permute(2, 0, 1)] * 20, 10)
    walk_through(0, 1).save(folder / "tracks/4_tracks.npz", video=folder / "4.mp4")
    with start() as study:
        set_up(study)
        *_, mirrored, empty = study.table()["notes"]
    assert "mirrored or upside down in 4.mp4" in mirrored
    assert empty.endswith("Look at the video, and press Stop sharing, draw its setup anew, and confirm that.")
