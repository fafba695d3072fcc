// SPDX-License-Identifier: Apache-2.0
// Polls the JSON endpoints, and combines what the brokers report into one picture of the cluster.
// Offsets come from the leaders and groups from their coordinators, so a broker that does not
// answer leaves some values unknown, and so does a right that the user lacks. A List passes that on
// to the lists and sums that are made from it.

import { compare } from "./dom.js";

export const HISTORY_MS = 5 * 60000;
const TIMEOUT_MS = 15000;
const UNAUTHORIZED = 401;
const FORBIDDEN = 403;
const PAGES_WITH_CLIENTS = ["", "clients", "topic"];

// The cause of an error if the connection to the page's own broker has failed. That fails the whole
// poll, because its partial results would replace the last complete state.
const DISCONNECTED = "disconnected";

// Why a List may lack elements, as words that qualify those that it has.
export const HIDDEN = "that you may see";
export const MISSING = "that are known";

/** An array that may be incomplete. `lacks` is then HIDDEN or MISSING. */
class List extends Array {
  filter(test) {
    return Object.assign(super.filter(test), { lacks: this.lacks });
  }

  map(change) {
    return Object.assign(super.map(change), { lacks: this.lacks });
  }
}

export const listOf = (elements, lacks) => Object.assign(List.from(elements), { lacks });

export const model = {
  cluster: null, // until the first poll has succeeded
  brokers: [],
  topics: new Map(), // by name
  groups: new Map(),
  topicList: null, // the same, as Lists
  groupList: null,
  total: null, // the rates of all topics that are not internal
  settings: null, // of the topic or group that is shown: {kind, name}, and `rows` or `error`
  updatedMs: 0,
  error: null, // why the last poll failed; the other members are then out of date
  needsLogin: false, // that error is a rejected login
};

/** The age of the newest record if there were records, but all are deleted. It sorts as oldest. */
export const ALL_DELETED = Number.MAX_VALUE;

export const LATER_SUFFIX = ".later";

/** Returns true for a topic that holds the state of busd, or the scheduled jobs of a topic. */
export const isInternal = (topic) => topic.internal || topic.name.endsWith(LATER_SUFFIX);

export const userTopics = () => model.topicList.filter((topic) => !isInternal(topic));

/** Returns the text for a List that is empty, which proves nothing if it lacks elements. */
export function noneOf(what, { lacks }) {
  if (lacks === MISSING) return `The ${what} are unknown, because data is missing.`;
  return `There are no ${what}${lacks ? ` ${lacks}` : ""}.`;
}

/** Returns true if the bus has several brokers. Otherwise the pages omit brokers and replicas. */
export const isCluster = () => model.brokers.length > 1;

/** Returns the JSON of an endpoint. Throws an Error whose message can be shown. */
export async function get(view, parameters = {}) {
  const url = new URL(`api/${view}`, location.origin + location.pathname);
  url.search = new URLSearchParams(parameters);

  // With this header, a rejected login does not make the browser open its dialog.
  const headers = { "X-Requested-With": "shmbus-console" };
  const index = model.cluster?.metadata_index;
  let response, text;
  try {
    response = await fetch(url, { headers, signal: AbortSignal.timeout(TIMEOUT_MS) });
    text = await response.text();
  } catch (error) {
    // fetch() reports a network failure as a TypeError. A timeout may be another broker's fault.
    const cause = error instanceof TypeError ? DISCONNECTED : undefined;
    throw new Error("busd does not respond", { cause });
  }

  if (response.ok) return JSON.parse(text);
  const error = new Error(text.trim() || response.statusText, { cause: response.status });
  throw Object.assign(error, { index });
}

/**
 * Returns true if get() has thrown `error` for lack of a right, and no right has changed since.
 * busd logs a denied request, so it is not repeated until then.
 */
export const isDenied = (error) =>
  error?.cause === FORBIDDEN && error.index === model.cluster?.metadata_index;

async function getPages(view, parameters) {
  const pages = [];
  do {
    const page = await get(view, { ...parameters, ...pages.at(-1)?.next });
    pages.push({ ...page, receivedMs: performance.now() });
  } while (pages.at(-1).next);
  return pages;
}

