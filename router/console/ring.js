// Draws the hash ring, clockwise from the top: the ranges in the colours of their owners, each
// shard's total share inside them, and the ranges that are changing hands outside.

/** @import { KeyLocation, Ring } from "./types.js" */
/** @typedef {[start: number, end: number]} Arc */

import { byId, h, render } from "./dom.js";
import { percent, plural, sum } from "./format.js";

const RADIUS = { shares: 98, ranges: 126, moving: 153 };
/** Ranges narrower than a pixel blur into grey, so a ring with more is drawn from samples. */
const MAX_DRAWN_RANGES = 1200;
const SAMPLES = 240;
/** The least fraction of the ring that a highlighted or moving range covers on the screen. */
const MIN_ARC = 0.0007;
const PALETTE =
  "2f6fd0 f2a93b 2bb5a3 d2407f 9d86ec 5f8f22 62c3ee b5603a 6b55c4 cdbd3c e58ad0 6f8a9e".split(" ");

/** The shards on the ring, with the paths that change only when the ring does. */
let shards = layOut({ version: "", shards: [], ranges: [] });
/** @type {string | undefined} */
let highlighted;
/** @type {KeyLocation | undefined} */
let located;

/**
 * Depends only on the name, so a shard keeps its colour while others come and go.
 * @param {string} name
 */
function colour(name) {
  const index = /\d{1,6}$/.exec(name)?.[0] ?? sum([...name].map((char) => char.charCodeAt(0)));
  return `#${PALETTE[Number(index) % PALETTE.length]}`;
}

/** @param {string} name */
export const shardLabel = (name) => h("span", { class: "shard", "--colour": colour(name) }, name);

/** @type {(source: string, target: string) => import("./dom.js").Description} */
export const moveLabel = (source, target) =>
  h("span", {}, shardLabel(source), " → ", shardLabel(target));

/** @type {(position: number, radius: number) => string} */
function point(position, radius) {
  const angle = position * 2 * Math.PI;
  return `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`;
}

/** @type {(arcs: Arc[], radius: number, minLength?: number) => string} */
function path(arcs, radius, minLength = 0) {
  /** @param {number} end */
  const to = (end) => `A${radius} ${radius} 0 0 1 ${point(end, radius)}`;
  const parts = arcs.map(([start, end]) => {
    // One SVG arc cannot draw a whole circle.
    const half = end - start > 0.4 ? to((start + end) / 2) : "";
    return `M${point(start, radius)}${half}${to(Math.max(end, start + minLength))}`;
  });
  return parts.join("");
}

/** @type {(arcs: Arc[]) => number} */
const length = (arcs) => sum(arcs.map(([start, end]) => end - start));

/**
 * The slices of the ring, out of `SAMPLES`, that start within `arcs`.
 * @type {(arcs: Arc[]) => Arc[]}
 */
const sample = (arcs) =>
  arcs.flatMap(([start, end]) => {
    const [first, last] = [Math.ceil(start * SAMPLES), Math.ceil(end * SAMPLES)];
    return first < last ? [[first / SAMPLES, last / SAMPLES]] : [];
  });

/** @param {Ring} ring */
function layOut({ shards: names, ranges }) {
  /** @type {{ name: string, owned: Arc[], incoming: Arc[] }[]} */
  const all = names.map((name) => ({ name, owned: [], incoming: [] }));
  ranges.forEach(([start, owner, target], index) => {
    const end = ranges[index + 1]?.[0] ?? 1;
    all[owner ?? -1]?.owned.push([start, end]);
    all[target ?? -1]?.incoming.push([start, end]);
  });
  all.sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  let offset = 0;
  return all.map(({ name, owned, incoming }) => {
    const share = length(owned);
    const gap = Math.min(0.002, share / 8);
    const sharePath = path([[offset + gap, offset + share - gap]], RADIUS.shares);
    offset += share;
    return {
      name,
      owned,
      share,
      sharePath,
      ownedPath: path(ranges.length > MAX_DRAWN_RANGES ? sample(owned) : owned, RADIUS.ranges),
      incomingShare: length(incoming),
      incomingPath: path(incoming, RADIUS.moving, MIN_ARC),
    };
  });
}

function draw() {
  const chosen = shards.find(({ name }) => name === highlighted);
  const layers = shards.map(({ name, sharePath, ownedPath, incomingPath }) =>
    h(
      "g",
      { key: name, stroke: colour(name), class: chosen && chosen.name !== name ? "faded" : null },
      h("path", { class: "share", d: sharePath }),
      h("path", { class: chosen ? "ranges faded" : "ranges", "data-shard": name, d: ownedPath }),
      incomingPath && h("path", { class: "moving", "data-target": name, d: incomingPath }),
    ),
  );
  render(
    byId("ring"),
    h("circle", { class: "ranges track", r: RADIUS.ranges }),
    ...layers,
    chosen &&
      h("path", {
        key: "highlight",
        class: "ranges",
        "data-highlight": chosen.name,
        stroke: colour(chosen.name),
        d: path(chosen.owned, RADIUS.ranges, MIN_ARC),
      }),
    located &&
      h("path", {
        key: "marker",
        "data-marker": "",
        transform: `rotate(${located.position * 360})`,
        d: "M-2-104v-46l-6-16h16l-6 16v46z",
      }),
  );
  describe(chosen);
}

/** @param {(typeof shards)[number]} [chosen] */
function describe(chosen) {
  const moving = sum(shards.map(({ incomingShare }) => incomingShare));
  const unowned = 1 - sum(shards.map(({ share }) => share));
  const owners = shards.filter(({ share, incomingShare }) => share + incomingShare > 0).length;
  const lines = chosen
    ? [plural(chosen.owned.length, "range"), `${percent(chosen.share)} of the ring`]
    : [
        plural(sum(shards.map(({ owned }) => owned.length)), "range"),
        moving > 0 && `${percent(moving)} to move`,
        unowned > 0.0005 && `${percent(unowned)} without an owner`,
      ];
  render(
    byId("ring-centre"),
    h("strong", {}, chosen?.name ?? plural(owners, "shard")),
    ...lines.map((line) => line && h("span", { class: "note" }, line)),
  );
  render(
    byId("ring-legend"),
    moving > 0
      ? "Marks outside the ring are ranges to be moved, in the colour of their target."
      : "The wide band shows who owns each range. The thin one adds up each shard's share.",
  );
}

/** @param {Ring} ring */
export function showRing(ring) {
  shards = layOut(ring);
  draw();
}

/** @param {string} [name] */
export function highlightShard(name) {
  if (name === highlighted) return;
  highlighted = name;
  draw();
}

/** @param {KeyLocation} [location] */
export function markKey(location) {
  located = location;
  draw();
}
