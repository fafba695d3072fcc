// SPDX-License-Identifier: Apache-2.0
// The page of the current entries of a compacted topic, which current.js finds.

import { currentEntries } from "./current.js";
import { address, badge, card, compare, empty, filterRows, h, link } from "./dom.js";
import { muted, redraw, table } from "./dom.js";
import { bytes, count, dateTime, plural, timeOfDay } from "./format.js";
import { model } from "./model.js";
import { fieldText, preview } from "./records.js";
import { isTruncated, readValue } from "./values.js";

const FILTER_BYTES_MAX = 64 << 20; // of the large values that are read for the filter

/** Returns what the filter searches: an entry's bytes, and its cells, which may be hexadecimal. */
function filterText(e) {
  e.filterText ??= [e.keyText, e.valueText, fieldText(e.key), fieldText(e.value)].join("\n");
  return e.filterText;
}

let isCompleting = false;

/** Reads the truncated values in full, for the filter. Returns the number of those that remain. */
function completeValues(topic, rows) {
  const large = rows.filter((e) => (e.isLarge ??= isTruncated(e.value)));
  const remaining = large.filter((e) => !e.isWhole);
  const used = large.reduce((n, e) => n + (e.isWhole ? e.value.size : 0), 0);

  // After a failure, an entry waits for the next poll. Each redraw starts the next entry.
  const next = remaining.find((e) =>
    e.triedMs !== model.updatedMs && used + e.value.size <= FILTER_BYTES_MAX);
  if (next && !isCompleting) {
    isCompleting = true;
    next.triedMs = model.updatedMs;
    readValue(topic.name, next)
      .then((blob) => blob.text())
      .then((text) => Object.assign(next, { isWhole: true, filterText: filterText(next) + text }))
      .catch(() => {})
      .then(() => {
        isCompleting = false;
        redraw();
      });
  }
  return remaining.length;
}

function entryColumns(topic) {
  const href = ({ partition, offset }) =>
    address("records", { topic: topic.name, partition, offset });
  const size = (e) => bytes(e.value.size);
  const value = (e) => [
    e.value.size > 0 ? h("code.name", e.valueText) : muted("empty"),
    e.transaction && [" ", badge("may be aborted", "warn")],
  ];

  return [
    { title: "Key", order: (e) => e.keyText,
      cell: (e) => h("a.name", { href: href(e), title: "Open the record" }, e.keyText || "empty") },
    { title: "Value", cell: value },
    topic.partitions.length > 1 &&
      { title: "Partition", order: (e) => e.partition, cell: (e) => e.partition, isMinor: true },
    { title: "Size", order: (e) => e.value.size, look: size, cell: size,
      isNumber: true, isMinor: true },
    { title: "Written", order: (e) => e.timestamp, cell: (e) => muted(dateTime(e.timestamp)),
      isNumber: true, isMinor: true },
  ];
}

function entriesCard(topic, result) {
  // Decoding is done once for each entry, and sorting once for each result.
  for (const e of result.entries) {
    e.keyText ??= preview(e.key);
    e.valueText ??= preview(e.value);
  }
  result.rows ??= result.entries.sort((a, b) => compare(a.keyText, b.keyText));

  const { rows, isPartial, notices, readMs } = result;
  const { field, matches, isFiltered } = filterRows(topic.id, rows, filterText);
  const unsearched = isFiltered ? completeValues(topic, rows) : 0;
  const amount = `${count(rows.length)} ${rows.length === 1 ? "entry" : "entries"}`;

  let emptyText = rows.length > 0 ? "Nothing matches." : "There are no entries.";
  if (isPartial || unsearched > 0) emptyText = "Nothing was found so far.";

  return card("Current entries", field,
    h("div.toolbar", muted(`${isPartial ? "At least " : ""}${amount} at ${timeOfDay(readMs)}.`)),
    h("div.omissions", notices, unsearched > 0 && h("div.notice.warn",
      `The filter has seen only the start of ${plural(unsearched, "large value")}.`)),
    table("entries", entryColumns(topic), matches, (e) => e.id, emptyText));
}

export function entriesPage(parameters) {
  const name = parameters.get("topic");
  const topic = model.topics.get(name);
  if (!topic?.compacted)
    return card("No entries", null,
      empty(`There is no compacted topic “${name}”, or you may not read it.`));

  const result = currentEntries(topic);
  return [
    h("div.title", h("h1", link("topic", name)),
      h("div.actions",
        h("a.button", { href: address("records", { topic: name }) }, "Browse records"))),
    result ? entriesCard(topic, result) : card("Current entries", null, empty("Loading…")),
  ];
}
