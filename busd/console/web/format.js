// SPDX-License-Identifier: Apache-2.0
// Formats numbers, times and untrusted text. A value that is null or undefined is unknown.

export const UNKNOWN = "–";

const whole = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 3 });

export const count = (n) => (n == null ? UNKNOWN : whole.format(n));
export const compact = (n) => (n == null ? UNKNOWN : short.format(n));
export const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;
export const rate = (n) => (n > 0 && n < 10 ? n.toFixed(1) : count(n));

export function bytes(n) {
  if (n == null) return UNKNOWN;

  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  for (; n >= 1024 && unit < units.length - 1; unit++) n /= 1024;
  return `${n.toFixed(unit > 0 && n < 100 ? 1 : 0)} ${units[unit]}`;
}

export const byteRate = (n) => (n == null ? UNKNOWN : `${bytes(n)}/s`);

export function duration(ms) {
  if (ms == null) return UNKNOWN;

  const units = [["d", 86400000], ["h", 3600000], ["min", 60000], ["s", 1000]];
  const index = units.findIndex(([, size]) => ms >= 2 * size);
  const [name, size] = units[index] ?? ["ms", 1];
  const text = `${count(Math.floor(ms / size))} ${name}`;

  // Without the next unit, a small number would be up to a third too small.
  const [nextName, nextSize] = units[index + 1] ?? [];
  const remainder = index >= 0 && ms < 10 * size && Math.floor((ms % size) / nextSize);
  return remainder > 0 ? `${text} ${remainder} ${nextName}` : text;
}

/** Returns "2026-01-31 14:00:05.123" in the browser's time zone. */
export function dateTime(ms) {
  if (ms < 0) return "no timestamp";

  // A record can have any timestamp. For one beyond the range of Date, the year is NaN.
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60000);
  if (!(local.getUTCFullYear() < 10000)) return `${ms} ms`;
  return local.toISOString().slice(0, 23).replace("T", " ");
}

export const timeOfDay = (ms) => dateTime(ms).slice(11, 19);

/** Returns "0–3, 7" for [0, 1, 2, 3, 7]. */
export function ranges(numbers) {
  const runs = [];
  for (const n of [...numbers].sort((a, b) => a - b)) {
    if (runs.length > 0 && runs.at(-1)[1] === n - 1) runs.at(-1)[1] = n;
    else runs.push([n, n]);
  }

  return runs.map(([first, last]) => (first === last ? first : `${first}–${last}`)).join(", ");
}

/** Writes out the characters that would be invisible, or would reverse the text around them. */
export function visible(text) {
  const escape = (c) => "\\u" + c.charCodeAt(0).toString(16).padStart(4, "0");
  return text.replace(/(?![\n\t])[\p{Cc}\p{Bidi_Control}\ufeff]/gu, escape);
}
