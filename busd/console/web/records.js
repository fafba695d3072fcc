// SPDX-License-Identifier: Apache-2.0
// The record browser. Its position is in the address, so that it can be bookmarked.

import { address, badge, card, empty, h, muted, redraw } from "./dom.js";
import { bytes, count, dateTime } from "./format.js";
import { get, model } from "./model.js";

const PAGE_RECORDS = 25;
const FORMATS = { auto: "Auto", text: "Text", json: "JSON", hex: "Hex" };
const STARTS = { newest: "Newest", oldest: "Oldest", offset: "Offset", timestamp: "Time" };

let shown = {}; // the `query`, and then its `result` or `error`
let chosenStart = null; // in the form, before it is submitted
let format = "auto";

addEventListener("hashchange", () => {
  shown = {};
  chosenStart = null;
});

/** Reads a page. A response can end early, for example with a segment or a large record. */
async function read(query) {
  const result = await get("records", { ...query, limit: PAGE_RECORDS });
  const { topic, partition } = query;
  for (let last = result; last.next_offset > last.offset; ) {
    const limit = PAGE_RECORDS - result.records.length;
    if (limit === 0 || last.next_offset >= result.end_offset) break;
    try {
      last = await get("records", { topic, partition, limit, offset: last.next_offset });
    } catch (error) {
      return { ...result, error: error.message };
    }
    result.records.push(...last.records);
    result.next_offset = last.next_offset;
  }
  return result;
}

function load(query) {
  const loading = (shown = { query });
  read(query)
    .then((result) => (loading.result = result), (error) => (loading.error = error.message))
    .then(redraw);
}

// ---- keys and values ---------------------------------------------------------------------------

const decode = (field) => Uint8Array.from(atob(field.base64), (c) => c.charCodeAt(0));

