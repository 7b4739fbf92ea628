"""What the analyses of DeepLabCut and SLEAP do not record is reported where it shows."""

import pickle

import numpy as np
import pytest

from retracker import read_labels


@pytest.mark.parametrize("protocol", [2, 5])
@pytest.mark.parametrize("ending", ["", "_el_filtered"])
@pytest.mark.parametrize("crop", [[20, 600, 300, 400], (20, 600, 300, 400), [0, 600, 0, 400], None])
def test_a_cropped_analysis_is_reported(tmp_path, protocol, ending, crop):
    table = tmp_path / f"a{ending}.csv"
    table.write_text("scorer,s,s,s\nbodyparts,nose,nose,nose\ncoords,x,y,likelihood\n0,5,5,0.9\n")
    metadata = {"data": {"fps": np.float32(30), "cropping_parameters": crop, "nframes": 1}}
    (tmp_path / "a_meta.pickle").write_bytes(pickle.dumps(metadata, protocol))
    assert ("add 20 to each x and 300 to each y" in read_labels(table).description) == bool(crop and crop[0])


@pytest.mark.parametrize(("name", "is_said"), [("labels.csv", True), ("labels.000_a.analysis.csv", False)])
def test_a_table_of_sleap_that_names_no_video_may_be_of_several(tmp_path, name, is_said):
    (table := tmp_path / name).write_text("track,frame_idx,nose.x,nose.y\nann,2,5,5\nann,9,5,5\n")
    assert ("all in one video" in read_labels(table).description) == is_said


def test_an_analysis_of_image_files_is_not_called_damaged(tmp_path):
    io = pytest.importorskip("sleap_io")
    instance = io.Instance.from_numpy(np.array([[5.0, 5]]), io.Skeleton(["nose"]))
    frame = io.LabeledFrame(io.Video(["a.png", "b.png"], open_backend=False), 0, [instance])
    io.save_analysis_h5(io.Labels([frame]), str(tmp_path / "a.h5"))
    with pytest.raises(ValueError, match="an analysis of image files"):
        read_labels(tmp_path / "a.h5")
