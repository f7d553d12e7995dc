// Draws the throughput and latency charts, with a mark for each event.

/** @import { ClusterEvent, Overview, Sample } from "./types.js" */
/**
 * @typedef {{ field: Exclude<keyof Sample, "at_ms">, label: string }} Series
 * @typedef {object} Chart
 * @property {string} id
 * @property {Series[]} series
 * @property {(value: number) => string} format
 * @property {number} width In pixels.
 * @property {number} [pointer] The pointer's distance from the left edge, in pixels.
 */

import { byId, h, render } from "./dom.js";
import { atLeast, capitalize, clock, compact, count, latency, UNKNOWN } from "./format.js";

export const MAX_HISTORY_MS = 600_000;
/** Samples are two seconds apart. A line is interrupted where several are missing. */
const MAX_GAP_MS = 7000;
/** The time axis grows with the history, so that a new cluster's chart is not mostly empty. */
const SPANS_MS = [60_000, 120_000, 300_000, MAX_HISTORY_MS];
const [LEFT, RIGHT, TOP, BOTTOM, HEIGHT] = [40, 4, 30, 146, 166];
const LABEL_WIDTH = 54;

/** @type {Chart[]} */
const charts = [
  {
    id: "throughput",
    series: [{ field: "commands_per_second", label: "Commands" }],
    format: (value) => `${count(value)}/s`,
    width: 0,
  },
  {
    id: "latency",
    series: [
      { field: "p50_ms", label: "p50" },
      { field: "p99_ms", label: "p99" },
    ],
    format: latency,
    width: 0,
  },
];

/** @type {Pick<Overview, "now_ms" | "history" | "events">} */
let shown = { now_ms: 0, history: [], events: [] };

/**
 * Round values from zero to at least `max`.
 * @param {number} max
 */
function ticks(max) {
  const power = 10 ** Math.floor(Math.log10(max / 4));
  const step = power * ([1, 2, 5].find((factor) => factor * power * 4 >= max) ?? 10);
  return Array.from({ length: Math.ceil(max / step) + 1 }, (_, index) => index * step);
}

/**
 * The uninterrupted runs of a series, as `[time, value]`.
 * @type {(samples: Sample[], field: Series["field"]) => [number, number][][]}
 */
function runs(samples, field) {
  /** @type {[number, number][][]} */
  const all = [];
  let previous = -Infinity;
  for (const { at_ms, [field]: value } of samples) {
    if (value !== null && at_ms - previous > MAX_GAP_MS) all.push([]);
    if (value !== null) all.at(-1)?.push([at_ms, value]);
    previous = value === null ? -Infinity : at_ms;
  }
  return all;
}

/**
 * A line for each event, and a label in one of two rows if there is room.
 * @param {ClusterEvent[]} events
 * @param {(ms: number) => number} x
 * @param {number} width
 */
function marks(events, x, width) {
  const rows = [0, 1].map(() => ({ end: 0, kind: "" }));
  return events.map(({ at_ms, kind, text }) => {
    const centre = Math.min(x(at_ms), width - LABEL_WIDTH / 2);
    const start = centre - LABEL_WIDTH / 2;
    // Neighbouring events of one kind share a label, which leaves a row for another kind.
    const isLabelled = rows.some((last) => last.kind === kind && last.end > start);
    const row = isLabelled ? -1 : rows.findIndex(({ end }) => end <= start);
    if (row >= 0) rows[row] = { end: start + LABEL_WIDTH, kind };
    const y = TOP - 8 - 12 * Math.max(row, 0);
    return h(
      "g",
      { "data-event": kind },
      h("title", {}, `${clock(at_ms)} ${text}`),
      h("path", { d: `M${x(at_ms)} ${row === 1 ? TOP : y + 3}V${BOTTOM}` }),
      row >= 0 && h("text", { x: centre, y }, capitalize(kind)),
    );
  });
}

