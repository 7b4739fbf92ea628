"""``retracker track``: what a run is to write for one video, and what tells it from other runs."""

import hashlib
import json
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from torch import nn

from retracker import shell
from retracker.detection.detector import Detector
from retracker.earlier_keys import as_hashed
from retracker.media.camera import source_name
from retracker.media.sources import FrameSource
from retracker.media.track_formats import TRACK_FORMATS
from retracker.study.batch import covering, detecting, measuring, writing
from retracker.study.batch.corrections import with_earlier_corrections
from retracker.study.batch.options import TrackOptions
from retracker.study.batch.points import Names
from retracker.study.results.contents import KnownVideo
from retracker.study.results.inputs import is_live
from retracker.study.results.output_names import owner_of, place_of, stored_name
from retracker.study.results.result_files import INDEX, Request, files_named, names_hash
from retracker.study.results.result_folder import video_fingerprint
from retracker.tracking.checks import check_tracker
from retracker.tracking.cover import Cover
from retracker.tracking.keyframes import Keyframes
from retracker.tracking.snapshot import digest, digest_of_tensors, snapshot_digest

# Options that change no track, or whose files count by their contents. Every other one makes another run.
NOT_OF_THE_RUN = {"video", "queries", "mask", "ckpt", "out", "save", "min_confidence", *measuring.OPTIONS}
NOT_OF_THE_RUN |= {"keyframes", "given_keyframes", "rows_of", "jobs", "part", "device", "compile"}
NOT_OF_THE_RUN |= {"dino_every"}  # it is among the model's settings


class RunFacts(NamedTuple):
    """All that the tracks of a run depend on."""

    video: list[str]
    queries: detecting.DetectorFacts | str
    names: object
    weights: object
    options: dict[str, object]

    def for_video(self, video: list[str]) -> RunFacts:
        """Those of the same detector with another video."""
        assert isinstance(self.queries, detecting.DetectorFacts)
        return self._replace(video=video, queries=self.queries._replace(keyframes=[]))

    def digest(self) -> str:
        return hashlib.sha256(json.dumps(self, sort_keys=True, default=str).encode()).hexdigest()[:24]


def request_of(args: TrackOptions, video: str, source: FrameSource) -> Request:
    """Describe the files that a run is to write."""
    kinds = shell.parse_formats(args.save, TRACK_FORMATS)
    formats = {kind: writing.format_options(kind, args, source) for kind in kinds}
    return Request(
        out=args.out,
        video=source_name(video) if is_live(video) else video,
        run="",
        formats=formats | {INDEX: ""} if source.is_stills else formats,
        inputs=args.inputs,
        stills=source.images if source.is_stills else (),
        known=KnownVideo("") if source.is_stills or is_live(video) else KnownVideo.at(video),
    )


def identified(
    request: Request,
    name: str,
    args: TrackOptions,
    model: nn.Module,
    source: FrameSource,
    queries: Keyframes | Detector | Cover,
    names: Names,
) -> Request:
    """Give a request its run, or the one that an earlier command has corrected if that is to be kept."""
    is_own = owner_of(args.out, name) == place_of(source.where)
    tracked_as = (is_own and files_named(args.out, name).tracked_as) or stored_name(args.out, source.where)
    video = video_facts(args.out, tracked_as, source.files)
    if source.is_stills:
        video.append(names_hash(source.images))
    if source.revision and not isinstance(queries, Detector):  # a detector's tracks may have been reviewed
        video.append(source.revision)
    run = run_facts(args, model, video, queries, names).digest()
    request = replace(request, run=run, tracked_as=tracked_as)
    if isinstance(queries, Detector) and len(queries.keyframes):
        uncorrected = replace(queries, keyframes=queries.keyframes[:0])
        request = replace(request, uncorrected_run=run_facts(args, model, video, uncorrected, names).digest())
        if args.keyframes is not None:  # else they are a study's labels, which its review applies
            return request
    # The app knows which labels still hold.
    return request if args.given_keyframes is not None else with_earlier_corrections(request, name)


def video_facts(out: Path, tracked_as: str, files: Sequence[Path]) -> list[str]:
    """A video counts under the path that it was first tracked at, so that renaming it makes no other run."""
    return [tracked_as, video_fingerprint(out, tracked_as, files)]


def run_facts(
    args: TrackOptions,
    model: nn.Module,
    video: list[str],
    queries: Keyframes | Detector | Cover,
    names: Names,
) -> RunFacts:
    given = {key: value for key, value in vars(args).items() if value is not None and value is not False}
    options = {key: given[key] for key in given.keys() - NOT_OF_THE_RUN}
    config, settings = getattr(model, "config", None), check_tracker(model).tracking.to_stored()
    config = config and as_hashed(config)
    if isinstance(queries, Detector):
        # The tracker only carries its corrections over a few frames, so a gate must not outdate a study.
        weights = snapshot_digest(model.state_dict()), without_gate(config), without_gate(settings)
        return RunFacts(video, detecting.facts_of(args, queries), names.points, weights, options)
    weights = digest(model), config, settings
    points_asked = digest_of_tensors(
        covering.tensors_of(queries) if isinstance(queries, Cover) else vars(queries)
    )
    return RunFacts(video, points_asked, names.points, weights, options)


def without_gate(config: Any) -> Any:
    """A network's configuration, or its settings, without what belongs to the stage ``returns``."""
    if not isinstance(config, dict):
        return config
    return {key: without_gate(part) for key, part in config.items() if key not in ("gate", "returns")}
