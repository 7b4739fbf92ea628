"""Labels whose images or videos are turned, or have changed since they were labelled."""

import shutil
import zipfile

import av
import numpy as np
import pytest
import torch
from label_projects import HEIGHT, NUM_FRAMES, WIDTH, deeplabcut, film, sleap_project
from label_samples import tracker_project
from PIL import Image

from retracker import Label, StoredVideo, TrackResult, read_labels
from retracker.detection.labels import read_labelled_frames
from retracker.media.image import write_image
from retracker.media.labels.formats import read_label_file, sleap
from retracker.media.labels.records import LabelledVideo
from retracker.media.video import read_frames, write_video

SPOT = 20, 5  # in the stored pixels


def photographs(folder, orientation=1):
    """Write a project of SLEAP with a label on the white pixel of a photograph. Return both files."""
    io = pytest.importorskip("sleap_io")
    pixels, exif = np.zeros((HEIGHT, WIDTH, 3), np.uint8), Image.Exif()
    pixels[SPOT[::-1]], exif[274] = 255, orientation
    (folder / "photos").mkdir()
    Image.fromarray(pixels).save(photo := folder / "photos/a.png", exif=exif)
    instance = io.Instance.from_numpy(np.array([SPOT], float), io.Skeleton(["nose"]))
    io.save_slp(io.Labels([io.LabeledFrame(io.Video([str(photo)]), 0, [instance])]), str(folder / "a.slp"))
    return folder / "a.slp", photo


@pytest.mark.parametrize("orientation", range(1, 9))
def test_sleaps_label_is_learnt_on_its_pixel_of_a_turned_photograph(tmp_path, orientation):
    project, _ = photographs(tmp_path, orientation)
    [frame] = read_labelled_frames([project]).frames
    x, y = frame.points[0, 0].astype(int)
    assert frame.image[y, x].min() == 255


@pytest.mark.parametrize("orientation", range(1, 9))
def test_a_query_on_a_turned_photograph_returns_to_its_pixel_in_sleap(tmp_path, orientation):
    project, photo = photographs(tmp_path, orientation)
    [query] = read_labels(project, photo.parent).queries.tolist()
    sleap.write(tmp_path / "b.slp", [Label("nose", *query)], images=[str(photo)])
    written = pytest.importorskip("sleap_io").load_slp(str(tmp_path / "b.slp"))
    assert tuple(written[0][0].numpy()[0]) == SPOT


@pytest.mark.parametrize("scale", [1, 2])
def test_photographs_that_were_resized_are_named(tmp_path, scale):
    project, photo = photographs(tmp_path)
    Image.new("RGB", (scale * WIDTH, scale * HEIGHT)).save(photo)
    assert ("were resized" in " ".join(read_labelled_frames([project]).remarks)) == (scale != 1)


@pytest.mark.parametrize(("num_tracked", "is_named"), [(NUM_FRAMES, True), (2, False)])
def test_a_video_that_is_shorter_than_its_result_is_named(tmp_path, num_tracked, is_named):
    video, ones = film(tmp_path / "a.mp4"), torch.ones(num_tracked, 1)
    arrays = {"tracks": torch.ones(num_tracked, 1, 2), "visible": ones > 0, "confidence": ones}
    result = TrackResult(**arrays, queries=torch.ones(1, 3), names=("nose",), size=(HEIGHT, WIDTH))
    result.save(tmp_path / "a.npz")
    write_video(video, read_frames(video, range(2, NUM_FRAMES)), fps=8)
    assert ("start has changed" in " ".join(read_labelled_frames([tmp_path / "a.npz"]).remarks)) == is_named


@pytest.mark.parametrize(("folder", "words"), [("day1", "found by name below"), ("other", "and not")])
def test_the_choice_between_a_moved_video_and_a_namesake_nearby_is_said(tmp_path, folder, words):
    video = film(tmp_path / "rec/day1/top.mp4")
    film(tmp_path / "project/videos/top.mp4", 36)
    project = sleap_project(tmp_path / "project/a.slp", [(video, 1, [(None, (5, 5), (9, 9))])])
    video.unlink()
    film(tmp_path / "archive" / folder / "top.mp4")
    assert words in " ".join(read_labelled_frames([project], tmp_path / "archive").remarks)


def test_a_linked_video_that_has_not_moved_gives_way_to_no_namesake(tmp_path):
    (link := tmp_path / "videos/top.mp4").parent.mkdir()
    link.symlink_to(film(tmp_path / "raw/top.mp4"))
    project = sleap_project(tmp_path / "a.slp", [(link, 1, [(None, (5, 5), (9, 9))])])
    film(tmp_path / "other/videos/top.mp4", 36)
    assert read_labelled_frames([project], tmp_path / "other").frames[0].video.samefile(link)


