// SPDX-License-Identifier: Apache-2.0
// The pages that show the model: the overview, topics, groups, queues, transactions and clients.

import { chart } from "./charts.js";
import { address, choose, compare, h, setFilter } from "./dom.js";
import { badge, card, empty, filterRows, link, muted, table, tile } from "./dom.js";
import * as format from "./format.js";
import { countLetters, jobsCard } from "./jobs.js";
import { choices } from "./kept.js";
import { ALL_DELETED, HIDDEN, MISSING, isCluster, isInternal, listOf } from "./model.js";
import { model, noneOf, sum, userTopics } from "./model.js";

const { UNKNOWN, byteRate, bytes, compact, count, duration, plural, rate } = format;

const OVERVIEW_ROWS_MAX = 8;
const MAP_TOPICS_MAX = 12;
const MAP_REPLICAS_MAX = 48; // for one topic and broker

/** Formats a sum. */
function total({ value, isPartial, isShared }, formatter) {
  if (isShared)
    return h("span", { title: "Other queues share the dead-letter topic" }, "≤ ", count(value));
  if (value == null || !isPartial) return formatter(value);
  return h("span", { title: "Not everything could be counted" }, "≥ ", formatter(value));
}

/** Formats the length of a List. */
const length = (list) => total(sum(list.map(() => 1)), count);

/** Returns a text such as "2 topics that you may see" for a List. */
const amount = (list, noun) => `${plural(list.length, noun)}${list.lacks ? ` ${list.lacks}` : ""}`;

const byName = (row) => row.name;
const byId = (row) => row.id;

function numberColumn(title, value, formatter = count, isMinor = false) {
  const cell = (row) => formatter(value(row));
  return { title, isMinor, isNumber: true, order: value, look: cell, cell };
}

const sumColumn = (title, name, formatter, isMinor = false) => ({
  ...numberColumn(title, (row) => row[name].value, formatter, isMinor),
  cell: (row) => total(row[name], formatter),
});

const nameColumn = (title, page, name, isMinor = false) => ({
  title, isMinor, order: name, cell: (row) => (name(row) ? link(page, name(row)) : UNKNOWN),
});

const textColumn = (title, text, isMinor = false) => ({
  title, isMinor, order: text, cell: (row) => h("span.name", text(row) || UNKNOWN),
});

/** Describes a card with a table and a field that filters its rows by `text`. */
function listCard(title, columns, rows, key, text, emptyText, footer) {
  const { field, matches } = filterRows(title, rows, text);
  return card(title, field,
    table(title.toLowerCase(), columns, matches, key,
      rows.length > 0 ? "Nothing matches." : emptyText),
    footer);
}

// ---- charts ------------------------------------------------------------------------------------

function historyCard(title, unit, page, entries, history, formatter) {
  const series = entries.map((entry) => ({
    name: entry.name,
    points: entry[history],
    href: page && address(page, { name: entry.name }),
  }));
  return card(title, muted(unit), chart(`${title}, ${unit}`, series, formatter));
}

const recordChart = (topics, page) =>
  historyCard("Throughput", "records per second", page, topics, "recordHistory", compact);
const byteChart = (topics, page) =>
  historyCard("Volume", "bytes per second", page, topics, "byteHistory", bytes);
const lagChart = (groups, page) =>
  historyCard("Consumer lag", "records", page, groups, "lagHistory", compact);
const jobChart = (queues, page) =>
  historyCard("Unfinished jobs", "jobs", page, queues, "lagHistory", compact);

const allTopics = () => model.topicList.map((t) => t).sort((a, b) => isInternal(a) - isInternal(b));
const allQueues = () => model.groupList.filter((group) => group.type === "share");
const consumerGroups = () => model.groupList.filter((group) => group.type !== "share");
const mayLackGroups = () => model.groupList.lacks === MISSING;

// ---- faults of applications --------------------------------------------------------------------

const isService = (name) => model.topics.has(`${name}.replies`);

const hasServer = (service) => model.groupList.some((group) =>
  group.members.length > 0 && (group.name === service || group.topics.includes(service)));

/** Returns the name of the service of a queue, if no group reads its requests. */
const unservedService = ({ type, name, topics }) => type === "share" &&
  [name, ...topics].find((topic) => isService(topic) && !hasServer(topic));

/** Describes each place at which a group cannot advance, or a service cannot be called. */
function groupFaults(group) {
  const { name } = group;
  const service = unservedService(group);
  if (service) {
    const queue = link("queue", name);
    const subject = service === name ? queue : [service, " (group ", queue, ")"];
    const { lacks } = model.groupList;
    const scope = lacks && ` in the groups ${lacks}`;
    return [{ id: name, text: ["The service ", subject, " has no server", scope, "."] }];
  }

  return group.stuck.map(({ topic, partition, offset }) => ({
    id: `group ${partition} ${topic} ${name}`,
    text: ["The group ", link("group", name), " is stuck at ",
      h("a.name", { href: address("records", { topic, partition, offset }) },
        `${topic}:${partition}, offset ${count(offset)}`), "."],
  }));
}

