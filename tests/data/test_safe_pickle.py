"""Data come out of pickles as they went in; programs do not run, whatever they hide in."""

import copyreg
import os
import pickle
import struct
import zipfile
from collections import OrderedDict, defaultdict

import numpy as np
import pytest
from layouts.tapvid import pickled_with_mediapy
from pair_layouts.megadepth import as_objects

from retracker.data.safe_pickle import UnsafePickleError, load, load_mapped, loads, release_pages


def same(one, other):
    """Equal in values, types and order, also inside object arrays."""
    if isinstance(other, OrderedDict):
        other = dict(other)
    if isinstance(one, memoryview):  # long bytes of a mapped file
        one = type(other)(one)
    assert type(one) is type(other)
    if isinstance(other, dict):
        assert list(one) == list(other)
        one, other = list(one.values()), list(other.values())
    if isinstance(other, np.ndarray):
        assert one.dtype == other.dtype and one.shape == other.shape
        if other.dtype != object:
            return np.testing.assert_array_equal(one, other)
        one, other = list(one.ravel()), list(other.ravel())
    if isinstance(other, list | tuple):
        return [same(a, b) for a, b in zip(one, other, strict=True)]
    assert one == other


POINTS = np.arange(24, dtype=np.float32).reshape(3, 4, 2)
CONTENTS = {
    "tapvid": {
        "bear": {"video": np.arange(96, dtype=np.uint8).reshape(2, 4, 4, 3), "occluded": POINTS[..., 0] > 9},
        "car": {"video": [b"\xff\xd8", b"", bytes(300)], "points": np.asfortranarray(POINTS)},
    },
    "megadepth": {
        "image_paths": as_objects([None, "Undistorted_SfM/0015/images/a.jpg", "b.jpg"]),  # None: unused
        "poses": as_objects([None, np.eye(4), np.eye(4) * 2]),
        "pair_infos": [(np.array([1, 2]), np.float64(0.25), np.array([10.0, 20.0, 30.0, 40.0]))],
    },
    "odds and ends": {
        "scalars": [True, 3, -(2**80), 2.5, 1 + 2j, None, np.float32(0.5), np.bool_(1), np.int64(7)],
        "texts": ["", "plain", "Züri ⛰", np.array(["a", "Zü"]), np.array([b"ab", b"c"])],
        "sets": [set(), {1, 2}, frozenset({"a"}), bytearray(b"\x01")],
        "ordered": OrderedDict(z=1, a=np.arange(3)),
        "arrays": [np.zeros((0, 2)), np.array(3.0), POINTS.transpose(0, 2, 1)],
        "square": as_objects([None] * 4).reshape(2, 2).T,
        np.int64(3): "a numpy key",
        (1, "a"): "a tuple as a key",
    },
}


@pytest.mark.parametrize("protocol", range(pickle.HIGHEST_PROTOCOL + 1))
@pytest.mark.parametrize("content", CONTENTS.values(), ids=CONTENTS)
def test_data_come_back_as_they_were(tmp_path, content, protocol):
    (tmp_path / "index.npz").write_bytes(pickle.dumps(content, protocol))  # so LoFTR names bare pickles
    np.save(tmp_path / "a.npy", content)
    for name in ("index.npz", "a.npy"):
        same(load(tmp_path / name), content)
        same(load_mapped(tmp_path / name), content)
    old = pickle.dumps(content, protocol).replace(b"numpy._core", b"numpy.core")
    if protocol < 4:  # there a name ends with the line; later its length would change
        same(loads(old, "of an older numpy"), content)


@pytest.mark.parametrize("protocol", range(pickle.HIGHEST_PROTOCOL + 1))
def test_mediapys_videos_come_back_as_plain_arrays(tmp_path, protocol):
    videos = {"bear": CONTENTS["tapvid"]["bear"]}
    (tmp_path / "a.pkl").write_bytes(pickled_with_mediapy(videos, protocol))
    same(load(tmp_path / "a.pkl"), videos)
    same(load_mapped(tmp_path / "a.pkl"), videos)


def test_what_is_shared_stays_shared_and_arrays_can_be_written_to():
    frames, big = np.zeros(3), np.arange(4, dtype=">f4")
    clip, numbers, one, (other,) = loads(pickle.dumps([CONTENTS["tapvid"], big, frames, (frames,)]), "clip")
    assert numbers.tolist() == [0, 1, 2, 3]
    assert one is other and clip["bear"]["video"].flags.writeable and clip["car"]["points"].flags.f_contiguous


@pytest.mark.parametrize("save", [np.savez, np.savez_compressed])
def test_numpys_own_files_are_read(tmp_path, save):
    for array in (np.arange(6.0).reshape(2, 3), np.asfortranarray(np.eye(3)), np.array(2), np.zeros((0, 4))):
        np.save(tmp_path / "a.npy", array)
        same(load(tmp_path / "a.npy"), array)
    content = CONTENTS["megadepth"] | {"overlap_matrix": np.eye(3), "pair_infos": np.array(1)}
    save(tmp_path / "0015.npz", **content)
    same(load(tmp_path / "0015.npz"), content)
    same(load(tmp_path / "0015.npz", ["poses"]), {"poses": content["poses"]})


