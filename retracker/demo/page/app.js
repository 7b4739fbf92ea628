// The page: the open video, the actions of buttons and keys, and rendering.

import { Answers } from "./answers.js";
import { call, download, own, saveProject, use } from "./api.js";
import { Detector } from "./detector.js";
import { Disputes } from "./disputes.js";
import { $, ignoreRepeats } from "./dom.js";
import { fullFrame } from "./frames.js";
import { describe, listen } from "./keys.js";
import { Labelling } from "./labelling.js";
import { mayLose } from "./losses.js";
import { Measuring } from "./measuring.js";
import { Nudge } from "./nudge.js";
import { numberIn, submittedNumber } from "./numbers.js";
import { Opening } from "./opening.js";
import { Player } from "./player.js";
import { Points } from "./points.js";
import { Review } from "./review.js";
import { Span } from "./span.js";
import { Stage } from "./stage.js";
import { Steps } from "./steps.js";
import { Strip } from "./strip.js";
import { Table } from "./table.js";
import { Tour } from "./tour.js";
import { TrackButtons } from "./track_buttons.js";
import { Tracking } from "./tracking.js";
import { Videos } from "./videos.js";
import { View } from "./view.js";

const TOAST_MS = 6000;
const REST_MS = 200; // after which a frame that stays is shown with all its pixels
const JUMP = 10; // frames, and px
const FINE = 0.1; // px
const POLL_MS = 1500; // how often the page looks for what another tab has done to its points
const NO_FRAMES = Number.MAX_SAFE_INTEGER; // as `since`: only the revision is asked for

let clip = null; // what the server says of the open video
let points = new Points(0);
let work = { revision: 0, undo: false, redo: false, span: [0, 0], chosen: [null, null] }; // the server's last reply about the work
let selected = null;
let isTrailChosen = false;
let recorded = 0; // frames received; measured curves are stale when it changes
let starting = false; // the request to track is on its way
const pending = new Set(); // requests whose answers bring the page up to date; tracks of an hour take seconds
let spreadAt = null; // the state of the work in which the server was last asked to spread corrections
let isQuestionDue = false; // the review goes on when tracking ends
let edited = []; // the video of each edit in this step, so that undoing can follow the review back
let shown = 0; // the frame on the canvas: its picture comes after it is asked for
let numVisits = 0; // to videos whose state has yet to arrive

