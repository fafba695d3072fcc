// SPDX-License-Identifier: Apache-2.0
// The record browser. Its query is in the address, so that it can be bookmarked.

import { address, badge, card, choose, empty, h, muted, redraw } from "./dom.js";
import { bytes, count, dateTime, plural, ranges } from "./format.js";
import { choices, visit } from "./kept.js";
import { model, noneOf, userTopics } from "./model.js";
import { PAGE_RECORDS, fill, follow, isOpen, mayRecover, merge, newScan } from "./scan.js";
import { retry, startAtEnds, stop } from "./scan.js";
import { decode, download } from "./values.js";

const FORMATS = { auto: "Auto", text: "Text", json: "JSON", hex: "Hex" };
const STARTS = { newest: "Newest", oldest: "Oldest", offset: "Offset", timestamp: "Time" };
const TRANSACTIONS = { aborted: "aborted", open: "uncommitted when read", unknown: "may be aborted" };
const ERRORS_MAX = 5;
const PREVIEW_BYTES = 240;

let shown = {}; // the `query`, its `scan`, and whether it `isLive`
let chosenStart = null; // in the form, before it is submitted

const chosenFormat = () => choices.get("format") ?? "auto";

function reset() {
  if (shown.scan) stop(shown.scan);
  shown = {};
  chosenStart = null;
}

addEventListener("hashchange", reset);

/**
 * Starts the scan, again if the topic was recreated or extended. Later, advances a live tail, and
 * repeats the requests that have failed.
 */
function update(query) {
  const topic = model.topics.get(query.topic);
  const shape = `${topic?.id} ${topic?.partitions.length}`;

  if (shown.shape !== shape) {
    // For a topic that the model lacks, the request for partition 0 returns the reason.
    const all = topic?.partitions.map((p) => p.partition) ?? [0];
    const start = ["offset", "timestamp"].find((name) => name in query);

    if (shown.scan) stop(shown.scan);
    const scan = newScan(query.topic, query.partition ? [Number(query.partition)] : all,
      start && { [start]: query[start] }, query.search ?? "");

    // After a reload or Back, show the same page, even if records have arrived meanwhile.
    const { place } = visit();
    if (place?.shape === shape) {
      scan.count = place.count;
      if (!start) startAtEnds(scan, place.ends);
    }

    Object.assign(shown, { query, shape, scan, isLive: visit().isLive, polledMs: model.updatedMs });
    fill(scan).then(redraw);
  } else if (!shown.scan.isBusy && shown.polledMs !== model.updatedMs) {
    // Every redraw comes here, also the one below. Read only once for each poll of the model.
    shown.polledMs = model.updatedMs;
    if (shown.isLive) follow(shown.scan, topic?.partitions ?? []).then(redraw);
    else if (mayRecover(shown.scan)) retry(shown.scan).then(redraw);
  }
}

// ---- keys and values ---------------------------------------------------------------------------

/** Returns the bytes as text, or null if `fatal` is set and they are not UTF-8. */
function toText(data, { fatal, isCut }) {
  try {
    // With `stream`, a character that the truncation has split is not an error.
    return new TextDecoder("utf-8", { fatal, ignoreBOM: true }).decode(data, { stream: isCut });
  } catch {
    return null;
  }
}

