"""What CVAT exports as COCO Keypoints: the frames of a video, tracks, and shapes that are no skeletons."""

import json
from math import isnan
from pathlib import Path
from shutil import make_archive

import pytest
from label_projects import HEIGHT, NUM_FRAMES, WIDTH, centre, deeplabcut, film

from retracker import read_labels
from retracker.detection.labels.reading import read_labelled_frames
from retracker.media.image import write_image
from retracker.media.labels.formats import read_label_file
from retracker.media.labels.records import NO_VIDEO
from retracker.media.video import read_frames

MOUSE = {"id": 1, "name": "mouse", "keypoints": ["nose", "tail"], "skeleton": [[1, 2]]}
CORNER = {"id": 2, "name": "corner", "keypoints": [], "skeleton": []}


def shape(t, row=12, category=1, **attributes):
    x, y = (value - 0.5 for value in centre(t, row))
    keypoints = [x, y, 2, x - 3, y, 2]
    return {"image_id": t, "category_id": category, "keypoints": keypoints, "attributes": attributes}


def export(
    root, shapes, name="frame_{:06}.PNG", frames=range(NUM_FRAMES), categories=(MOUSE,), subset="default"
):
    images = [{"id": t, "file_name": name.format(t), "height": HEIGHT, "width": WIDTH} for t in frames]
    file = root / "export" / "annotations" / f"person_keypoints_{subset}.json"
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(json.dumps({"images": images, "annotations": shapes, "categories": list(categories)}))
    return root / "export"


def export_images(root, video, ending=".PNG", subset="default"):
    for t, frame in enumerate(read_frames(video, range(NUM_FRAMES))):
        write_image(root / "export" / "images" / subset / f"frame_{t:06}{ending}", frame)


def file_of(path):
    return read_label_file(path, NO_VIDEO)


@pytest.fixture(
    params=[(".PNG", None), (".PNG", ".PNG"), (".png", ".png"), ("", None), ("", ".PNG")], ids=str
)
def labelled_video(request, tmp_path):
    """An export of the frames 1 and 4 with its video. The second ending is that of exported images."""
    stated_ending, ending = request.param
    video = film(tmp_path / "day1.mp4")
    if ending:
        export_images(tmp_path, video, ending)
    return export(tmp_path, [shape(1), shape(4)], "frame_{:06}" + stated_ending), video


def test_the_frames_of_a_video_are_learnt_from_that_video(labelled_video):
    source, video = labelled_video
    frames = read_labelled_frames([source], video).frames
    assert [(one.video, one.frame, one.points[0, 0].tolist()) for one in frames] == [
        (video, t, centre(t)) for t in (1, 4)
    ]


def test_the_frames_of_a_video_are_queries_in_that_video(labelled_video):
    assert read_labels(*labelled_video).queries[::2].tolist() == [[t, *centre(t)] for t in (1, 4)]


def test_a_plain_export_of_a_video_needs_no_remark(labelled_video):
    assert file_of(labelled_video[0]).remark == ""


@pytest.mark.parametrize("stated_ending", [".PNG", ""])
def test_exported_frames_are_learnt_without_their_video(tmp_path, stated_ending):
    export_images(tmp_path, film(tmp_path / "elsewhere" / "day1.mp4"))
    source = export(tmp_path, [shape(1), shape(4)], "frame_{:06}" + stated_ending)
    assert len(read_labelled_frames([source]).frames) == 2


def test_the_jobs_of_one_video_keep_the_numbers_of_their_frames(tmp_path):
    export(tmp_path, [shape(2)], frames=[2, 3], subset="first")
    source = export(tmp_path, [shape(5)], frames=[4, 5], subset="second")
    assert [one.frame for one in read_labelled_frames([source], film(tmp_path / "a.mp4")).frames] == [2, 5]


def test_the_exports_of_two_videos_are_not_put_on_one(tmp_path):
    export(tmp_path, [shape(1)], subset="day1")
    source = export(tmp_path, [shape(4, row=36)], subset="day2")
    with pytest.raises(ValueError, match=r"day1\.json.*day2\.json"):
        read_labelled_frames([source], film(tmp_path / "a.mp4"))


def test_the_exports_of_two_videos_are_learnt_from_their_images(tmp_path):
    for subset, row in {"day1": 12, "day2": 36}.items():
        export_images(tmp_path, film(tmp_path / "videos" / f"{row}.mp4", row), subset=subset)
        source = export(tmp_path, [shape(1, row)], subset=subset)
    assert [one.points[0, 0, 1] for one in read_labelled_frames([source]).frames] == [12, 36]


@pytest.mark.parametrize("name", ["frame_{:06}.jpg", "frame_{}.PNG", "day{0}/frame_{0:06}.PNG"])
def test_images_that_cvat_has_not_numbered_stay_stills(tmp_path, name):
    labels = file_of(export(tmp_path, [shape(1)], name, frames=[1, 2])).labels
    assert all(label.video.is_stills and isnan(label.frame) for label in labels)


def test_numbers_that_may_count_from_one_are_said_to_be_a_guess(tmp_path):
    assert "frame_000001.png" in file_of(export(tmp_path, [shape(2)], "frame_{:06}.png", [1, 2])).remark