/** Returns a List of the entries of all pages. Joins the `lists` of those that span pages. */
async function getEntries(view, parameters, key, lists) {
  const pages = await getPages(view, parameters);
  const entries = new Map();
  for (const entry of pages.flatMap((page) => page[view])) {
    const earlier = entries.get(entry[key]);
    if (earlier) lists.forEach((list) => earlier[list].push(...entry[list]));
    else entries.set(entry[key], entry);
    if (entry.has_hidden) entries.get(entry[key]).lacks = HIDDEN;
  }
  return listOf(entries.values(), pages.some((page) => page.has_hidden) && HIDDEN);
}

/** Adds the position and the age to the offsets of a consumer group. */
async function addProgress(group, where) {
  const key = (row) => `${row.partition} ${row.topic}`;
  const rows = new Map(group.offsets.map((row) => [key(row), row]));
  for (const page of await getPages("progress", { ...where, name: group.name }))
    page.offsets.forEach((row) => Object.assign(rows.get(key(row)) ?? {}, row));
}

/** Adds what a broker reports about itself. Sets `error` if anything is missing. */
async function askBroker(broker, page, name) {
  const where = { broker: broker.id };
  Object.assign(broker, { problems: [], groups: [], offsets: [], clients: null });

  try {
    Object.assign(broker, await get("broker", where), { hasAnswered: true });
    broker.offsets = await getPages("offsets", where);
    if (PAGES_WITH_CLIENTS.includes(page))
      broker.clients = await getEntries("clients", where, "index", ["topics"]);
    if (page === "topic") {
      const list = await getEntries("clients", { ...where, writers_of: name }, "index", ["topics"]);
      broker.lastWriter = { topic: name, ...list.find((client) => client.left_ms != null) };
    }
    if (page === "transactions")
      broker.transactions = await getEntries(page, where, "producer_id", ["partitions"]);
    broker.groups = await getEntries("groups", where, "name", ["members", "offsets"]);
    const shown = page === "group" && broker.groups.find((group) => group.name === name);
    if (shown) await addProgress(shown, where);
  } catch (error) {
    if (error.cause === DISCONNECTED) throw error;
    broker.error = error.message;
  }
}

// ---- sums and histories ------------------------------------------------------------------------

/** Adds an array or a List of numbers and sums. The value is null if only unknown terms exist. */
export function sum(list) {
  const terms = list.lacks ? [...list, null] : list;
  const known = terms.map((t) => (typeof t === "number" ? t : t?.value)).filter((n) => n != null);
  return {
    value: known.length === 0 && terms.length > 0 ? null : known.reduce((a, b) => a + b, 0),
    isPartial: known.length < terms.length || terms.some((term) => term?.isPartial),
  };
}

const histories = new Map();

/** Appends a sum to the history with this key, and returns its points. */
function remember(key, { value, isPartial }) {
  if (!histories.has(key)) histories.set(key, []);
  histories.get(key).push({ x: model.updatedMs, y: value, isPartial });
  return histories.get(key);
}

/** Drops old points, and leaves a gap in each history that has no point for `now`. */
function ageHistories(now) {
  for (const [key, points] of histories) {
    if (points.at(-1).x !== now && points.at(-1).y !== null) points.push({ x: now, y: null });
    while (points[0]?.x < now - HISTORY_MS) points.shift();
    if (points.length === 0) histories.delete(key);
  }
}

// ---- topics and groups -------------------------------------------------------------------------

/** Sets the rates of a partition from two samples, as `busctl top` does. */
function setRates(partition, before, now) {
  // The end can move backwards, as after a truncation. The rates then stay unknown.
  if (!before || now.end_offset < before.end_offset) return;

  // The broker's clock does not include delays in the network, but is valid only for one process.
  const isSameClock = now.broker === before.broker && now.clockMs > before.clockMs;
  const ms = isSameClock ? now.clockMs - before.clockMs : now.receivedMs - before.receivedMs;

  const records = now.end_offset - before.end_offset;
  let bytes = now.bytes - before.bytes;
  // After a deletion, the size says nothing about the new records: use the average record.
  if (!isSameClock || bytes < 0 || now.start_offset !== before.start_offset)
    bytes = (records * now.bytes) / Math.max(1, now.end_offset - now.start_offset);

  partition.recordRate = (records * 1000) / ms;
  partition.byteRate = (bytes * 1000) / ms;
}