/** @param {Chart} chart */
function draw({ id, series, format, width, pointer }) {
  const { now_ms: now, history, events } = shown;
  if (width <= LEFT + RIGHT) return;
  const age = now - (history[0]?.at_ms ?? now);
  const span = SPANS_MS.find((ms) => ms >= age) ?? MAX_HISTORY_MS;
  const max = Math.max(0, ...series.flatMap(({ field }) => history.map((at) => at[field] ?? 0)));
  const levels = ticks(max || 4);
  /** @param {number} ms */
  const x = (ms) =>
    Math.round((width - RIGHT - ((now - ms) / span) * (width - LEFT - RIGHT)) * 2) / 2;
  /** @param {number} value */
  const y = (value) =>
    Math.round((BOTTOM - (value / (levels.at(-1) ?? 1)) * (BOTTOM - TOP)) * 2) / 2;

  const valueAxis = levels.flatMap((level) => [
    h("path", { class: "grid", d: `M${LEFT} ${Math.round(y(level)) + 0.5}H${width - RIGHT}` }),
    h("text", { class: "level", x: LEFT - 6, y: y(level) + 4 }, compact(level)),
  ]);
  const step = span / (span > 120_000 ? 5 : 4);
  const timeAxis = [];
  for (let ms = Math.ceil((now - span) / step) * step; x(ms) < width - 26; ms += step) {
    const label = step < 60_000 ? clock(ms) : clock(ms).slice(0, 5);
    timeAxis.push(h("text", { x: x(ms), y: HEIGHT - 4 }, label));
  }
  const lines = series.map(({ field }) => {
    const parts = runs(history, field).map((run) => ({
      left: x(run[0]?.[0] ?? now),
      points: run.map(([ms, value]) => `${x(ms)} ${y(value)}`).join("L"),
    }));
    const dots = parts.filter(({ points }) => !points.includes("L"));
    const area = parts.map(({ left, points }) => `M${points}V${BOTTOM}H${left}z`).join("");
    return h(
      "g",
      { class: field },
      series.length === 1 && h("path", { class: "area", d: area }),
      h("path", { "data-series": field, d: parts.map(({ points }) => `M${points}`).join("") }),
      h("path", { class: "dots", d: dots.map(({ points }) => `M${points}h0`).join("") }),
    );
  });
  const pointed = history.findLast(({ at_ms }) => x(at_ms) <= (pointer ?? 0) + 1);
  const current = pointed ?? history.at(-1);
  const legend = series.map(({ field, label }) => {
    const value = current?.[field] ?? null;
    const text =
      value === null
        ? UNKNOWN
        : atLeast(format(value), id === "latency" && value === current?.exceeded_ms);
    return h("span", { class: `series ${field}` }, `${label} `, h("strong", {}, text));
  });
  const summary = max ? `Peak of ${format(max)} in the last ${span / 60_000} min` : "No commands";
  render(
    byId(id),
    h(
      "svg",
      { height: HEIGHT, role: "img", "aria-label": summary },
      h("g", {}, ...valueAxis),
      h("g", {}, ...timeAxis),
      ...lines,
      h(
        "g",
        {},
        ...marks(
          events.filter(({ at_ms }) => at_ms >= now - span),
          x,
          width,
        ),
      ),
      pointed && h("path", { class: "cursor", d: `M${x(pointed.at_ms)} ${TOP}V${BOTTOM}` }),
      !max && h("text", { x: (LEFT + width) / 2, y: (TOP + BOTTOM) / 2 - 10 }, summary),
    ),
    h("p", { class: "legend note" }, ...legend, pointed && `at ${clock(pointed.at_ms)}`),
  );
}

/** @param {Overview} overview With the whole history. */
export function showCharts(overview) {
  shown = overview;
  charts.forEach(draw);
}

/** Redraws a chart when its size changes, and shows the values under the pointer. */
export function connectCharts() {
  for (const chart of charts) {
    const element = byId(chart.id);
    /** @param {Partial<Chart>} change */
    const redraw = (change) => draw(Object.assign(chart, change));
    new ResizeObserver(() =>
      requestAnimationFrame(() => redraw({ width: element.clientWidth })),
    ).observe(element);
    element.addEventListener("pointerleave", () => redraw({ pointer: undefined }));
    element.addEventListener("pointermove", ({ clientX }) =>
      redraw({ pointer: clientX - element.getBoundingClientRect().left }),
    );
  }
}
