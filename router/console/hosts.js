// The disk and memory usage of the hosts, and this router's slow commands.

/** @import { Child } from "./dom.js" */
/** @import { Memory, Overview, Status } from "./types.js" */

import { byId, h, note, render, table } from "./dom.js";
import { bytes, clock, count, latency, percent, UNKNOWN } from "./format.js";

/** @type {(figure: string, detail: Child) => Child} */
const cell = (figure, detail) => h("div", {}, figure, detail && note(detail));

/** @type {(memory: Memory | null | undefined) => Child} */
const memoryCell = (memory) =>
  memory
    ? cell(bytes(memory.bytes), memory.limit_bytes !== null && `of ${bytes(memory.limit_bytes)}`)
    : UNKNOWN;

/**
 * Shards of an older release report only the usage of their leader's host.
 * @type {(status: Status) => Child[][]}
 */
function hostRows({ servers, volumes }) {
  const replicas = servers.flatMap(({ name, copies }) =>
    copies ? Object.keys(copies.hosts) : [name],
  );
  const hosts = [...new Set(replicas)].sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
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
    return [h("div", { class: "key" }, host), count(held), disk, memoryCell(usage?.memory)];
  });
}

/** @param {Overview} overview */
export function showHosts({ status, router }) {
  const own = [
    h("div", { class: "key" }, "This router"),
    UNKNOWN,
    UNKNOWN,
    memoryCell(router.memory),
  ];
  const rows = [...(status ? hostRows(status) : []), own];
  render(byId("hosts"), table(["Host", "Replicas", "Disk used", "Memory"], rows));
}

/** @param {Overview} overview */
export function showSlowCommands({ slow_commands: commands }) {
  const rows = (commands ?? []).map(({ at_ms, command, duration_ms }) => [
    h("div", { class: "key" }, h("bdi", {}, command)),
    clock(at_ms),
    latency(duration_ms),
  ]);
  const empty = commands
    ? "No command has taken 10 ms or more at this router."
    : "The slow log needs the role admin.";
  render(byId("slow"), rows.length ? table(["Command", "Time", "Took"], rows) : note(empty));
}
