"""A later source reaches the frame and the animal that it means, or ``learn`` says that it does not."""

import shutil

import pytest
from label_projects import centre, deeplabcut, film, page_project, sleap_project

from retracker import read_labels
from retracker.detection.labels.reading import read_labelled_frames
from retracker.detection.labels.sources import DAMAGED_IMAGE, MISSING_IMAGE
from retracker.media.image import write_image
from retracker.media.video import read_frames
from retracker.media.video_writer import write_video

CROP = 8, 56, 4, 40


def table(path, *rows, header="t,x,y,name"):
    path.write_text("\n".join([header, *rows]))
    return path


def said(*sources):
    return " ".join(read_labelled_frames(sources).remarks)


def test_a_table_corrects_a_cropped_project_in_the_coordinates_of_its_video(tmp_path):
    deeplabcut(tmp_path / "project", "a", [1], crop=CROP)
    [frame] = read_labelled_frames([tmp_path / "project", table(tmp_path / "fix.csv", "1,20,14,nose")]).frames
    assert (frame.image.shape[:2], frame.points.tolist()) == ((36, 48), [[[12, 10]]])


def test_a_cropped_project_corrects_a_table(tmp_path):
    video = deeplabcut(tmp_path, "a", [1], crop=CROP)
    [frame] = read_labelled_frames([table(video.with_suffix(".csv"), "1,20,14,nose"), tmp_path]).frames
    assert frame.points.tolist() == [[centre(1)]]


@pytest.mark.parametrize("order", [1, -1])
def test_a_copy_of_a_cropped_project_without_its_videos_shifts_no_label(tmp_path, order):
    deeplabcut(project := tmp_path / "lab/project", "a", [1], crop=CROP)
    deeplabcut(copy := tmp_path / "home/copy", "a", [1], crop=CROP).unlink()
    [alone], [merged] = (
        read_labelled_frames(given).frames for given in ([project], [project, copy][::order])
    )
    assert merged.points.tolist() == alone.points.tolist()


def test_two_crops_of_one_frame_stay_two(tmp_path):
    deeplabcut(tmp_path / "one", "a", [1], crop=CROP)
    deeplabcut(tmp_path / "other", "a", [1], crop=(0, 32, 0, 32))
    assert len(read_labelled_frames([tmp_path / "one", tmp_path / "other"]).frames) == 2


def test_a_correction_that_misses_the_image_of_a_changed_video_is_named(tmp_path):
    video = film(deeplabcut(tmp_path, "a"), row=36)
    assert "both are learnt" in said(tmp_path, table(video.with_suffix(".csv"), "1,20,14,nose"))


def test_a_correction_on_a_converted_copy_is_named(tmp_path):
    video = deeplabcut(tmp_path / "project", "a")
    write_video(tmp_path / "a.mp4", read_frames(video, range(6)).clamp(min=33), fps=8)
    assert "both are learnt" in said(tmp_path / "project", table(tmp_path / "a.csv", "1,20,14,nose"))


def test_frames_that_earlier_sources_have_are_counted(tmp_path):
    deeplabcut(tmp_path, "a")
    labels = read_labelled_frames([tmp_path, table(tmp_path / "fix.csv", "1,20,14,nose", "2,9,9,nose")])
    assert [source.num_shared for source in labels.sources] == [0, 1]


def test_a_missing_image_is_told_from_a_damaged_one(tmp_path):
    deeplabcut(tmp_path, "a")
    (tmp_path / "labeled-data/a/img001.png").unlink()
    (tmp_path / "labeled-data/a/img003.png").write_bytes(b"lost")
    doubts = {MISSING_IMAGE.of("labeled-data/a/img001.png"), DAMAGED_IMAGE.of("labeled-data/a/img003.png")}
    assert doubts <= {doubt._replace(source="") for doubt in read_labelled_frames([tmp_path]).doubts}


def test_a_namesake_from_another_day_is_named(tmp_path):
    film(tmp_path / "day1/cam.mp4")
    frames = [(film(tmp_path / "day2/cam.mp4", 36), 1, [(None, (5, 5), (9, 9))])]
    project = sleap_project(tmp_path / "day1/labels.slp", frames)
    shutil.rmtree(tmp_path / "day2")
    assert "cam.mp4 is taken to be" in said(project)