const toHex = (data) => Array.from(data, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

function hexDump(data) {
  const width = matchMedia("(max-width: 720px)").matches ? 8 : 16;
  const lines = [];
  for (let at = 0; at < data.length; at += width) {
    const row = data.subarray(at, at + width);
    const text = String.fromCharCode(...row).replace(/[^ -~]/g, ".");
    lines.push(`${at.toString(16).padStart(4, "0")}  ${toHex(row).padEnd(3 * width)} ${text}`);
  }
  return lines.join("\n");
}

/**
 * Indents and colors JSON, or returns null if the text is not JSON. It rearranges the original
 * tokens, because parsing would round large integers and drop repeated keys.
 */
function prettyJson(text) {
  try {
    JSON.parse(text);
  } catch {
    return null;
  }

  // A token is a string, an empty object or array, a punctuation mark, or another literal.
  const tokens = text.match(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/gs);

  // A short value stays on one line, unless JSON was asked for.
  const isOneLine = chosenFormat() === "auto" && text.length <= 110;
  let depth = 0;
  const newLine = () => (isOneLine ? " " : "\n" + "  ".repeat(Math.min(depth, 20)));

  return tokens.map((token, i) => {
    if (token === "{" || token === "[") return (depth++, token + newLine());
    if (token === "}" || token === "]") return (depth--, newLine() + token);
    if (token === "," || token === ":") return token + (token === "," ? newLine() : " ");
    if (tokens[i + 1] === ":") return h("span.json-key", token);
    const kind = token.startsWith('"') ? "string" : "literal";
    return h(`span.json-${kind}`, token);
  });
}

/** Returns the bytes of a field, and its text unless it is to be shown in hexadecimal. */
function inspect(field, as = chosenFormat(), maxBytes = Infinity) {
  const data = decode(field).subarray(0, maxBytes);
  const isCut = data.length < field.size;

  // Binary data may happen to be valid UTF-8, so "auto" also checks for control characters.
  let text = as === "hex" ? null : toText(data, { fatal: as !== "text", isCut });
  if (as === "auto" && /[\0-\x08\x0e-\x1f]/.test(text)) text = null;
  return { data, isCut, text };
}

function shortField(field) {
  if (!field) return muted("null");
  const { data, isCut, text } = inspect(field);
  return h("code.name", text ?? toHex(data), isCut && "…");
}

/** Returns the start of a key or a value as text for a cell of a table. */
export function preview(field) {
  if (!field) return "null";
  const { data, isCut, text } = inspect(field, "auto", PREVIEW_BYTES);
  return `${text ?? toHex(data)}${isCut ? "…" : ""}`;
}

function downloadButton(topic, r) {
  const onclick = async () => {
    r.downloadError = await download(topic, r).catch((error) => error.message);
    r.format = null; // describes the record again
    redraw();
  };
  return [
    h("button.button.download", { onclick }, `Download ${bytes(r.value.size)}`),
    r.downloadError && h("span.name.error", `Cannot download the value: ${r.downloadError}.`),
  ];
}

function value(topic, r) {
  const field = r.value;
  const format = chosenFormat();
  if (!field) return h("pre.muted", "null");
  if (field.size === 0) return h("pre.muted", "empty");

  const { data, isCut, text } = inspect(field);
  const json = text !== null && format !== "text" && !isCut ? prettyJson(text) : null;
  return [
    text === null ? h("pre.hex", hexDump(data)) : h("pre", json ?? text),
    (isCut || text === null) && h("div.list.cut",
      isCut && muted(`Only the first ${bytes(data.length)} are shown.`), downloadButton(topic, r)),
    format === "json" && !json && !isCut && muted("This value is not JSON."),
  ];
}

/** Returns a field as text, or null for a null field. */
export const fieldText = (field) => field && toText(decode(field), { fatal: false });

/** Returns a header of a dead letter (KIP-1191), such as its "offset", or else undefined. */
export function letterHeader(r, name) {
  // A job that was retried from a dead letter may have older copies after busd's own headers.
  return fieldText(r.headers.find(({ key }) => fieldText(key) === `__dlq.errors.${name}`)?.value);
}

/** Returns a link to the record of which `r` says that it is the dead letter. */
function originLink(r) {
  const [topic, partition, offset] =
    ["topic", "partition", "offset"].map((name) => letterHeader(r, name));

  const href = address("records", { topic, partition, offset });
  return topic && partition && offset && h("a.origin", { href }, "Original record");
}

function record(topic, r) {
  const { partition, offset } = r;
  const header = (one) => h("span.header", shortField(one.key), ": ", shortField(one.value));
  const more = r.header_count - r.headers.length;
  return h("article.record", { key: `${partition} ${offset}` },
    h("div.meta",
      h("b", h("a", { href: address("records", { topic, partition, offset }) }, count(offset))),
      h("span.partition.muted", `partition ${partition}`), muted(dateTime(r.timestamp)),
      r.transaction && badge(TRANSACTIONS[r.transaction], "warn"),
      r.key && h("span", muted("key "), shortField(r.key)), r.headers.map(header),
      more > 0 && badge(`${count(more)} more headers`), originLink(r),
      r.value && h("span.size.muted.minor", bytes(r.value.size))),
    value(topic, r));
}

// ---- the page ----------------------------------------------------------------------------------

function go(query) {
  const target = address("records", query);
  if (location.hash !== target) {
    location.hash = target;
  } else {
    // The same address causes no hashchange event, but the query must still run again.
    visit().place = null;
    reset();
    redraw();
  }
}

function onSubmit(event) {
  event.preventDefault();
  const { topic, partition, start, position, search: text } =
    Object.fromEntries(new FormData(event.target));
  const search = text.trim();

  const query = { topic, ...(partition && { partition }), ...(search && { search }) };
  if (start === "oldest" || start === "offset") query.offset = position ?? 0;
  if (start === "timestamp") query.timestamp = Math.max(0, new Date(position).getTime());
  go(query);
}

function form(query) {
  const given = ["offset", "timestamp"].find((name) => name in query) ?? "newest";
  const start = chosenStart ?? given;

  const field = (label, control) => h("label", h("span.label", label), control);
  const option = (key, text, chosen) =>
    h("option", { key, value: key, selected: key === chosen }, text);
  const input = (name, type, value, extra) =>
    h("input", { key: type, name, type, value, required: true, ...extra });

  const names = [...new Set([...userTopics().map((topic) => topic.name), query.topic])];
  const onTopic = (event) => go({ topic: event.target.value });
  const onStart = (event) => {
    chosenStart = event.target.value;
    redraw();
  };

  const max = (model.topics.get(query.topic)?.partitions.length ?? 1) - 1;
  const time = dateTime(Number(query.timestamp ?? (shown.openedMs ??= Date.now() - 60000)));
  return h("form.card", { key: location.hash, onsubmit: onSubmit },
    field("Topic", h("select", { name: "topic", onchange: onTopic },
      names.map((name) => option(name, name, query.topic)))),
    field("Partition", input("partition", "number", query.partition,
      { min: 0, max, required: false, placeholder: "all" })),
    field("Start at", h("select", { name: "start", onchange: onStart },
      Object.entries(STARTS).map(([name, text]) => option(name, text, start)))),
    start === "offset" && field("Offset", input("position", "number", query.offset, { min: 0 })),
    start === "timestamp" &&
      field("Local time", input("position", "datetime-local", time.slice(0, 19), { step: 1 })),
    field("Key, value or header contains",
      input("search", "search", query.search, { required: false })),
    h("button.button.primary", "Show"));
}

function formatButtons() {
  const button = ([name, text]) => {
    const onclick = choose("format", name);
    return h("button", { name, onclick, "aria-pressed": String(name === chosenFormat()) }, text);
  };
  return h("div.segments", Object.entries(FORMATS).map(button));
}

/** Reads on, to show the page that ends with the record number `end` of the scan. */
function turnTo(end, isLive = false) {
  shown.isLive = visit().isLive = isLive;
  shown.scan.count = end;
  visit().place = end > PAGE_RECORDS &&
    { shape: shown.shape, count: end, ends: shown.scan.cursors.map((cursor) => cursor.end) };
  fill(shown.scan).then(redraw);
  redraw();
}

function toolbar({ query, scan, isLive }, hasMore) {
  const button = (name, text, onclick, extra) =>
    h("button.button", { name, onclick, ...extra }, text);

  // A scan has no page before its first. If it reads one partition forwards without a search, a new
  // scan can start a page earlier.
  const [back, forth] = scan.position ? ["Older", "Newer"] : ["Newer", "Older"];
  const { start, end, firstOffset } = scan.cursors.length === 1 ? scan.cursors[0] : {};
  let onBack = scan.count > PAGE_RECORDS && (() => turnTo(scan.count - PAGE_RECORDS));
  if (!onBack && scan.position && !scan.search && firstOffset > start) {
    const offset = Math.max(start, firstOffset - PAGE_RECORDS);
    onBack = () => go({ topic: query.topic, partition: scan.cursors[0].partition, offset });
  }

  const order = scan.position ? "Oldest first." : "Newest first.";
  const summary = [
    isLive ? `The newest ${PAGE_RECORDS} records, as they arrive.` : order,
    scan.cursors.length > 1 && ` ${count(scan.cursors.length)} partitions, merged by timestamp.`,
    start < end && ` The partition has offsets ${count(start)} to ${count(end - 1)}.`,
    scan.isBusy && !isLive && " Reading…",
  ];

  return h("div.toolbar", muted(summary),
    onBack && button("back", `← ${back}`, onBack),
    hasMore && button("forth", `${forth} →`, () => turnTo(scan.count + PAGE_RECORDS)),
    !scan.position && button("live", "Live", () => turnTo(PAGE_RECORDS, !isLive),
      { "aria-pressed": String(Boolean(isLive)) }));
}

/** Describes the partitions that a scan has failed to read. */
export function failures(scan) {
  const failed = new Map();
  for (const { error, partition } of scan.cursors)
    if (error) failed.set(error.message, [...(failed.get(error.message) ?? []), partition]);
  const errors = [...failed].slice(0, ERRORS_MAX).map(([error, partitions]) =>
    h("div.notice.bad.name",
      `Cannot read partition${partitions.length > 1 ? "s" : ""} ${ranges(partitions)}: ${error}.`));

  return [
    errors,
    failed.size > ERRORS_MAX && h("div.notice.bad", "Further partitions cannot be read either."),
  ];
}

/** Describes what the list may lack: partitions that have failed, and gaps that were not read. */
function omissions({ scan, isLive }, gaps) {
  // The size of an open gap is unknown, so it counts as a whole partition.
  const unread = gaps.filter(({ cursor }) => !cursor.error).map(({ gap }) => gap);
  const partitions = unread.filter(isOpen).length;
  const offsets = unread.reduce((n, gap) => n + (isOpen(gap) ? 0 : gap.to - gap.from), 0);
  const amounts = [[offsets, "offset"], [partitions, "whole partition"]].filter(([n]) => n > 0);
  const onclick = () => turnTo(scan.count, isLive);

  return [
    failures(scan),
    amounts.length > 0 && h("div.notice.warn",
      "Reading has stopped to limit the load on the brokers, so records may be missing. Not read: ",
      `${amounts.map(([n, noun]) => plural(n, noun)).join(" and ")}.`,
      h("button.button", { name: "continue", onclick }, "Continue")),
  ];
}

function results() {
  const { scan } = shown;
  const { records, gaps, hasMore } = merge(scan);
  // While requests are outstanding, their gaps are not omissions.
  if (!scan.isBusy) {
    shown.omissions = omissions(shown, gaps);
    shown.hasFailed = scan.cursors.some((cursor) => cursor.error);
  }

  const format = chosenFormat();
  const elements = records.slice(scan.count - PAGE_RECORDS).map((r) => {
    // Decoding is repeated only when the format changes, not at each poll.
    if (r.format !== format) Object.assign(r, { format, element: record(scan.topic, r) });
    return r.element;
  });

  let emptyText = scan.isBusy && !shown.isLive ? "Loading…" : "No records were found.";
  if (shown.hasFailed) emptyText = "The records are unknown.";
  return [
    toolbar(shown, hasMore),
    h("div.omissions", shown.omissions),
    elements.length > 0 ? elements : empty(emptyText),
  ];
}

export function recordsPage(parameters) {
  const query = shown.query ?? { topic: userTopics()[0]?.name, ...Object.fromEntries(parameters) };
  if (!query.topic) return card("Records", null, empty(noneOf("topics", userTopics())));

  update(query);
  return [form(query), card("Records", formatButtons(), results())];
}