@pytest.mark.parametrize("num_dropped", [0, 6])
def test_dropped_frames_in_a_video_of_sleap_are_named(tmp_path, num_dropped):
    with av.open(video := tmp_path / "a.mp4", "w") as container:
        stream = container.add_stream("libx264", rate=8, width=WIDTH, height=HEIGHT)
        for t in range(20):
            frame = av.VideoFrame.from_ndarray(np.zeros((HEIGHT, WIDTH, 3), np.uint8))
            frame.pts = t + num_dropped * (t >= 10)
            container.mux(stream.encode(frame))
        container.mux(stream.encode())
    project = sleap_project(tmp_path / "a.slp", [(video, 1, [(None, (5, 5), (9, 9))])])
    assert ("uneven frame rate" in " ".join(read_labelled_frames([project]).remarks)) == bool(num_dropped)


def test_rows_that_keep_the_former_name_of_their_folder_are_named(tmp_path):
    deeplabcut(tmp_path, "top", [1])
    deeplabcut(tmp_path, "top_day2", [3])
    table = tmp_path / "labeled-data/top_day2/CollectedData_me.csv"
    table.write_text(table.read_text().replace("top_day2", "top"))
    assert "rows of the folder top_day2 on frames of top," in " ".join(
        read_labelled_frames([tmp_path]).remarks
    )


def test_a_further_table_of_lightning_pose_is_named(tmp_path):
    deeplabcut(tmp_path, "a")
    (tmp_path / "config.yaml").unlink()
    (tmp_path / "labeled-data/a/CollectedData_me.csv").rename(tmp_path / "CollectedData.csv")
    (tmp_path / "CollectedData_new.csv").touch()
    assert "without CollectedData_new.csv" in " ".join(read_labelled_frames([tmp_path]).remarks)


def test_a_copy_of_an_extracted_image_is_the_same_frame(tmp_path):
    deeplabcut(tmp_path, "a", [1])
    extracted = tmp_path / "labeled-data/a/img001.png"
    Image.fromarray(np.asarray(Image.open(extracted)) ^ 1).save(extracted)  # as another decoder gives it
    copy = shutil.copy(extracted, tmp_path / "copy.png")
    [frame] = read_labelled_frames([tmp_path, [Label("nose", np.nan, 19, 13, image=str(copy))]]).frames
    assert frame.points[0, 0].tolist() == [19, 13]


def downloaded(folder, video):
    """Write a result as the browser app does: with the name of its video, but without the way to it."""
    arrays = {"tracks": np.ones((2, 1, 2)), "visible": np.ones((2, 1)), "confidence": np.ones((2, 1))}
    (path := folder / "Downloads/result.npz").parent.mkdir()
    np.savez(path, **arrays, queries=[[0.0, 5, 5]], names=["nose"], video=video)
    return path


@pytest.mark.parametrize("given", [None, "day2/top.mp4"])
def test_a_downloaded_result_corrects_no_other_video(tmp_path, given):
    deeplabcut(tmp_path / "project", "a")
    sources = [tmp_path / "project", downloaded(tmp_path, "day1/top.mp4")]
    with pytest.raises(ValueError, match=r"is missing \(day1/top\.mp4\)"):
        read_labelled_frames(sources, given and film(tmp_path / given))


@pytest.mark.parametrize(("name", "place"), [("day1/top.mp4", "rec"), ("b.mp4", None)])
def test_a_downloaded_result_finds_its_video_by_name(tmp_path, name, place):
    for row, stem in ((12, "a"), (20, "b")):
        deeplabcut(tmp_path / "project", stem, row=row)
    for day in ("day1", "day2"):
        film(tmp_path / "rec" / day / "top.mp4", 30)
    sources = [tmp_path / "project", downloaded(tmp_path, name)]
    assert read_labelled_frames(sources, place and tmp_path / place).frames[-1].video.match(name)


@pytest.mark.parametrize(
    "folders", [("control", "treated"), ("day1/cam", "day2/cam"), ("ann/a/b", "bob/a/b")]
)
def test_a_downloaded_result_tells_the_namesakes_of_earlier_sources_apart(tmp_path, folders):
    videos = [film(tmp_path / folder / "top.mp4", 12 + 9 * n) for n, folder in enumerate(folders)]
    earlier = [Label("nose", 1, 5, 5, video=StoredVideo.of(video)) for video in videos]
    result = downloaded(tmp_path, f"{folders[1]}/top.mp4")
    assert read_labelled_frames([earlier, result]).frames[-1].video == videos[1]
    with pytest.raises(ValueError, match="is missing"):
        read_labelled_frames([earlier[:1], result])


