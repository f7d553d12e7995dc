// The disk and memory usage of the hosts, and the shards' storage.

/** @import { Child } from "./dom.js" */
/** @import { Memory, Overview, Status } from "./types.js" */

import { byId, h, note, render, scrollable, showPanel, table } from "./dom.js";
import { byName, bytes, count, optional, percent, UNKNOWN } from "./format.js";
import { shardLabel } from "./ring.js";

/** @typedef {{ name: string, replicas: string, disk: Child, memory?: Memory | null }} Host */

const STORAGE_COLUMNS = /** @type {const} */ ([
  ["Tables", "tables", count],
  ["Table size", "table_bytes", bytes],
  ["Garbage", "garbage_bytes", bytes],
  ["Tombstones", "tombstones", count],
  ["Level 0 runs", "level0_runs", count],
  ["Compactions", "compactions", count],
  ["Retained log", "retained_log_bytes", bytes],
]);

/** @type {(figure: string, detail: Child) => Child} */
const cell = (figure, detail) => h("div", {}, figure, detail && note(detail));

/**
 * Of the hosts that share a process or container, only the first shows its memory.
 * @type {(host: Host, hosts: Host[]) => Child}
 */
function memoryCell(host, hosts) {
  if (!host.memory) return UNKNOWN;
  const { bytes: used, limit_bytes: limit, source } = host.memory;
  const first = source !== undefined && hosts.find(({ memory }) => memory?.source === source);
  if (first && first !== host) return h("div", { class: "key note" }, `Shared with ${first.name}`);
  return cell(bytes(used), limit !== null && `of ${bytes(limit)}`);
}

/**
 * Shards of an older release report only the usage of their leader's host.
 * @type {(status: Status) => Host[]}
 */
function hostsOf({ servers, volumes }) {
  const replicas = servers.flatMap(({ name, copies }) =>
    copies ? Object.keys(copies.hosts) : [name],
  );
  const hosts = [...new Set(replicas)].sort(byName);
  return hosts.map((host) => {
    const led = servers.find((it) => it.usage && (it.copies?.leader ?? it.name) === host);
    const usage = (volumes?.find((volume) => volume.host === host) ?? led)?.usage;
    const disk = usage?.disk_bytes
      ? cell(
          percent(1 - usage.disk_free_bytes / usage.disk_bytes),
          `${bytes(usage.disk_free_bytes)} left`,
        )
      : UNKNOWN;
    const held = replicas.filter((other) => other === host).length;
    return { name: host, replicas: count(held), disk, memory: usage?.memory };
  });
}

/** @param {Overview} overview */
export function showHosts({ status, router }) {
  const own = { name: "This router", replicas: UNKNOWN, disk: UNKNOWN, memory: router.memory };
  const hosts = [...(status ? hostsOf(status) : []), own];
  const rows = hosts.map((host) => [
    h("div", { class: "key" }, host.name),
    host.replicas,
    host.disk,
    memoryCell(host, hosts),
  ]);
  render(byId("hosts"), table(["Host", "Replicas", "Disk used", "Memory"], rows));
}

/** @param {Overview} overview */
export function showStorage({ status }) {
  const shards = status?.servers.filter(({ role }) => role !== "retired") ?? [];
  const rows = shards.map(({ name, usage }) => [
    shardLabel(name),
    ...STORAGE_COLUMNS.map(([, figure, toText]) => optional(usage?.storage?.[figure], toText)),
  ]);
  const figures = table(["Shard", ...STORAGE_COLUMNS.map(([label]) => label)], rows);
  const isKnown = shards.some(({ usage }) => usage?.storage);
  showPanel("storage", isKnown && scrollable("Storage by shard", figures), "Unknown.");
}