const stage = new Stage($("stage"), {
  place: (xy, point, t) => (isLabelling() ? labelling.click(xy, point) : measuring.place(xy, point, t)),
  add: (xy, t) => {
    if (steps.current === "track") change(() => own("POST", "/points", { t, points: [[xy.x, xy.y]] }));
    else if (review.asks(selected)) correct(selected, xy, t);
    else select(null);
  },
  correct: (id, xy, t) => (isLabelling() ? labelling.drag(id, xy) : correct(id, xy, t)),
  select: (id) => select(id, { reveal: true }),
  look: (xy) => { $("readout").textContent = xy ? `x ${xy.x.toFixed(1)}   y ${xy.y.toFixed(1)}` : ""; },
  zoomed: (zoom) => { $("zoom-fit").textContent = `${Math.round(100 * zoom)} %`; },
});
const player = new Player({
  wanted: (t) => {
    $("scrubber").value = t;
    if (document.activeElement !== $("frame")) $("frame").value = t;
  },
  show: (picture, t) => {
    shown = t;
    render(picture);
    if (picture.naturalWidth < clip.width) setTimeout(() => sharpen(picture, t).catch(() => {}), REST_MS);
  },
  state: (playing) => {
    if (playing && nudge.held) nudge.end();
    document.body.classList.toggle("playing", playing);
    $("play").setAttribute("aria-label", playing ? "Pause" : "Play");
  },
  failed: complain,
});
const strip = new Strip($("strip"), (t) => go(t));
const table = new Table($("rows"), {
  select: (id) => measuring.pick(id) || select(id),
  toggle: (id) => measuring.pick(id) || select(id === selected ? null : id),
  rename: (id, name) => change(() => own("PUT", `/points/${id}/name`, { name })).then(() => render()),
  remove,
});
const nudge = new Nudge({
  moved: () => render(),
  correct: moveTo,
  ended: ({ id, t }) => {
    mend();
    if (t === player.wanted && id === selected && points.get(id)?.placedFrames.has(t)) answers.proceed([id], t);
  },
});
const span = new Span({
  moving: (first, last) => strip.show({ span: [first, last] }),
  set: chooseFrames,
});
const measuring = new Measuring({ change, catchUp, go, visit: turnTo, toast, render: () => render(), timeOf: (t) => player.timeOf(t) });
const review = new Review({
  visit: ask,
  renewed: () => {
    fetchUpcoming();
    render();
  },
  failed: complain,
});
const answers = new Answers(review, {
  view: () => ({ points, selected, t: shown }),
  hasArrived,
  change,
  select: (id) => select(id, { reveal: true }),
  next: nextQuestion,
  mend,
  render: () => render(),
});
const tracking = new Tracking({
  found: (frames) => {
    for (const found of frames) points.record(found);
    recorded += frames.length;
    if ($("follow").checked && !player.playing && steps.current !== "review") player.seek(frames.at(-1).t);
    render();
  },
  ended: (progress) => {
    if (progress.condition === "failed") toast(progress.error, { bad: true });
    review.want(progress.revision, points);
    isQuestionDue &&= progress.condition === "done";
    if (progress.num_frames !== clip.num_frames) reopen();
    else if (progress.revision > work.revision) catchUp().catch(complain);
    if (progress.cuts.length && progress.condition !== "failed") {
      toast(`Cut before frame ${progress.cuts.join(", ")}: after a cut, points are hidden until they are confidently found again`);
    }
    render();
  },
});
const videos = new Videos({ visit: (key, t) => turnTo(key, t).catch(complain), close: (video) => close(video).catch(complain), toast, render: () => render() });
const tour = new Tour(review, videos, {
  renew: () => Promise.all(answers.edits).then(() => review.renew(work.revision, points)),
  open: visit,
  isSpreading: () => points.areSpreading,
  toast,
});
const labelling = new Labelling(videos, { change, visit: turnTo, hasArrived, catchUp, toast, render: () => render() });
const disputes = new Disputes(videos, {
  visit: (key, t) => {
    steps.go("label");
    return turnTo(key, t);
  },
  catchUp,
  failed: complain,
});
const detector = new Detector(videos, {
  toast,
  applied: () => catchUp().then(() => steps.go("review")),
  render: () => render(),
});
const steps = new Steps((step) => {
  measuring.cancel();
  labelling.cancel();
  tour.stop();
  review.current = null;
  isQuestionDue = false;
  edited = [];
  if (step === "label") selected = null;
  render();
  videos.refresh().catch(complain);
});
const opening = new Opening({
  change,
  toast,
  videos,
  hasVideo: () => clip !== null,
  hasDetector: () => detector.state.detector !== null,
  show: (state) => {
    if (clip) history.pushState(null, "", `#${state.session}`); // the browser's Back leads to the video before
    show(state);
  },
  detector: (file) => detector.open(file, clip !== null),
  setup: (file) => measuring.camera.open(file),
  opened: async (kinds) => {
    await Promise.all([videos.refresh(), detector.poll()]);
    if (!clip || kinds.includes("detector")) return;
    if (kinds.includes("setup")) steps.go("measure");
    else if (kinds.length > 1 || kinds.includes("project") || kinds.includes("scheme")) chooseStep();
    else if (kinds[0] === "points" && points.list.some((point) => point.hasTrack)) steps.go("review");
  },
});
const { welcome } = opening;
const trackButtons = new TrackButtons({
  settle,
  track: startTracking,
  detect: () => detector.apply().catch(complain),
});
const remembered = new View(() => ({ step: steps.current, t: player.wanted }));

// ---- the video

function isLabelling() {
  return steps.current === "label";
}

// Whether the frame that was asked for is on the canvas. Until then, an answer may be meant for either frame.
function hasArrived() {
  return !numVisits && stage.picture !== null && (player.playing || shown === player.wanted);
}

