// The key lookup and the preview of scaling or balancing.

/** @import { Child } from "./dom.js" */
/** @import { KeyLocation, Overview, Preview, Status } from "./types.js" */

import * as api from "./api.js";
import { encodeName, normalize } from "./bytes.js";
import { databaseOptions } from "./databases.js";
import {
  byId,
  closest,
  command,
  field,
  h,
  icon,
  note,
  onSubmit,
  render,
  scrollable,
  show,
  table,
} from "./dom.js";
import { bytes, clock, count, duration, optional, percent, plural, sum } from "./format.js";
import { accessHint, prose, withUrl } from "./panels.js";
import { markKey, moveLabel, shardLabel } from "./ring.js";
import { counted } from "./shards.js";

const TYPING_PAUSE_MS = 250;
const MAX_LISTED_MOVES = 8;
const MAX_LISTED_SHARDS = 12;
/** The router accepts URLs of just under 64 KiB. */
const MAX_ENCODED_KEY_BYTES = 65_000;
/** The hexadecimal digits of a point that its hash tag determines. */
const SLOT_DIGITS = 6;
/** A preview is withdrawn once the keys or bytes have grown or shrunk by more than this factor. */
const MAX_DATA_CHANGE = 1.5;
/** Changes below these are ignored, so that a nearly empty cluster keeps its preview. */
const MIN_DATA_CHANGE = { keys: 100, bytes: 1024 * 1024 };

/** @type {Overview | undefined} */
let cluster;
/** @type {Preview | undefined} The plan on the screen. Only that one can be applied. */
let preview;
/** @type {Overview | undefined} The cluster when the preview was made. */
let previewed;
/** @type {{ isDone: (status: Status) => boolean, text: string } | undefined} An accepted change. */
let requested;
/** Whether the latest requests of the forms did not reach the router. */
const unreached = { location: false, plan: false };
/** Whether a key is being shown. The field cannot tell, since the empty key is valid. */
let isLocating = false;
/** Count the requests, so that a slow response cannot replace a newer one. */
let [lookups, plans] = [0, 0];

/** @type {(status?: Status | null) => boolean} */
const isSettled = (status) => status?.state === "converged" && !status.rebalance;

/** @param {unknown} error */
const failure = (error) =>
  h("p", { class: "error" }, icon("critical"), ...prose(api.explain(error)));

/** @param {NonNullable<KeyLocation["contents"]>} contents */
function describeContents({ type, bytes: size, ttl_ms }) {
  if (type === "none") return "The key does not exist.";
  const expiry = ttl_ms === null ? "no TTL" : `expires in ${duration(ttl_ms)}`;
  return `Type ${type}, ${size === null ? "unknown size" : `about ${bytes(size)}`}, ${expiry}`;
}

/** @param {KeyLocation} location */
const describeLocation = ({ shard, target, point, position, hash_tag, contents }) => [
  shard === null
    ? h("p", {}, "No shard owns this point now")
    : h("p", { "data-shard": shard }, "Belongs to ", shardLabel(shard)),
  target !== null && h("p", {}, "Moving to ", shardLabel(target)),
  contents && h("p", {}, describeContents(contents)),
  note(
    "Point ",
    h("code", { title: point }, `${point.slice(0, SLOT_DIGITS)}…`),
    `, ${percent(position)} around the ring`,
  ),
  hash_tag !== null && note("Placed by its hash tag ", h("bdi", {}, hash_tag)),
  field("key").value === "" && note("This is the empty key."),
];

/** @param {boolean} inspect Whether to read the key too, which typing alone does not do. */
async function locate(inspect = false) {
  const request = ++lookups;
  const key = normalize(encodeName(field("key").value));
  unreached.location = false;
  try {
    if (key.length > MAX_ENCODED_KEY_BYTES) {
      const limit = plural(MAX_ENCODED_KEY_BYTES, "byte");
      throw new Error(`the console can locate keys of up to ${limit}, after URL encoding`);
    }
    const location = isLocating
      ? await api.locate(key, field("database").value, inspect)
      : undefined;
    if (request !== lookups) return;
    markKey(location);
    render(byId("location"), ...(location ? describeLocation(location) : []));
  } catch (error) {
    if (request !== lookups) return;
    markKey();
    unreached.location = api.isUnreachable(error);
    render(byId("location"), failure(error));
  }
}

