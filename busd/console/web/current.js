// SPDX-License-Identifier: Apache-2.0
// Follows the current entries of a compacted topic: the newest record of each key, except
// tombstones. It reads the whole topic once, from the end, and then only what is appended.
//
// Each cursor of the scan has the `newest` record of each key that it has found, and its parts are
// only the gaps. A record before a gap may have been replaced in that gap, so only the records
// after the last one count. An unfinished list thus lacks keys, but has no outdated value.

import { h, redraw } from "./dom.js";
import { timeOfDay } from "./format.js";
import { model } from "./model.js";
import { failures } from "./records.js";
import { fill, isGap, isOpen, newScan, stop } from "./scan.js";

const REQUEST_RECORDS = 500; // the most that busd allows
const PASS_REQUESTS = 40; // after which the page shows what it has so far
const AGE_MS_MAX = 5000; // of a list that is shown without a warning; more than two polls
const MEMORY_BYTES_MAX = 128 << 20; // for the entries of a topic; older keys are left out
const RECORD_BYTES = 600; // an estimate of what a record takes besides its key and its value

// After a longer pause, as in a suspended browser, the topic is read again. Compaction may have
// removed a tombstone meanwhile, and the list would keep the deleted key for good.
const PAUSE_MS_MAX = 30000;

const readers = new Map(); // by the id of each topic that the page shows

addEventListener("hashchange", () => {
  for (const { scan } of readers.values()) stop(scan);
  readers.clear();
});

const newTopicScan = ({ name, partitions }) => ({
  ...newScan(name, partitions.map((p) => p.partition), null, "", REQUEST_RECORDS),
  count: Infinity,
  requestsMax: PASS_REQUESTS,
  omitsReplaced: true,
});

/** Adds a gap for what was appended to a partition, if `log`, from the model, shows anything. */
function addNewGap(cursor, log) {
  if (isOpen(cursor.parts.at(-1)) || (log && log.end_offset <= cursor.end)) return;

  // The records of a transaction that was open are read again, since it may have ended. Without a
  // log, the request returns the reason why the partition cannot be read.
  const from = Math.min(cursor.end, cursor.firstOpen);
  cursor.parts.push({ from, to: log ? log.end_offset : Infinity });
  cursor.firstOpen = Infinity;
  if (log) cursor.end = log.end_offset;
}

/** Moves the records that a pass has read from the parts of a cursor to its `newest`. */
function takeRecords(cursor) {
  for (const r of cursor.parts) {
    if (r.transaction === "open") cursor.firstOpen = Math.min(cursor.firstOpen, r.offset);
    if (!r.key || r.transaction === "aborted" || r.transaction === "open") continue;

    // busd truncates a long key, and then adds a checksum of the whole key.
    r.id = `${r.partition} ${r.key.size} ${r.key.crc32c} ${r.key.base64}`;
    if (!cursor.newest.has(r.id) || cursor.newest.get(r.id).offset < r.offset)
      cursor.newest.set(r.id, r);
  }
  cursor.parts = cursor.parts.filter(isGap);
}

/** Returns the current entries of a cursor, and forgets the records that it needs no longer. */
function entriesOf(cursor, log) {
  const knownFrom = cursor.parts.length > 0 ? cursor.parts.at(-1).to : 0;
  const start = log ? log.start_offset : 0;
  const expiredBefore = cursor.expiredBefore + performance.now() - cursor.receivedMs;

  const entries = [];
  for (const [key, r] of cursor.newest) {
    // While there are gaps, a tombstone must stay in order to hide the older records of its key.
    if (r.value && r.offset >= start && r.timestamp >= expiredBefore) {
      if (r.offset >= knownFrom) entries.push(r);
    } else if (cursor.parts.length === 0) {
      cursor.newest.delete(key);
    }
  }
  return entries;
}