@pytest.mark.parametrize(
    ("written", "content"),
    [
        # {'name': 'bear', 'jpeg': '\xff\xd8', u'Z\xfcri': 1L} and numpy.arange(2, dtype='u1') by 2.7.
        (
            b"\x80\x02(}(U\x04nameU\x04bearU\x04jpegU\x02\xff\xd8X\x05\x00\x00\x00Z\xc3\xbcri\x8a\x01\x01u"
            b"cnumpy.core.multiarray\n_reconstruct\ncnumpy\nndarray\nK\x00\x85U\x01b\x87R(K\x01K\x02\x85"
            b"cnumpy\ndtype\nU\x02u1K\x00K\x01\x87R(K\x03U\x01|NNNJ\xff\xff\xff\xffJ\xff\xff\xff\xffK\x00tb"
            b"\x89U\x02\x00\x01tbt.",
            ({"name": "bear", "jpeg": b"\xff\xd8", "Züri": 1}, np.arange(2, dtype=np.uint8)),
        ),
        (b"(dp0\nS'jpeg'\np1\nS'\\xff\\xd8\\n'\np2\ns.", {"jpeg": b"\xff\xd8\n"}),  # in its oldest protocol
    ],
)
def test_a_pickle_of_python_2_gives_text_for_ascii_and_bytes_for_the_rest(written, content):
    same(loads(written, "old.pkl"), content)


class Call:
    """Pickled, it is a call."""

    def __init__(self, function, *arguments):
        self.call = function, arguments

    def __reduce__(self):
        return self.call


CALL = Call(os.system, "true")
PROGRAMS = {
    "a call": pickle.dumps(CALL),
    "of Python 2": b"c__builtin__\neval\n(V1\ntR.",
    "nested": pickle.dumps({"a": [(1, {"b": Call(dict, [[1, CALL]])})]}),
    "in an object array": pickle.dumps({"names": as_objects([1, CALL])}),
    "by an attribute": pickle.dumps(Call(getattr, Call(__import__, "os"), "system")),
    "a dotted name": b"\x80\x04\x8c\x05numpy\x8c\x0ff2py.os.getpid_\x93)R.",
    "numpy's own": pickle.dumps(Call(np.load, "a.npy")),
    "an instance": b"(Vtrue\nios\nsystem\n.",
    "an object": b"(cos\nsystem\nVtrue\no.",
    "a new object": b"csubprocess\nPopen\n(Vtrue\nt\x81.",
    "a name alone": b"cos\nsystem\n.",
    "another container": pickle.dumps(defaultdict(list)),
    "an object outside": b"Pos.system\n.",
    "an object outside, in binary": b"Vos.system\nQ.",
}


@pytest.mark.parametrize("content", PROGRAMS.values(), ids=PROGRAMS)
def test_what_asks_for_more_than_data_is_refused(tmp_path, content):
    path = tmp_path / "program.pkl"
    path.write_bytes(content)
    for read in (load, load_mapped):
        with pytest.raises(UnsafePickleError, match=r"program\.pkl: asks for") as caught:
            read(path)
        assert "\n" not in str(caught.value)
    np.savez(tmp_path / "a.npz", fine=np.zeros(3), trap=as_objects([1.0, CALL]))
    with pytest.raises(UnsafePickleError, match=r"a\.npz/trap\.npy: asks for posix\.system"):
        load(tmp_path / "a.npz")


def test_a_registered_extension_is_refused_even_once_it_is_cached():
    program = b"\x80\x02\x82\xf0)R."
    copyreg.add_extension("posix", "getpid", 0xF0)
    try:
        assert pickle.loads(program) == os.getpid()
        with pytest.raises(UnsafePickleError, match=r"posix\.getpid"):
            loads(program, "extension")
    finally:
        copyreg.remove_extension("posix", "getpid", 0xF0)


