// The parts of the page that only display an overview: health, totals, progress, problems,
// events, keys, transactions, the backup, the certificates and the version.

/** @import { Child, Description, Tone } from "./dom.js" */
/** @import { Certificate, Collection, ListedKey, Overview } from "./types.js" */
/** @import { Problem, Rebalance, Status, Transactions } from "./types.js" */

import { toFragment } from "./address.js";
import { encodeName } from "./bytes.js";
import { MAX_HISTORY_MS } from "./charts.js";
import {
  byId,
  command,
  fact,
  h,
  icon,
  note,
  render,
  setAttribute,
  show,
  showPanel,
  table,
} from "./dom.js";
import * as format from "./format.js";
import { moveLabel, shardLabel } from "./ring.js";
import { counted, isServing, shardState } from "./shards.js";
import { literal } from "./value.js";

const MAX_LISTED_PAIRS = 6;
const TROUBLESHOOTING_URL = "https://github.com/ringkv/ringkv/blob/main/docs/troubleshooting.md";
/** The time that a rebalance must have run before its pace says anything. */
const MIN_ESTIMATE_MS = 3000;
/** Every command but these acts on the cluster at `--url`. A bare import or restore is a name. */
const CLUSTER_COMMAND = /^ringkv (?!(local|certs)\b|(import|restore)$|.* --url )/;
/** For this long, a router that is not ready counts as starting. */
const MAX_STARTUP_MS = 30_000;

/** @type {Overview | undefined} */
let shown;

/** @satisfies {Record<string, [Tone, string]>} */
const HEADLINES = {
  healthy: ["good", "Healthy"],
  moving: ["busy", "Rebalancing"],
  starting: ["busy", "Starting"],
  degraded: ["warning", "Degraded"],
  warning: ["warning", "Needs attention"],
  critical: ["critical", "Unhealthy"],
  unknown: ["idle", "Unknown"],
};

/** @param {Status} status */
const owners = ({ servers }) =>
  servers.filter((shard) => shard.role === "member" || shard.arc_share > 0);

/**
 * Whether a shard is down, has no leader, or is short of a replica that is unreachable.
 * @param {Status} status
 */
const hasFailure = (status) =>
  owners(status).some((shard) => {
    const { complete = 0, wanted = 0, hosts = {}, joining = [] } = shard.copies ?? {};
    const isAway = Object.entries(hosts).some(
      ([host, { state }]) => state === "away" && !joining.includes(host),
    );
    return !isServing(shard) || (isAway && complete < wanted);
  });

/** @param {Overview} overview */
const isStarting = ({ status, problems, router }) =>
  status?.state === "starting" ||
  status?.state === "bootstrapping" ||
  (problems.some(({ kind }) => kind === "NotReady") && router.uptime_ms < MAX_STARTUP_MS);

/** @type {(overview: Overview) => Problem[]} Not being ready is no problem during a start. */
const realProblems = (overview) =>
  overview.problems.filter(({ kind }) => !(kind === "NotReady" && isStarting(overview)));

/** @type {(overview: Overview) => keyof typeof HEADLINES} */
export function health(overview) {
  const { status } = overview;
  const [worst] = realProblems(overview);
  if (worst) return worst.severity;
  if (isStarting(overview)) return "starting";
  if (!status) return "unknown";
  if (status.rebalance) return "moving";
  // The router reports a problem only once it has lasted for a few seconds.
  if (hasFailure(status)) return "degraded";
  // A replica that is being moved to another host is briefly out of sync.
  if (status.state !== "converged") return "moving";
  const states = status.servers.map((shard) => shardState(shard, status));
  return states.includes("degraded") ? "degraded" : "healthy";
}

/** @type {(state: keyof typeof HEADLINES, detail: string) => void} */
function showHeadline(state, detail) {
  const [tone, headline] = HEADLINES[state];
  setAttribute(byId("summary"), "data-state", state);
  render(byId("health-icon"), icon(tone));
  render(byId("headline"), headline);
  render(byId("subline"), detail);
  const title = `${headline} · ${byId("cluster").textContent} · ringkv`;
  if (document.title !== title) document.title = title;
}

/** @param {Status["servers"]} shards */
function describeReplicas(shards) {
  const groups = shards.flatMap(({ copies }) => copies ?? []);
  const wanted = format.sum(groups.map((group) => group.wanted));
  if (wanted <= shards.length) return "not replicated";
  const replicas = groups.flatMap(({ hosts }) => Object.values(hosts));
  const leaderless = groups.filter(({ leader }) => !leader).length;
  // Only a leader knows which replicas are in sync.
  if (leaderless > 0) {
    const reachable = replicas.filter(({ state }) => state !== "away").length;
    return `${leaderless} without a leader, ${reachable} of ${wanted} replicas reachable`;
  }
  // A replica that moves exists on two hosts for a while.
  const total = Math.max(wanted, replicas.length);
  const inSync = format.sum(groups.map((group) => group.complete));
  const missing = wanted - replicas.length;
  const filling = replicas.filter(({ state }) => state === "filling").length;
  return [
    `${inSync} of ${total} replicas in sync`,
    filling > 0 && `${filling} catching up`,
    missing > 0 && `${missing} to be added`,
  ]
    .filter(Boolean)
    .join(", ");
}

