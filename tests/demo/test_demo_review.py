"""Finished tracks on the page: they open as they are, have a list of stretches, and are mended locally."""

from dataclasses import replace

import numpy as np
import pytest
import torch
from packed_points import unpacked

from retracker.commands.demo import files_to_open
from retracker.demo import worker
from retracker.media.agreement import DOUBTFUL
from retracker.media.labels.formats import read_label_file
from retracker.media.labels.records import LabelledVideo
from retracker.results import TrackResult, read_tracks
from retracker.study.project import session
from retracker.study.project.clips import open_clip
from retracker.study.project.opened_tracks import open_tracks
from retracker.study.project.points import TRACK, Anchor, Point
from retracker.study.project.session_results import result_of

T = 6  # frames of the clip


@pytest.fixture
def finished():
    """Two points; the first has keyframes in the frames 0 and 5, the second is lost in the frames 2 to 4."""
    x = 20.25 + torch.arange(T)
    tracks = torch.stack([torch.stack([x, torch.full((T,), y)], -1) for y in (30.0, 70.0)], dim=1)
    confidence = torch.tensor([[1, 0.9, 0.9, 0.9, 0.9, 1], [1, 0.9, 0.2, 0.2, 0.2, 0.9]]).T.contiguous()
    keyframes = torch.tensor([[0, 0, 20.25, 30], [0, 5, 25.25, 30], [1, 0, 20.25, 70]], dtype=torch.float64)
    return TrackResult(
        tracks=tracks,
        visible=confidence > 0.5,
        confidence=confidence,
        size=(96, 128),
        queries=keyframes[[0, 2], 1:],
        keyframes=keyframes,
        names=("ear", "tail"),
    )


@pytest.fixture
def give(page, tmp_path):
    def send(result, ending=".npz"):
        result.save(path := tmp_path / f"given{ending}")
        query = {"name": path.name}
        return page.client.post(f"{page.url}/points/table", params=query, content=path.read_bytes())

    return send


@pytest.mark.parametrize("ending", [".npz", ".csv"])
def test_finished_tracks_open_as_they_are(page, give, finished, ending):
    give(finished, ending).raise_for_status()
    page.ask("POST", "/track", 409)
    opened = page.tracks()
    for field in ("tracks", "visible", "confidence", "keyframes"):
        assert torch.equal(getattr(opened, field), getattr(finished, field)), field
    assert opened.names == finished.names


def test_opening_other_tracks_of_the_same_points_can_be_undone(page, give, finished):
    give(finished)
    assert give(replace(finished, tracks=finished.tracks + 1)).json()["order"] == [1, 2]
    page.ask("POST", "/undo")
    assert torch.equal(page.tracks().tracks, finished.tracks)


@pytest.mark.parametrize(
    ("changes", "words"),
    [({"size": (48, 64)}, "belongs to a video of"), ({"frames": 1 + torch.arange(T)}, "frames 1 to 6")],
)
def test_tracks_of_another_video_are_refused(page, give, finished, changes, words):
    assert words in give(replace(finished, **changes)).json()["error"]
    assert page.ask("GET")["order"] == []


def test_tracks_need_no_room_beside_their_namesakes(give, finished, monkeypatch):
    monkeypatch.setattr(session, "MAX_POSITIONS", 2 * T)
    give(finished)
    assert give(finished).status_code == 200
    assert "there can be 2 points" in give(replace(finished, names=("ear", "paw"))).json()["error"]


def test_a_table_invents_no_position_for_a_point_that_has_none(page):
    page.add(0, [20, 30])
    page.add(5, [40, 30])
    page.ask("PUT", "/span", first=0, last=3)
    table = page.download("csv").read_bytes()
    reply = page.client.post(f"{page.url}/points/table?name=a.csv", content=table).json()
    assert [point["anchors"] for point in reply["changed"]] == [[[0, 20, 30]]]


