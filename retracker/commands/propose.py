"""``retracker propose``: the frames of new videos that are most worth labelling."""

import shlex
from argparse import Namespace
from pathlib import Path

from retracker import shell
from retracker.detection.detector import read_detector
from retracker.detection.proposals import learnt_frames_of, propose_among
from retracker.detection.proposed_frames import write_frames
from retracker.media.labels.deeplabcut_config import write_configuration
from retracker.media.labels.formats.deeplabcut import LABELED_DATA
from retracker.media.labels.records import LabelledVideo, StoredVideo
from retracker.media.sources import WHOLE
from retracker.progress import progress_bar
from retracker.shell import say
from retracker.study.results.inputs import is_live, videos_named


def run(args: Namespace) -> None:
    videos = videos_named(args.video)
    stems = [LabelledVideo(Path(video.where)).stem for video in videos]
    shell.check_folder("--out", args.out)
    shell.refuse(
        (any(is_live(video.where) for video in videos), "expected recorded videos, not a camera"),
        (
            args.out.is_dir() and any(args.out.iterdir()),
            f"--out: {args.out} is not empty; choose a new folder",
        ),
        (
            len(set(stems)) < len(stems),
            "two videos have the same name; propose frames of each folder by itself",
        ),
    )
    detector, model = read_detector(args.detector), shell.load_model("tiny", args.device)
    if args.animals is not None:
        detector = detector.with_animals(args.animals)
    sources = [video.open(WHOLE, None) for video in videos]

    results = []
    for source in sources:
        with progress_bar(f"looking at {source.where}", source.declared(), "frames") as progress:
            results.append(detector.find(model, source, progress))
    labelled = [
        learnt_frames_of(detector, stem, source.images) for stem, source in zip(stems, sources, strict=True)
    ]
    proposed = propose_among(results, args.count, labelled)
    if not any(proposed):
        cause = "the detector finds no animal in the unlabelled frames of these videos"
        raise ValueError(f"{cause}; label frames of your own choice")

    for stem, source, result, frames in zip(stems, sources, results, proposed, strict=True):
        if frames:
            write_frames(args.out / LABELED_DATA / stem, source, result, frames, detector)
            say(f"{source.where}: frames {', '.join(map(str, frames))}")
    stored = [StoredVideo.at(str(Path(source.where).absolute()), source.size()) for source in sources]
    write_configuration(
        args.out,
        stored,
        detector.individuals,
        detector.parts,
        landmarks=detector.landmark_names,
        edges=detector.edges,
    )
    again = shlex.join([str(args.out), "--from", str(args.detector)])
    say(f"correct the guesses in {args.out / LABELED_DATA}, and then:")
    say(f"retracker learn YOUR_PROJECT {again} --out NEW.safetensors")