/** Describes each topic in which a client has lost messages. */
function clientFaults(client) {
  const where = clientPlace(client);
  const target = { href: address("clients"), onclick: setFilter("Clients", where) };
  return client.topics.filter(({ lost }) => lost > 0).map(({ name, lost }) => ({
    id: `client ${name} ${clientKey(client)}`,
    text: [h("a.name", target, `${client.client_id} (${where})`),
      ` has lost ${plural(lost, "message")} of `, link("topic", name), "."],
  }));
}

const allFaults = () =>
  [...model.groupList.flatMap(groupFaults), ...allClients().flatMap(clientFaults)];

const faultsCard = (faults) => faults.length > 0 &&
  card("Needs attention", null,
    table("faults", [{ title: "Fault", cell: (fault) => fault.text }], faults, byId));

// ---- brokers and replicas ----------------------------------------------------------------------

function brokerState(broker) {
  if (broker.lost) return badge("lost", "bad");
  if (!broker.has_roles && !broker.hasAnswered) return muted("absent");
  if (broker.fenced) return badge("fenced", "bad");
  if (!broker.hasAnswered) return badge(broker.reachable ? "no answer" : "unreachable", "bad");
  return broker.draining ? badge("draining", "warn") : badge("up", "good");
}

function brokerRoles(broker) {
  if (broker.id === model.cluster.controller) return badge("controller", "accent");
  return broker.voter ? muted("voter") : null;
}

function disk(broker) {
  if (!broker.disk_bytes) return UNKNOWN;

  const used = 1 - broker.disk_free_bytes / broker.disk_bytes;
  const title = `${bytes(broker.disk_used_bytes)} of ${bytes(broker.disk_bytes)} used`;
  const { disk_full_in_ms: fullInMs, deleted_early_bytes: deleted } = broker;
  const isFilling = fullInMs > 0 && fullInMs < 30 * 86400000;

  return [
    h("progress.minor", { value: used.toFixed(2), title }),
    `${bytes(broker.disk_free_bytes)} free`,
    isFilling ? h("div", muted(`full in ${duration(fullInMs)}`)) : null,
    deleted > 0 ? h("div", muted(`${bytes(deleted)} deleted early`)) : null,
  ];
}

function brokerTable() {
  const where = (b) => [b.port ? `${b.host}:${b.port}` : UNKNOWN, b.rack && muted(` ${b.rack}`)];
  const columns = [
    { title: "Broker", cell: (b) => [h("b", b.id), " ", brokerState(b), " ", brokerRoles(b)] },
    { title: "Address", cell: where, isMinor: true },
    { title: "Version", cell: (b) => b.version ?? UNKNOWN, isMinor: true },
    numberColumn("Uptime", (b) => b.uptime_ms, duration, true),
    numberColumn("Leaders", (b) => b.leaders, count),
    numberColumn("Replicas", (b) => b.replicas, count, true),
    numberColumn("Connections", (b) => b.connections, count, true),
    numberColumn("Memory", (b) => (b.memory_bytes < 0 ? null : b.memory_bytes), bytes, true),
    { title: "Disk", cell: disk, isNumber: true, order: (b) => b.disk_free_bytes },
  ];

  const { cluster_id: id } = model.cluster;
  return card("Brokers", muted(id ? `cluster ${id}` : "The ACLs hide the details."),
    table("brokers", columns, model.brokers, byId));
}

const ROLES = { leader: "leader", follower: "in sync", behind: "out of sync", offline: "offline" };

function replica(partition, node, text) {
  let role = partition.isr.includes(node) ? "follower" : "behind";
  if (partition.leader === node) role = "leader";
  if (partition.isOffline) role = "offline";

  const title = `partition ${partition.partition} on broker ${node}: ${ROLES[role]}`;
  return h("span.replica", { class: role, title }, text);
}

const roleLegend = () =>
  h("div.legend", Object.entries(ROLES).map(([role, text]) =>
    h("span", h("i.replica", { class: role }), text)));

/** Puts the elements with problems first, so that a shortened list includes them. */
function shorten(list, max, hasProblem) {
  if (list.length <= max) return list;
  return [...list.filter(hasProblem), ...list.filter((one) => !hasProblem(one))].slice(0, max);
}

