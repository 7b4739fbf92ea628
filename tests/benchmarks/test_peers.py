"""CoTracker behind our call, around a stand-in for it: coordinates, windows, support points."""

from pathlib import Path

import numpy as np
import pytest
import torch
from benchmarking import method

from retracker.benchmarks.peer_nets import CoTrackerSettings, load_predictor, support_points

# A "tracker" that says of every query where the light is (in indices of the pixels it sees), how bright it
# is, and moves all of it by ``bias`` for each point it is asked for together with.
HUBCONF = """
import torch

class Light(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.bias = torch.nn.Parameter(torch.zeros(2))

    def init_video_online_processing(self):
        self.state, self.start = [], 0

    def forward(self, video, queries, iters, is_online=False):
        assert iters == 6 and video.shape[0] == queries.shape[0] == 1 and video.shape[-2:] == (48, 64)
        if is_online:  # windows of eight frames, four apart; a window may be cut short by the end only
            assert video.shape[1] <= 8 and len(self.state) <= self.start + 4
            self.state = self.state[: self.start] + list(video[0])
            self.start += 4
            video = torch.stack(self.state)[None]
        light = video[0].mean(1)
        y, x = torch.meshgrid(torch.arange(48.0), torch.arange(64.0), indexing="ij")
        total = light.sum((1, 2)).clamp(min=1)
        centre = torch.stack([(light * x).sum((1, 2)) / total, (light * y).sum((1, 2)) / total], -1)
        count = queries.shape[1]
        coords = centre[None, :, None].expand(1, -1, count, 2) + self.bias * count
        seen = (light.amax((1, 2)) / 255)[None, :, None].expand(1, -1, count)
        return coords, seen, torch.full_like(seen, 0.9), None

class Predictor(torch.nn.Module):
    def __init__(self, pretrained, step):
        super().__init__()
        self.model, self.step, self.interp_shape = Light(), step, (48, 64)
        if pretrained:
            raise RuntimeError("no network\\nand no cache")

def cotracker3_offline(*, pretrained=True, **kwargs):
    return Predictor(pretrained, step=None)

def cotracker3_online(*, pretrained=True, **kwargs):
    return Predictor(pretrained, step=4)
"""


@pytest.fixture
def repository(tmp_path):
    """A folder as a clone of co-tracker's would be, and weights beside it."""
    (tmp_path / "hubconf.py").write_text(HUBCONF)
    torch.save({"bias": torch.zeros(2)}, tmp_path / "weights.pth")
    return tmp_path


def loaded(repository, name, **settings):
    """The tracker of a yaml of configs/tracker, from a local copy."""
    parts = {"source": "local", "repository": repository, "checkpoint": repository / "weights.pth"}
    parts |= {f"settings.{key}": value for key, value in settings.items()}
    return method("tracker", name, *(f"tracker.method.{key}={value}" for key, value in parts.items()))


def light(num_frames, dark=()):
    """A video of a spot that moves, and its centre (x, y) in raster px."""
    centres = torch.tensor([40.0, 30.0]) + torch.arange(num_frames)[:, None] * torch.tensor([1.25, 0.5])
    y, x = torch.meshgrid(torch.arange(90) + 0.5, torch.arange(120) + 0.5, indexing="ij")
    away = (x - centres[:, 0, None, None]) ** 2 + (y - centres[:, 1, None, None]) ** 2
    video = (255 * torch.exp(-away / 60)).round()
    video[list(dark)] = 0
    return video.byte()[:, None].expand(-1, 3, -1, -1).contiguous(), centres