function addOffsets(topics, broker) {
  for (const page of broker.offsets) {
    const source = { broker: broker.id, clockMs: page.clock_ms, receivedMs: page.receivedMs };
    for (const { name, partitions } of page.topics) {
      for (const offsets of partitions) {
        const partition = topics.get(name)?.partitions[offsets.partition];
        // The responses are from different moments. Use only the leader that the page shows.
        if (partition?.leader !== broker.id) continue;
        if (offsets.error) partition.error = offsets.error;
        else partition.log = { ...offsets, ...source };
      }
    }
  }
}

function summarizeTopic(topic, before) {
  for (const p of topic.partitions) {
    // A topic with the same name but another id was recreated, so its old sample does not apply.
    const sample = before?.id === topic.id ? before.partitions[p.partition]?.sample : null;
    if (p.log) setRates(p, sample, p.log);
    p.sample = p.log ?? sample;

    p.newestAgeMs = p.log?.newest_age_ms ?? (p.log?.end_offset > 0 ? ALL_DELETED : null);
    p.isOffline = p.leader < 0;
    p.isUnderReplicated = !p.isOffline && p.isr.length < p.replicas.length - p.adding.length;
  }

  const total = (term) => sum(topic.partitions.map(term));
  topic.records = total((p) => p.log && p.log.end_offset - p.log.start_offset);
  topic.bytes = total((p) => p.log?.bytes);
  topic.recordRate = total((p) => p.recordRate);
  topic.byteRate = total((p) => p.byteRate);
  topic.offline = topic.partitions.filter((p) => p.isOffline).length;
  topic.underReplicated = topic.partitions.filter((p) => p.isUnderReplicated).length;

  const ages = topic.partitions.map((p) => p.newestAgeMs).filter((ms) => ms != null);
  topic.newestAgeMs = ages.sort(compare)[0];

  topic.recordHistory = remember(`records ${topic.id}`, topic.recordRate);
  topic.byteHistory = remember(`bytes ${topic.id}`, topic.byteRate);
}

function summarizeGroup(group, topics) {
  const { lacks } = group;
  group.offsets = listOf(group.offsets, lacks);

  const owners = new Map();
  for (const member of group.members)
    for (const { topic, partitions } of member.assignment ?? [])
      partitions.forEach((partition) => owners.set(`${partition} ${topic}`, member));

  // Records before the start of the log are deleted, and do not count as lag. The offset does not
  // show which jobs of a queue are finished, so there the broker supplies the lag.
  for (const row of group.offsets) {
    const log = topics.get(row.topic)?.partitions[row.partition]?.log;
    const firstUnread = Math.max(row.offset, log?.start_offset ?? 0);
    row.end = log?.end_offset;
    if (group.type !== "share")
      row.lag = row.end == null ? null : Math.max(0, row.end - firstUnread);
    row.owner = owners.get(`${row.partition} ${row.topic}`);
  }

  // A member may own a partition for which the group has never committed.
  const assigned = group.members.flatMap((member) => member.assignment ?? []);
  for (const row of group.offsets) owners.delete(`${row.partition} ${row.topic}`);
  const uncommitted = assigned.flatMap(({ topic, partitions }) => partitions.map((partition) => ({
    topic, partition, owner: owners.get(`${partition} ${topic}`),
    end: topics.get(topic)?.partitions[partition]?.log?.end_offset,
  })));
  group.partitions = listOf([...group.offsets, ...uncommitted.filter((row) => row.owner)], lacks);

  const names = new Set([...group.offsets, ...assigned].map((row) => row.topic));
  group.topics = listOf(names, lacks).sort();

  // A group that has committed nothing has no lag that could be known.
  group.lag = group.offsets.length > 0 ? sum(group.offsets.map((row) => row.lag)) : { value: null };
  group.lagHistory = remember(`lag ${group.name}`, group.lag);
}