function replicaMap() {
  const all = allTopics();
  const topics = shorten(all, MAP_TOPICS_MAX, (topic) => topic.offline + topic.underReplicated > 0);

  const cell = (topic, node) => {
    const held = topic.partitions.filter((p) => p.replicas.includes(node));
    const shown = shorten(held, MAP_REPLICAS_MAX, (p) => p.isOffline || !p.isr.includes(node));
    return h("div.replicas", shown.map((p) => replica(p, node, p.partition)),
      held.length > shown.length && muted(`+${count(held.length - shown.length)}`));
  };

  const columns = [
    { title: "Topic", cell: (topic) => link("topic", topic.name) },
    ...model.brokers.map(({ id }) => ({ title: `Broker ${id}`, cell: (t) => cell(t, id) })),
  ];

  return card("Leaders and replicas", roleLegend(),
    table("map", columns, topics, byName, noneOf("topics", all)),
    all.length > topics.length &&
      h("footer", h("a", { href: address("topics") }, `All ${count(all.length)} topics`)));
}

/** Describes the state of some topics as a text and a class. */
function replicationState(topics) {
  const offline = sum(topics.map((topic) => topic.offline)).value;
  const behind = sum(topics.map((topic) => topic.underReplicated)).value;
  if (offline > 0) return [`${count(offline)} offline`, "bad"];
  if (!isCluster()) return ["online", "good"];
  return behind > 0 ? [`${count(behind)} under-replicated`, "warn"] : ["in sync", "good"];
}

/** Returns the class of the tile that counts the brokers, of which `up` are available. */
function brokersClass(controller) {
  if (controller < 0) return "bad";
  const isMissing = (broker) => broker.has_roles && (!broker.hasAnswered || broker.fenced);
  return model.brokers.some(isMissing) ? "warn" : "";
}

// ---- the overview ------------------------------------------------------------------------------

const rateTile = () =>
  tile("Records per second", total(model.total.recordRate, rate),
    [total(model.total.byteRate, byteRate), ` in ${amount(userTopics(), "topic")}`]);

function lagTile(groups) {
  // A group without commits has no lag, and must not make the sum partial.
  const lags = groups.filter((g) => g.offsets.length > 0 || g.lacks).map((g) => g.lag);
  return tile("Consumer lag", total(sum(lags), count), `in ${amount(groups, "group")}`);
}

function clusterOverview() {
  const topics = allTopics();
  const groups = model.groupList;

  const { controller } = model.cluster;
  const up = model.brokers.filter((broker) => broker.hasAnswered && !broker.fenced).length;
  const role = controller < 0 ? "no controller" : `controller: broker ${controller}`;

  const partitions = sum(topics.map((topic) => topic.partitions.length));
  return [
    h("div.tiles",
      tile("Brokers up", `${up} of ${model.brokers.length}`, controller != null && role,
        brokersClass(controller)),
      tile("Partitions", total(partitions, count), ...replicationState(topics)),
      rateTile(), lagTile(groups)),
    faultsCard(allFaults()),
    h("div.pair", recordChart(userTopics(), "topic"), lagChart(groups, "group")),
    brokerTable(),
    replicaMap(),
  ];
}

/** Counts the problems of a broker. main.js describes them at the top of every page. */
function healthTile({ hasAnswered, problems, uptime_ms: uptimeMs, has_hidden: hasHidden }, faults) {
  if (!hasAnswered) return tile("Health", UNKNOWN, "no answer", "bad");

  if (problems.length === 0) {
    if (faults.length > 0)
      return tile("Health", plural(faults.length, "fault"), "listed below", "warn");
    if (hasHidden || model.topicList.lacks || model.groupList.lacks)
      return tile("Health", UNKNOWN, `no problem in the parts ${model.groupList.lacks || HIDDEN}`);

    const uptime = uptimeMs != null && `up for ${duration(uptimeMs)}`;
    return tile("Health", "No problems", uptime, "good");
  }

  const isCritical = problems.some((problem) => problem.severity === "critical");
  return tile("Health", plural(problems.length, "problem"), "described above",
    isCritical ? "bad" : "warn");
}

function jobsTile(queues) {
  const jobs = (state) => total(sum(queues.map((queue) => queue[state])), count);
  return tile("Waiting jobs", jobs("waiting"),
    [jobs("running"), ` running in ${amount(queues, "queue")}`]);
}

/** Describes a card with the rows of the highest `rank`, and a link to the page that has all. */
function summaryCard(title, columns, rows, rank, hasOthers = false) {
  const page = title.toLowerCase();
  const top = new Set([...rows].sort((a, b) => rank(b) - rank(a)).slice(0, OVERVIEW_ROWS_MAX));

  // The rows keep the order of their names, so that they do not change places at each poll.
  return card(title,
    (hasOthers || rows.length > top.size) && h("a", { href: address(page) }, `All ${page}`),
    table(`top-${page}`, columns, rows.filter((row) => top.has(row)), byName,
      noneOf(page, rows)));
}

function resources(broker) {
  if (!broker.version) return null;

  return h("p.note.resources",
    h("span", `busd ${broker.version}`),
    h("span", plural(broker.connections, "connection")),
    broker.memory_bytes >= 0 && h("span", `${bytes(broker.memory_bytes)} of memory`),
    broker.disk_bytes > 0 && h("span", "disk: ", disk(broker)));
}