// Begin with the step that the work has come to.
function chooseStep() {
  const hasTracks = points.list.some((point) => point.kind === "detected" && point.hasTrack);
  const isFolder = videos.isStudy;
  const isBeingDetected = !isFolder && detector.state.detector && videos.busy.length > 0 && !tracking.active;
  if (hasTracks || isBeingDetected) steps.go("review");
  else if (detector.state.detector || detector.learning) steps.go("learn");
  else steps.go(videos.scheme.points.length || (isFolder && !points.map.size) ? "label" : "track");
  if (isLabelling()) labelling.begin();
}

function show(state, t = 0) {
  if (clip) spread(); // which goes on in the video that is left
  use(state.session);
  player.pause();
  player.open(state.num_frames, state.fps, state.times);
  measuring.cancel();
  measuring.motion.clear();
  review.begin(state.session);
  isQuestionDue = false;
  tracking.stop();
  [clip, points, work, selected, shown] = [state, new Points(state.num_frames), state, null, t];
  history.replaceState(null, "", `#${state.session}`);
  welcome.close();
  document.title = `${state.name} – ReTracker`;
  $("clip-name").textContent = state.name;
  $("clip-name").title = state.name;
  $("last").textContent = `/ ${state.num_frames - 1}`;
  $("scrubber").max = state.num_frames - 1;
  for (const id of ["frame", "fit-first", "fit-last"]) $(id).dataset.max = state.num_frames - 1;
  span.open(state.num_frames);
  nudge.held = null;
  stage.open(state.width, state.height, state.pixel_aspect);
  remembered.open(state);
  isTrailChosen ||= "trail" in state.settings;
  take(state);
  tracking.watch(state.job);
  if (state.lacks_rate && !state.measuring.fps) toast("This is slow motion: enter the camera's rate under Measure");
  const arrival = player.seek(t);
  render(); // so that nothing goes on with the video that was left
  return arrival;
}

async function reopen() {
  show(await own("GET"));
}

async function visit(key, t = 0) {
  numVisits += 1;
  const state = await call("GET", `api/sessions/${key}`).finally(() => { numVisits -= 1; });
  await show(state, t);
}

// Show a whole frame of any open video.
async function turnTo(key, t) {
  tour.stop();
  if (nudge.held) await nudge.end();
  if (key !== clip.session) return visit(key, t);
  if (t === undefined || t === player.wanted) return undefined;
  await go(t);
  return stage.fit();
}

async function close({ session, name, has_points: hasPoints }) {
  const hint = "A video that stays in the folder is listed again at the next start, with your work on it; an uploaded one is deleted.";
  if (hasPoints && !confirm(`Close ${name}? ${hint}`)) return;
  if (session === clip.session) await visit(videos.list.find((video) => video.session !== session).session);
  await call("DELETE", `api/sessions/${session}`);
  await videos.refresh();
}

async function sharpen(picture, t) {
  if (stage.picture !== picture || player.playing || tracking.active) return;
  const full = await fullFrame(t);
  if (stage.picture === picture) render(full);
}

// Wait until the server has all that the user has done, and return its refusals.
async function settle() {
  if (document.activeElement.matches("#rows input, input.number")) document.activeElement.blur(); // which makes its edit
  if (nudge.held) await nudge.end();
  const outcomes = await Promise.allSettled([...pending, labelling.queue]);
  return outcomes.filter(({ reason }) => reason).map(({ reason }) => reason.message);
}

async function saveAll() {
  if (!clip) return;
  const refusals = await settle();
  if (labelling.form.isChanged) refusals.push("The names that you are typing are saved once you press Enter");
  try {
    const complete = await saveProject(remembered.settings, $("with-film").checked);
    const which = videos.list.length > 1 ? "the videos" : clip.name;
    const saved = complete ? `Saved with ${which}` : `Saved without ${which}: keep them in one folder`;
    toast([saved, ...refusals].join(". "), { bad: refusals.length > 0 });
  } catch (error) {
    complain(error);
  }
}

// Go to a frame and stay there: playback and following the tracker stop.
function go(t) {
  player.pause();
  if (nudge.held) nudge.end();
  if (tracking.active) $("follow").checked = false;
  return player.seek(t);
}

// Choose a speed of playback further down the menu.
function slowDown(steps) {
  const menu = $("speed");
  menu.selectedIndex = Math.min(menu.length - 1, Math.max(0, menu.selectedIndex + steps));
  player.speed = Number(menu.value);
}