/** @param {Overview} overview */
export function describe({ status, problems }) {
  if (!status) return "The router cannot get the cluster's status.";
  const isChanging = status.state === "moving" && !status.rebalance && !hasFailure(status);
  const change = isChanging && status.reasons[0] && format.sentence(status.reasons[0]);
  if (change && !problems[0]) return change;
  const all = owners(status);
  const joining = status.servers.filter((shard) => shard.role === "joining").length;
  const shards = `${all.filter(isServing).length} of ${format.plural(all.length, "shard")} serving`;
  const counts = `${shards}, ${joining ? `${joining} starting, ` : ""}${describeReplicas(all)}`;
  return change ? `${counts}. ${change}` : counts;
}

/** @typedef {[value: number | null | undefined, isLowerBound?: boolean]} Figure */

/** @type {(values: (number | undefined)[]) => Figure} The sum of those that are known. */
function total(values) {
  const known = values.filter((value) => value !== undefined);
  return known.length > 0 ? [format.sum(known), known.length < values.length] : [undefined];
}

/** @param {Overview} overview */
function totals({ status, history, router }) {
  const shards = status?.servers.filter(({ role }) => role !== "retired") ?? [];
  const rates = shards.filter((it) => it.role !== "joining").map((it) => it.commands_per_second);
  const latest = history.at(-1);
  const p99 = latest?.p99_ms;
  /** @type {[string, string, Figure, (value: number) => string][]} */
  const all = [
    ["shards", "Shards", [shards.length || undefined], format.count],
    ["keys", "Keys", total(shards.map((shard) => counted(shard, "keys"))), format.count],
    ["bytes", "Data", total(shards.map((shard) => counted(shard, "bytes"))), format.bytes],
    ["requests", "Commands/s", total(rates), format.count],
    ["errors", "Errors/s", [latest?.errors_per_second], format.compact],
    ["clients", "Clients", [router.clients], format.count],
    ["latency", "p99 latency", [p99, p99 === latest?.exceeded_ms], format.latency],
  ];
  return all.map(([id, label, [value, isLowerBound = false], toText]) => {
    const text = format.optional(value, (it) => format.atLeast(toText(it), isLowerBound));
    return h(
      "div",
      {},
      h("dt", {}, label),
      h("dd", { "data-total": id, "data-value": value }, text),
    );
  });
}

/** @param {Rebalance} rebalance */
function progress({ from, to, pairs, keys_moved, bytes_moved, bytes_total, duration_ms }) {
  /** @type {(moved: number, total: number) => number} */
  const done = (moved, total) => Math.min(100, Math.floor((100 * moved) / Math.max(total, 1)));
  /** @param {Rebalance["pairs"][number]} pair */
  const rank = (pair) =>
    Number(pairs.length > MAX_LISTED_PAIRS && pair.bytes_moved >= pair.bytes_total);
  // A list that is cut off starts with the unfinished pairs.
  const sorted = pairs.toSorted((a, b) => rank(a) - rank(b));
  const items = sorted.slice(0, MAX_LISTED_PAIRS).map((pair) => {
    const keys = h("span", { class: "note" }, ` ${format.plural(pair.keys_moved, "key")}`);
    return h("li", {}, moveLabel(pair.source, pair.target), keys);
  });
  const more = pairs.length - items.length;
  const title =
    from === to ? "Moving ranges" : `Scaling from ${from} to ${format.plural(to, "shard")}`;
  const value = done(bytes_moved, bytes_total);
  const hasPace = duration_ms >= MIN_ESTIMATE_MS && bytes_moved > 0 && bytes_moved < bytes_total;
  const leftMs = (duration_ms * (bytes_total - bytes_moved)) / bytes_moved;
  return [
    h("strong", {}, title),
    note(
      `${value}%: ${format.bytes(bytes_moved)} of about ${format.bytes(bytes_total)}, `,
      `${format.plural(keys_moved, "key")} in ${format.duration(duration_ms)}`,
      hasPace && `, about ${format.duration(leftMs)} left`,
    ),
    h("progress", { max: 100, value, "aria-label": "Data moved" }),
    h("ul", {}, ...items, more > 0 && h("li", { class: "note" }, `and ${more} more`)),
  ];
}