function singleOverview([broker]) {
  const queues = allQueues();
  const groups = consumerGroups();
  const faults = allFaults();
  const failing = (queue) => queue.delayed.value + queue.dead.value;
  const without = (columns, ...titles) => columns.filter((c) => c && !titles.includes(c.title));

  // The dead letters are counted with their queues.
  const letters = new Set(queues.map((queue) => queue.dead_letter_topic));
  const topics = userTopics().filter((topic) => !letters.has(topic.name));
  const hasOnlyQueues = groups.length === 0 && queues.length > 0;

  return [
    h("div.tiles", healthTile(broker, faults), rateTile(), lagTile(groups), jobsTile(queues)),
    faultsCard(faults),
    h("div.pair", recordChart(topics, "topic"),
      hasOnlyQueues ? jobChart(queues, "queue") : lagChart(groups, "group")),
    h("div.pair.tables",
      summaryCard("Topics", without(topicColumns(), "Partitions", "Size", "Bytes/s"), topics,
        (topic) => topic.bytes.value, topics.length < userTopics().length),
      summaryCard("Queues", without(queueColumns(), "Scheduled", "Oldest"), queues, failing)),
    resources(broker),
  ];
}

export const overviewPage = () => (isCluster() ? clusterOverview() : singleOverview(model.brokers));

// ---- settings ----------------------------------------------------------------------------------

/** Adds "(7 d)" to a value such as 604800000. */
function settingValue({ value, unit }) {
  const formatter = { ms: duration, bytes }[unit];
  const isLarge = formatter && Number(value) >= 2000;
  return [h("span.name", value || muted("empty")), isLarge && muted(` (${formatter(+value)})`)];
}

/** Describes the settings of a "topic" or a "group" that `applies` accepts. */
function settingsCard(kind, name, applies = () => true) {
  const { settings } = model;
  if (settings?.kind !== kind || settings.name !== name)
    return card("Settings", null, empty("Loading…"));
  if (settings.error) return card("Settings", null, empty(h("span.name", settings.error.message)));

  const showsDefaults = choices.get("defaults");
  const onclick = choose("defaults", !showsDefaults);
  const button = h("button.button", { name: "defaults", onclick },
    showsDefaults ? "Hide defaults" : "Show defaults");

  const columns = [
    textColumn("Setting", (s) => s.name),
    { title: "Value", cell: settingValue },
    { title: "Source", order: (s) => s.source, cell: (s) => badge(s.source), isMinor: true },
    { title: "Meaning", cell: (s) => muted(s.description), isMinor: true },
  ];
  const rows = settings.rows.filter((s) => applies(s) && (showsDefaults || s.source !== "default"));
  return card("Settings", button,
    table("settings", columns, rows, byName, "All settings have their default values."));
}

// ---- topics ------------------------------------------------------------------------------------

const factor = (topic) => Math.max(...topic.partitions.map((p) => p.replicas.length));

const isInMemory = (topic) => topic.settings?.["storage.type"] === "memory";

/** Returns what a topic is used for, if its name or its settings show that. */
function topicKind(topic) {
  if (isInternal(topic)) return "internal";
  if (topic.compacted) return topic.partitions.length === 1 ? "table" : "compacted";
  if (isService(topic.name)) return "service";

  const service = topic.name.match(/^(.+)\.replies(\.|$)/)?.[1];
  return model.topics.has(service) ? "replies" : null;
}

/** busd dates records about once a second, so a smaller age says nothing. */
function newestAge(ms) {
  if (ms == null) return UNKNOWN;
  if (ms === ALL_DELETED) return muted("deleted");
  return ms < 2000 ? "now" : `${duration(ms)} ago`;
}

const topicBadges = (topic) => [
  topicKind(topic) && [" ", badge(topicKind(topic))],
  isInMemory(topic) && [" ", badge("memory")],
  !isCluster() && topic.offline > 0 && [" ", badge(...replicationState([topic]))],
];

const topicColumns = () => [
  { title: "Topic", order: (t) => t.name, cell: (t) => [link("topic", t.name), topicBadges(t)] },
  isCluster() && { title: "State", cell: (t) => badge(...replicationState([t])) },
  numberColumn("Partitions", (t) => t.partitions.length, count, true),
  isCluster() && numberColumn("Replicas", factor, count, true),
  sumColumn("Records", "records", count, true),
  sumColumn("Size", "bytes", bytes, true),
  sumColumn("Records/s", "recordRate", rate),
  sumColumn("Bytes/s", "byteRate", byteRate, true),
  numberColumn("Newest", (t) => t.newestAgeMs, newestAge, isCluster()),
];