// ---- points

async function change(ask, { isUndo = false } = {}) {
  if (tracking.active) {
    toast(tracking.isCancelling ? "Tracking is being cancelled: wait for that" : "Cancel tracking before you change points");
    return null;
  }
  try {
    const { session } = clip;
    const reply = await counted(ask());
    if (!isUndo) edited.push(session);
    if (session !== clip.session) return null;
    if (reply.since !== work.revision) { // another tab was quicker, or a correction has spread
      await catchUp();
      return session === clip.session ? reply.changed.map(({ id }) => id) : null;
    }
    const count = points.map.size;
    const changed = take(reply);
    if (changed.length === 1 && points.map.size === count + 1 && !isLabelling()) select(changed[0], { reveal: true });
    render();
    return changed;
  } catch (error) {
    toast(error.message, { bad: error.status !== 409 });
    return null;
  }
}

function counted(request) {
  const answer = request.finally(() => pending.delete(answer));
  pending.add(answer);
  return answer;
}

async function catchUp() {
  const state = await counted(own("GET", `?since=${work.revision}`));
  if (state.session !== clip.session || state.revision < work.revision) return;
  if (state.num_frames !== clip.num_frames) {
    await reopen();
    return;
  }
  take(state);
  tracking.watch(state.job);
  render();
}

async function pollRevision() {
  if (!clip || tracking.active || document.hidden) return;
  const { revision } = await own("GET", `/progress?since=${NO_FRAMES}`);
  if (revision > work.revision && !tracking.active && !pending.size) await catchUp();
}

function take(reply) {
  const changed = points.take(reply);
  reply.changed = []; // unpacked, and large
  work = reply;
  player.span = reply.span;
  if (!points.get(selected)) selected = null;
  if (!review.current?.parts.every(([id]) => points.get(id))) review.current = null;
  if (!points.get(nudge.held?.id)) nudge.held = null;
  table.list(points.list);
  if (selected !== null) table.reveal(selected);
  return changed;
}

function addGrid() {
  const grid = submittedNumber("grid-size");
  if (grid !== null) change(() => own("POST", "/points", { t: shown, grid }));
}

function remove(id) {
  const point = points.get(id);
  if (mayLose([point], `Remove ${point.title} in all frames?`)) change(() => own("DELETE", `/points/${id}`));
}

function correct(id, xy, t) {
  return steps.current === "review" ? answers.place(id, xy, t) : moveTo(id, xy, t);
}

async function moveTo(id, { x, y }, t) {
  const { count, kind, title } = points.get(id);
  const changed = await change(() => own("PUT", `/points/${id}`, { t, xy: [x, y] }));
  if (changed && count > 1 && kind === "tracked" && steps.current !== "review") toast(`${title} is corrected in frame ${t}: Track mends the frames before and after it`);
}

// During a review, the correction of a tracked point is tracked and checked at once.
function mend() {
  if (steps.current === "review" && !nudge.held && points.toTrack(work.span, $("backward").checked).length) startTracking();
  render();
}

// Those of detected points spread in the background, and polling brings the result.
function spread() {
  if (spreadAt === work || nudge.held || !points.areSpreading) return;
  spreadAt = work;
  own("POST", "/spread").catch(complain);
}

// Show a question, zoomed to its animal.
async function ask(question) {
  const { point: id, other, best_frame: t } = question;
  await go(t);
  if (review.current !== question) return;
  const ids = other ? [id, other] : review.open;
  if (!ids.every((one) => points.get(one))) return select(null); // the list is older than an edit
  const point = points.get(ids[0]);
  selected = other ? null : point.id; // a touch asks about no single point
  table.reveal(point.id);
  if (point.kind === "detected") stage.zoomTo(points.placesAround(ids, t));
  else stage.reveal({ x: point.x[t], y: point.y[t] });
  render();
  fetchUpcoming();
}

function fetchUpcoming() {
  if (steps.current !== "review") return;
  for (const { best_frame: t } of review.upcoming) player.frames.get(t).catch(() => {});
  if (review.current && review.upcoming.length < 2) tour.prepare();
}

// Tracking a clicked point again may change the whole list, so the next question follows it.
async function nextQuestion() {
  isQuestionDue = starting || tracking.active;
  if (!isQuestionDue) await tour.next().catch(complain);
}