@pytest.mark.parametrize("name", ["cotracker3_offline", "cotracker3_online"])
def test_positions_are_raster_pixels_and_visibility_is_weighted_by_confidence(repository, name):
    tracker, queries = loaded(repository, name), torch.tensor([[0.0, 40.0, 30.0], [0.0, 5.0, 8.0]])
    for num_frames in (1, 3, 4, 8, 9, 21):  # one video leaves nothing behind for the next
        video, centres = light(num_frames)
        # Half a pixel off, or scaled by 64/120 in place of 63/119, would be 0.3 px or more.
        expected = centres[:, None].expand(-1, 2, -1)
        torch.testing.assert_close(tracker(video, queries).tracks, expected, atol=0.05, rtol=0)
    assert tracker(video, torch.zeros(0, 3)).tracks.shape == (21, 0, 2)
    video, query = light(10, dark=(3, 4))[0], queries[:1]
    answer = tracker(video, query)
    assert answer.visible[:, 0].tolist() == [t not in (3, 4) for t in range(10)]
    assert 0.8 < answer.confidence[0, 0] <= 0.9
    assert not loaded(repository, name, threshold=0.95)(video, query).visible.any()


@pytest.mark.parametrize(("single", "points"), [(True, 1 + 64 + 25), (False, 3 + 25)])
def test_points_are_tracked_alone_or_together_beside_their_support(repository, single, points):
    torch.save({"model": {"bias": torch.ones(2)}}, repository / "weights.pth")  # also a file with more in it
    video, centres = light(6)
    queries = torch.tensor([[0.0, 40.0, 30.0], [2.0, 5.0, 8.0], [0.0, 9.0, 60.0]])
    expected = centres[:, None] + points * torch.tensor([119 / 63, 89 / 47])  # px of the video by the model's
    found = loaded(repository, "cotracker3_offline", single_point=single)(video, queries).tracks
    torch.testing.assert_close(found, expected.expand(-1, 3, -1), atol=0.05, rtol=0)


def test_support_points_are_those_of_its_own_evaluation():
    grids = {"global_grid": 5, "local_grid": 8, "local_extent": 50}
    settings = CoTrackerSettings(single_point=True, iterations=6, threshold=0.6, **grids)
    points = support_points(torch.tensor([[3.0, 100.0, 60.0]]), (384, 512), settings)
    assert points.shape == (64 + 25, 3) and not points[:, 0].any()  # all of them start in frame 0
    margin, local, whole = 50 / 64, points[:64, 1:].unflatten(0, (8, 8)), points[64:, 1:].unflatten(0, (5, 5))
    np.testing.assert_allclose(local[0, :, 0], np.linspace(75 + margin, 125 - margin, 8), rtol=1e-5)
    np.testing.assert_allclose(local[:, 0, 1], np.linspace(35 + margin, 85 - margin, 8), rtol=1e-5)
    np.testing.assert_allclose(whole[0, :, 0], [8, 132, 256, 380, 504], rtol=1e-5)
    np.testing.assert_allclose(whole[:, 0, 1], [8, 100, 192, 284, 376], rtol=1e-5)


@pytest.mark.parametrize(
    ("changed", "message"),
    [
        ({}, r"cannot load cotracker3_offline from local .*no network and no cache"),
        ({"model": "cotracker9"}, "cannot load cotracker9 from local"),
        ({"repository": "elsewhere"}, r"cannot load .* from local .*elsewhere"),
        ({"checkpoint": "nothing.pth"}, r"no checkpoint .*nothing\.pth"),
        ({"checkpoint": "torn.pth"}, r"torn\.pth: expected weights"),
        ({"checkpoint": "other.pth"}, r"other\.pth: its weights are not those"),
        ({"checkpoint": "call.pth"}, r"call\.pth: its weights are not those"),
        ({"source": "web"}, "expected source to be github or local, got 'web'"),
    ],
)
def test_what_cannot_be_loaded_is_told_in_one_sentence(repository, monkeypatch, changed, message):
    monkeypatch.chdir(repository)
    (repository / "torn.pth").write_bytes((repository / "weights.pth").read_bytes()[:100])
    torch.save({"speed": torch.zeros(2)}, "other.pth")
    torch.save(Path("not data, but a call"), "call.pth")
    options = {"model": "cotracker3_offline", "repository": ".", "source": "local", "checkpoint": None}
    with pytest.raises((ValueError, OSError), match=message) as caught:
        load_predictor(**options | changed)
    assert "\n" not in str(caught.value)
