"""Steerer, spotter and lookout are fitted after training, and training passes them on."""

import cv2
import numpy as np
import pytest
import torch
from skimage import data
from small_fitting import fitting_on, part_of

from retracker import load
from retracker.__main__ import main
from retracker.checkpoint import read_weights
from retracker.checkpoint.settings import config_to_train
from retracker.data.arena import departed
from retracker.data.arena.thrown import Thing, paint
from retracker.data.sprites import Sprites
from retracker.media.video_writer import write_video
from retracker.training.parts import steerer
from retracker.training.weight_files import with_part


def test_a_fitted_steerer_predicts_the_features_of_a_turned_image(tmp_path):
    clips = Sprites(None, 2, num_frames=2, num_points=1, size=256, pace=[1.0, 1.0], seed=1)
    net = part_of("steerer", "images=2")(load("tiny-v4"), fitting_on(clips, tmp_path))
    image = cv2.resize(data.astronaut(), (256, 256))
    xy = steerer.textured_points(image, np.random.default_rng(0))
    upright, turned = (steerer.features(net, image, xy, turns)[1].clone() for turns in (0, 0.25))
    quarter = torch.full((len(xy),), net.steerer.num_angles // 4)
    predicted = net.steerer.steer(upright[:, None], 1, quarter)[:, 0]
    gain = torch.cosine_similarity(predicted, turned) - torch.cosine_similarity(upright, turned)
    assert gain.mean() > 0.3


def test_a_painted_thing_is_centred_on_its_label():
    image = np.zeros((40, 60, 3), np.uint8)
    ball = Thing(colour=np.full(3, 255), radius=3, stretch=1, tail=0, softness=1, shutter=0.8, bleeding=0)
    paint(image, ball, np.array([30.25, 18.75]), np.array([12.0, 5.0]))
    rows, columns = np.mgrid[:40, :60] + 0.5
    centre = [np.average(axis, weights=image[..., 0]) for axis in (columns, rows)]
    np.testing.assert_allclose(centre, [30.25, 18.75], atol=0.05)


def test_the_command_adds_a_spotter_and_changes_nothing_else(tmp_path):
    frame = torch.from_numpy(data.coffee()[:200, :200]).permute(2, 0, 1)
    write_video(tmp_path / "still.mp4", [frame] * 3, 10)
    out = tmp_path / "out.safetensors"
    main(["weights", "spotter", "tiny-v4", str(out), f"--films={tmp_path}", "--windows=8", "--steps=2"])
    rest = with_part(load(out), "spotter", None).state_dict()
    assert load(out).spotter is not None
    torch.testing.assert_close(rest, load("tiny-v4").state_dict(), atol=0, rtol=0)


def test_the_command_trains_the_lookout_and_changes_nothing_else(tmp_path):
    frame = torch.from_numpy(data.coffee()[:200, :200]).permute(2, 0, 1)
    write_video(tmp_path / "still.mp4", [frame] * 3, 10)
    out = tmp_path / "out.safetensors"
    main(["weights", "lookout", "tiny", str(out), f"--films={tmp_path}", "--places=60", "--steps=2"])
    before, after = load("tiny").state_dict(), load(out).state_dict()
    assert {name.split(".")[0] for name in before if not before[name].equal(after[name])} == {"lookout"}


def test_a_lookout_needs_a_spotter(tmp_path, capsys):
    write_video(tmp_path / "still.mp4", [torch.zeros(3, 32, 32, dtype=torch.uint8)] * 3, 10)
    assert (
        main(["weights", "lookout", "tiny-v4", str(tmp_path / "x.safetensors"), f"--films={tmp_path}"]) == 2
    )
    assert "have no spotter" in capsys.readouterr().err


@pytest.mark.parametrize("part", ["spotter", "lookout"])
def test_a_folder_without_videos_is_named(tmp_path, capsys, part):
    assert main(["weights", part, "tiny", str(tmp_path / "x.safetensors"), f"--films={tmp_path}"]) == 2
    assert "holds no video" in capsys.readouterr().err


@pytest.mark.parametrize("part", ["steerer", "spotter", "lookout"])
def test_training_leaves_out_a_part_that_its_weights_lack(part):
    assert config_to_train(read_weights("tiny")[0], read_weights("tiny-v4")[0])[part] is None


def test_training_keeps_a_verifier_without_cues():
    assert "cues" not in config_to_train(read_weights("tiny")[0], read_weights("tiny-v4")[0])["verifier"]


def test_places_where_nothing_is_painted_are_compressed_too(monkeypatch):
    monkeypatch.setattr(departed, "EVENTS", {"nothing": 1.0})
    image = data.coffee()[: departed.SIDE, : departed.SIDE]
    staged = departed.stage(departed.Place(first=image, later=image), np.random.default_rng(0))
    monkeypatch.setattr(departed, "compressed", lambda image, _: image)
    plain = departed.stage(departed.Place(first=image, later=image), np.random.default_rng(0))
    assert not np.array_equal(staged.later, plain.later)


def test_a_shadow_darkens_the_centre_of_a_place_and_lets_its_ground_show():
    ground = np.full((departed.SIDE, departed.SIDE, 3), 100, np.uint8)
    centre = (departed.SIDE // 2,) * 2
    dim, bright = (departed.with_shadow(x, np.random.default_rng(0))[centre] for x in (ground, 2 * ground))
    assert (dim < 90).all() and bright == pytest.approx(2 * dim, abs=2)


def test_the_names_of_folders_are_not_read_as_overrides(tmp_path):
    folder = tmp_path / "Anna's films, day=2 [été]"
    folder.mkdir()
    write_video(folder / "still.mp4", [torch.from_numpy(data.coffee()[:200, :200]).permute(2, 0, 1)] * 3, 10)
    out = folder / "out.safetensors"
    assert (
        main(["weights", "spotter", "tiny", str(out), f"--films={folder}", "--windows=4", "--steps=1"]) == 0
    )
    assert list(folder.glob("out.run/tensorboard/spotter/events.*"))
