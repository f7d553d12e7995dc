// The load of each user, and this router's slow commands and audit log.

/** @import { Overview } from "./types.js" */

import { h, note, scrollable, showPanel, table } from "./dom.js";
import { atLeast, clock, count, date, latency } from "./format.js";

const USER_COLUMNS = ["User", "Connections", "Commands/s", "Execution time/s"];

/** @param {Overview} overview */
export function showUsers({ users, users_partial: isPartial, login }) {
  const rows = users.map((user) => [
    h("div", { class: "key" }, user.name),
    atLeast(count(user.connections), isPartial),
    atLeast(count(Math.ceil(user.commands_per_second)), isPartial),
    atLeast(latency(user.execution_seconds_per_second * 1000), isPartial),
  ]);
  const caveat = isPartial && "A router or one of its threads did not respond in time. ";
  const scope = !login.sees_other_users && "Only an admin or a monitor sees other users.";
  const content =
    rows.length > 0 &&
    h("div", {}, scrollable("Load by user", table(USER_COLUMNS, rows)), note(caveat, scope));
  const none = scope ? "You have no Redis connection. " : "No named user is connected.";
  showPanel("users", content, isPartial ? "Unknown. " : none, caveat, scope);
}

/** @param {Overview} overview */
export function showAudit({ audit }) {
  const rows = (audit ?? []).map((entry) => [
    h(
      "div",
      { class: "key" },
      h("bdi", {}, `${entry.action} ${entry.object}`.trim()),
      entry.count > 1 && ` (${count(entry.count)} times)`,
      note(
        [
          entry.user && `User ${entry.user}`,
          entry.protocol,
          entry.client,
          entry.database && `database ${entry.database}`,
        ]
          .filter(Boolean)
          .join(", "),
      ),
    ),
    h("div", {}, clock(entry.at_ms), note(date(entry.at_ms))),
    entry.outcome,
  ]);
  const scope = "Other routers have their own entries, and a restart empties this list.";
  const content =
    rows.length > 0 &&
    h(
      "div",
      {},
      note(`The latest entries of this router. ${scope}`),
      scrollable("Audit entries", table(["Action", "Time", "Outcome"], rows)),
    );
  const empty = audit
    ? "No entry at this router since it started."
    : "The audit log needs the role admin.";
  showPanel("audit", content, empty);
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