def test_a_recording_with_as_many_bytes_does_not_get_the_labels_of_a_project(tmp_path):
    own, other = film(tmp_path / "day1.mp4"), film(tmp_path / "day2.mp4", 36)
    for video in (own, other):
        video.write_bytes(video.read_bytes().ljust(2**15, b"\0"))
    project = page_project(own, [("nose", (1, *centre(1)))], limit=0)
    with pytest.raises(ValueError, match=r"holds the labels of .*day1"):
        read_labels(project, other)


def test_a_renamed_video_keeps_its_labels_beside_a_namesake_of_another_size(tmp_path):
    video = film(tmp_path / "cam.mp4")
    project = page_project(video, [("nose", (1, *centre(1)))], limit=0)
    renamed = video.rename(tmp_path / "cam_day2.mp4")
    video.write_bytes(film(video, 36).read_bytes().ljust(2**15, b"\0"))
    assert read_labels(project, renamed).names == ("nose",)


def test_a_landmark_does_not_make_another_recording_of_its_arena_a_copy(tmp_path):
    project = page_project(film(tmp_path / "ann.mp4"), [("corner", (1, 60, 44))], limit=0)
    with pytest.raises(ValueError, match=r"holds the labels of .*ann"):
        read_labels(project, film(tmp_path / "bob.mp4", 36))


def test_a_skeleton_follows_the_spelling_of_an_earlier_source(tmp_path):
    video = deeplabcut(tmp_path, "a")
    with (tmp_path / "config.yaml").open("a") as config:
        config.write("skeleton: [[nose, tail]]\n")
    first = table(video.with_suffix(".csv"), "2,20,14,Nose", "2,9,9,Tail")
    assert read_labelled_frames([first, tmp_path]).edges == (("Nose", "Tail"),)


def test_a_line_of_a_skeleton_to_no_part_is_named(tmp_path):
    deeplabcut(tmp_path, "a")
    with (tmp_path / "config.yaml").open("a") as config:
        config.write("skeleton: [[nose, neck]]\n")
    assert "parts without labels (neck)" in said(tmp_path)


@pytest.mark.parametrize("header", ["Slice,X,Y,Name,Individual", "axis-0,axis-1,axis-2,label,individual"])
@pytest.mark.parametrize("names", [("nose", "nose"), ("ann_nose", "bob_nose")])
def test_a_column_of_individuals_counts_in_the_tables_of_fiji_and_napari(tmp_path, header, names):
    source = table(tmp_path / "a.csv", f"1,5,5,{names[0]},ann", f"2,9,9,{names[1]},bob", header=header)
    assert read_labels(source).names == ("ann_nose", "bob_nose")


def test_a_layer_without_time_is_said_to_lie_in_the_first_frame(tmp_path):
    source = table(tmp_path / "a.csv", "5,5", header="axis-0,axis-1")
    assert "in the first frame" in read_labels(source).description


def test_a_video_that_two_sources_reach_by_different_paths_is_the_only_one(tmp_path):
    deeplabcut(tmp_path, "a")
    tables = table(tmp_path / "videos/../videos/a.csv", "2,9,9,nose"), table(tmp_path / "b.csv", "4,9,9,nose")
    assert len(read_labelled_frames([tmp_path, *tables]).frames) == 4


def test_the_video_that_a_table_after_a_project_is_taken_for_is_named(tmp_path):
    video = deeplabcut(tmp_path, "day1")
    assert f"taken to be of {video}" in said(tmp_path, table(tmp_path / "fixes.csv", "1,19,13,nose"))


def test_a_date_in_a_tables_name_is_no_numbered_video(tmp_path):
    deeplabcut(tmp_path, "1")
    (fixes := tmp_path / "2024-05-01_fixes.csv").write_text("t,x,y,name\n1,19,13,nose\n")
    assert read_labelled_frames([tmp_path, fixes]).frames[0].points[0, 0, 0] == 19