/** Forgets the oldest keys if the scan has too many, and gives up the gaps before the others. */
function limitMemory(scan) {
  const size = ({ key, value }) =>
    RECORD_BYTES + 2 * key.base64.length + (value ? value.base64.length : 0);
  let bytes = 0;
  for (const { newest } of scan.cursors) newest.forEach((r) => (bytes += size(r)));
  if (bytes <= MEMORY_BYTES_MAX) return;

  scan.isCut = true;
  for (const cursor of scan.cursors) {
    // Drop a tenth more than needed, so that this is not repeated at each poll.
    const offsets = [...cursor.newest.values()].map((r) => r.offset).sort((a, b) => b - a);
    const oldest = offsets[Math.floor((0.9 * offsets.length * MEMORY_BYTES_MAX) / bytes)];
    cursor.newest.forEach((r, key) => r.offset < oldest && cursor.newest.delete(key));
    cursor.parts = cursor.parts.filter((gap) => !(gap.to <= oldest));
    for (const gap of cursor.parts) if (gap.from < oldest) gap.from = oldest;
  }
}

const hasWork = (scan) => scan.cursors.some(({ error, parts }) => !error && parts.length > 0);
const warning = (text) => h("div.notice.warn.name", text);

function publish(reader, readMs) {
  const { scan, topic, result } = reader;
  const isReading = hasWork(scan);

  // A list that was complete is more useful than the few keys after a new gap.
  if (isReading && result && result.wasFinished) return;

  const logOf = ({ partition }) => topic.partitions[partition].log;
  reader.result = {
    entries: scan.cursors.flatMap((cursor) => entriesOf(cursor, logOf(cursor))),
    readMs,
    wasFinished: !isReading,
    isPartial: isReading || scan.isCut || scan.cursors.some((cursor) => cursor.error),
    omissions: [
      failures(scan),
      isReading && warning(`Still reading ${topic.name}: what was written earlier is missing.`),
      scan.isCut && warning(`${topic.name} is too large for this page: what was not written ` +
        "recently is missing."),
    ],
  };
}

/** Reads until no gap is left, or the page is left. */
async function read(reader) {
  do {
    const { scan, topic, polledMs } = reader;
    for (const cursor of scan.cursors) {
      if (!cursor.newest) Object.assign(cursor, { newest: new Map(), firstOpen: Infinity });
      addNewGap(cursor, topic.partitions[cursor.partition].log);
    }

    await fill(scan);
    if (reader.scan !== scan) continue;
    scan.cursors.forEach(takeRecords);
    limitMemory(scan);
    publish(reader, polledMs);
    redraw();
  } while (readers.get(reader.topic.id) === reader && hasWork(reader.scan));
}

/** Returns true if what the reader has found may be wrong for the new state of its topic. */
function needsRestart({ topic: old, polledMs }, topic) {
  const shape = ({ partitions, settings }) => JSON.stringify([partitions.length, settings]);
  const wasTruncated = ({ sample }, i) =>
    sample && topic.partitions[i].sample.end_offset < sample.end_offset;
  return shape(old) !== shape(topic) || old.partitions.some(wasTruncated) ||
    model.updatedMs - polledMs > PAUSE_MS_MAX;
}

/** Starts to read what the last poll has shown to be new. */
function advance(reader, topic) {
  // A browser polls rarely for a hidden tab, which would read the whole topic each time.
  if (reader.polledMs === model.updatedMs || (document.hidden && reader.scan)) return;

  if (!reader.scan || needsRestart(reader, topic)) {
    if (reader.scan) stop(reader.scan);
    reader.scan = newTopicScan(topic);
  }
  Object.assign(reader, { topic, polledMs: model.updatedMs });
  if (!reader.reading) reader.reading = read(reader).finally(() => (reader.reading = null));
}

/**
 * Returns the last result for a topic of the model, or null before the first. Follows the topic as
 * long as each draw calls this. The result has the `entries`, which are records, as of `readMs`;
 * `isPartial` if some are missing; and the `notices` that say why, or that the result is old.
 */
export function currentEntries(topic) {
  if (!readers.has(topic.id)) readers.set(topic.id, { result: null });
  advance(readers.get(topic.id), topic);

  const { result } = readers.get(topic.id);
  if (!result) return null;

  const age = model.updatedMs - result.readMs > AGE_MS_MAX &&
    warning(`Catching up with ${topic.name}: this is its state at ${timeOfDay(result.readMs)}.`);
  return Object.assign(result, { notices: [age, result.omissions] });
}