def test_a_fixed_point_of_a_table_has_one_keyframe(page):
    page.ask("POST", "/points/fixed", t=2, xy=[20, 30])
    table = page.download("csv").read_bytes()
    reply = page.client.post(f"{page.url}/points/table?name=a.csv", content=table).json()
    assert [point["anchors"] for point in reply["changed"]] == [[[0, 20, 30]]]


def test_points_are_tracked_beside_detected_ones_whose_detector_is_missing(page, give, finished):
    first_frames = {name: getattr(finished, name)[:4] for name in ("tracks", "visible", "confidence")}
    give(replace(finished, **first_frames, queries=None, keyframes=None))
    page.ask("PUT", "/span", first=0, last=5)
    page.add(0, [20, 30])
    assert page.track()["condition"] == "done"
    assert page.ask("GET")["changed"][2]["t"] == list(range(T))


def test_the_list_has_the_ids_of_the_page_and_can_be_downloaded(page, give, finished):
    give(finished)
    [stretch] = page.ask("GET", "/review")["stretches"]
    assert [stretch[key] for key in ("point", "first", "last", "best_frame")] == [2, 2, 4, 3]
    assert "1,2,tail,2,4,hidden or lost,3" in page.download("review").read_text(encoding="utf-8")


def test_a_page_is_sent_only_the_points_that_have_changed(page, give, finished):
    revision = give(finished).json()["revision"]
    page.correct(2, 3, [23, 70])
    assert [point["id"] for point in page.ask("GET", f"?since={revision}")["changed"]] == [2]


def test_a_frame_is_counted_once_however_often_it_is_tracked(page):
    page.add(0, [20, 30])
    page.correct(1, 5, [25, 30])
    progress = page.track()
    assert (progress["done"], progress["frames_tracked"]) == (2 * T, T)


def test_a_checked_correction_doubts_what_does_not_track_back(page, give, finished, monkeypatch):
    monkeypatch.setattr("retracker.tracking.way_back.vote", lambda _meets, _starts, given: given)
    give(finished)
    page.correct(2, 3, [23, 70])
    page.ask("POST", "/track", check=True)
    assert page.wait()["condition"] == "done"
    checked = page.tracks()
    assert (checked.confidence[[1, 2, 4, 5], 1] <= DOUBTFUL).all()
    assert torch.equal(checked.confidence[:, 0], finished.confidence[:, 0])


def test_a_correction_is_tracked_ever_farther_until_nothing_is_left(page, give, finished, monkeypatch):
    monkeypatch.setattr(worker, "REACH", 1)
    give(finished)
    page.correct(2, 3, [100, 20])
    assert page.track()["done"] > 2 * 4
    page.ask("POST", "/track", 409)


@pytest.mark.parametrize(("astray", "left"), [(0, []), (50, [range(500, 1000)])])
def test_the_old_track_is_kept_where_a_mended_one_comes_back_to_it(astray, left):
    track = np.zeros(1000, TRACK)
    track[:] = (10, 10), True, 0.9, True, False, False
    point = Point(1, 0, (Anchor(0, 10, 10),), track).corrected(Anchor(500, 12, 10))
    [whole] = point.open_segments(range(1000), backward=False)
    near = point.near_corrections(whole, 20)
    assert near.frames == range(480, 521)

    point.track[480:521] = (10.5, 10), True, 0.9, True, False, False
    point.track["tracks"][510:521] += astray
    point.rejoin(whole.frames, near.frames, radius=2)
    assert [segment.frames for segment in point.open_segments(range(1000), backward=False)] == left


@pytest.mark.parametrize(("moved", "left"), [(0, []), (8, [range(1000)])])
def test_a_small_correction_is_not_given_up_for_the_old_track(moved, left):
    track = np.zeros(1000, TRACK)
    track[:] = (10, 10), True, 0.9, True, False, False
    point = Point(1, 0, (Anchor(0, 10, 10),), track).corrected(Anchor(500, 10 + moved, 10))
    point.track[480:521] = (18, 10), True, 0.9, True, False, False
    point.rejoin(range(1000), range(480, 521), radius=14)  # that of full HD
    assert [segment.frames for segment in point.open_segments(range(1000), backward=False)] == left