/** Returns the bytes as text, or null if `fatal` is set and they are not UTF-8. */
function toText(data, { fatal, isCut }) {
  try {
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
  const tokens = text.match(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/gs);
  // A short value stays on one line, unless JSON was asked for.
  const isOneLine = format === "auto" && text.length <= 110;
  let depth = 0;
  const newLine = () => (isOneLine ? " " : "\n" + "  ".repeat(Math.min(depth, 20)));
  return tokens.map((token, i) => {
    if (token === "{" || token === "[") return (depth++, token + newLine());
    if (token === "}" || token === "]") return (depth--, newLine() + token);
    if (token === "," || token === ":") return token + (token === "," ? newLine() : " ");
    const kind = tokens[i + 1] === ":" ? "key" : token.startsWith('"') ? "string" : "literal";
    return h(`span.json-${kind}`, token);
  });
}

/** Returns the bytes of a field, and its text unless it is to be shown in hexadecimal. */
function inspect(field) {
  const data = decode(field);
  const isCut = data.length < field.size;
  let text = format === "hex" ? null : toText(data, { fatal: format !== "text", isCut });
  if (format === "auto" && /[\0-\x08\x0e-\x1f]/.test(text)) text = null;
  return { data, isCut, text };
}

function shortField(field) {
  if (!field) return muted("null");
  const { data, isCut, text } = inspect(field);
  return h("code.name", text ?? toHex(data), isCut && "…");
}

function value(field) {
  if (!field) return h("pre.muted", "null");
  if (field.size === 0) return h("pre.muted", "empty");
  const { data, isCut, text } = inspect(field);
  const json = text !== null && format !== "text" && !isCut ? prettyJson(text) : null;
  return [
    text === null ? h("pre.hex", hexDump(data)) : h("pre", json ?? text),
    isCut && muted(`Only the first ${bytes(data.length)} are shown.`),
    format === "json" && !json && !isCut && muted("This value is not JSON."),
  ];
}

function record(r) {
  const header = (one) => h("span.header", shortField(one.key), ": ", shortField(one.value));
  const more = r.header_count - r.headers.length;
  return h("article.record",
    h("div.meta", h("b", count(r.offset)), muted(dateTime(r.timestamp)),
      r.key && h("span", muted("key "), shortField(r.key)), r.headers.map(header),
      more > 0 && badge(`${count(more)} more headers`),
      r.value && h("span.size.muted.minor", bytes(r.value.size))),
    value(r.value));
}

// ---- the page ----------------------------------------------------------------------------------

function go(query) {
  const target = address("records", query);
  if (location.hash !== target) location.hash = target;
  else load(query);
}

function onSubmit(event) {
  event.preventDefault();
  const { topic, partition, start, position } = Object.fromEntries(new FormData(event.target));
  const query = { topic, partition };
  if (start === "oldest" || start === "offset") query.offset = position ?? 0;
  if (start === "timestamp") query.timestamp = Math.max(0, new Date(position).getTime());
  go(query);
}

function form(query) {
  const given = ["offset", "timestamp"].find((name) => name in query) ?? "newest";
  const start = chosenStart ?? given;
  const field = (label, control) => h("label", h("span.label", label), control);
  const option = (value, text, chosen) => h("option", { value, selected: value === chosen }, text);
  const input = (name, type, value, extra) =>
    h("input", { key: type, name, type, value, required: true, ...extra });
  const names = [...new Set([...model.topics.keys(), query.topic])];
  const onTopic = (event) => go({ topic: event.target.value, partition: 0 });
  const onStart = (event) => {
    chosenStart = event.target.value;
    redraw();
  };
  const max = (model.topics.get(query.topic)?.partitions.length ?? 1) - 1;
  const time = dateTime(Number(query.timestamp ?? (shown.openedMs ??= Date.now() - 60000)));
  return h("form.card", { key: location.hash, onsubmit: onSubmit },
    field("Topic", h("select", { name: "topic", onchange: onTopic },
      names.map((name) => option(name, name, query.topic)))),
    field("Partition", input("partition", "number", query.partition, { min: 0, max })),
    field("Start at", h("select", { name: "start", onchange: onStart },
      Object.entries(STARTS).map(([name, text]) => option(name, text, start)))),
    start === "offset" && field("Offset", input("position", "number", query.offset, { min: 0 })),
    start === "timestamp" &&
      field("Local time", input("position", "datetime-local", time.slice(0, 19), { step: 1 })),
    h("button.button.primary", "Show"));
}

function formatButtons() {
  const button = ([name, text]) => {
    const onclick = () => {
      format = name;
      redraw();
    };
    return h("button", { name, onclick, "aria-pressed": String(name === format) }, text);
  };
  return h("div.segments", Object.entries(FORMATS).map(button));
}

function results({ query, result, error }) {
  if (!result) return h("p.empty", { class: error ? "error" : "" }, error ?? "Loading…");
  const { topic, partition } = query;
  const { records, offset, start_offset: start, end_offset: end } = result;
  const step = (text, to) =>
    h("button.button", { onclick: () => go({ topic, partition, offset: to }) }, text);
  const extent = start < end ? `offsets ${count(start)} to ${count(end - 1)}` : "no records";
  // Decoding is repeated only when the format changes, not at each poll.
  if (result.format !== format) Object.assign(result, { format, elements: records.map(record) });
  return [
    h("div.toolbar", muted(`The partition has ${extent}.`),
      offset > start && step("← Older", Math.max(start, offset - PAGE_RECORDS)),
      step("Newer →", result.next_offset)),
    records.length > 0 ? result.elements : empty("There are no records from this position on."),
    result.error && h("p.empty.error", result.error),
  ];
}

export function recordsPage(parameters) {
  const first = [...model.topics.values()].find((topic) => !topic.internal);
  const query = { topic: first?.name, partition: 0, ...Object.fromEntries(parameters) };
  if (!query.topic) return card("Records", null, empty("There are no topics."));
  if (!shown.query) load(query);
  return [form(shown.query), card("Records", formatButtons(), results(shown))];
}