// In a review, the last answer may lie in the video before.
async function undo({ onlyAnswers = false } = {}) {
  await Promise.all(answers.edits);
  await answers.turning;
  if (tracking.active) return;
  if (onlyAnswers && !edited.length) {
    toast("There is no answer to take back");
    return;
  }
  toast(""); // it spoke of what is taken back
  const isReview = steps.current === "review";
  const session = edited.pop();
  if (isReview && session && session !== clip.session) await turnTo(session);
  if ((await change(() => own("POST", "/undo"), { isUndo: true })) && isReview) review.reopen(points);
}

async function exchange() {
  const t = shown;
  if (await change(() => own("POST", "/exchange", { ...review.pair(points), t }))) toast(`The animals are exchanged from frame ${t} on`);
}

// Make keyframes of all named points that are visible.
async function confirmFrame() {
  if (nudge.held) await nudge.end();
  const t = shown;
  if (await answers.wholeFrame()) toast(`Frame ${t} is labelled, as far as its points are visible`);
}

function chooseFrames(ends) {
  return change(() => own("PUT", "/span", ends)).then(() => render());
}

// Start moving the selected point with the arrow keys.
function hold() {
  const point = points.get(selected);
  if (tracking.active || !point) return false;
  if (!point.known(shown)) toast(`${point.title} is not tracked in this frame`);
  else nudge.take(point, shown);
  return true;
}

function move(event, key) {
  if (!nudge.held && (!key.match(/Up|Down/) || !hold())) return false;
  if (!nudge.held) return true;
  const step = event.altKey ? FINE : event.shiftKey ? JUMP : 1;
  const [x, y] = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] }[key];
  nudge.by(x * step, y * step, stage.size);
  return true;
}

function step(event, key) {
  if (nudge.held) return move(event, key);
  if (event.altKey) return false; // the browser's
  const length = event.shiftKey ? JUMP : 1;
  return go(player.wanted + (key === "ArrowLeft" ? -length : length));
}

function seekDoubtful(direction) {
  steps.go("review");
  toast(starting || tracking.active ? "The next question follows when tracking ends" : "");
  if (direction > 0) answers.turn();
  else if (review.previous) review.visit(review.previous);
  else toast("This is the top of the list");
}

function select(id, { reveal = false } = {}) {
  selected = id;
  if (id === null) review.current = null;
  if (nudge.held && nudge.held.id !== id) nudge.end();
  if (reveal && id !== null) table.reveal(id);
  render();
}

async function startTracking({ backward = $("backward").checked } = {}) {
  if (starting || tracking.active) return;
  player.pause();
  starting = true;
  try {
    const progress = await own("POST", "/track", { backward, check: $("check").checked || steps.current === "review" });
    tracking.watch(progress);
    if (!tracking.active) { // it was done before the answer came
      tracking.show(progress);
      if (progress.error) toast(progress.error, { bad: true });
      await catchUp();
    }
  } catch (error) {
    toast(error.message, { bad: error.status !== 409 });
  }
  starting = false;
  render();
}

let saving = false; // a download that is being written
async function save({ all }) {
  saving = true;
  render();
  await settle();
  try {
    const drawn = { trail: $("trail").value, hidden: $("hidden").checked };
    await download($("kind").value, { ...drawn, all, measured: measuring.quantity !== "confidence", minConfidence: $("min-confidence").value });
  } catch (error) {
    complain(error);
  }
  saving = false;
  render();
}

// ---- rendering

