// The table of shards. Pointing at a row, or focusing it, highlights the shard on the ring.

/** @import { Child, Tone } from "./dom.js" */
/** @import { Replication, Shard, Status, SyncState } from "./types.js" */

import { byId, closest, h, icon, moveFocus, render } from "./dom.js";
import { bytes, capitalize, count, latency, optional, percent } from "./format.js";
import { highlightShard, shardLabel } from "./ring.js";

/** A longer table scrolls, so it starts with the shards that are not simply serving. */
const MAX_UNSORTED_ROWS = 10;

/** @satisfies {Record<string, Tone>} The states of a shard, the most urgent first. */
const STATES = {
  lost: "critical",
  unavailable: "critical",
  degraded: "warning",
  joining: "busy",
  leaving: "busy",
  retired: "idle",
  serving: "good",
};

/** @type {Record<SyncState["state"], [Tone, string]>} */
const SYNC_STATES = {
  complete: ["good", "in sync"],
  filling: ["busy", "catching up"],
  behind: ["warning", "lagging"],
  empty: ["warning", "empty"],
  different: ["critical", "diverged"],
  away: ["critical", "unreachable"],
};
/** @type {[Tone, string]} */
const JOINING = ["busy", "being added"];

/** @type {Status | null} */
let shown = null;
/** @type {{ hovered?: string, focused?: string, pinned?: string }} */
const chosen = {};

/**
 * A shard can still be reported as ready just after it has lost its leader.
 * @type {(shard: Shard) => boolean}
 */
export const isServing = ({ ready, copies }) => ready && (!copies || Boolean(copies.leader));

/** @type {(shard: Shard, figure: "keys" | "bytes") => number | undefined} */
export const counted = (shard, figure) => (shard.counted ? shard[figure] : undefined);

/** @type {(shard: Shard, status: Status) => keyof typeof STATES} */
export function shardState(shard, { lost, state, rebalance }) {
  const { name, role, arc_share, copies } = shard;
  if (lost.some(({ server }) => server.name === name)) return "lost";
  if (role === "retired" || (role === "joining" && arc_share === 0)) return role;
  if (!isServing(shard)) return state === "bootstrapping" ? "joining" : "unavailable";
  if (role !== "member") return role;
  const isGrowing = rebalance && rebalance.to > rebalance.from;
  if (isGrowing && rebalance.pairs.some(({ target }) => target === name)) return "joining";
  return copies && copies.complete < copies.wanted ? "degraded" : "serving";
}

/** @param {Replication} replication */
function followers({ hosts, leader, lag_ms, joining }) {
  const items = Object.entries(hosts).map(([host, { state, percent: received }]) => {
    if (host === leader) return null;
    const [tone, label] = joining?.includes(host)
      ? JOINING
      : (SYNC_STATES[state] ?? ["idle", state]);
    const lag = lag_ms?.[host];
    let detail = label;
    if (state === "filling") detail = `${label} ${received}%`;
    else if (state === "behind" && lag) detail = `${label} ${latency(lag)}`;
    else if (state === "complete" && lag !== undefined) detail = latency(lag);
    const attributes = { key: host, "data-host": host, "data-sync": state, title: label };
    return h("li", attributes, icon(tone), `${host} `, h("span", { class: "note" }, detail));
  });
  return h("ul", {}, ...items);
}

function draw() {
  const status = shown;
  const rows =
    status?.servers.map((shard) => ({ ...shard, state: shardState(shard, status) })) ?? [];
  const order = Object.keys(STATES);
  const isSorted = rows.length > MAX_UNSORTED_ROWS && rows.some(({ state }) => state !== "serving");
  if (isSorted) rows.sort((a, b) => order.indexOf(a.state) - order.indexOf(b.state));
  const isReplicated = rows.some(({ copies }) => copies);
  const busiest = Math.max(1, ...rows.map((row) => row.commands_per_second ?? 0));
  // The table is one tab stop, and the arrow keys move within it.
  const tabStop = rows.find(({ name }) => name === chosen.focused) ?? rows[0];

  /** @type {(id: string, value: number | undefined, text: typeof count, fill?: string) => Child} */
  const figure = (column, value, toText, fill) =>
    h(
      "td",
      { "data-column": column, "data-value": value, "--fill": fill },
      optional(value, toText),
    );
  const body = rows.map((shard) => {
    const { name, state, copies, commands_per_second: rate, arc_share: share } = shard;
    const button = {
      type: "button",
      tabindex: name === tabStop?.name ? 0 : -1,
      "aria-pressed": `${name === chosen.pinned}`,
    };
    return h(
      "tr",
      { key: name, "data-shard": name, "data-state": state },
      h("th", { scope: "row" }, h("button", button, shardLabel(name))),
      h("td", { "data-column": "state" }, icon(STATES[state]), capitalize(state)),
      figure("keys", counted(shard, "keys"), count),
      figure("bytes", counted(shard, "bytes"), bytes),
      figure("requests", rate, count, ((rate ?? 0) / busiest).toFixed(2)),
      figure("share", shard.ready || share > 0 ? share : undefined, percent),
      isReplicated && h("td", { "data-column": "leader" }, copies && (copies.leader ?? "None")),
      isReplicated && h("td", { "data-column": "followers" }, copies && followers(copies)),
    );
  });
  const columns = ["Shard", "State", "Keys", "Data", "Commands/s", "Share"];
  if (isReplicated) columns.push("Leader", "Followers and lag");
  render(
    byId("shards"),
    h("thead", {}, h("tr", {}, ...columns.map((name) => h("th", { scope: "col" }, name)))),
    h("tbody", {}, ...body),
  );
  render(
    byId("shards-note"),
    status ? "Select a shard to see its ranges." : "Unknown.",
    rows.length > MAX_UNSORTED_ROWS && ` Scroll for all ${rows.length}.`,
    isSorted && " Those that are changing or need attention come first.",
  );
}

/** @param {Status | null} status */
export function showShards(status) {
  shown = status;
  draw();
}

export function connectShards() {
  const table = byId("shards");
  /** @param {Event} event */
  const shardAt = (event) => closest(event, "[data-shard]")?.dataset.shard;
  /** @param {typeof chosen} change */
  const choose = (change) => {
    Object.assign(chosen, change);
    highlightShard(chosen.hovered ?? chosen.focused ?? chosen.pinned);
  };
  // Unlike `pointerover`, this ignores a row that scrolls under a resting pointer.
  table.addEventListener("pointermove", (event) => choose({ hovered: shardAt(event) }));
  table.addEventListener("pointerleave", () => choose({ hovered: undefined }));
  table.addEventListener("focusout", () => choose({ focused: undefined }));
  table.addEventListener("focusin", (event) => {
    if (closest(event, ":focus-visible")) choose({ focused: shardAt(event), hovered: undefined });
  });
  table.addEventListener("click", (event) => {
    const name = shardAt(event);
    choose({ pinned: name === chosen.pinned ? undefined : name });
    draw();
  });
  table.addEventListener("keydown", (event) => {
    moveFocus(event, [...table.querySelectorAll("button")]);
    draw();
  });
}