/** Adds up the jobs of a share group. The dead ones include those whose letters are written. */
function summarizeQueue(queue, topics, groups) {
  const terms = (name) => queue.offsets.map((row) => row[name]);
  for (const state of ["waiting", "running", "delayed"]) queue[state] = sum(terms(state));

  // The scheduled jobs belong to a topic, and its first partition reports them.
  const firsts = queue.offsets.filter((row) => row.partition === 0);
  queue.scheduled = sum(firsts.map((row) => row.scheduled));
  queue.scheduled.isPartial ||= firsts.some((row) => row.has_more_scheduled);

  // The name of the dead-letter topic is null if it is hidden, and absent if there is none.
  const hasLetters = "dead_letter_topic" in queue;
  const letters = topics.get(queue.dead_letter_topic)?.records;
  queue.dead = sum([sum(terms("dead")), ...(hasLetters ? [letters] : [])]);

  // Only the letters themselves say to which queue they belong.
  queue.dead.isShared = letters?.value > 0 &&
    groups.some((g) => g.name !== queue.name && g.dead_letter_topic === queue.dead_letter_topic);
  queue.oldestMs = terms("oldest_ms").filter((ms) => ms != null).sort(compare).at(-1);
}

/** Returns why the brokers may not have listed all groups, or false. */
function groupsLack(brokers, topics) {
  // A fenced broker coordinates no groups, but then they may have no coordinator.
  const isSilent = (broker) => broker.error && broker.has_roles && !broker.fenced;
  if (brokers.some(isSilent) || topics.get("__consumer_offsets")?.offline > 0) return MISSING;
  return brokers.some((broker) => broker.groups.lacks) && HIDDEN;
}

function update(cluster, topicList) {
  const byName = (list) => new Map(list.map((entry) => [entry.name, entry]));
  const topics = byName(topicList);
  const groupList = cluster.brokers.flatMap((broker) =>
    broker.groups.map((group) => ({ ...group, coordinator: broker.id })),
  );
  const groups = byName(groupList.sort((a, b) => compare(a.name, b.name)));

  model.updatedMs = Date.now();
  cluster.brokers.forEach((broker) => addOffsets(topics, broker));
  topics.forEach((topic) => summarizeTopic(topic, model.topics.get(topic.name)));
  groups.forEach((group) => summarizeGroup(group, topics));
  groups.forEach((group) => group.type === "share" && summarizeQueue(group, topics, groupList));

  const total = (name) => sum(topicList.filter((t) => !isInternal(t)).map((t) => t[name]));
  model.total = { recordRate: total("recordRate"), byteRate: total("byteRate") };
  model.groupList = listOf(groups.values(), groupsLack(cluster.brokers, topics));
  const { brokers } = cluster;
  Object.assign(model, { cluster, brokers, topics, topicList, groups, error: null });
  ageHistories(model.updatedMs);
}

async function updateSettings(page, name) {
  const kind = { topic: "topic", group: "group", queue: "group" }[page];
  if (model.settings?.kind !== kind || model.settings?.name !== name) model.settings = null;

  if (!kind || isDenied(model.settings?.error)) return;

  try {
    model.settings = { kind, name, rows: (await get(`${kind}-settings`, { name })).settings };
  } catch (error) {
    if (error.cause === DISCONNECTED) throw error;
    model.settings = { kind, name, error };
  }
}

/** Updates the model. Clients, transactions and settings are fetched only if `page` shows them. */
export async function poll(page, parameters) {
  try {
    const cluster = await get("cluster");
    const [topics] = await Promise.all([
      getEntries("topics", {}, "id", ["partitions"]),
      updateSettings(page, parameters.get("name")),
      ...cluster.brokers.map((broker) => askBroker(broker, page, parameters.get("name"))),
    ]);
    update(cluster, topics);
  } catch (error) {
    model.error = error.message;
    model.needsLogin = error.cause === UNAUTHORIZED;
    ageHistories(Date.now());
  }
}
