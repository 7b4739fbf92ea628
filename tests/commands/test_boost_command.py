"""``retracker boost``: what it writes for each kind of keypoint, and one line for every mistake."""

import numpy as np
import pytest
import skimage.data
import torch

from retracker.__main__ import main
from retracker.checkpoint import load_booster, save_safetensors
from retracker.data.keypoint_pairs import Orb, Sift
from retracker.media.image import write_image
from retracker.media.keypoint_files import read_features, unpack_bits
from retracker.models.descriptor import boost, build_booster

SWITCHES = {"keypoint_encoder": True, "cross_boosting": True, "attention": "aft", "dropout": 0.0}
NETS = {"sift": "SIFT+Boost-F", "orb": "ORB+Boost-B", "alike": "ALIKE+Boost-B"}
PICTURE = torch.from_numpy(np.ascontiguousarray(skimage.data.astronaut()[:200, 100:340])).permute(2, 0, 1)


@pytest.fixture(scope="module")
def weights(tmp_path_factory):
    """A folder with an untrained booster of each kind."""
    folder = tmp_path_factory.mktemp("boosters")
    for name, preset in NETS.items():
        torch.manual_seed(0)
        config = {"_target_": "retracker.models.descriptor.build_booster", "preset": preset, **SWITCHES}
        save_safetensors(build_booster(preset, **SWITCHES), config, folder / f"{name}.safetensors")
    return folder


@pytest.fixture
def boosted(tmp_path, monkeypatch, weights):
    """Boost photo.png, flat.png or others with the weights of a name; returns the exit code."""
    monkeypatch.chdir(tmp_path)
    write_image(tmp_path / "photo.png", PICTURE)
    write_image(tmp_path / "flat.png", torch.full((3, 80, 100), 50, dtype=torch.uint8))
    (tmp_path / "broken.png").write_bytes(b"no image at all")

    def command(line, ckpt=None):
        given = [] if ckpt is None else ["--ckpt", str(weights / f"{ckpt}.safetensors")]
        return main(["boost", *line.split(), *given, "--out", "out"])

    return command


def write_alike(path, **changes):
    """Features as ALIKE leaves them: indices of pixels, scores, descriptors (N,D)."""
    rng = np.random.default_rng(0)
    descriptors = rng.normal(size=(30, 128)).astype(np.float32)
    arrays = {
        "keypoints": rng.integers(0, 200, (30, 2)).astype(np.float32),
        "scores": np.linspace(0.9, 0.1, 30, dtype=np.float32),
        "descriptors": descriptors / np.linalg.norm(descriptors, axis=1, keepdims=True),
    }
    np.savez(path, **(arrays | changes))
    return arrays["keypoints"]


def test_sift_is_boosted_to_unit_vectors_and_orb_to_packed_bits(boosted, weights, capsys):
    for name, extract in {"sift": Sift(60), "orb": Orb(60)}.items():
        assert boosted(f"photo.png --descriptor {name} --max-keypoints 60", name) == 0
        arrays, features = np.load(f"out/photo_{name}_boosted.npz"), extract(PICTURE)
        np.testing.assert_array_equal(arrays["keypoints"], features.xy.numpy())
        np.testing.assert_array_equal(arrays["geometry"], features.geometry.numpy())
        with torch.inference_mode():
            expected = boost(load_booster(weights / f"{name}.safetensors"), features)
        if name == "sift":
            np.testing.assert_allclose(arrays["descriptors"], expected.numpy(), atol=1e-6)
        else:
            assert arrays["binary"] and arrays["descriptors"].shape == (len(expected), 32)
            assert torch.equal(unpack_bits(torch.from_numpy(arrays["descriptors"])) > 0, expected >= 0)
        assert arrays["size"].tolist() == [200, 240]
        assert (str(arrays["image"]), str(arrays["detector"])) == ("photo.png", name)
    assert "60 keypoints boosted, wrote out/photo_sift_boosted.npz" in capsys.readouterr().out


