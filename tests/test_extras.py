"""What imports an extra lazily works in a process of its own, where no other test has imported it.

The app and napari have such tests in demo/test_demo_command.py and napari_plugin/test_window.py.
"""

import os
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
import torch
from camera_files import write_dicom
from rigid_scene import SIZE, moving_points

from retracker import TrackResult
from retracker.media.video_writer import write_video

sys.path.append(str(Path(__file__).parent / "media"))
from foreign_files import NUM_FRAMES, sleap_labels, walk, write_sleap

TESTS = Path(__file__).parent
OFFLINE = {"WANDB_MODE": "offline", "WANDB_ERROR_REPORTING": "false", "ORT_DISABLE_TELEMETRY": "1"}


@pytest.fixture
def run(tmp_path):
    """Run some lines in a folder that has mouse1.mp4, and return the last line that they print."""
    write_video(tmp_path / "mouse1.mp4", torch.zeros(NUM_FRAMES, 3, 64, 96, dtype=torch.uint8), 15)
    variables = os.environ | OFFLINE
    variables |= {f"WANDB_{kind}_DIR": str(tmp_path / kind) for kind in ("CACHE", "CONFIG", "DATA")}
    variables["PYTHONPATH"] = os.pathsep.join(map(str, (TESTS.parent, TESTS)))

    def run(*lines):
        command = [sys.executable, "-c", "\n".join(["import retracker", *lines])]
        done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip().rpartition("\n")[2]

    return run


def test_sleaps_predictions_are_measured(run, tmp_path):
    write_sleap(tmp_path / "mouse1.mp4.predictions.slp", sleap_labels({"": walk()}))
    assert run("print(round(retracker.summarise('.').rows[0]['distance_px']))") == "58"


@pytest.mark.parametrize("name", ["labels.slp", "labels.analysis.h5"])
def test_sleaps_labels_are_read(run, tmp_path, name):
    write_sleap(tmp_path / name, sleap_labels({"": walk()}))
    assert run(f"print(retracker.read_labels({name!r}).queries[0].tolist())") == "[0.0, 18.5, 20.5]"


def test_a_frame_is_read_from_a_package_of_sleap(run, tmp_path):
    io = pytest.importorskip("sleap_io")
    nose = io.Instance.from_numpy(np.ones((1, 2)), io.Skeleton(["nose"]))
    frame = io.LabeledFrame(io.load_video(str(tmp_path / "mouse1.mp4")), 4, [nose])
    write_sleap(tmp_path / "labels.pkg.slp", io.Labels([frame]), embed="user")
    shape = run(
        "from pathlib import Path",
        "from retracker.media.labels.formats.sleap import packaged_frame",
        "print(packaged_frame(Path('labels.pkg.slp'), 'video0/video', 4).shape[:2])",
    )
    assert shape == "(64, 96)"


def test_fijis_selections_are_read(run, tmp_path):
    roifile = pytest.importorskip("roifile")
    oval = roifile.ImagejRoi(roitype=roifile.ROI_TYPE.OVAL, left=30, right=40, top=20, bottom=30)
    oval.tofile(tmp_path / "nose.roi")
    assert run("print(retracker.read_labels('nose.roi').queries.tolist())") == "[[0.0, 35.0, 25.0]]"


def test_a_dicom_loop_is_read(run, tmp_path):
    write_dicom(tmp_path / "loop.dcm", as_jpeg=True)
    opening = "from retracker.media.sources import open_frames"
    assert run(opening, "print(len(list(open_frames('loop.dcm'))))") == "6"


@pytest.mark.parametrize(
    ("package", "name", "start"), [("sleap_io", "a.slp", b"\x89HDF"), ("rerun", "a.rrd", b"RRF")]
)
def test_tracks_are_written(run, tmp_path, package, name, start):
    pytest.importorskip(package)
    ones = torch.ones(NUM_FRAMES, 1)
    TrackResult(tracks=torch.ones(NUM_FRAMES, 1, 2), visible=ones > 0, confidence=ones).save(
        tmp_path / "a.npz"
    )
    run(f"retracker.read_tracks('a.npz').save({name!r}, video='mouse1.mp4')")
    assert (tmp_path / name).read_bytes().startswith(start)


def test_colmap_reconstructs_tracks_and_leaves_the_handling_of_sigterm_alone(run, tmp_path):
    pytest.importorskip("pycolmap")
    write_video(tmp_path / "walk.mp4", torch.zeros(12, 3, *SIZE, dtype=torch.uint8), 15)
    moving_points(12).save(tmp_path / "a.npz")
    is_registered = run(
        "import os, signal",
        "signal.signal(signal.SIGTERM, lambda *_: None)",
        "retracker.read_tracks('a.npz').save('a_colmap', video='walk.mp4')",
        "signal.raise_signal(signal.SIGTERM)",
        "import pycolmap",
        "options = {'random_seed': 0, 'num_threads': 1}",
        "models = pycolmap.incremental_mapping('a_colmap/database.db', 'a_colmap/images', '.', options)",
        "print(max(one.num_reg_images() for one in models.values()) == len(os.listdir('a_colmap/images')))",
    )
    assert is_registered == "True"


def test_poselib_verifies_matches(run):
    pytest.importorskip("poselib")
    num_inliers = run(
        "import torch",
        "points = 100 * torch.rand(20, 2, generator=torch.Generator().manual_seed(0))",
        "print(int(retracker.verify(points, points + 5, 'homography', 'poselib').inliers.sum()))",
    )
    assert num_inliers == "20"


@pytest.mark.slow
def test_a_run_is_logged_to_wandb(run, tmp_path):
    pytest.importorskip("wandb")
    run(
        "import torch",
        "from retracker.training.wandb_logger import WandbLogger",
        "logger = WandbLogger('run', 'today', mode='offline')",
        "logger.experiment",
        "logger.log_metrics({'loss': 1.0}, 0)",
        "logger.log_image('image', torch.zeros(3, 8, 8, dtype=torch.uint8), 0)",
    )
    assert list(tmp_path.glob("run/wandb/offline-run-*/*.wandb"))


@pytest.mark.slow
def test_a_tracker_is_exported_and_loaded_by_onnx_runtime(run):
    for package in ("onnx", "onnxscript", "onnxruntime"):
        pytest.importorskip(package, reason="needs retracker[export]")
    run(
        "from functools import partial",
        "from pathlib import Path",
        "import torch",
        "from small_net import small_net",
        "from retracker.export.graph import export",
        "torch.onnx.export = partial(torch.onnx.export, optimize=False)",  # that would take most of the time
        "export(small_net(), Path(), height=48, width=64, points=2)",
        "from retracker.export.runtime import ExportedTracker",
        "ExportedTracker('track.onnx', threads=1)",
    )
