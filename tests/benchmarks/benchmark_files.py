"""Small benchmarks in exactly their public layouts."""

import json
import pickle
from dataclasses import replace

import cv2
import numpy as np
import torch
from layouts import dynamic_replica, egopoints, kubric, pointodyssey, tapvid
from layouts.truth import rendered
from pair_layouts import FRAMES, megadepth1500, rgb, scannet1500, still, write_jpg
from PIL import Image
from skimage import data

from retracker.geometry.camera import turn_intrinsics, turn_pose

TILTED = np.array([[0.9, 0.1, 12.0], [-0.05, 1.1, -4.0], [2e-4, -1e-4, 1.0]])
SHIFT = np.array([[1.0, 0.0, 6.0], [0.0, 1.0, 8.0], [0.0, 0.0, 1.0]])
LIST = "yfcc_test_pairs_with_gt.txt"
SCENES = ("buckingham_palace", "notre_dame_front_facade", "reichstag", "sacre_coeur")
TURNS = [(a, b) for a in range(4) for b in range(4)]  # all ways in which two images may lie
BADJA_VIDEOS = ("bear", "camel", "cows", "dog", "dog-agility", "horsejump-high", "horsejump-low")
# By labelled frame: the side of the animal's square, and x of the two visible joints, in px at 384 x 512.
BADJA_FRAMES = {2: (32, 128, 128), 4: (80, 128, 140), 5: (40, 140, 132)}


def films():
    """Two videos in which points are hidden, and leave the frame."""
    return [rendered(seed, num_frames=16, difficulty="hard") for seed in (7, 10)]


def scene_of(benchmark, index):
    """The rendered scene that a posed pair shows, and which two of its frames."""
    if benchmark.name == "yfcc":
        return still(10), FRAMES
    scene = still(5 if benchmark.items[index].startswith(("0022", "scene0708")) else 17)
    return scene, FRAMES[:: -1 if benchmark.name == "megadepth1500" and index % 2 else 1]


def tapvid_clip(num_frames=3, **changed):
    """Point 0 stands still, point 1 is hidden in frame 0, point 2 always."""
    points = np.array([[[0.25, 0.5]], [[0.5, 0.25]], [[0.1, 0.1]]], np.float32).repeat(num_frames, 1)
    hidden = np.zeros((3, num_frames), bool)
    hidden[1, :1], hidden[2] = True, True
    frames = np.random.default_rng(0).integers(0, 256, (num_frames, 6, 8, 3), np.uint8)
    return {"video": frames, "points": points, "occluded": hidden} | changed


def write_egopoints(root):
    """Only points that are in view in frame 0, where they are queried."""
    kept = [replace(f, tracks=f.tracks[:, f.visible[0]], visible=f.visible[:, f.visible[0]]) for f in films()]
    egopoints.write(root / "ego_points", kept)


def write_dynamic_replica(root):
    dynamic_replica.write(root / "dynamic_replica", films())
    split = (root / "dynamic_replica/train").rename(root / "dynamic_replica/valid")
    (split / "frame_annotations_train.jgz").rename(split / "frame_annotations_valid.jgz")


def write_pointodyssey(root):
    pointodyssey.write(root / "pointodyssey", films())
    (root / "pointodyssey/train").rename(root / "pointodyssey/test")