def test_a_result_without_corrections_does_not_stop_the_others(tmp_path):
    deeplabcut(tmp_path, "a")
    ones = torch.ones(2, 1)
    result = TrackResult(tracks=torch.ones(2, 1, 2), visible=ones > 0, confidence=ones / 2, names=("nose",))
    result.save(tmp_path / "b.npz")
    assert "has no corrections" in " ".join(read_labelled_frames([tmp_path, tmp_path / "b.npz"]).remarks)
    with pytest.raises(ValueError, match="only results without corrections"):
        read_labelled_frames([tmp_path / "b.npz"] * 2)


@pytest.mark.parametrize("title", ["images:f3", "images:0001-0005-0005:f3.png", "f3.png"])
def test_fijis_point_goes_to_the_image_that_its_label_names(tmp_path, title):
    (folder := tmp_path / "images").mkdir()
    for n in (1, 2, 3):
        Image.new("RGB", (WIDTH, HEIGHT), n).save(folder / f"f{n}.png")
    (table := tmp_path / "a.csv").write_text(f" ,Label,X,Y,Slice,name\n1,{title},5,5,1,nose\n")
    assert (
        read_labels(table, folder).queries[0, 0] == read_labelled_frames([table], folder).frames[0].frame == 2
    )


@pytest.mark.parametrize("header", ["Slice,X,Y", "axis-0,axis-1,axis-2"])
def test_pooled_rows_of_a_program_go_to_the_videos_that_they_name(tmp_path, header):
    videos = [film(tmp_path / "a.mp4"), film(tmp_path / "b.mp4", 30)]
    (table := tmp_path / "all.csv").write_text(f"{header},name,video\n1,5,5,nose,a.mp4\n2,6,7,nose,b\n")
    assert [frame.video for frame in read_labelled_frames([table], videos[0]).frames] == videos


@pytest.mark.parametrize(("header", "is_said"), [("X,Y,Frame", True), ("x,y,frame", False)])
def test_a_table_with_fijis_headings_is_said_to_count_from_zero(tmp_path, header, is_said):
    (table := film(tmp_path / "a.mp4").with_suffix(".csv")).write_text(f"{header},name\n5,5,1,nose\n")
    assert ("counted from 0" in " ".join(read_labelled_frames([table]).remarks)) == is_said


def test_the_video_in_an_archive_of_tracker_is_said_not_to_be_used(tmp_path):
    with zipfile.ZipFile(tmp_path / "a.trz", "w") as archive:
        archive.writestr("a.trk", tracker_project(""))
    assert "without any video in the archive" in read_labels(tmp_path / "a.trz").description


@pytest.mark.parametrize(
    ("config", "frames", "unused"),
    [("data: {}", [1], "labeled-data/a/"), ("scorer: me", [1, 3], "CollectedData.csv")],
)
def test_a_converted_project_is_read_as_its_configuration_says(tmp_path, config, frames, unused):
    deeplabcut(tmp_path, "a")
    (tmp_path / "config.yaml").write_text(config)
    lines = (tmp_path / "labeled-data/a/CollectedData_me.csv").read_text().splitlines()
    (tmp_path / "CollectedData.csv").write_text("\n".join(lines[:-1]))
    labels = read_labelled_frames([tmp_path])
    assert [frame.frame for frame in labels.frames] == frames
    assert f"without {unused}" in " ".join(labels.remarks)


@pytest.mark.parametrize(("whole", "rows"), [(1, [8, 12]), (3, [12, 8])])
def test_only_the_labels_of_cropped_images_are_moved_by_the_crop(tmp_path, whole, rows):
    video = deeplabcut(tmp_path, "a", crop=(6, 60, 4, 40))
    write_image(tmp_path / f"labeled-data/a/img00{whole}.png", read_frames(video, [whole])[0])
    assert read_labels(tmp_path, video).queries[:, 2].tolist() == rows


def derived_project(path, files, source, **options):
    """Write a project of SLEAP with a label in frame 0 of a video that was made of another."""
    io = pytest.importorskip("sleap_io")
    video = io.Video(files, source_video=io.Video(str(source)))
    instance = io.Instance.from_numpy(np.array([[18.0, 12]]), io.Skeleton(["nose"]))
    io.save_slp(io.Labels([io.LabeledFrame(video, 0, [instance])]), str(path), **options)
    return path


@pytest.mark.parametrize("embed", [False, True])
def test_a_project_that_sleap_has_imported_corrects_the_frames_of_its_images(tmp_path, embed):
    video = deeplabcut(tmp_path, "a")
    project = derived_project(
        tmp_path / "a.slp", sorted(map(str, tmp_path.rglob("img*.png"))), video, embed=embed
    )
    frames = read_labelled_frames([tmp_path, project]).frames
    assert [(one.frame, one.points[0, 0, 0]) for one in frames] == [(1, 18.5), (3, 34)]


