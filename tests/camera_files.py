"""Small files as cameras write them, made here so that their contents are known."""

import io
import struct

import av
import numpy as np
import pytest
from PIL import Image

FRAMES = np.random.default_rng(0).integers(0, 255, (6, 48, 64, 3), np.uint8)


def write_stream(path, codec="mjpeg", rate=90, frames=FRAMES, form=None, **options):
    """Encode frames (T, H, W, 3) in the format that the name's ending says."""
    with av.open(str(path), "w", format=form) as file:
        stream = file.add_stream(codec, rate=rate, options=options)
        encoder = stream.codec_context
        encoder.height, encoder.width = frames.shape[1:3]
        encoder.pix_fmt = {"mjpeg": "yuvj420p", "png": "rgb24"}.get(codec, "yuv420p")
        for frame in frames:
            file.mux(stream.encode(av.VideoFrame.from_ndarray(frame, format="rgb24")))
        file.mux(stream.encode())
    return path


def write_dicom(path, frames=FRAMES, colours="RGB", *, as_jpeg=False, is_deflated=False, **tags):
    """A loop of frames (T, H, W) or (T, H, W, 3)."""
    pydicom = pytest.importorskip("pydicom")
    loop = pydicom.Dataset()
    loop.SOPClassUID = pydicom.uid.UltrasoundMultiFrameImageStorage
    loop.set_pixel_data(frames, colours, 8 * frames.itemsize)
    if as_jpeg:
        files = [io.BytesIO() for _ in frames]
        for frame, file in zip(frames, files, strict=True):
            Image.fromarray(frame).save(file, "JPEG", quality=100, subsampling=0)
        loop.PixelData = pydicom.encaps.encapsulate([file.getvalue() for file in files])
        loop.PhotometricInterpretation = "YBR_FULL"
        loop.file_meta.TransferSyntaxUID = pydicom.uid.JPEGBaseline8Bit
    if is_deflated:
        loop.file_meta.TransferSyntaxUID = pydicom.uid.DeflatedExplicitVRLittleEndian
    loop.update(tags)
    loop.save_as(path, enforce_file_format=True)
    return path


def write_series(folder, frames, **columns):
    """A DICOM file without an ending for each grey frame. Each of the ``columns`` has a value for each."""
    folder.mkdir(exist_ok=True)
    for number, frame in enumerate(frames):
        tags = {key: values[number] for key, values in columns.items()}
        write_dicom(folder / f"IM.{263 + number}", frame, "MONOCHROME2", **tags)
    return folder


def write_cropped(path, frames=FRAMES, margins=(4, 12, 10, 2), rotation=0, *, is_mirrored=False):
    """An MP4 whose box "clap" drops so many pixels at the top, bottom, left and right."""
    with av.open(str(path), "w") as file:
        stream = file.add_stream("libx264", rate=25)
        height, width = stream.codec_context.height, stream.codec_context.width = frames.shape[1:3]
        stream.set_display_rotation(rotation, hflip=is_mirrored)
        for frame in frames:
            file.mux(stream.encode(av.VideoFrame.from_ndarray(frame, format="rgb24")))
        file.mux(stream.encode())
    top, bottom, left, right = margins
    size = width - left - right, 1, height - top - bottom, 1
    box = struct.pack(">I4s8i", 40, b"clap", *size, left - right, 2, top - bottom, 2)

    # The index comes last, so it can grow without moving a frame.
    content = bytearray(path.read_bytes())
    at = content.rindex(b"moov")
    for parent in (b"moov", b"trak", b"mdia", b"minf", b"stbl", b"stsd", b"avc1"):
        at = content.index(parent, at)
        [length] = struct.unpack_from(">I", content, at - 4)
        struct.pack_into(">I", content, at - 4, length + len(box))
    path.write_bytes(content[: at - 4 + length] + box + content[at - 4 + length :])
    return path
