// Asking before an edit removes more than one label, or a finished track.

import { counted } from "./dom.js";

// Tell whether an edit may go ahead that costs these points their labels and tracks.
export function mayLose(points, question) {
  const numLabels = points.reduce((sum, point) => sum + point.placedFrames.size + point.occluded.size, 0);
  const numTracks = points.filter((point) => point.hasTrack && point.kind !== "fixed").length;
  if (numLabels <= 1 && !numTracks) return true;
  const losses = [numLabels && counted(numLabels, "label"), numTracks && counted(numTracks, "track")];
  return confirm(`${question} This removes ${losses.filter(Boolean).join(" and ")} from this video.`);
}

// Tell whether the keyframes of these points in frame t may go: a tracked point loses what they led to.
export function mayLoseKeyframes(points, t) {
  const tracked = points.filter((point) => point?.kind === "tracked" && point.hasTrack && point.anchored(t));
  const names = tracked.map((point) => point.title).join(", ");
  const isLast = tracked.every((point) => point.anchors.length === 1);
  const loss = isLast
    ? `the only keyframe of ${names}, and its track`
    : `this keyframe of ${names}, and the track up to the keyframes around it`;
  return !tracked.length || confirm(`Remove ${loss}?`);
}
