// SPDX-License-Identifier: Apache-2.0
// The list of a queue's jobs, as in `busctl queue jobs`.
//
// The queue's coordinator lists the running and failed jobs. Everything else is read from topics,
// with the user's rights: the values of those jobs, the scheduled jobs from TOPIC.later, and the
// dead ones from the dead-letter topic.

import { currentEntries } from "./current.js";
import { address, badge, card, choose, empty, h, muted, redraw, table } from "./dom.js";
import { UNKNOWN, count, dateTime, duration } from "./format.js";
import { choices } from "./kept.js";
import { LATER_SUFFIX, get, isDenied, model } from "./model.js";
import { failures, fieldText, letterHeader, preview } from "./records.js";
import { fill, mayRecover, merge, newScan } from "./scan.js";

const JOBS_MAX = 100; // of each state
const REQUESTS_MAX = 32; // for values, in one poll
const REQUEST_RECORDS = 500; // the most that busd allows

// The class of each state's badge, in the order of the list.
const STATES = { running: "accent", delayed: "warn", waiting: "warn", scheduled: "", dead: "bad" };

// What precedes the worker's reason in the message of a dead letter.
const CAUSE = /^the record (was rejected|has reached the delivery limit): /;

let shown = null; // what is known of the queue that the page shows

addEventListener("hashchange", () => (shown = null));

// ---- running and failed jobs -------------------------------------------------------------------

/** Returns the id of a job for `busctl queue cancel`, with the topic if there are several. */
const jobId = (queue, topic, id) => (queue.topics.length > 1 ? `${topic}:${id}` : id);

const valueKey = ({ topic, partition, offset }) =>
  `${model.topics.get(topic)?.id} ${partition} ${offset}`;

/** Gives jobs their values. One request serves the jobs at nearby offsets. */
async function addValues(list, jobs) {
  for (const job of jobs) job.value = list.values.get(valueKey(job));

  for (let i = 0; i < REQUESTS_MAX && shown === list; i++) {
    const first = jobs.find((job) => job.value === undefined);
    if (!first) break;

    const { topic, partition, offset } = first;
    const near = jobs.filter((job) => job.topic === topic && job.partition === partition &&
      job.offset >= offset && job.offset < offset + REQUEST_RECORDS);
    const limit = Math.max(...near.map((job) => job.offset)) - offset + 1;
    const page = await get("records", { topic, partition, offset, limit }).catch(() => null);

    // A partition that cannot be read must not keep the others from getting their values.
    if (!page) {
      for (const job of near) job.value ??= null;
      continue;
    }

    // Retention may have deleted a record.
    for (const job of near.filter((one) => one === first || one.offset < page.next_offset)) {
      const record = page.records.find((r) => r.offset === job.offset);
      job.value = record ? preview(record.value) : UNKNOWN;
    }
  }

  list.values = new Map(jobs.map((job) => [valueKey(job), job.value ?? undefined]));
}

async function readDelivered(list, queue) {
  if (isDenied(list.error)) return;

  let page;
  try {
    page = await get("jobs", { name: queue.name, broker: queue.coordinator });
  } catch (error) {
    list.error = error;
    const text = `Cannot list the running and failed jobs: ${error.message}.`;
    list.delivered = { jobs: [], isPartial: true, notices: h("div.notice.bad.name", text) };
    return;
  }

  const jobs = page.jobs.map((job) => ({
    ...job,
    id: jobId(queue, job.topic, `${job.partition}:${job.offset}`),
    dueMs: job.state === "delayed" ? Date.now() + job.delay_ms : null,
  }));
  await addValues(list, jobs);

  const hasHidden = page.is_denied || queue.lacks;
  const notices = [
    hasHidden && h("div.notice.bad", "The jobs in topics that you may not read are hidden."),
    page.is_partial && h("div.notice.warn",
      "The leader of a partition has not responded, so running jobs and errors may be missing."),
  ];
  list.delivered = { jobs, notices, isPartial: hasHidden || page.is_partial };
}

// ---- dead and scheduled jobs -------------------------------------------------------------------

async function readLetters(list, queue) {
  const topic = model.topics.get(queue.dead_letter_topic);
  const bounds = topic?.partitions.map(({ log }) => [log?.start_offset, log?.end_offset]);
  const version = `${topic?.id} ${bounds} ${model.cluster.metadata_index}`;
  if (list.letters?.version === version) return;

  const partitions = topic?.partitions.map((p) => p.partition) ?? [];
  const scan = newScan(topic?.name, partitions, null, queue.name, JOBS_MAX);
  scan.count = JOBS_MAX;
  await fill(scan);

  const describe = (r) => {
    const header = (name) => letterHeader(r, name);
    return {
      id: jobId(queue, header("topic"), `${header("partition")}:${header("offset")}`),
      state: "dead", topic: topic.name, partition: r.partition, offset: r.offset,
      attempts: Number(header("delivery.count")) || null,
      error: header("message")?.replace(CAUSE, ""), value: preview(r.value),
    };
  };

  // Several queues may share a dead-letter topic. The search has skipped most of the other letters.
  const { records, gaps } = merge(scan);
  const letters = records.filter((r) => letterHeader(r, "group") === queue.name);
  const isCut = letters.length < records.length && records.length === JOBS_MAX ||
    gaps.some(({ cursor }) => !cursor.error);

  const isHidden = "dead_letter_topic" in queue && !topic;
  list.letters = {
    version: mayRecover(scan) ? null : version,
    jobs: letters.map(describe),
    isPartial: isCut || isHidden || scan.cursors.some((cursor) => cursor.error),
    notices: [failures(scan), isCut && h("div.notice.warn.name",
      `Only the newest records of ${topic.name} were read, so dead jobs may be missing.`),
    isHidden && h("div.notice.bad", "The dead-letter topic is hidden from you.")],
  };
}