RECONSTRUCT = b"cnumpy.core.multiarray\n_reconstruct\n"
EMPTY = RECONSTRUCT + b"cnumpy\nndarray\n(I0\ntVb\n\x87R"
DTYPE = b"cnumpy\ndtype\n(V%b\ntR"
STATE = b"(I3\nV<\n%bI-1\nI-1\nI%b\ntb"
MUCH = struct.pack("<Q", 10**15)
MALFORMED = {
    "a huge empty array": RECONSTRUCT + b"cnumpy\nndarray\n(I1000000000000\ntVb\n\x87R.",
    "an array class that is called": b"cnumpy\nndarray\n(I1000000000000\ntR.",
    "a huge array without memory": EMPTY + b"((I1000000\nI1000000\nt" + DTYPE % b"f8" + b"I00\nC\x00tb.",
    "objects without a list": EMPTY + b"((I1000000000000\nt" + DTYPE % b"O" + b"I00\n]tb.",
    "objects made of bytes": EMPTY + b"((I1\nt" + DTYPE % b"O8" + b"I00\nC\x08AAAAAAAAtb.",
    "objects whose type says numbers": EMPTY
    + (b"((I1\nt" + DTYPE % b"O8" + STATE % (b"NNN", b"0") + b"I00\nC\x08AAAAAAAAtb."),
    "a negative side": EMPTY + b"((I-1\nI-1\nt" + DTYPE % b"u1" + b"I00\nC\x01Atb.",
    "a record": DTYPE % b"u1" + STATE % (b"N(Va\ntN", b"0") + b".",
    "a list of fields as a type": DTYPE % b"u1,O" + b".",
    "a name among data": b"(lcbuiltins\nset\na.",
    "a name that is changed": b"c_codecs\nencode\n(N}Vmake\ncbuiltins\nset\nstb.",
    "a scalar of objects": b"cnumpy.core.multiarray\nscalar\n(" + DTYPE % b"O" + b"V1\ntR.",
    "another encoding": b"c_codecs\nencode\n(Va\nVzip\ntR.",
    "bytes by their number": b"cbuiltins\nbytes\n(I1000000000000\ntR.",
    "a list in itself": b"]q\x00h\x00a.",
    "lists without end": b"]" * 100_000 + b"a" * 99_999 + b".",
    "out of band": b"\x80\x05\x97.",
    "bytes longer than the file": b"\x80\x04\x8e" + MUCH + b"A.",
    "text longer than the file": b"\x80\x04\x8d" + MUCH + b"A.",
    "a bytearray longer than the file": b"\x80\x05\x96" + MUCH + b"A.",
    "a frame longer than the file": b"\x80\x04\x95" + MUCH + b"N",
    "a huge table": b"\x80\x02]r\xff\xff\xff\x7f.",
    "a huge table, in text": b"]p4000000000\n.",
    "no end": b"\x80\x02]",
    "no instruction": b"\x80\x02\xff.",
    "negative length": b"\x80\x02T\xff\xff\xff\xffA.",
}


@pytest.mark.parametrize("content", MALFORMED.values(), ids=MALFORMED)
def test_a_malformed_pickle_is_named_and_takes_no_memory(content):
    with pytest.raises(ValueError, match=r"trick\.pkl: ") as caught:
        loads(content, "trick.pkl")
    assert "\n" not in str(caught.value)
    same(loads(pickle.dumps(CONTENTS["megadepth"]), "later"), CONTENTS["megadepth"])  # nothing is left behind


@pytest.mark.parametrize(
    ("header", "content"),
    [
        (b"{'descr': '<f8', 'fortran_order': False, 'shape': (1000000, 1000000)}\n", b"A" * 64),
        (b"{'descr': '<f8', 'fortran_order': False, 'shape': (-1,)}\n", b"A" * 64),
        (b"{'descr': '|O', 'fortran_order': False, 'shape': ()}\n", b"cos\ngetcwd\n(tR."),
        (b"__import__('os').getcwd()\n", b""),
    ],
)
def test_a_bad_header_is_refused(tmp_path, header, content):
    whole = b"\x93NUMPY\x01\x00" + struct.pack("<H", len(header)) + header + content
    with zipfile.ZipFile(tmp_path / "b.npz", "w") as archive:
        archive.writestr("member.npy", whole)
    with pytest.raises(ValueError, match=r"b\.npz/member\.npy: "):
        load(tmp_path / "b.npz")


@pytest.mark.parametrize("suffix", ["pkl", "npy", "npz"])
def test_a_cut_or_garbled_file_is_named(tmp_path, suffix):
    path, rng = tmp_path / f"clip.{suffix}", np.random.default_rng(0)
    save = {"npy": np.save, "npz": np.savez_compressed}.get(suffix)
    save(path, CONTENTS["tapvid"]) if save else path.write_bytes(pickle.dumps(CONTENTS["tapvid"]))
    whole = path.read_bytes()
    garbled = [bytearray(whole) for _ in range(100)]
    for one in garbled:
        one[rng.integers(len(whole))] = rng.integers(256)
    for damaged in [whole[:end] for end in range(0, len(whole), 97)] + garbled:
        path.unlink(missing_ok=True)  # some file systems flush a file that is overwritten
        path.write_bytes(damaged)
        for read in (load, load_mapped) if suffix != "npz" else (load,):
            try:  # whatever one wrong byte does, it is data or a ValueError
                read(path)
                assert len(damaged) == len(whole)
            except ValueError as error:
                assert path.name in str(error) and "\n" not in str(error)


def test_mapped_arrays_stay_in_the_file_also_once_their_pages_are_released(tmp_path):
    whole = np.random.default_rng(0).integers(0, 256, (64, 100, 100), np.uint8)
    (tmp_path / "clips.pkl").write_bytes(pickle.dumps({"video": whole}))
    mapped = load_mapped(tmp_path / "clips.pkl")["video"]
    assert not mapped.flags.owndata and not mapped.flags.writeable
    for array in (mapped, mapped[3:, ::2], whole):  # one that is in memory stays there
        before = array.copy()
        release_pages(array)
        np.testing.assert_array_equal(array, before)