def test_a_label_that_was_only_rounded_is_not_called_a_correction(tmp_path):
    deeplabcut(tmp_path, "a")
    (copy := tmp_path / "a.csv").write_text("t,x,y,name\n1,18.00001,12,nose\n")
    assert "corrects" not in " ".join(read_labelled_frames([tmp_path, copy]).remarks)


@pytest.mark.parametrize(("name", "t"), [("fixes.csv", 1), ("img003.csv", 0)])
def test_a_table_of_a_projects_extracted_images_corrects_their_frames(tmp_path, name, t):
    deeplabcut(tmp_path, "a")
    (fixes := tmp_path / name).write_text(f"t,x,y,name\n{t},35,13,nose\n")
    frames = read_labelled_frames([tmp_path, fixes], tmp_path / "labeled-data/a").frames
    assert [(frame.frame, frame.points[0, 0, 0]) for frame in frames] == [(1, 18), (3, 35)]


def test_a_frame_that_only_a_later_source_shows_to_be_doubled_is_named(tmp_path):
    video = deeplabcut(tmp_path / "project", "a", [1])
    image = tmp_path / "project/labeled-data/a/img001.png"
    write_image(image, read_frames(video, [1])[0].clamp(min=33))  # as another decoder gives it
    shutil.copy(image, tmp_path / "photo.png")
    of_image = table(tmp_path / "photo.csv", "0,20,14,nose")
    of_video = table(video.with_suffix(".csv"), "1,20,14,nose")
    assert "give it first" in said(of_image, of_video, tmp_path / "project")


def copied_table(folder):
    """Return a copy of a cropped project's table outside the project, and its video."""
    video = deeplabcut(folder / "project", "a", [1], crop=CROP)
    return shutil.copy(folder / "project/labeled-data/a/CollectedData_me.csv", folder / "fixed.csv"), video


@pytest.mark.parametrize("has_video", [False, True])
def test_a_copy_of_a_cropped_projects_table_is_refused_without_its_images(tmp_path, has_video):
    copy, video = copied_table(tmp_path)
    if has_video:
        shutil.copy(video, tmp_path)
    with pytest.raises(ValueError, match="may be cropped like others"):
        read_labelled_frames([tmp_path / "project", copy])


def test_a_copy_of_a_cropped_projects_table_shifts_no_label(tmp_path):
    copy, _ = copied_table(tmp_path)
    [frame] = read_labelled_frames([tmp_path / "project", copy], tmp_path / "project").frames
    assert frame.points.tolist() == [[[10, 8]]]


def test_queries_without_their_images_and_project_may_be_of_a_crop(tmp_path):
    assert "if the missing images were cropped" in read_labels(*copied_table(tmp_path)).description


def test_an_extracted_image_does_not_correct_the_one_that_has_taken_its_place(tmp_path):
    video = deeplabcut(tmp_path / "project", "a", [1, 3])
    for t in (0, 1, 3, 4, 5):
        write_image(tmp_path / f"photos/a/p{t}.png", read_frames(video, [t])[0])
    assert read_labels(tmp_path / "project", tmp_path / "photos/a").queries[:, 0].tolist() == [1]


@pytest.mark.parametrize(
    ("row", "is_said"), [("1,9,9,tail,ann", True), ("1,6,6,nose,ann", False), ("2,9,9,tail,ann", False)]
)
def test_a_label_that_only_its_name_adds_to_one_of_two_animals_is_named(tmp_path, row, is_said):
    header = "t,x,y,name,individual"
    first = table(
        film(tmp_path / "a.mp4").with_suffix(".csv"), "1,5,5,nose,ann", "1,40,9,nose,bob", header=header
    )
    assert (
        "call the animals the same" in said(first, table(tmp_path / "fix.csv", row, header=header))
    ) == is_said


@pytest.mark.parametrize(("name", "is_said"), [("corrected.csv", True), ("machinelabels.csv", False)])
def test_a_projects_table_under_another_name_is_said_not_to_be_read(tmp_path, name, is_said):
    deeplabcut(tmp_path, "a")
    deeplabcut(tmp_path, "b", row=30)
    folder = tmp_path / "labeled-data/b"
    (folder / "CollectedData_me.csv").rename(folder / name)
    assert (f"without b/{name}" in said(tmp_path)) == is_said