@pytest.mark.parametrize(
    ("first", "second", "animals"),
    [
        ({"track_id": 0}, {"track_id": 1}, ("mouse1", "mouse2")),
        ({}, {"category": 3}, ("mouse", "rat")),
    ],
)
def test_tracks_or_categories_tell_the_animals_of_a_video_apart(tmp_path, first, second, animals):
    shapes = [shape(1, **first), shape(1, 36, **second), shape(4, 36, **second), shape(4, **first)]
    source = export(tmp_path, shapes, categories=[MOUSE, MOUSE | {"id": 3, "name": "rat"}])
    labels = read_labels(source, film(tmp_path / "a.mp4"))
    rows = set(zip(labels.individuals, labels.queries[:, 2].tolist(), strict=True))
    assert rows == set(zip(animals, (12, 36), strict=True))


def test_tracks_that_follow_each_other_are_one_animal(tmp_path):
    source = export(tmp_path, [shape(1, track_id=0), shape(4, track_id=1)])
    assert len(read_labelled_frames([source], film(tmp_path / "a.mp4")).individuals) == 1


@pytest.mark.parametrize(
    ("attributes", "is_interpolated"),
    [
        ({"keyframe": False}, False),
        ({"keyframe": True, "track_id": 0}, False),
        ({"keyframe": False, "track_id": 0}, True),
    ],
)
def test_only_a_shape_between_the_keyframes_of_a_track_is_interpolated(tmp_path, attributes, is_interpolated):
    assert bool(file_of(export(tmp_path, [shape(1, **attributes)])).remark) == is_interpolated


def test_a_last_keyframe_that_is_held_is_one_label_but_a_rest_between_keyframes_is_kept(tmp_path):
    still = [shape(0, track_id=0, keyframe=t in (0, 2)) | {"image_id": t} for t in range(5)]
    assert {label.frame for label in file_of(export(tmp_path, still[::-1])).labels} == {0, 1, 2}


def test_a_held_shape_is_one_label_also_if_its_last_change_is_no_keyframe(tmp_path):
    shapes = [shape(min(t, 2), track_id=0, keyframe=t == 0) | {"image_id": t} for t in range(5)]
    assert {label.frame for label in file_of(export(tmp_path, shapes)).labels} == {0, 1, 2}


def test_an_arena_that_is_drawn_once_is_labelled_wherever_the_animal_is(tmp_path):
    arena = {"id": 2, "name": "arena", "keypoints": ["left", "right"]}
    shapes = [shape(min(t, 2), track_id=0, keyframe=t <= 2) | {"image_id": t} for t in range(5)]
    shapes += [shape(0, 36, 2, track_id=1, keyframe=t == 0) | {"image_id": t} for t in range(5)]
    labels = file_of(export(tmp_path, shapes, categories=[MOUSE, arena])).labels
    assert [label.frame for label in labels if label.part == "left"] == [0, 1, 2]


def test_a_packed_export_is_said_to_need_unpacking(tmp_path):
    packed = make_archive(str(tmp_path / "job"), "zip", export(tmp_path, [shape(1)]))
    with pytest.raises(ValueError, match="unpack it"):
        file_of(Path(packed))


@pytest.mark.parametrize("category", [CORNER, {"id": 2, "name": "corner"}])
def test_an_export_without_skeletons_is_refused_with_that_cause(tmp_path, category):
    with pytest.raises(ValueError, match="only skeletons"):
        file_of(export(tmp_path, [], categories=[category]))


def test_an_export_of_keypoints_is_not_advised_again(tmp_path):
    with pytest.raises(ValueError, match="no annotation") as refusal:
        file_of(export(tmp_path, [], categories=[CORNER]))
    assert "COCO Keypoints" not in str(refusal.value)


def test_points_that_the_export_has_dropped_beside_skeletons_are_named(tmp_path):
    assert "corner" in file_of(export(tmp_path, [shape(1)], categories=[MOUSE, CORNER])).remark


def test_frames_that_are_taken_from_their_video_need_no_remark(labelled_video):
    assert not read_labelled_frames([labelled_video[0]], labelled_video[1]).doubts


def test_an_export_without_images_asks_for_its_video(tmp_path):
    with pytest.raises(ValueError, match="do not say which video"):
        read_labelled_frames([export(tmp_path, [shape(1)])])


def test_exported_frames_are_no_queries_in_another_recording(tmp_path):
    export_images(tmp_path, film(tmp_path / "day1.mp4"))
    with pytest.raises(ValueError, match="are not the frames of"):
        read_labels(export(tmp_path, [shape(1)]), film(tmp_path / "day2.mp4", row=36))


def test_exported_frames_do_not_go_to_the_video_of_an_earlier_project(tmp_path):
    deeplabcut(tmp_path / "project", "a", row=36)
    export_images(tmp_path, film(tmp_path / "elsewhere/day1.mp4"))
    read = read_labelled_frames([tmp_path / "project", export(tmp_path, [shape(1)])])
    assert read.frames[-1].video is None and not any(doubt.source for doubt in read.doubts)