def write_badja(root):
    """Seven equal videos whose grey level is 20 times the frame's number, and the labels of an extra one."""
    root = root / "BADJA"
    (root / "joint_annotations").mkdir(parents=True)
    extra = {"image_path": "extra_videos/tiger/rgb/0000.png"}
    (root / "joint_annotations/tiger.json").write_text(json.dumps([extra]))
    for video in BADJA_VIDEOS:
        images, masks = (f"DAVIS/{kind}/Full-Resolution/{video}" for kind in ("JPEGImages", "Annotations"))
        (root / masks).mkdir(parents=True)
        for frame in range(7):
            write_jpg(root / images / f"{frame:05d}.jpg", np.full((54, 96, 3), 20 * frame, np.uint8))
        entries = []
        for frame, (side, *places) in BADJA_FRAMES.items():
            paths = {
                "image_path": f"{images}/{frame:05d}.jpg",
                "segmentation_path": f"{masks}/{frame:05d}.png",
            }
            write_davis_mask(root / paths["segmentation_path"], side // 4)
            joints = np.zeros((37, 2), int)
            joints[[8, 9]] = [[540, x * 1920 // 512] for x in places]
            joints[34] = 100  # visible, but not one of the twenty
            entries.append(paths | {"joints": joints.tolist(), "visibility": joints.any(1).tolist()})
        (root / f"joint_annotations/{video}.json").write_text(json.dumps(entries))


def write_davis_mask(path, side):
    """A PNG of 128 x 96 with a palette: a red square, and a green rider."""
    objects = np.zeros((96, 128), np.uint8)
    objects[:side, :side] = 1
    objects[50:, 50:] = 2
    mask = Image.fromarray(objects)
    mask.putpalette([0, 0, 0, 128, 0, 0, 0, 128, 0])
    mask.save(path)


def write_hpatches(root):
    """Images of 320 x 240. Those of illumination are shifted, too; i_dc is one that is left out."""
    first = cv2.resize(data.astronaut(), (320, 240), interpolation=cv2.INTER_AREA)[..., ::-1]
    for name, matrix in (("i_ajuntament", SHIFT), ("i_dc", SHIFT), ("v_abstract", TILTED)):
        folder = root / "hpatches-sequences-release" / name
        folder.mkdir(parents=True)
        cv2.imwrite(str(folder / "1.ppm"), first)
        for number in range(2, 7):
            cv2.imwrite(str(folder / f"{number}.ppm"), cv2.warpPerspective(first, matrix, (320, 240)))
            np.savetxt(folder / f"H_1_{number}", matrix, fmt="%.10f")


def write_yfcc(root):
    """OANet's images with SuperGlue's list: a pair for each of TURNS, in two scenes."""
    truth, lines = still(10), []
    for number, turns in enumerate(TURNS):
        paths = [f"{SCENES[2 * (number // 8)]}/test/images/{number}_{t}.jpg" for t in FRAMES]
        cameras, poses = [], []
        for path, t, turn in zip(paths, FRAMES, turns, strict=True):
            write_jpg(root / "raw_data/yfcc100m" / path, np.rot90(rgb(truth, t), -turn).copy())
            raster = turn_intrinsics(truth.intrinsics[t], tuple(truth.video.shape[-2:]), -turn)
            cameras.append(raster.numpy() - [[0, 0, 0.5], [0, 0, 0.5], [0, 0, 0]])  # for pixel indices
            poses.append(turn_pose(truth.poses[t], -turn))
        numbers = [*np.ravel(cameras).tolist(), *(poses[1] @ torch.linalg.inv(poses[0])).flatten().tolist()]
        lines.append(" ".join(map(str, [*paths, *turns, *numbers])) + "\n")
    (root / LIST).write_text("".join(lines))


def write_yfcc1500(root):
    """The index of one pair, without images."""
    index = {
        "image_paths": ["reichstag/a.jpg", "reichstag/b.jpg"],
        "intrinsics": [[[500.0, 0.0, 31.5], [0.0, 500.0, 23.5], [0.0, 0.0, 1.0]]] * 2,
        "poses": [np.eye(4).tolist(), (np.eye(4) + np.eye(4, k=3)).tolist()],
        "pair_infos": [((0, 1), -1.0)],
    }
    (root / "yfcc1500").mkdir()
    (root / "yfcc1500/reichstag.npz").write_bytes(pickle.dumps(index))


WRITERS = {  # by the name of the benchmark's yaml, and a variant
    "tapvid_davis": lambda root: tapvid.write_davis(root, films()),
    "tapvid_davis_strided": lambda root: tapvid.write_davis(root / "tapvid", films()),
    "tapvid_rgb_stacking": lambda root: tapvid.write_rgb_stacking(root, films()),
    "tapvid_kinetics": lambda root: tapvid.write_kinetics(root, films()),
    "robotap": lambda root: tapvid.write_robotap(root, films()),
    "kubric_val": lambda root: kubric.write_cotracker(root / "kubric/valid", films()),
    "kubric_val AllTracker": lambda root: kubric.write_alltracker(root / "kubric/validation", films()),
    "pointodyssey": write_pointodyssey,
    "egopoints": write_egopoints,
    "dynamic_replica": write_dynamic_replica,
    "badja": write_badja,
    "megadepth1500": lambda root: megadepth1500.write(root, [still(17), still(5)]),
    "scannet1500": lambda root: scannet1500.write(root, [still(17), still(5)]),
    "yfcc": write_yfcc,
    "yfcc1500": write_yfcc1500,
    "hpatches": write_hpatches,
}