/** @type {(text: string) => boolean} */
const isLocalCommand = (text) => !shown?.kubernetes && CLUSTER_COMMAND.test(text);

/**
 * Points a `ringkv` command at the local cluster that serves this page.
 * @param {string} text
 */
export function withUrl(text) {
  const url = new URL(".", location.href).href.slice(0, -1);
  if (!isLocalCommand(text)) return text;
  const isPlain = /^[\w:/.%-]+$/.test(url);
  return `${text} --url ${isPlain ? url : `'${url.replaceAll("'", "%27")}'`}`;
}

/** Names the options that a `ringkv` command needs and whose values the page cannot know. */
export function accessHint() {
  const needs = [
    shown?.login.required && "your login (--user, --password-file)",
    location.protocol === "https:" && "the cluster's CA (--ca-file)",
  ].filter(Boolean);
  return needs.length > 0 && `Add ${needs.join(" and ")}.`;
}

/**
 * Shows the parts of a message that are between backticks as code.
 * @type {(text: string) => Child[]}
 */
export function prose(text) {
  const parts = format.sentence(text).split(/`([^`]+)`/);
  const hint = parts.some((part, index) => index % 2 && isLocalCommand(part)) && accessHint();
  return [
    ...parts.map((part, index) => (index % 2 ? h("code", {}, withUrl(part)) : part)),
    hint && ` ${hint}`,
  ];
}

/**
 * Turns an anchor of docs/troubleshooting.md back into the words of its heading.
 * @param {string} topic
 */
const sectionTitle = (topic) =>
  format.capitalize(
    topic
      .replaceAll("-", " ")
      .replace(/\b(tls|pvc)\b/g, (acronym) => acronym.toUpperCase())
      .replace("backedup", "BackedUp"),
  );

/** @param {Problem} problem */
const problemItem = ({ severity, summary, remedy, command: text, topic }) =>
  h(
    "li",
    { "data-severity": severity },
    h("span", { class: `severity ${severity}` }, icon(severity), format.capitalize(severity)),
    h(
      "div",
      {},
      // A summary can contain a key, whose backticks must stay.
      h("strong", {}, summary),
      h(
        "p",
        {},
        ...prose(remedy),
        topic &&
          h(
            "span",
            { class: "note" },
            " See ",
            h(
              "a",
              { href: `${TROUBLESHOOTING_URL}#${topic}`, target: "_blank" },
              sectionTitle(topic),
            ),
            " in the troubleshooting guide.",
          ),
      ),
      text && command(text),
    ),
  );

/** @param {Overview} overview */
function eventList({ events }) {
  if (events.length === 0) return null;
  const items = events.map(({ at_ms, kind, text }) =>
    h(
      "li",
      { key: `${at_ms} ${text}`, "data-kind": kind },
      h("time", { class: "note" }, format.clock(at_ms)),
      format.capitalize(text),
    ),
  );
  return h(
    "ol",
    { class: "scroll", tabindex: 0, "aria-label": "Latest first" },
    ...items.reverse(),
  );
}

/** @param {ListedKey} key */
const keyName = ({ key, truncated, database, shard }) =>
  h(
    "div",
    { class: "key" },
    h(
      "a",
      {
        href: toFragment({
          database: `${database}`,
          [truncated ? "prefix" : "key"]: encodeName(key),
        }),
      },
      literal(key),
    ),
    truncated && "…",
    shard
      ? note(shardLabel(shard), database > 0 && `, database ${database}`)
      : database > 0 && note(`Database ${database}`),
  );

/** @param {Collection} collection */
const collectionNote = ({ type, length }) =>
  note(type, length !== null && ` of ${format.count(length)}`);

/** @param {Status | null} status */
function showKeys(status) {
  /** @type {(id: string, columns: string[], rows: Child[][], empty: string) => void} */
  const list = (id, columns, rows, empty) =>
    showPanel(
      id,
      rows.length > 0 && table(columns, rows),
      status && !status.databases_partial ? empty : "Unknown.",
    );
  const hot = (status?.hot_keys ?? []).map((key) => [
    keyName(key),
    format.count(key.commands_per_second),
    `${Math.round(key.share * 100)}%`,
  ]);
  const large = (status?.large_keys ?? []).map((key) => [
    keyName(key),
    h("div", {}, format.bytes(key.bytes), key.collection && collectionNote(key.collection)),
  ]);
  list(
    "hot-keys",
    ["Key", "Commands/s", "Of its shard"],
    hot,
    "No key stands out from its shard's commands.",
  );
  list("large-keys", ["Key", "Size"], large, "No key of 64 KiB or more has been found.");
}