def test_the_command_finds_the_video_of_tracks(finished, clip, tmp_path):
    finished.save(tmp_path / "tracks.npz", video=clip)
    video, saved = files_to_open(tmp_path / "tracks.npz")
    assert video.samefile(clip)
    assert read_tracks(saved).names == finished.names


def test_the_command_says_when_tracks_name_no_video(finished, tmp_path):
    finished.save(tmp_path / "tracks.npz")
    with pytest.raises(ValueError, match="does not name its video"):
        files_to_open(tmp_path / "tracks.npz")


@pytest.mark.parametrize("kind", ["tracks", "project", "project without video"])
def test_the_server_starts_with_saved_work(make_app, page, give, finished, clip, tmp_path, kind):
    give(finished)
    saved, opened = tmp_path / "given.npz", open_clip(clip, clip.name)
    if kind != "tracks":
        saved, opened = tmp_path / "saved.retracker", None
        reply = page.client.post(f"{page.url}/project", json={"settings": {}, "film": kind == "project"})
        saved.write_bytes(reply.content)
    if kind == "project without video":
        (tmp_path / clip.name).write_bytes(clip.read_bytes())
    with type(page.client)(make_app(None, opened, saved)) as client:
        state = unpacked(client.get(f"/api/sessions/{client.get('/api/hello').json()['session']}").json())
    assert [(point["name"], len(point["t"])) for point in state["changed"]] == [("ear", T), ("tail", T)]


def upload(page, name, text):
    return page.client.post(f"{page.url}/points/table", params={"name": name}, content=text)


def placed_frames(page):
    """Those that ``learn`` takes from the saved project, and from the downloaded tracks."""
    project = page.folder / "saved.retracker"
    project.write_bytes(page.client.post(f"{page.url}/project", json={"settings": {}}).content)
    files = (read_label_file(path, LabelledVideo(None)) for path in (project, page.download("npz")))
    first, second = ({one.frame for one in file.labels if one.provenance == "placed"} for file in files)
    assert first == second
    return first


def test_imported_predictions_are_no_labels_until_a_person_moves_or_confirms_them(page):
    upload(page, "a.csv", "scorer,m,m,m\nbodyparts,nose,nose,nose\ncoords,x,y,likelihood\n2,5.5,6,0.9\n")
    assert "there are no labels" in page.learn(400)["error"]
    assert page.correct(1, 4, [9, 9])["predicted"] == [2]
    assert placed_frames(page) == {4}
    page.ask("POST", "/review/right", t=2, parts=[[1, 2, 2]])
    assert placed_frames(page) == {2, 4}
    page.ask("POST", "/undo")
    assert placed_frames(page) == {4}


@pytest.mark.parametrize(("ending", "frames"), [(".npz", {0}), (".csv", set())])
def test_of_opened_tracks_only_the_keyframes_that_a_person_placed_are_labels(
    page, give, finished, ending, frames
):
    give(replace(finished, predicted=finished.keyframes[1:2, 1:]), ending)
    assert placed_frames(page) == frames


def test_a_keyframe_that_was_marked_as_wrong_stays_so_when_its_tracks_are_opened(page, give, finished):
    n, t = finished.keyframes[1, :2].long().tolist()
    confidence = finished.confidence.clone()
    confidence[t, n] = 0
    give(replace(finished, confidence=confidence), ".npz")
    labels = read_label_file(page.download("npz"), LabelledVideo(None)).labels
    assert [label.frame for label in labels if label.provenance == "rejected"] == [t]


def test_labels_that_name_another_video_are_said_to(page):
    table = "scorer,m,m\nbodyparts,nose,nose\ncoords,x,y\nlabeled-data/park/img1.png,1,1\n"
    assert "made for the video park" in upload(page, "a.csv", table).json()["remark"]