/** @type {(plan: Preview) => Child[]} */
function nextStep({ from, to, refused, command: text }) {
  const isBalance = from === to;
  const reasons = refused.map((reason) => h("p", {}, icon("warning"), ...prose(reason)));
  if (text) return [...reasons, command(text)];
  if (reasons.length > 0 || cluster?.kubernetes) return reasons;
  if (cluster?.login.role !== "admin") {
    const hint = accessHint();
    return [
      note(`${isBalance ? "Balancing" : "Scaling"} needs the role admin. As an admin, run:`),
      command(withUrl(isBalance ? "ringkv balance" : `ringkv scale ${to}`)),
      hint && note(hint),
    ];
  }
  return [
    h(
      "button",
      { id: "apply", type: "button", class: "primary" },
      isBalance ? "Balance the shards" : `Scale to ${plural(to, "shard")}`,
    ),
  ];
}

/**
 * The largest shards before and after the change, and the slots that prevent a balance.
 * @type {(plan: Preview) => Child[]}
 */
function describeShards({ shards, oversized_slots }) {
  const hasData = shards.some((shard) => shard.bytes_before > 0);
  const hasLoad = shards.some((shard) => shard.commands_per_second_before > 0);
  const header = [
    "Shard",
    "Size now",
    "Size after",
    "Compressed",
    ...(hasLoad ? ["Commands/s"] : []),
  ];
  /** @param {Preview["shards"][number]} shard */
  const largest = (shard) => Math.max(shard.bytes_before, shard.bytes_after);
  const rows = shards
    .toSorted((a, b) => largest(b) - largest(a))
    .slice(0, MAX_LISTED_SHARDS)
    .map((shard) =>
      [
        shardLabel(shard.name),
        bytes(shard.bytes_before),
        bytes(shard.bytes_after),
        [shard.stored_bytes_before, shard.stored_bytes_after]
          .map((it) => optional(it, bytes))
          .join(" → "),
        `${count(shard.commands_per_second_before)} → ${count(shard.commands_per_second_after)}`,
      ].slice(0, header.length),
    );
  const warnings = oversized_slots.map(({ slot, shard, excess, colocated_database: database }) => {
    const subject = database === null ? `Slot ${slot}` : `Colocated database ${database}`;
    const adjective = excess === "size" ? "large" : "busy";
    const text = `${subject} on ${shard} is too ${adjective} for the shards to be balanced.`;
    return h("p", {}, icon("warning"), text);
  });
  return [
    hasData && scrollable("Shards before and after", table(header, rows)),
    hasData && note("A balance evens out the compressed sizes."),
    shards.length > rows.length &&
      note(`And ${plural(shards.length - rows.length, "smaller shard")}.`),
    ...warnings,
  ];
}

/** @type {(plan: Preview) => Child[]} */
function describePlan(plan) {
  const { from, to, moves } = plan;
  const reasons = plan.refused.map((reason) => h("p", {}, icon("warning"), ...prose(reason)));
  if (plan.partial) {
    return [h("p", {}, "What would move is unknown: not every shard has responded."), ...reasons];
  }
  if (from === to && !isSettled(previewed?.status)) {
    const text = `The cluster is already changing to ${plural(to, "shard")}, or is blocked.`;
    return [h("p", {}, `${text} A balance can be previewed afterwards.`), ...reasons];
  }
  if (from === to && moves.length === 0) {
    return [
      h(
        "p",
        {},
        `The cluster already has ${plural(to, "shard")}, and a balance would move nothing.`,
      ),
      ...describeShards(plan),
      ...reasons,
    ];
  }
  const share = percent(sum(moves.map((move) => move.arc_share)));
  const rows = moves
    .toSorted((a, b) => b.arc_share - a.arc_share)
    .slice(0, MAX_LISTED_MOVES)
    .map((move) => [
      moveLabel(move.source, move.target),
      count(move.keys),
      bytes(move.bytes),
      percent(move.arc_share),
    ]);
  const amount =
    plan.keys === 0
      ? [h("strong", {}, `${share} of the ring`), ", in which no keys were found."]
      : [
          h("strong", {}, `about ${plural(plan.keys, "key")}`),
          ` (${bytes(plan.bytes)}), or ${share} of the ring.`,
        ];
  const change = from === to ? "Balancing" : `Scaling from ${from} to`;
  return [
    h("p", {}, `${change} ${plural(to, "shard")} moves `, ...amount),
    note(`Estimated at ${clock(Date.now())}.`),
    rows.length > 0 && table(["Move", "Keys", "Data", "Share"], rows),
    moves.length > rows.length &&
      note(`And ${plural(moves.length - rows.length, "smaller move")}.`),
    ...describeShards(plan),
    ...nextStep(plan),
  ];
}