export function topicsPage() {
  const showsInternal = choices.get("internal");
  const onclick = choose("internal", !showsInternal);
  const internal = model.topics.size - userTopics().length;
  const label = `${showsInternal ? "Hide" : "Show"} ${plural(internal, "internal topic")}`;
  const button = h("button.button", { name: "internal", onclick }, label);

  return [
    h("div.pair", recordChart(userTopics(), "topic"), byteChart(userTopics(), "topic")),
    listCard("Topics", topicColumns(), showsInternal ? allTopics() : userTopics(), byName, byName,
      noneOf("topics", model.topicList), internal > 0 && h("footer", button)),
  ];
}

function sizeLimit(topic) {
  const { "retention.bytes": retained, "segment.bytes": segment } = topic.settings;
  if (retained < 0) return null;

  // Show the size that --memory was given, which includes the active segment and the spare.
  if (isInMemory(topic)) return `${bytes(retained + 2 * segment)} of memory per partition`;
  return `${bytes(retained)} per partition`;
}

function retention(topic) {
  const { settings } = topic;
  if (!settings) return null;
  if (settings["cleanup.policy"].includes("compact")) return "including those that were compacted";

  const limits = [
    settings["retention.ms"] >= 0 && duration(settings["retention.ms"]),
    sizeLimit(topic),
  ];
  return `retention: ${limits.filter(Boolean).join(" or ") || "unlimited"}`;
}

const missing = (what, name) =>
  card(`No such ${what}`, null, empty(`There is no ${what} “${name}”, or the ACLs hide it.`));

export function topicPage(parameters) {
  const topic = model.topics.get(parameters.get("name"));
  if (!topic) return missing("topic", parameters.get("name"));

  const pageOf = (page) => address(page, { topic: topic.name });
  const browse = (partition) => address("records", { topic: topic.name, partition });
  const replicas = (p) => h("div.replicas", p.replicas.map((node) => replica(p, node, node)));
  const number = (p) => [
    h("a", { href: browse(p.partition), title: "Browse the records" }, p.partition),
    p.error && h("span.name.muted", ` ${p.error}`),
  ];
  const stable = (p) => p.log?.stable_offset;
  const hasTransactions = topic.partitions.some((p) => stable(p) != null);
  const columns = [
    { title: "Partition", order: (p) => p.partition, cell: number },
    isCluster() && { title: "Brokers", order: (p) => p.leader, cell: replicas },
    numberColumn("Start offset", (p) => p.log?.start_offset, count, true),
    hasTransactions && numberColumn("Last stable offset", stable, count, true),
    numberColumn("End offset", (p) => p.log?.end_offset, count),
    numberColumn("Size", (p) => p.log?.bytes, bytes, true),
    numberColumn("Records/s", (p) => p.recordRate, rate, true),
    numberColumn("Newest", (p) => p.newestAgeMs, newestAge),
  ];

  // A group may read several topics. This page shows only its lag in this one.
  const lagHere = (g) =>
    sum([...g.offsets].filter((o) => o.topic === topic.name).map((o) => o.lag));
  const groups = model.groupList
    .filter((group) => group.topics.includes(topic.name))
    .map((group) => ({ ...group, lag: group.offsets.length > 0 ? lagHere(group) : group.lag }));

  return [
    h("div.title", h("h1.name", topic.name), topicBadges(topic),
      h("div.actions",
        topic.compacted && h("a.button", { href: pageOf("entries") }, "Current entries"),
        h("a.button.primary", { href: pageOf("records") }, "Browse records"))),
    h("div.tiles",
      tile("Partitions", count(topic.partitions.length), ...replicationState([topic])),
      tile("Records", total(topic.records, count), retention(topic)),
      tile("Size", total(topic.bytes, bytes), isCluster() && "of one replica"),
      tile("Records per second", total(topic.recordRate, rate), total(topic.byteRate, byteRate))),
    h("div.pair", recordChart([topic]), byteChart([topic])),
    card("Partitions", isCluster() && roleLegend(),
      table("partitions", columns, topic.partitions, (p) => p.partition)),
    topicClientsCard(topic),
    (groups.length > 0 || groups.lacks) && card("Groups", null,
      table("readers", groupColumns(), groups, byName, noneOf("groups", groups))),
    settingsCard("topic", topic.name),
  ];
}

// ---- groups ------------------------------------------------------------------------------------

const STATIC_LEAVE = -2; // the epoch of a static member that has stopped

function groupState(group) {
  const { type, state, stuck } = group;
  if (stuck.length > 0) return badge("stuck", "warn");
  if (unservedService(group)) return badge("no server", "warn");

  // In Kafka, a group without members is "Empty". For a queue, that would suggest that no job waits.
  if (type === "share" && state === "Empty") return badge("no workers");
  return badge(state, { Stable: "good", Empty: "" }[state] ?? "warn");
}

const coordinatorColumn = () =>
  isCluster() && numberColumn("Coordinator", (r) => r.coordinator, (id) => `broker ${id}`, true);