def test_of_the_labels_of_several_videos_those_of_the_open_one_are_taken(page):
    heads = "scorer,m,m\nbodyparts,nose,nose\ncoords,x,y\nlabeled-data/park/img1.png,1,1\n"
    [point] = upload(page, "a.csv", heads + "labeled-data/street/img2.png,5,6\n").json()["changed"]
    assert point["anchors"] == [[2, 5.5, 6.5]]
    refusal = upload(page, "a.csv", heads + "labeled-data/lane/img2.png,5,6\n").json()["error"]
    assert refusal == "a.csv: holds labels of 2 videos (park, lane), but none of street"


def test_an_npz_of_labels_opens_as_labels(page, finished):
    path, visible = page.folder / "labels.npz", np.zeros((T, 2), bool)
    visible[[1, 4]] = True
    np.savez(path, tracks=finished.tracks.numpy(), visible=visible, names=finished.names)
    query = {"name": path.name}
    page.client.post(f"{page.url}/points/table", params=query, content=path.read_bytes()).raise_for_status()
    assert placed_frames(page) == {1, 4}


def test_the_keyframes_in_a_detectors_result_of_0_4_0_open_as_labels(page, give, finished):
    give(replace(finished, queries=None, keyframes=None))
    assert placed_frames(page) == {0, 5}


def test_a_keyframe_that_was_marked_as_wrong_is_no_label_in_its_reopened_tracks(clip, finished, tmp_path):
    first, second = (session.Session(open_clip(clip, clip.name), tmp_path) for _ in range(2))
    open_tracks(first, finished, "given.npz")
    first.mark_wrong(1, [(4, 5)])
    open_tracks(second, result_of(first, first.points)[0], "saved.npz")
    assert [anchor.t for anchor in second.points[1].labels] == [0]


def test_an_imported_prediction_does_not_replace_a_persons_label(page):
    upload(page, "a.csv", "t,x,y,name\n2,9,9,nose\n")
    upload(page, "b.csv", "scorer,m,m,m\nbodyparts,nose,nose,nose\ncoords,x,y,likelihood\n2,5.5,6,0.9\n")
    assert placed_frames(page) == {2}


def test_a_point_that_gets_a_name_belongs_to_the_only_animal(clip, tmp_path):
    work = session.Session(open_clip(clip, clip.name), tmp_path)
    work.add_queries([Anchor(0, 5, 5), Anchor(0, 9, 9)], ["nose", "ear"], individuals=["ann", "ann"])
    work.add(0, [[20, 20]])
    work.rename(1, "snout")
    work.rename(3, "tail")
    assert {point.individual for point in work.points.values()} == {"ann"}


def test_opening_an_earlier_result_keeps_the_labels_of_other_frames(page, give, finished):
    give(finished)
    give(replace(finished, keyframes=finished.keyframes[[0, 2]]))
    assert placed_frames(page) == {0, 5}


def test_a_detectors_animals_get_the_names_of_their_labels(page, give, finished):
    named = replace(finished, names=("ann_ear", "bob_ear"), individuals=("ann", "bob"))
    give(named)
    confidence = finished.confidence * 0.9
    give(replace(named, tracks=finished.tracks.flip(1), confidence=confidence, queries=None, keyframes=None))
    assert torch.equal(page.tracks().tracks, finished.tracks)


def test_one_correction_of_a_swap_renames_no_animal_of_reopened_tracks(page, give, finished):
    named = replace(finished, names=("ann_ear", "bob_ear"), individuals=("ann", "bob"))
    detected = replace(named, confidence=finished.confidence * 0.9, queries=None, keyframes=None)
    give(detected)
    page.client.put(f"{page.url}/points/1", json={"t": 3, "xy": [23.25, 70]}).raise_for_status()
    give(detected)
    assert torch.equal(page.tracks().tracks[0], finished.tracks[0])