/** Returns the earliest jobs that are scheduled for a topic. A key is UNIX_MILLISECONDS/NAME. */
function scheduled(queue, name) {
  const topic = model.topics.get(name + LATER_SUFFIX);
  if (!topic) return { jobs: [], isPartial: queue.scheduled.value > 0 };

  const result = currentEntries(topic);
  if (!result) return null;

  const dueMs = (r) => (r.dueMs ??= parseInt(fieldText(r.key)));
  result.jobs ??= result.entries
    .sort((a, b) => dueMs(a) - dueMs(b))
    .slice(0, JOBS_MAX)
    .map((r) => ({
      id: jobId(queue, name, fieldText(r.key)),
      state: "scheduled", topic: topic.name, partition: r.partition, offset: r.offset,
      attempts: 0, dueMs: dueMs(r), value: preview(r.value),
    }));

  return result;
}

// ---- the list ----------------------------------------------------------------------------------

/** Reads the jobs again, once for each poll of the model. */
async function update(list, queue) {
  if (list.isBusy || list.polledMs === model.updatedMs) return;

  Object.assign(list, { isBusy: true, polledMs: model.updatedMs });
  await readDelivered(list, queue);
  await readLetters(list, queue);
  list.isBusy = false;
  redraw();
}

const NONE = h("span.unknown", UNKNOWN);

function nextAttempt({ dueMs }) {
  if (dueMs == null) return NONE;
  const ms = dueMs - Date.now();
  return h("span", { title: dateTime(dueMs) }, ms > 0 ? `in ${duration(ms)}` : "now");
}

function recordLink({ id, topic, partition, offset }) {
  const href = address("records", { topic, partition, offset });
  return h("a.name", { href, title: "Open the record" }, id);
}

const COLUMNS = [
  { title: "Job", cell: recordLink },
  { title: "State", cell: (job) => badge(job.state, STATES[job.state]) },
  { title: "Attempts", cell: (job) => count(job.attempts), isNumber: true, isMinor: true },
  { title: "Next", cell: nextAttempt, isNumber: true },
  { title: "Worker", cell: (job) => h("span.name", job.worker || UNKNOWN), isMinor: true },
  { title: "Last error", cell: (job) => (job.error ? h("span.name.error", job.error) : NONE) },
  { title: "Value", cell: (job) => h("code.name", job.value ?? "…") },
];

const chosenState = () => choices.get("state") ?? "all";

function stateButtons() {
  const button = (name) => h("button",
    { name, onclick: choose("state", name), "aria-pressed": String(name === chosenState()) }, name);
  return h("div.segments.states", ["all", ...Object.keys(STATES)].map(button));
}

/** Returns the number of the queue's dead letters if its page has found them all, or else null. */
export function countLetters() {
  const letters = shown?.letters;
  return letters?.jobs.length < JOBS_MAX && !letters.isPartial ? letters.jobs.length : null;
}

/** Describes the first jobs of each state. Each draw of the queue's page calls this. */
export function jobsCard(queue) {
  shown ??= { values: new Map() };
  update(shown, queue);

  const later = queue.topics.map((name) => scheduled(queue, name));
  const sources = [shown.delivered, ...later, shown.letters];
  if (!sources.every(Boolean)) return card("Jobs", stateButtons(), empty("Loading…"));

  // A dead job is listed by the coordinator until its letter is committed, so it may be in both.
  const lettered = new Set(shown.letters.jobs.map((job) => job.id));
  const all = sources.flatMap((source) => source.jobs.filter((job) =>
    source !== shown.delivered || job.state !== "dead" || !lettered.has(job.id)));

  const chosen = chosenState();
  const states = chosen === "all" ? Object.keys(STATES) : [chosen];
  const lists = states.map((state) => all.filter((job) => job.state === state).slice(0, JOBS_MAX));
  const omitsNew = states.includes("waiting") && queue.waiting.value !== 0;

  let emptyText = `No ${chosen === "all" ? "running, failed or scheduled" : chosen} job was found.`;
  if (chosen === "waiting" && omitsNew) emptyText = "None of the waiting jobs has failed before.";
  if (sources.some((source) => source.isPartial)) emptyText = "Unknown: the list is incomplete.";

  return card("Jobs", stateButtons(),
    h("div.omissions", sources.map((source) => source.notices)),
    table("jobs", COLUMNS, lists.flat(), (job) => job.id, emptyText),
    omitsNew && h("footer", muted("A waiting job is listed only if it has failed before.")),
    lists.some((jobs) => jobs.length === JOBS_MAX) && h("footer", muted(
      `Up to ${JOBS_MAX} jobs of each state are listed: the next scheduled, the newest dead.`)));
}