const groupColumns = () => [
  { title: "Group", order: (g) => g.name,
    cell: (g) => link(g.type === "share" ? "queue" : "group", g.name) },
  textColumn("Type", (g) => g.type, true),
  { title: "State", order: (g) => g.state, cell: groupState },
  { title: "Topics", isMinor: true, cell: ({ topics }) =>
    h("div.list", topics.map((name) => link("topic", name)), topics.lacks && badge("hidden")) },
  numberColumn("Members", (g) => g.members.length, count, true),
  coordinatorColumn(),
  sumColumn("Lag", "lag", count),
];

/** Highlights the counts that are zero unless jobs fail. */
const failureColumn = (title, name) => ({
  ...sumColumn(title, name, count),
  cell: (q) => h("span", { class: q[name].value > 0 && "failing" }, total(q[name], count)),
});

const queueColumns = () => [
  { title: "Queue", order: byName,
    cell: (q) => [link("queue", q.name), unservedService(q) && [" ", groupState(q)]] },
  numberColumn("Workers", (q) => q.members.length, count, true),
  sumColumn("Waiting", "waiting", count),
  sumColumn("Running", "running", count, true),
  failureColumn("Delayed", "delayed"),
  sumColumn("Scheduled", "scheduled", count, true),
  failureColumn("Dead", "dead"),
  numberColumn("Oldest", (q) => q.oldestMs, duration, true),
];

function queueTiles(queue) {
  const topic = queue.dead_letter_topic;
  const letters = topic && h("a.name", { href: address("records", { topic }) }, topic);
  const noLetters = topic === null ? "in a hidden topic" : "no dead-letter topic";
  const own = queue.dead.isShared ? countLetters() : null;
  const dead = own == null ? queue.dead : sum([sum(queue.offsets.map((row) => row.dead)), own]);
  return h("div.tiles",
    tile("Waiting", total(queue.waiting, count),
      queue.oldestMs != null && `oldest unfinished job: ${duration(queue.oldestMs)}`),
    tile("Running", total(queue.running, count), `on ${plural(queue.members.length, "worker")}`),
    tile("Delayed", total(queue.delayed, count), "until a retry"),
    tile("Scheduled", total(queue.scheduled, count), "for a later time"),
    tile("Dead", total(dead, count), letters || noLetters,
      dead.value > 0 ? "warn" : ""));
}

const jobColumns = () => [
  numberColumn("Waiting", (o) => o.waiting, count),
  numberColumn("Running", (o) => o.running, count, true),
  numberColumn("Delayed", (o) => o.delayed, count),
  numberColumn("Oldest", (o) => o.oldest_ms, duration, true),
];

function lastContact(silenceMs) {
  if (silenceMs < 0) return "never";
  if (silenceMs === 0) return "now";
  return `${duration(silenceMs)} ago`;
}

const linkColumns = () => [
  nameColumn("Link", "group", (g) => g.name),
  { title: "State", order: (g) => g.link.state,
    cell: (g) => badge(g.link.state, g.link.state === "connected" ? "good" : "warn") },
  numberColumn("Last contact", (g) => g.link.silence_ms, lastContact, true),
  numberColumn("Lag", (g) => g.link.lag, count),
  numberColumn("Waiting", (g) => g.link.waiting, count),
  numberColumn("Skipped", (g) => g.link.skipped, count, true),
  numberColumn("Dead", (g) => g.link.dead_letters, count, true),
  textColumn("Problem", (g) => g.link.problems.find(Boolean), true),
];

export function groupsPage() {
  const groups = model.groupList;
  const links = groups.filter((group) => group.link);
  return [
    lagChart(groups, "group"),
    links.length > 0 && card("Links", null, table("links", linkColumns(), links, byName)),
    listCard("Groups", groupColumns(), groups, byName, byName, noneOf("groups", groups)),
  ];
}

export function queuesPage() {
  const queues = allQueues();
  return [
    jobChart(queues, "queue"),
    listCard("Queues", queueColumns(), queues, byName, byName, noneOf("queues", queues)),
    h("p.note", "A service is listed too: its requests are the jobs of a queue."),
  ];
}