function render(picture) {
  const list = points.list;
  const asked = steps.current === "review" && review.asks(selected) ? selected : null;
  const look = { points: list, selected, asked, circled: review.current ? review.open.filter((id) => id !== asked) : [], t: shown };
  const focus = points.get(selected) ?? (list.length === 1 ? list[0] : null);
  measuring.show({ clip, work, points, selected, focus, t: shown, locked: tracking.active, recorded });
  labelling.show({ session: clip?.session, t: shown, size: stage.size, points: list, isAtHand: isLabelling() });
  videos.show(clip?.session, shown, { withFrames: isLabelling(), hasDetector: Boolean(clip && detector.state.detector) });
  if (!isTrailChosen) $("trail").value = videos.scheme.edges.length ? 0 : $("trail").defaultValue; // trails obscure a skeleton
  $("trail-length").textContent = $("trail").value;
  const view = { trail: asked === null ? Number($("trail").value) : 0, hidden: $("hidden").checked, labelling: false, prompt: "" };
  const skeleton = { bones: points.bones(videos.scheme.edges), animals: points.animals };
  const tools = { ...measuring.overlay, ...(isLabelling() && labelling.overlay) };
  const rival = disputes.show(clip?.session, shown);
  stage.show(picture, { ...look, ...view, ...skeleton, ...tools, rival, locked: tracking.active, held: nudge.held });
  if (clip && !tracking.active && !starting && !answers.isBusy && !isLabelling()) {
    review.want(work.revision, points);
    spread();
    if (isQuestionDue && !pending.size) answers.turn();
  }
  review.show(points, tracking.active);
  detector.show(tracking.active);
  $("task").replaceChildren(...task());
  strip.show({ ...look, numFrames: clip?.num_frames ?? 1, span: work.span, wrong: measuring.wrongStretches, doubtful: review.bands(selected) });
  span.show(work, !clip || tracking.active);
  const { column } = measuring;
  table.show(list, shown, selected, tracking.active, column?.value);
  $("value-title").textContent = column?.title ?? "confidence";
  $("count").textContent = list.length || "";
  $("no-points").hidden = list.length > 0;
  const isQueued = videos.busy.some((video) => video.session === clip?.session);
  trackButtons.show({ points, span: work.span, isTracking: tracking.active, isQueued, hasDetector: Boolean(detector.state.detector) });
  for (const id of ["grid", "backward", "check"]) $(id).disabled = !clip || tracking.active;
  $("undo").disabled = !(work.undo || (steps.current === "review" && edited.length)) || tracking.active;
  $("redo").disabled = !work.redo || tracking.active;
  $("clear").disabled = !list.length || tracking.active;
  $("doubt").disabled = !list.some((point) => point.count > 1) && !tour.ahead.length;
  $("threshold").hidden = !["deeplabcut", "h5"].includes($("kind").value);
  $("min-confidence-value").textContent = $("min-confidence").valueAsNumber.toFixed(2);
  $("occluded").disabled = tracking.active || !points.get(selected)?.known(shown);
  $("right").disabled = review.current?.other ? tracking.active : $("occluded").disabled;
  $("confirm").disabled = tracking.active || !list.some((point) => point.name && point.visible(shown) && !point.placedFrames.has(shown));
  $("next-step").classList.toggle("primary", isLabelling() && videos.frames.length > 0 && !labelling.waiting.length);
  $("download").disabled = $("download-this").disabled = !list.length || saving;
  $("download-all").hidden = videos.list.length < 2;
  $("download-all").disabled = saving;
  $("download").textContent = saving ? "Writing …" : "Download";
}

// The hint over the frame: what to do next.
function task() {
  if (isLabelling()) return [labelling.task].filter(Boolean);
  if (measuring.task) return [measuring.task];
  if (nudge.held) return [`Arrows move ${nudge.held.title} by 1 px, with Shift 10, with Alt 0.1. Enter ends`];
  if (review.current && !tracking.active) return [review.task(points, selected, shown)];
  if (steps.current === "review" && review.count && !tracking.active && !answers.isBusy) return [`Press U for the ${review.visited.size ? "next" : "most"} doubtful interval`];
  if (steps.current === "review" && tour.ahead.length && !tracking.active && !answers.isBusy) return ["Press U for the next video with a question"];
  if (clip && steps.current === "track" && !points.map.size && !measuring.ruler.ends) return ["Click what you want to track"];
  return [];
}

let fading = 0;
function toast(text, { bad = false } = {}) {
  $("toast").textContent = text;
  $("toast").className = bad ? "bad" : "";
  clearTimeout(fading);
  fading = setTimeout(() => { $("toast").textContent = ""; }, TOAST_MS);
}

function complain(error) {
  toast(error.message, { bad: true });
}

// ---- keys and buttons

const inLabelling = (act) => (event, key) => isLabelling() && act(event, key);
const inMeasuring = (id) => () => {
  if (isLabelling()) return;
  steps.go("measure");
  $(id).click();
};