def test_features_of_others_are_read_from_beside_the_image_or_elsewhere(boosted, tmp_path):
    (tmp_path / "features").mkdir()
    for place, options, shift in (
        ("photo.npz", "--max-keypoints 20", 0.5),
        ("features/photo.alike.npz", "--features features --suffix .alike.npz --pixel-centre 0.5", 0.0),
    ):
        keypoints = write_alike(place)
        assert boosted(f"photo.png --descriptor file {options}", "alike") == 0
        found = read_features(tmp_path / "out" / "photo_file_boosted.npz", (200, 240), pixel_centre=0)
        np.testing.assert_allclose(found.xy, keypoints[: len(found.xy)] + shift)
        assert found.descriptors.shape == (20 if shift else 30, 256)


def test_a_broken_image_is_named_a_flat_one_printed_and_the_others_go_on(boosted, capsys):
    assert boosted("broken.png missing.png flat.png photo.png --descriptor orb", "orb") == 2
    captured = capsys.readouterr()
    broken, missing = captured.err.splitlines()
    assert broken.startswith("retracker boost: broken.png: cannot be read as an image")
    assert missing == "retracker boost: missing.png: no such file"
    assert "flat.png: no keypoints found" in captured.out
    assert np.load("out/flat_orb_boosted.npz")["descriptors"].shape == (0, 32)
    assert len(np.load("out/photo_orb_boosted.npz")["descriptors"])


FAR, NAN = {"keypoints": np.full((30, 2), 500.0)}, {"descriptors": np.full((30, 128), np.nan)}
MISTAKES = {  # what is said: options, weights, and what is changed in the stored features
    "--descriptor sift: expected descriptors of 256": ("--descriptor sift", "orb", {}),
    "--descriptor sift: expected 1 numbers of geometry": ("--descriptor sift", "alike", {}),
    "photo.none: no such file": ("--descriptor file --suffix .none", "alike", {}),
    "expected finite descriptors": ("--descriptor file", "alike", NAN),
    "photo.png: expected descriptors": ("--descriptor file", "alike", {"descriptors": np.ones((30, 64))}),
    "30 of 30 keypoints lie outside": ("--descriptor file", "alike", FAR),
    "--max-keypoints: expected a positive number": ("--descriptor sift --max-keypoints 0", "sift", {}),
    "--device: cannot use 'cuda:77'": ("--descriptor sift --device cuda:77", "sift", {}),
    "2 of the images are called 'photo'": ("photo.png --descriptor sift", "sift", {}),
    "--ckpt: expected the weights of a FeatureBooster": ("--descriptor xfeat", None, {}),
    "expected a FeatureBooster, it holds a ReTracker": ("--descriptor sift --ckpt tiny", None, {}),
}


def test_a_mistake_is_one_line(boosted, weights, capsys):
    for message, (line, ckpt, changes) in MISTAKES.items():
        write_alike("photo.npz", **changes)
        assert boosted(f"photo.png {line}", ckpt) == 2
        [complaint] = capsys.readouterr().err.splitlines()
        assert complaint.startswith("retracker boost: ") and message in complaint
    assert main(["match", "photo.png", "photo.png", "--ckpt", str(weights / "sift.safetensors")]) == 2
    assert "which a FeatureBooster does not" in capsys.readouterr().err


def test_a_namesake_of_an_earlier_run_keeps_its_features(boosted, tmp_path):
    write_image(tmp_path / "day2" / "photo.png", PICTURE.flip(-1))
    for image in ("photo.png", "day2/photo.png", "photo.png"):
        assert boosted(f"{image} --descriptor orb", "orb") == 0
    images = {path.name: str(np.load(path)["image"]) for path in (tmp_path / "out").glob("*.npz")}
    assert images == {"photo_orb_boosted.npz": "photo.png", "photo_2_orb_boosted.npz": "day2/photo.png"}
