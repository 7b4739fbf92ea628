"""Archives that nobody can read: every reader of .npz files says so in a sentence that names the file."""

import re
from functools import partial

import numpy as np
import pytest

from retracker.data import safe_pickle
from retracker.data.datasets.megadepth import IndexFiles, read_overlap_matrix
from retracker.data.storage import npz_names, read_npz_array
from retracker.media.keypoint_files import read_features
from retracker.results import read_tracks
from retracker.study.batch.tables import read_queries

ARRAYS = {
    "tracks": np.zeros((3, 2, 2)),
    "visible": np.ones((3, 2)),
    "confidence": np.ones((3, 2)),
    "keypoints": np.ones((4, 2)),
    "descriptors": np.ones((4, 8)),
    "queries": np.ones((2, 3)),
    "image_paths": np.array(["a.jpg", "b.jpg"]),
    "depth_paths": np.array(["a.h5", "b.h5"]),
    "intrinsics": np.stack([np.eye(3)] * 2),
    "poses": np.stack([np.eye(4)] * 2),
    "overlap_matrix": np.full((2, 2), 0.5),
    "scale_ratio_matrix": np.ones((2, 2)),
}


INDEX = IndexFiles(folder=".", scenes=None, without=(), min_overlap=0.0, max_overlap=1.0, max_pairs=None)
READERS = {
    "queries": read_queries,
    "D2-Net": partial(read_overlap_matrix, index=INDEX, max_scale_ratio=2.0),
    "tracks": read_tracks,
    "features": partial(read_features, size=(8, 8), pixel_centre=0.5),
    "arrays": lambda path: read_npz_array(path, npz_names(path)[0]),
    "pickles": safe_pickle.load,
}


LOCAL, CENTRAL, END = b"PK\x03\x04", b"PK\x01\x02", b"PK\x05\x06"
DAMAGE = {  # what is added to a byte of each header, by its signature and offset (APPNOTE.TXT)
    "encrypted": [(LOCAL, 6, 1), (CENTRAL, 8, 1)],  # 4.4.4
    "unknown compression": [(LOCAL, 8, 97), (CENTRAL, 10, 97)],  # 4.4.5: WavPack
    "misplaced directory": [(END, 18, 16)],  # 4.3.16: all entries then lie before the start of the file
}


@pytest.mark.parametrize("damage", DAMAGE)
@pytest.mark.parametrize("read", READERS.values(), ids=READERS)
def test_a_broken_archive_is_named(read, damage, tmp_path):
    path = tmp_path / "broken.npz"
    np.savez(path, **ARRAYS)
    read(path)
    content = bytearray(path.read_bytes())
    for signature, offset, added in DAMAGE[damage]:
        for header in re.finditer(signature, path.read_bytes()):
            content[header.start() + offset] += added
    path.write_bytes(content)
    with pytest.raises(ValueError, match=r"broken\.npz"):
        read(path)