const KEYS = [
  ["Labelling", [
    [["h"], "this part is hidden; with Shift the rest of its animal, too", inLabelling((event) => labelling.hide({ wholeAnimal: event.shiftKey }))],
    [["Backspace"], "take back the last label, or line of the skeleton", inLabelling(() => labelling.takeBack())],
    [["ArrowUp", "ArrowDown"], "choose another part", inLabelling((_, key) => labelling.choose(key === "ArrowUp" ? -1 : 1))],
    [["Delete"], "remove its label", inLabelling(() => labelling.remove())],
    [["Enter"], "accept the guesses, or skip the frame", inLabelling(() => labelling.proceed())],
    [[",", "."], "previous or next frame of the list", inLabelling((_, key) => labelling.inTurn(() => labelling.step(key === "," ? -1 : 1)))],
    [["Escape"], "end drawing the skeleton", inLabelling(() => labelling.cancel())],
  ]],
  ["Video", [
    [[" "], "play or pause", () => player.toggle()],
    [["s"], "play more slowly; with Shift faster", (event) => slowDown(event.shiftKey ? -1 : 1)],
    [["ArrowLeft", "ArrowRight"], "a frame back or on; with Shift ten", step],
    [["Home", "End"], "first or last frame", (_, key) => go(key === "Home" ? 0 : clip.num_frames)],
    [["u"], "next doubtful interval, also in the next video; with Shift the one before", (event) => !isLabelling() && seekDoubtful(event.shiftKey ? -1 : 1)],
    [["i", "o"], "first or last frame to track: this one", (_, key) => !isLabelling() && chooseFrames(key === "i" ? { first: shown } : { last: shown })],
    [["+", "-", "0"], "zoom in, out, fit", (_, key) => (key === "0" ? stage.fit() : stage.zoomBy(key === "+" ? 1.5 : 1 / 1.5))],
  ]],
  ["Selected point", [
    [["n"], "name it", () => selected !== null && table.edit(selected)],
    [["ArrowUp", "ArrowDown"], "move it by 1 px, then with all arrows; Shift: 10 px, Alt: 0.1 px", move],
    [["Enter"], "begin or end moving it", () => measuring.confirm() || (nudge.held ? nudge.end() : hold())],
    [["y"], "it is right, and so are the circled ones; with Shift all named points", (event) => (event.shiftKey ? confirmFrame() : answers.right())],
    [["h"], "it really is hidden in this frame; with Shift all parts of the question", (event) => answers.hidden({ all: event.shiftKey })],
    [["w"], "mark it as wrong: press in the first and in the last wrong frame", () => !isLabelling() && $("wrong").click()],
    [["Backspace"], "in a review, take back the last answer", () => steps.current === "review" && undo({ onlyAnswers: true }).catch(complain)],
    [["Delete", "Backspace"], "remove it in all frames", () => selected !== null && remove(selected)],
    [["Escape"], "deselect it", () => (measuring.cancel() ? render() : nudge.held ? nudge.end() : select(null))],
  ]],
  ["Work", [
    [["t"], "track", () => !isLabelling() && trackButtons.press()],
    [["e"], "in a review, exchange two animals from this frame on", () => steps.current === "review" && !$("exchange-row").hidden && exchange()],
    [["g"], "add a grid of points", () => !isLabelling() && $("grid").click()],
    [["Control+z"], "undo", (event) => (isLabelling() && !event.shiftKey ? labelling.takeBack() : $(event.shiftKey ? "redo" : "undo").click()), ["Ctrl", "z"]],
    [["Control+y"], "redo; also Ctrl Shift Z", () => $("redo").click(), ["Ctrl", "y"]],
    [["Control+s"], "save the project", () => saveAll(), ["Ctrl", "s"]],
    [["?"], "this list", () => $("show-keys").click()],
  ]],
  ["Measuring", [
    [["m"], "set the scale", inMeasuring("measure")],
    [["x"], "set the axes", inMeasuring("axes")],
    [["a"], "add an angle", inMeasuring("angle")],
    [["f"], "add a fixed point", inMeasuring("fix")],
    [["p"], "larger or smaller plot", () => $("plot-large").click()],
  ]],
];
listen(KEYS, () => clip && !document.querySelector("dialog[open]") && !document.body.classList.contains("empty"));
describe(KEYS, $("keys-list"));
// After one press, these mean the next question or part, or undo their own work.
ignoreRepeats(["right", "occluded", "confirm", "exchange", "label-hidden", "label-next", "track", "cancel"].map($));