def test_the_labels_of_a_transformed_video_do_not_go_to_its_source(tmp_path):
    flipped = film(tmp_path / "flipped.mp4", 36)
    project = derived_project(tmp_path / "a.slp", str(flipped), film(tmp_path / "a.mp4"))
    assert read_labelled_frames([project]).frames[0].video == flipped


def test_points_that_fiji_has_measured_in_a_substack_are_said_to_be(tmp_path):
    (table := tmp_path / "a.csv").write_text(" ,Label,X,Y,Slice\n1,Substack (4-37-11):0.10 s,5,5,1\n")
    assert "slices of a substack" in read_labels(table).description


def measured_in_images(folder, *rows):
    """Read rows (Label, Slice, video) of Fiji for a folder with the images 0.png to 3.png."""
    (images := folder / "images").mkdir()
    for n in range(4):
        Image.new("RGB", (WIDTH, HEIGHT)).save(images / f"{n}.png")
    (folder / "a.csv").write_text("\n5,5,".join(["X,Y,Label,Slice,video", *rows]))
    return read_label_file(folder / "a.csv", LabelledVideo(images))


@pytest.mark.parametrize(
    ("rows", "frames"),
    [
        (["Stack:2,2,"], [1]),
        (["images-1:3,1,Images"], [3]),
        (["images:3,1,images", "day2:3.png,1,day2"], [3, 0]),
    ],
)
def test_only_a_slice_that_is_called_like_an_image_of_its_folder_is_taken_for_it(tmp_path, rows, frames):
    assert [label.frame for label in measured_in_images(tmp_path, *rows).labels] == frames


@pytest.mark.parametrize(
    ("rows", "words"),
    [(["images:2,1,", "images:7,2,"], "'images:7' is no image"), ([",1,a.mp4", ",2,"], "names no video")],
)
def test_a_row_without_its_image_or_video_is_refused(tmp_path, rows, words):
    with pytest.raises(ValueError, match=f"line 3: {words}"):
        measured_in_images(tmp_path, *rows)


def test_a_column_video_that_only_numbers_it_is_said_not_to_be_read(tmp_path):
    assert "without its column video (1)" in measured_in_images(tmp_path, ",2,1").remark


def test_naparis_labels_on_a_turned_photograph_are_to_be_checked(tmp_path):
    _, photo = photographs(tmp_path, 3)
    (table := tmp_path / "b.csv").write_text("axis-0,axis-1,axis-2,name\n0,5,5,nose\n")
    assert "the labels fit them (a.png)" in " ".join(read_labelled_frames([table], photo.parent).remarks)


def test_trackers_automatic_marks_are_said_to_be_left_out(tmp_path):
    (tmp_path / "a.trk").write_text(tracker_project("<property>{2,4}</property>"))
    assert "that are no key frames (1)" in read_labels(tmp_path / "a.trk").description


def test_a_table_of_one_view_above_deeplabcuts_tables_is_named(tmp_path):
    deeplabcut(tmp_path, "a")
    (tmp_path / "CollectedData_top.csv").touch()
    assert "without CollectedData_top.csv" in " ".join(read_labelled_frames([tmp_path]).remarks)


@pytest.mark.parametrize("name", ["a", "a_cut"])
def test_a_cut_between_the_labelled_frames_is_named_for_queries(tmp_path, name):
    whole = deeplabcut(tmp_path, "a")
    write_video(video := whole.with_stem(name), read_frames(whole, [0, 1, 3, 4, 5]), fps=8)
    assert "differ from this video at least in frame 3" in read_labels(tmp_path, video).description


@pytest.mark.parametrize("cells", ["day1,", ",day1.mp4"])
def test_the_only_video_of_fijis_rows_is_read_from_either_column(tmp_path, cells):
    (table := tmp_path / "a.csv").write_text(f"X,Y,Slice,video,file\n5,5,1,{cells}\n")
    with pytest.raises(ValueError, match="holds the labels of day1"):
        read_labels(table, film(tmp_path / "day2.mp4"))


def labels_at(path):
    np.savez(path, tracks=np.ones((NUM_FRAMES, 1, 2)), visible=np.ones((NUM_FRAMES, 1)), names=["nose"])


def test_a_folder_of_results_is_not_learnt_from_its_drawn_videos(tmp_path):
    labels_at(film(tmp_path / "a_tracks.mp4").with_suffix(".npz"))
    with pytest.raises(ValueError, match=r"tracks drawn in .* name these files"):
        read_labelled_frames([tmp_path])


def test_labels_that_have_no_video_in_their_folder_are_named(tmp_path):
    labels_at(film(tmp_path / "a.mp4").with_suffix(".npz"))
    labels_at(tmp_path / "b.npz")
    assert "no video of their name (b.npz)" in " ".join(read_labelled_frames([tmp_path]).remarks)
