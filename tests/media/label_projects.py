"""Small videos of a moving square, and projects of DeepLabCut, SLEAP and the page that label it."""

import numpy as np
import pytest
import torch

from retracker.media.image import write_image
from retracker.media.video import read_frames
from retracker.media.video_writer import write_video
from retracker.study.project.clips import open_clip
from retracker.study.project.project_file import write_project
from retracker.study.project.session import Session

HEIGHT, WIDTH, NUM_FRAMES = 48, 64, 6


def centre(t, row=12):
    """Of the square, in ReTracker's coordinates."""
    return [10.0 + 8 * t, float(row)]


def film(path, row=12):
    video = torch.full((NUM_FRAMES, 3, HEIGHT, WIDTH), 30, dtype=torch.uint8)
    for t, frame in enumerate(video):
        x, y = map(int, centre(t, row))
        frame[:, y - 4 : y + 4, x - 4 : x + 4] = torch.tensor([250, 180, 90])[:, None, None]
    write_video(path, video, fps=8)
    return path


def pixels(video, t):
    return read_frames(video, [t])[0].permute(1, 2, 0).numpy()


def deeplabcut(root, name, frames=(1, 3), row=12, crop=None, *, with_images=True):
    """Add a video with a labelled nose to a project that was made on Windows."""
    video, folder = film(root / "videos" / f"{name}.mp4", row), root / "labeled-data" / name
    left, right, top, bottom = crop or (0, WIDTH, 0, HEIGHT)
    folder.mkdir(parents=True)
    text = "scorer,me,me,me,me\nbodyparts,nose,nose,tail,tail\ncoords,x,y,x,y\n"
    for t in frames:
        x, y = centre(t, row)
        text += f"labeled-data\\{name}\\img{t:03d}.png,{x - left - 0.5},{y - top - 0.5},,\n"
        if with_images:
            write_image(folder / f"img{t:03d}.png", read_frames(video, [t])[0, :, top:bottom, left:right])
    (folder / "CollectedData_me.csv").write_text(text, encoding="utf-8")
    config = root / "config.yaml"
    text = config.read_text(encoding="utf-8") if config.exists() else "scorer: me\nvideo_sets:\n"
    text += f"  C:\\Users\\me\\{name}.avi:\n    crop: {left}, {right}, {top}, {bottom}\n"
    config.write_text(text, encoding="utf-8")
    return video


def sleap_project(path, frames, **options):
    """``frames`` are (video, t, instances); an instance is its track's name or None, a nose and a tail."""
    sleap = pytest.importorskip("sleap_io", reason="pip install sleap-io")
    skeleton, videos, tracks = sleap.Skeleton(["nose", "tail"]), {}, {None: None}

    def instance(track, *points):
        track = tracks.setdefault(track, sleap.Track(track or ""))
        return sleap.Instance.from_numpy(np.array(points, float) - 0.5, skeleton, track=track)

    labelled = []
    for video, t, instances in frames:
        stored = videos.setdefault(video, sleap.Video(str(video)))
        labelled.append(sleap.LabeledFrame(stored, t, [instance(*one) for one in instances]))
    sleap.save_slp(sleap.Labels(labelled), str(path), verbose=False, **options)
    return path


def page_project(video, points, limit=2**30):
    """``points`` are a name and its keyframes (t, x, y). Below ``limit`` bytes it holds the video."""
    session = Session(open_clip(video, video.name), video.parent)
    for key, (name, (t, *xy), *corrections) in enumerate(points, 1):
        session.add(t, [xy])
        session.rename(key, name)
        for t, *xy in corrections:
            session.correct(key, t, xy)
    return write_project(session, {}, limit)[0]