/** @param {Transactions} transactions */
function transactionFigures(transactions) {
  const { reason, mean_batch_size: size, mean_ms: ms } = transactions;
  if (reason || transactions.requests_per_second + transactions.retries_per_second === 0)
    return null;
  const rows = [
    ["Requests/s", format.compact(transactions.requests_per_second)],
    ["Retries/s", format.compact(transactions.retries_per_second)],
    ["Requests per batch", size === null ? format.UNKNOWN : format.compact(size)],
    ["Duration of a batch", ms === null ? format.UNKNOWN : format.latency(ms)],
  ];
  return table(["At this router", "Mean"], rows);
}

/** @param {Transactions} transactions */
function showTransactions(transactions) {
  const idle = transactions.reason ? `Off: ${transactions.reason}` : "None at this router.";
  showPanel("transactions", transactionFigures(transactions), ...prose(idle));
  const rows = transactions.contended_keys.map((key) => [
    keyName(key),
    format.count(key.conflicts_per_second),
  ]);
  const remedy =
    "Transactions take turns on these keys. To speed them up, give keys that are used together " +
    "the same hash tag, or move them to a colocated database.";
  showPanel(
    "contended-keys",
    rows.length > 0 && h("div", {}, note(remedy), table(["Key", "Conflicts/s"], rows)),
    "No key holds up this router's transactions.",
  );
}

/** @param {Overview} overview */
function backupFact({ backup, kubernetes, now_ms }) {
  if (!backup) {
    const remedy = kubernetes ? "Schedule one with `spec.backup`" : "Run `ringkv backup LOCATION`";
    return fact("Last backup", "None recorded", note(...prose(remedy)));
  }
  const { finished_ms: at, bytes } = backup;
  const detail = note(
    `${format.date(at)}, ${format.clock(at)}`,
    bytes !== null && `, ${format.bytes(bytes)} stored`,
  );
  return fact("Last backup", `${format.duration(now_ms - at)} ago`, detail);
}

/** @param {Overview} overview */
function restorePointFact({ status, now_ms }) {
  const times = status?.servers.map((shard) => shard.usage?.restorable_ms ?? 0) ?? [];
  const at = Math.max(0, ...times);
  const age = format.duration(Math.max(0, now_ms - at));
  const detail = note(`${format.date(at)}, ${format.clock(at)}`);
  return at > 0 && fact("Restore point", `${age} ago`, detail);
}

/** @type {(certificate: Certificate, now: number) => Description} */
function certificateFact({ scope, certificate, expires_ms: at }, now) {
  const term = `${scope === "clients" ? "Client" : "Internal"} ${certificate === "ca" ? "CA" : "TLS"}`;
  const left = format.duration(Math.abs(at - now));
  const text = at > now ? `Expires in ${left}` : `Expired ${left} ago`;
  return fact(term, at <= now && icon("critical"), text, note(format.date(at)));
}

/** @param {Overview} overview With the whole history. */
export function showPanels(overview) {
  const { status, kubernetes, router, login, certificates } = overview;
  const problems = realProblems(overview);
  shown = overview;
  render(
    byId("cluster"),
    kubernetes ? `${kubernetes.namespace}/${kubernetes.name}` : "Local cluster",
  );
  render(
    byId("router"),
    `Router on ${router.name} · version ${overview.version}`,
    login.required && ` · user ${login.user}, role ${login.role}`,
    login.databases && `:${login.databases.join()}`,
  );
  showHeadline(health(overview), describe(overview));
  render(byId("totals"), ...totals(overview));
  show("progress", Boolean(status?.rebalance));
  render(byId("progress"), ...(status?.rebalance ? progress(status.rebalance) : []));
  show("problems", problems.length > 0);
  render(byId("problem-list"), ...problems.map(problemItem));
  const period = router.uptime_ms < MAX_HISTORY_MS ? "since this router started" : "in ten minutes";
  showPanel("events", eventList(overview), `No scaling, balance, failover or restart ${period}.`);
  showKeys(status);
  showTransactions(router.transactions);
  const version = status?.version;
  const enableTls = kubernetes ? "Turn it on with `spec.tls`" : "Turn it on with `--tls-dir`";
  render(
    byId("backup"),
    backupFact(overview),
    restorePointFact(overview),
    ...certificates.map((certificate) => certificateFact(certificate, overview.now_ms)),
    certificates.length === 0 && fact("Certificates", "TLS is off", note(...prose(enableTls))),
    version &&
      fact("Cluster version", version.current, note(...prose(format.sentence(version.message)))),
  );
}

/**
 * Replaces the headline, which must not claim health that the page can no longer see.
 * @param {Overview} last
 */
export function showStale(last) {
  showHeadline("unknown", `Last known state: ${HEADLINES[health(last)][1].toLowerCase()}`);
}