// Buttons, sliders and menus give up the focus after use with the pointer, so that keys go to the video.
let wasClicked = false;
for (const kind of ["pointerdown", "keydown"]) document.addEventListener(kind, () => { wasClicked = kind === "pointerdown"; }, true);
document.addEventListener("pointerup", () => setTimeout(() => {
  const { activeElement: used } = document;
  if (used?.matches("button, summary, input:not([type=text])")) used.blur();
}));

const clicks = {
  back: () => go(player.wanted - 1),
  forth: () => go(player.wanted + 1),
  play: () => player.toggle(),
  grid: addGrid,
  undo: () => undo().catch(complain),
  redo: () => change(() => own("POST", "/redo")),
  clear: () => mayLose(points.list, "Remove all points?") && change(() => own("DELETE", "/points")),
  cancel: () => own("POST", "/cancel").catch(complain),
  download: () => save({ all: false }),
  "download-this": () => save({ all: false }),
  "download-all": () => save({ all: true }),
  right: () => answers.right(),
  occluded: () => answers.hidden(),
  confirm: confirmFrame,
  exchange,
  "review-learn": () => detector.learn({ again: true }).then(() => steps.go("learn"), complain),
  save: saveAll,
  doubt: () => seekDoubtful(1),
  "span-label": () => chooseFrames({ first: null, last: null }),
  "show-keys": () => $("keys").showModal(),
  "zoom-in": () => stage.zoomBy(1.5),
  "zoom-out": () => stage.zoomBy(1 / 1.5),
  "zoom-fit": () => stage.fit(),
};
for (const [id, act] of Object.entries(clicks)) $(id).addEventListener("click", act);
for (const id of ["hidden", "backward", "quantity", "plot-large", "kind"]) $(id).addEventListener("change", () => render());
for (const id of ["quantity", "against", "fit", "speed", "exchange-one", "exchange-other", "video-state", "video-order"]) $(id).addEventListener("change", () => wasClicked && $(id).blur());
$("speed").addEventListener("change", () => slowDown(0));
$("trail").addEventListener("input", () => {
  isTrailChosen = true;
  render();
});
$("min-confidence").addEventListener("input", () => render());
$("scrubber").addEventListener("input", () => go($("scrubber").value));
$("frame").addEventListener("change", () => go(numberIn("frame") ?? player.wanted));

async function start() {
  welcome.invite();
  render();
  try {
    welcome.hello = await call("GET", "api/hello");
    welcome.invite();
    await Promise.all([detector.poll(), videos.refresh()]);
    $("file").accept += `,${welcome.hello.label_endings}`;
    $("min-confidence").value = welcome.hello.min_confidence;
    $("kind").replaceChildren(...Object.entries(welcome.hello.formats).map(([kind, title]) => new Option(title, kind)));
    for (const key of [location.hash.slice(1), remembered.lastSession, welcome.hello.session].filter(Boolean)) {
      const { step, t } = key === remembered.beforeReload.session ? remembered.beforeReload : {};
      if (!(await visit(key, t).then(() => true, gone))) continue;
      if (step) steps.go(step);
      else chooseStep();
      if (welcome.hello.has_remarks) toast("The terminal has remarks on what was opened");
      return;
    }
  } catch (error) {
    complain(error);
  }
  history.replaceState(null, "", location.pathname);
}

// A video that is gone is reported if the address names it, unless the page begins with another, as after a restart.
function gone(error) {
  if (error.status !== 404 || clip || (location.hash && !welcome.hello.session)) complain(error);
  history.replaceState(null, "", location.pathname);
  return false;
}

addEventListener("popstate", () => location.hash && visit(location.hash.slice(1)).catch(gone));
setInterval(() => pollRevision().catch(() => {}), POLL_MS);
setInterval(() => document.hidden || Promise.all([detector.poll(), videos.refresh()]).catch(() => {}), POLL_MS);
start();
