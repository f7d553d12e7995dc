// The load of each user, and this router's slow commands.

/** @import { Overview } from "./types.js" */

import { h, note, scrollable, showPanel, table } from "./dom.js";
import { clock, count, latency } from "./format.js";

const USER_COLUMNS = ["User", "Connections", "Commands/s", "Execution time/s"];

/** @param {Overview} overview */
export function showUsers({ users }) {
  const rows = users.map((user) => [
    h("div", { class: "key" }, user.name),
    count(user.connections),
    count(Math.ceil(user.commands_per_second)),
    latency(user.execution_seconds_per_second * 1000),
  ]);
  const content = rows.length > 0 && scrollable("Load by user", table(USER_COLUMNS, rows));
  showPanel("users", content, "No user of a users file is connected.");
}

/** @param {Overview} overview */
export function showSlowCommands({ slow_commands: commands }) {
  const rows = (commands ?? []).map(({ at_ms, command, duration_ms, user, database }) => [
    h("div", { class: "key" }, h("bdi", {}, command), note(`User ${user}, database ${database}`)),
    clock(at_ms),
    latency(duration_ms),
  ]);
  const empty = commands
    ? "No command of this router's clients has been slow to execute."
    : "The slow log needs the role admin.";
  showPanel("slow", rows.length > 0 && table(["Command", "Time", "Ran for"], rows), empty);
}
