import gzip
import json

import torch

from layouts import configured


def write(root, truths):
    """Both cameras are listed, but only the left one has trajectories; the list runs backwards."""
    entries = []
    for index, truth in enumerate(truths):
        name = f"00985{index}-3_obj_source"
        (root / "train" / f"{name}_left" / "trajectories").mkdir(parents=True)
        for t, frame in enumerate(truth.video):
            path = f"{name}_left/trajectories/{t:06d}.pth"
            depth = torch.ones(truth.tracks.shape[1], 1)
            stored = {
                "img": frame.permute(1, 2, 0).contiguous(),
                "traj_2d": torch.cat([truth.tracks[t], depth], -1),
                "traj_3d_world": torch.zeros(len(depth), 3),
                "verts_inds_vis": truth.visible[t],
            }
            torch.save(stored, root / "train" / path)
            for camera, trajectories in (("left", {"path": path}), ("right", None)):
                entry = {"sequence_name": name, "camera_name": camera, "frame_number": t}
                entries.append(entry | {"depth": {"path": ""}, "trajectories": trajectories})
    with gzip.open(root / "train" / "frame_annotations_train.jgz", "wt", encoding="utf-8") as file:
        json.dump(entries[::-1], file)


LAYOUT = configured("dynamic_replica", write, "train/009850-3_obj_source_left/trajectories/000000.pth")