/** Describes a consumer group or a queue. */
export function groupPage(parameters) {
  const group = model.groups.get(parameters.get("name"));
  if (!group && mayLackGroups())
    return card("Group unknown", null, empty("Its coordinator may be a broker that is down."));
  if (!group) return missing("group", parameters.get("name"));

  const isQueue = group.type === "share";
  const assignment = (member) =>
    h("div.list", member.assignment?.map(({ topic, partitions }) =>
      h("span", { key: topic }, link("topic", topic), muted(" ", format.ranges(partitions)))));
  const members = [
    textColumn("Client", (m) => m.client_id),
    textColumn("Member", (m) => m.instance_id ?? m.member_id, true),
    textColumn("Host", (m) => m.host.replace(/^\//, ""), true),
    textColumn("Type", (m) => m.type, true),
    numberColumn("Epoch", (m) => m.epoch, (n) => (n === STATIC_LEAVE ? "stopped" : count(n)), true),
    { title: isQueue ? "Topics" : "Partitions", cell: assignment },
  ];

  const recordLink = ({ topic, partition }, offset) =>
    h("a", { href: address("records", { topic, partition, offset: Math.max(0, offset) }) },
      count(offset));
  const next = (o) => {
    if (o.offset == null) return muted("never");
    return isQueue && o.offset < 0 ? UNKNOWN : recordLink(o, o.offset);
  };
  const position = (o) => (o.position == null ? UNKNOWN : recordLink(o, o.position));
  const offsets = [
    nameColumn("Topic", "topic", (o) => o.topic),
    numberColumn("Partition", (o) => o.partition, count),
    { ...numberColumn(isQueue ? "Start" : "Committed", (o) => o.offset), cell: next },
    numberColumn("End offset", (o) => o.end, count, true),
    ...(isQueue ? jobColumns() : [
      numberColumn("Lag", (o) => o.lag, count),
      textColumn("Client", (o) => o.owner?.client_id, true),
      { ...numberColumn("Position", (o) => o.position, count, true), cell: position },
      numberColumn("Oldest", (o) => o.oldest_ms, duration, true),
    ]),
  ];

  const epoch = group.type === "classic" ? "generation" : "epoch";
  return [
    h("div.title", h("h1.name", group.name), groupState(group),
      muted(`${group.type} group, ${epoch} ${count(group.epoch)}`)),
    isQueue ? queueTiles(group) : h("div.tiles",
      tile("Lag", total(group.lag, count), "records not yet committed"),
      tile("Members", count(group.members.length), group.assignor && `assignor: ${group.assignor}`),
      tile("Partitions", length(group.partitions), `in ${amount(group.topics, "topic")}`),
      isCluster() && tile("Coordinator", `broker ${group.coordinator}`)),
    faultsCard(groupFaults(group)),
    isQueue && jobsCard(group),
    isQueue ? jobChart([group]) : lagChart([group]),
    card(isQueue ? "Workers" : "Members", null,
      table("members", members, group.members, (m) => m.member_id, "None is connected.")),
    card("Offsets", null,
      table(isQueue ? "shares" : "offsets", offsets, group.partitions,
        (o) => `${o.partition} ${o.topic}`, noneOf("offsets", group.partitions))),
    group.type !== "classic" &&
      settingsCard("group", group.name, (s) => s.name.startsWith("consumer.") !== isQueue),
  ];
}

// ---- transactions ------------------------------------------------------------------------------

function transactionPartitions({ partitions }) {
  const numbers = new Map(partitions.map(({ topic }) => [topic, []]));
  partitions.forEach(({ topic, partition }) => numbers.get(topic).push(partition));
  return h("div.list", [...numbers].map(([topic, list]) =>
    h("span", link("topic", topic), muted(" ", format.ranges(list)))));
}

export function transactionsPage() {
  const rows = model.brokers
    .flatMap((broker) => (broker.transactions ?? []).map((t) => ({ ...t, coordinator: broker.id })))
    .sort((a, b) => compare(a.id, b.id));

  const state = (t) => badge(t.state, t.age_ms == null ? "" : "accent");
  const columns = [
    textColumn("Transactional id", (t) => t.id),
    { title: "State", order: (t) => t.state, cell: state },
    { title: "Partitions", cell: transactionPartitions, isMinor: true },
    textColumn("Producer id", (t) => t.producer_id, true),
    coordinatorColumn(),
    numberColumn("Time-out", (t) => t.timeout_ms, duration, true),
    numberColumn("Open for", (t) => t.age_ms, duration),
  ];

  const text = (t) => [t.id, t.producer_id, ...t.partitions.map((p) => p.topic)].join(" ");
  const isLoading = model.brokers.every((broker) => !broker.transactions);
  const none = noneOf("transactional ids", { lacks: mayLackGroups() ? MISSING : HIDDEN });
  return listCard("Transactions", columns, listOf(rows, mayLackGroups() && MISSING), byId, text,
    isLoading && !mayLackGroups() ? "Loading…" : none);
}

// ---- clients -----------------------------------------------------------------------------------

const clientKey = (c) => JSON.stringify([c.broker, c.user, c.client_id, c.pid, c.address]);

/** Lists the clients. A process that uses several brokers is reported by each, but listed once. */
function allClients() {
  const clients = new Map();
  for (const broker of model.brokers) {
    for (const client of broker.clients ?? []) {
      const key = clientKey(client);
      if (!clients.has(key)) clients.set(key, { ...client, uses: new Map() });

      const merged = clients.get(key);
      merged.command ||= client.command;
      merged.group ||= client.group;
      merged.connected_ms = Math.max(merged.connected_ms, client.connected_ms);

      for (const { name, writes, direct, lag, lost, held_bytes: held } of client.topics) {
        const use = `${writes} ${name}`;
        if (!merged.uses.has(use))
          merged.uses.set(use, { name, writes, lag: 0, lost: 0, brokers: [] });
        const topic = merged.uses.get(use);
        topic.lag += Math.max(0, lag);
        if (lost > 0) topic.lost += lost;
        if (held > 0) topic.held = held;
        if (direct) topic.isDirect = true;
        else topic.brokers.push(broker.id);
      }
    }
  }

  const isSilent = (broker) => broker.error && broker.has_roles && !broker.clients;
  return listOf(clients.values(), model.brokers.some(isSilent) && MISSING)
    .map((client) => ({ ...client, topics: [...client.uses.values()] }))
    .sort((a, b) => compare(a.client_id, b.client_id));
}

function clientTopic({ name, writes, isDirect, brokers, lag, lost, held }) {
  const via = isCluster() ? `via broker ${brokers.join(", ")}` : "via busd";
  return h("div.list", { key: `${writes} ${name}` },
    h("span", muted(writes ? "writes " : "reads "), link("topic", name)),
    isDirect && badge("direct", "accent"), brokers.length > 0 && badge(via),
    lost > 0 && badge(`${count(lost)} lost`, "warn"),
    lag > 0 && muted(`${count(lag)} behind`), held > 0 && muted(`holds ${bytes(held)}`));
}

const clientPlace = (c) => c.address || (c.pid >= 0 ? `pid ${c.pid}` : c.user);

const clientIdentity = (c) => [
  h("span.name", c.client_id || UNKNOWN),
  h("div.name.muted", c.address || [c.command, c.pid >= 0 && ` pid ${c.pid}`]),
];

const clientColumns = () => [
  { title: "Client", order: (c) => c.client_id, cell: clientIdentity },
  textColumn("User", (c) => c.user, true),
  isCluster() && { title: "Broker", order: (c) => c.broker, cell: (c) => c.broker, isMinor: true },
  { title: "Topics", cell: (c) => h("div.lines", c.topics.map(clientTopic)) },
  nameColumn("Group", "group", (c) => c.group, true),
  numberColumn("Connected", (c) => c.connected_ms, duration, true),
];

/** busd does not say whether it hides the clients of other users. */
function noClients(text, { lacks }) {
  if (!lacks && !model.brokers.some((broker) => broker.clients)) return "Loading…";
  return lacks ? noneOf("clients", { lacks }) : text;
}

/** Describes the writer that has left a topic last, unless it is among the connected `clients`. */
function lastWriter(name, clients) {
  const [last] = model.brokers
    .map((broker) => broker.lastWriter)
    .filter((writer) => writer?.topic === name && writer.left_ms != null)
    .sort((a, b) => a.left_ms - b.left_ms);
  if (!last) {
    const hasWriter = clients.some((client) => client.topics.some((use) => use.writes));
    const isLoaded = model.brokers.some((broker) => broker.lastWriter?.topic === name);
    return !hasWriter && isLoaded && h("footer", "Last writer to leave: unknown",
      muted(`busd has noted none ${HIDDEN} since it started`));
  }
  if (clients.some((client) => clientKey(client) === clientKey(last))) return null;

  const facts = [`user ${last.user}`, last.address || (last.pid >= 0 && `pid ${last.pid}`),
    isCluster() && `on broker ${last.broker}`];
  const time = format.dateTime(model.updatedMs - last.left_ms).slice(0, 19);
  return h("footer", { id: "last-writer" },
    h("span.name", `Last ${last.is_one_of_several ? "of several possible writers" : "writer"}`,
      " to leave: ", h("b.name", last.client_id || UNKNOWN),
      ` (${facts.filter(Boolean).join(", ")})`),
    muted(`left ${duration(last.left_ms)} ago, at ${time}`));
}

/** Describes the clients that use a topic, whether or not they are in a group. */
function topicClientsCard({ name }) {
  const clients = allClients()
    .map((client) => ({ ...client, topics: client.topics.filter((use) => use.name === name) }))
    .filter((client) => client.topics.length > 0);

  return card("Writers and readers",
    muted("connected now; after a restart of busd, a writer appears when it sends"),
    table("topic-clients", clientColumns(), clients, clientKey,
      noClients("No client that you may see uses this topic.", clients)),
    lastWriter(name, clients));
}

export function clientsPage() {
  const clients = allClients();
  const text = (c) =>
    [c.client_id, c.user, c.command, clientPlace(c), c.group, ...c.topics.map(byName)].join(" ");
  return [
    listCard("Clients", clientColumns(), clients, clientKey, text,
      noClients("There are no clients that you may see.", clients)),
    h("p.note", "The clients of other users are listed only for super users, or with an ACL to " +
      "describe the cluster."),
  ];
}
