"""The folder that ``retracker propose`` writes, corrected in napari-deeplabcut."""

import numpy as np
import pytest

pytest.importorskip("napari_deeplabcut")

import napari_deeplabcut
from PIL import Image

from retracker.detection.labels.reading import read_labelled_frames
from retracker.media.labels.formats.deeplabcut import write
from retracker.media.labels.records import Label


@pytest.mark.parametrize("animals", [[""], ["Zo\u00eb", "Al"]])
def test_guesses_open_in_napari_deeplabcut_and_a_saved_correction_is_read(animals, tmp_path):
    folder = tmp_path / "labeled-data" / "day 2"
    folder.mkdir(parents=True)
    points = [(animal, part) for animal in animals for part in ("tail", "Schn\u00e4uzchen")]
    xy = np.arange(4.0 * len(points)).reshape(2, -1, 2) + 0.25
    xy[1, -1] = np.nan
    guesses = dict(zip(["img03.png", "img11.png"], xy, strict=True))
    for picture in guesses:
        Image.new("RGB", (64, 48)).save(folder / picture)
    labels = [
        Label(part, 0, x + 0.5, y + 0.5, animal, image=str(folder / picture))
        for picture, positions in guesses.items()
        for (animal, part), (x, y) in zip(points, positions, strict=True)
    ]
    write(folder / "CollectedData_retracker.h5", labels)

    _, (data, options, _) = napari_deeplabcut.get_folder_parser(str(folder))(str(folder))
    properties = options["properties"]
    shown = dict(zip(zip(data[:, 0], properties["id"], properties["label"], strict=True), data, strict=True))
    assert {key: [x, y] for key, (_, y, x) in shown.items()} == {
        (t, *point): xy[t, n].tolist() for t in (0, 1) for n, point in enumerate(points[: len(points) - t])
    }

    shown[1, animals[0], "tail"][1:] = xy[1, 0, ::-1] = 30, 40
    napari_deeplabcut.write_hdf_napari_dlc("", data, options)
    read = read_labelled_frames([tmp_path])
    assert read.parts == ("tail", "Schn\u00e4uzchen")
    np.testing.assert_allclose([frame.points.reshape(-1, 2) for frame in read.frames], xy + 0.5)
