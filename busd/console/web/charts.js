// SPDX-License-Identifier: Apache-2.0
// Line charts of histories, drawn by Chart.js. A dashed line stands for a partial sum.

import { compare, h } from "./dom.js";
import { bytes, timeOfDay, visible } from "./format.js";
import { HISTORY_MS, model } from "./model.js";

const SERIES_MAX = 6; // the number of colors in console.css
const WINDOW_MS_MIN = 60000;

const charts = new Set();

/** Returns ticks at round times, far enough apart for their labels. */
function roundTimes({ min, max, chart }) {
  const fits = (ms) => (ms / (max - min)) * chart.width >= 110;
  const step = [10000, 15000, 30000, 60000].find(fits) ?? 120000;
  const ticks = [];
  for (let value = Math.ceil(min / step) * step; value <= max; value += step) ticks.push({ value });
  return ticks;
}

function create(element, format) {
  const canvas = element.appendChild(document.createElement("canvas"));
  const chart = new Chart(canvas, {
    type: "line",
    options: {
      animation: false,
      parsing: false,
      maintainAspectRatio: false,
      interaction: { mode: "nearest", axis: "x", intersect: false },
      elements: { point: { radius: 0 }, line: { borderWidth: 2, borderJoinStyle: "round" } },
      scales: {
        x: {
          type: "linear",
          grid: { display: false, drawBorder: false },
          ticks: { maxRotation: 0, callback: timeOfDay },
          afterBuildTicks: (axis) => (axis.ticks = roundTimes(axis)),
          // The plot must keep its width while the labels move along it.
          afterFit: (axis) => (axis.paddingLeft = axis.paddingRight = 28),
        },
        y: {
          beginAtZero: true,
          suggestedMax: 4,
          grid: { drawBorder: false, drawTicks: false },
          ticks: { maxTicksLimit: 5, padding: 8, precision: 0, callback: (n) => format(n) },
        },
      },
      plugins: {
        legend: { display: false },
        tooltip: {
          callbacks: {
            title: ([item]) => timeOfDay(item.parsed.x),
            label: (item) => ` ${item.dataset.label}: ${format(item.parsed.y)}`,
          },
        },
      },
    },
  });

  charts.add(chart);
  return chart;
}

function draw(element, series, format) {
  const chart = element.firstChild ? Chart.getChart(element.firstChild) : create(element, format);
  const style = getComputedStyle(element);
  const color = (name) => style.getPropertyValue(name).trim();

  chart.data.datasets = series.map(({ name, points }, i) => ({
    label: visible(name.slice(0, 60)),
    data: [...points],
    borderColor: color(`--series-${i}`),
    pointBackgroundColor: color(`--series-${i}`),
    backgroundColor: color(`--series-${i}`) + (series.length === 1 ? "24" : "0d"),
    fill: "origin",
    segment: { borderDash: ({ p1 }) => (p1.raw.isPartial ? [3, 4] : undefined) },
  }));

  // The window grows with the history.
  const { x, y } = chart.options.scales;
  const firstMs = ({ points }) => points.find((point) => point.y !== null)?.x ?? Infinity;
  const age = model.updatedMs - Math.min(...series.map(firstMs));
  const span = Math.min(HISTORY_MS, Math.max(WINDOW_MS_MIN, age));
  x.max = model.updatedMs;
  x.min = x.max - span;

  // Sizes are round in powers of two.
  const peak = Math.max(4, ...series.map((one) => one.peak));
  if (format === bytes) y.ticks.stepSize = 2 ** Math.ceil(Math.log2(peak / 4));

  x.ticks.color = y.ticks.color = color("--muted");
  y.grid.color = color("--line");
  Chart.defaults.font.family = style.fontFamily;
  chart.update();
}

/**
 * Describes a chart of the series with the highest peaks. A series has a `name`, `points`, and
 * optionally `href`. `format` returns the text for a value.
 */
export function chart(title, all, format) {
  if (!window.Chart) return h("p.empty", "No chart: this busd was built without Chart.js 3.");

  const peak = ({ points }) => Math.max(0, ...points.map((point) => point.y));
  const series = all
    .map((one) => ({ ...one, peak: peak(one) }))
    .sort((a, b) => b.peak - a.peak)
    .slice(0, SERIES_MAX)
    // The colors follow the names, so that they do not swap when the order of the peaks changes.
    .sort((a, b) => compare(a.name, b.name));

  const update = (element) => draw(element, series, format);
  const entry = ({ name, href }, i) =>
    h("a.name", { key: name, href }, h(`i.swatch.series-${i}`), name);
  return [
    h("div.chart", { key: title, role: "img", "aria-label": title, update }),
    series[0]?.href &&
      h("div.legend", series.map(entry),
        all.length > series.length && h("span.muted", `the top ${series.length} of ${all.length}`)),
  ];
}

/** Frees the charts that are no longer in the document. */
export function freeCharts() {
  for (const chart of charts) {
    if (chart.canvas.isConnected) continue;
    chart.destroy();
    charts.delete(chart);
  }
}
