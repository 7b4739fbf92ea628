// Files that are chosen or dropped: videos, projects, detectors, labels, tracks and setups.

import { call, send, sendOwn, upload } from "./api.js";
import { counted } from "./dom.js";
import { Welcome } from "./welcome.js";

const MEGABYTE = 2 ** 20;
const [NEEDS_VIDEO, OTHER_VIDEO] = [424, 409]; // the status of a project that was saved without its videos
const KINDS = ["video", "project", "scheme", "points", "setup", "detector"]; // each may need those before it

export class Opening {
  // In `on`: videos, and the callbacks hasVideo(), hasDetector(), show(state), detector(file), setup(file), change(ask), opened(kinds), toast(text, options)
  constructor(on) {
    this.on = on;
    this.project = null; // a file that waits for its videos
    this.welcome = new Welcome({ files: (files) => this.open(files), example: () => this.example(), later: () => this.leave() });
  }

  async kindOf(file) {
    const { name } = file;
    if (/\.safetensors$/i.test(name)) return "detector";
    if (/\.retracker$/i.test(name)) return "project";
    if (/\.ya?ml$/i.test(name)) return /^\W*(Task|\w*bodyparts):/m.test((await file.text()).replaceAll("\0", "")) ? "scheme" : "setup"; // UTF-16 has zeros
    return this.welcome.hello.label_endings.some((ending) => name.toLowerCase().endsWith(ending)) ? "points" : "video";
  }

  // A file that is refused does not keep the others from opening.
  async open(files) {
    const sorted = [...files].sort((one, other) => one.name.localeCompare(other.name, undefined, { numeric: true }));
    const errors = files.length ? [] : [new Error("There are no videos in this folder")];
    const opened = [];
    const waiting = this.project;
    this.session = null; // of the first video among them
    const kinds = await Promise.all(sorted.map((file) => this.kindOf(file)));
    for (const kind of KINDS) {
      for (const file of sorted.filter((_, n) => kinds[n] === kind)) {
        await this.openOne(file, kind).then(() => opened.push(kind), (error) => errors.push(error));
      }
    }
    if (waiting && waiting === this.project && this.session) {
      await this.completeProject().then(() => opened.push("project"), (error) => errors.push(error));
    }
    const request = this.project && errors.find(({ status }) => [NEEDS_VIDEO, OTHER_VIDEO].includes(status));
    if (request) return this.welcome.invite("Open the project's videos", request.message, { later: true });
    await this.on.opened(opened).catch((error) => errors.push(error));
    if (errors.length) this.on.toast(errors.map(({ message }) => message).join(". "), { bad: true });
    return this.leave();
  }

  async openOne(file, kind) {
    if (kind === "detector") return this.on.detector(file);
    if (kind === "scheme") return send("PUT", "api/workspace/scheme/file", file);
    if (["points", "setup"].includes(kind) && !this.on.hasVideo()) throw new Error(`Open the video first, then ${file.name}`);
    if (kind === "points") return this.addPoints(file);
    if (kind === "setup") return this.on.setup(file);

    const most = this.welcome.hello.max_upload_mb;
    if (file.size > most * MEGABYTE) throw new Error(`${file.name} is larger than ${most} MB, the limit of uploads: start the app with its folder`);
    if (kind === "project" && this.on.hasDetector() && !confirm(`If ${file.name} has a detector, it replaces the present one. Go on?`)) {
      throw new Error(`${file.name} was not opened`);
    }
    await checkRoom();
    const wait = (share) => this.welcome.waitFor(share < 1 ? "Uploading" : "Reading the video", file.name, { share });
    wait(0);
    if (kind === "project") this.project = file;
    const state = await upload(file, wait);
    if (state.remark) alert(state.remark);
    if (kind === "project" || !this.session) this.on.show(state);
    return (this.session ??= state.session);
  }

  async completeProject() {
    const { remark } = await send("PUT", `api/sessions/${this.session}/project`, this.project);
    if (remark) alert(remark);
    this.on.show(await call("GET", `api/sessions/${this.session}`));
  }

  // The points of a table, or finished tracks, become points of the open video.
  async addPoints(file) {
    const { list, session } = this.on.videos;
    const video = list.find((one) => one.session === session);
    const question = `In ${video?.name}, ${file.name} replaces the tracks of points that have the same names, and their labels in the same frames. Go on?`;
    if ((video?.is_detected || video?.num_labelled > 1) && !confirm(question)) return;
    this.on.toast(`Reading ${file.name}`);
    let reply;
    const changed = await this.on.change(async () => {
      reply = await sendOwn("POST", "/points/table", file);
      return reply;
    });
    if (changed) this.on.toast(`${counted(changed.length, "point")} of ${file.name}${reply.remark && `: ${reply.remark}`}`);
  }

  async example() {
    this.welcome.waitFor("Opening an example", "");
    try {
      await checkRoom();
      this.on.show(await call("POST", "api/example"));
    } catch (error) {
      this.on.toast(error.message, { bad: true });
    }
    this.leave();
  }

  // Go back to the video that is open, if one is.
  leave() {
    this.project = null;
    this.welcome.invite();
    if (this.on.hasVideo()) this.welcome.close();
  }
}

async function checkRoom() {
  const { full } = await call("GET", "api/hello");
  if (full) throw new Error("Too many videos with points are open: close one first");
}