/**
 * Withdraws the preview, and any that is on its way.
 * @param {Child} [message]
 */
function resetPlan(message) {
  preview = undefined;
  requested = undefined;
  unreached.plan = false;
  render(byId("plan"), message);
  return ++plans;
}

/** @param {unknown} error */
function failPlan(error) {
  resetPlan(failure(error));
  unreached.plan = api.isUnreachable(error);
}

async function plan() {
  const request = resetPlan(note("Estimating…"));
  try {
    const shards = field("count").valueAsNumber;
    const before = cluster;
    const isBalance = isSettled(before?.status) && shards === before?.status?.servers.length;
    const result = await (isBalance ? api.planBalance() : api.plan(shards));
    if (request !== plans) return;
    preview = result;
    previewed = before ?? cluster;
    render(byId("plan"), ...describePlan(result));
  } catch (error) {
    if (request === plans) failPlan(error);
  }
}

/** @param {Preview} plan */
async function apply({ from, to }) {
  resetPlan(note("Sending…"));
  // The button that had the focus is gone.
  byId("scale").querySelector("button")?.focus({ preventScroll: true });
  try {
    if (from === to) {
      const { request } = await api.balance();
      resetPlan(h("p", {}, icon("good"), "The cluster has accepted the request for a balance."));
      requested = {
        isDone: ({ balance }) => balance.completed_request === request,
        text: "The balance is done.",
      };
      return;
    }
    await api.scale(to);
    resetPlan(
      h("p", {}, icon("good"), `The cluster has accepted the change to ${plural(to, "shard")}.`),
    );
    requested = {
      isDone: ({ servers }) => servers.length === to,
      text: `The cluster now has ${plural(to, "shard")}.`,
    };
    scrollTo(0, 0);
  } catch (error) {
    failPlan(error);
  }
}

/**
 * What a preview depends on, apart from the data.
 * @param {Overview} overview
 */
const shape = ({ status, login }) =>
  JSON.stringify([
    login.role,
    status?.epoch,
    isSettled(status),
    status?.servers.map(({ name, role, copies }) => [name, role, copies?.wanted]),
  ]);

/** @type {(before: Overview, now: Overview) => boolean} */
function isOutdated(before, now) {
  /** @param {"keys" | "bytes"} figure */
  const hasChanged = (figure) => {
    const totals = [before, now].map(({ status }) =>
      sum(status?.servers.map((shard) => counted(shard, figure) ?? 0) ?? []),
    );
    const [low, high] = [Math.min(...totals), Math.max(...totals)];
    return high - low >= MIN_DATA_CHANGE[figure] && high > low * MAX_DATA_CHANGE;
  };
  return shape(before) !== shape(now) || hasChanged("keys") || hasChanged("bytes");
}

/**
 * Keeps the results true when the cluster or the login changes.
 * @param {Overview} overview
 */
export function updateForms(overview) {
  const { status, ring } = overview;
  if (preview && previewed && isOutdated(previewed, overview)) {
    resetPlan(note("The cluster has changed. Preview again."));
  }
  if (status && isSettled(status) && requested?.isDone(status)) {
    resetPlan(h("p", {}, icon("good"), requested.text));
  }
  if (unreached.plan) resetPlan(note("The connection was interrupted. Preview again."));
  if (status?.servers.length && !field("count").defaultValue) {
    field("count").defaultValue = `${status.servers.length + 1}`;
  }
  render(byId("database"), ...databaseOptions(overview));
  show("scale-card", !overview.login.databases);
  if ((ring || unreached.location) && isLocating) locate();
  cluster = overview;
}

export function connectForms() {
  let typing = 0;
  byId("lookup").addEventListener("input", () => {
    clearTimeout(typing);
    isLocating = field("key").value !== "";
    typing = setTimeout(locate, TYPING_PAUSE_MS);
  });
  onSubmit("lookup", () => {
    clearTimeout(typing);
    isLocating = true;
    locate(true);
  });
  onSubmit("scale", plan);
  byId("count").addEventListener("input", () => resetPlan());
  byId("plan").addEventListener("click", (event) => {
    if (preview && closest(event, "#apply")) apply(preview);
  });
}