def test_two_crops_of_one_frame_are_said_to_be_learnt_as_two(tmp_path):
    deeplabcut(tmp_path / "first", "a", [1], crop=CROP)
    deeplabcut(tmp_path / "second", "a", [1], crop=(2, 60, 2, 44))
    assert "both are learnt" in said(tmp_path / "first", tmp_path / "second")


def test_a_project_that_has_lost_its_images_and_its_crop_is_refused_beside_a_cropped_one(tmp_path):
    deeplabcut(tmp_path / "first", "a", [1], crop=CROP)
    deeplabcut(tmp_path / "second", "a", [1], with_images=False)
    with pytest.raises(ValueError, match="may be cropped like others"):
        said(tmp_path / "first", tmp_path / "second")


def test_a_projects_other_images_show_that_its_missing_one_is_no_crop(tmp_path):
    deeplabcut(tmp_path / "first", "a", [1], crop=CROP)
    deeplabcut(tmp_path / "second", "a", [2, 3])
    (tmp_path / "second/labeled-data/a/img003.png").unlink()
    frames = read_labelled_frames([tmp_path / "first", tmp_path / "second"]).frames
    assert frames[-1].points.tolist() == [[centre(3)]]


def test_a_correction_of_a_frame_with_two_crops_is_refused(tmp_path):
    video = deeplabcut(tmp_path / "first", "a", [1], crop=CROP)
    deeplabcut(tmp_path / "second", "a", [1], crop=(2, 60, 2, 44))
    with pytest.raises(ValueError, match="frame 1: earlier sources have several crops"):
        said(tmp_path / "first", tmp_path / "second", table(video.with_suffix(".csv"), "1,20,14,nose"))


def test_a_misspelt_animal_is_refused_with_its_file_and_frame(tmp_path):
    pair = table(tmp_path / "pair.csv", "1,5,5,nose,ann", "1,40,5,nose,bob", header="t,x,y,name,individual")
    fix = table(tmp_path / "fix.csv", "2,40,5,bobb_nose")
    with pytest.raises(ValueError, match=r"fix\.csv: a\.mp4, frame 2: bobb_nose is neither"):
        read_labelled_frames([pair, fix], film(tmp_path / "a.mp4"))


def test_a_detectors_animals_stay_two_if_sleap_corrects_one_in_each_frame(tmp_path):
    video, animals = film(tmp_path / "a.mp4"), ("ann", "bob")
    frames = [(video, t, [(animal, (5, 5), (9, 9))]) for t, animal in enumerate(animals)]
    known = {f"{animal}_{part}": (animal, part) for animal in animals for part in ("nose", "tail")}
    assert (
        read_labelled_frames([sleap_project(tmp_path / "a.slp", frames)], known=known).individuals == animals
    )


def test_a_track_of_fiji_does_not_take_its_name_from_another_video(tmp_path):
    rows = "1,1,5,5,nose,a.mp4", "1,1,5,5,,b.mp4"
    source = table(tmp_path / "all.csv", *rows, header="Track no,Slice no,X,Y,name,video")
    assert read_labels(source, film(tmp_path / "b.mp4")).names == ("track1",)


def layer_of_two_animals(folder, columns):
    rows = "1,5,5,nose,ann,1", "2,5,5,nose,bob,1"
    return read_labels(table(folder / "a.csv", *rows, header=f"axis-0,axis-1,axis-2,label,{columns}"))


def test_a_layer_with_likelihoods_may_have_a_column_individual(tmp_path):
    assert layer_of_two_animals(tmp_path, "individual,likelihood").individuals == ("ann", "bob")


@pytest.mark.parametrize(("columns", "is_said"), [("id,size", True), ("id,likelihood", False)])
def test_a_column_id_that_is_not_read_is_named(tmp_path, columns, is_said):
    assert ("without its column id" in layer_of_two_animals(tmp_path, columns).description) == is_said


def test_a_video_that_only_the_first_row_names_is_that_of_all(tmp_path):
    source = table(tmp_path / "all.csv", "5,5,1,a.mp4", "5,5,2,", header="X,Y,Slice,video")
    assert len(read_labels(source, film(tmp_path / "a.mp4")).queries) == 2
