// The table of databases, and which of them the user may read.

/** @import { Overview } from "./types.js" */

import { toFragment } from "./address.js";
import { h, note, scrollable, showPanel, table } from "./dom.js";
import { atLeast, bytes, compact, count } from "./format.js";
import { shardLabel } from "./ring.js";

const DATABASES = 16;
const COLUMNS = [
  "Database",
  "Keys",
  "Data",
  "Commands/s",
  "Keys with a TTL",
  "Eviction policy",
  "Evicted keys",
  "Colocated on",
];

/** @type {(overview: Overview) => number[]} */
export const readableDatabases = ({ login }) => login.databases ?? [...Array(DATABASES).keys()];

/** @param {Overview} overview */
export const databaseOptions = (overview) =>
  readableDatabases(overview).map((database) => h("option", { key: database }, `${database}`));

/** @param {Overview} overview */
export function showDatabases(overview) {
  const databases = overview.status?.databases;
  const readable = readableDatabases(overview);
  const isPartial = Boolean(overview.status?.databases_partial);
  const rows = (databases ?? [])
    .filter(({ database }) => readable.includes(database))
    .map(({ database, evictions_per_second: rate, colocated, shard, ...row }) => [
      h("a", { href: toFragment({ database: `${database}` }) }, `Database ${database}`),
      atLeast(count(row.keys), isPartial),
      atLeast(bytes(row.bytes), isPartial),
      atLeast(count(row.commands_per_second), isPartial),
      atLeast(count(row.expiring_keys), isPartial),
      row.eviction_policy,
      count(row.evicted_keys) + (rate ? ` (${compact(rate)}/s)` : ""),
      shard ? shardLabel(shard) : colocated ? "An unreachable shard" : "Not colocated",
    ]);
  const content =
    rows.length > 0 &&
    h(
      "div",
      {},
      scrollable("Figures by database", table(COLUMNS, rows)),
      isPartial && note("Incomplete: not every shard has reported."),
    );
  showPanel("databases", content, databases && !isPartial ? "There are no keys yet." : "Unknown.");
}
