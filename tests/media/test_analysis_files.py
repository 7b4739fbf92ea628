"""What the analyses of SLEAP do not record is reported where it shows."""

import numpy as np
import pytest

from retracker import read_labels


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
