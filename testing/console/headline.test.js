// The headline and other texts for states that are too brief to be seen in a real cluster.

import assert from "node:assert/strict";
import { test } from "node:test";
import { duration } from "../../router/console/format.js";
import { describe, health, prose } from "../../router/console/panels.js";

/** Three replicated shards while the cluster changes. The last has these replicas. */
function overview(leader, states) {
  const shard = (name, leader, states) => ({
    name,
    role: "member",
    ready: true,
    copies: {
      wanted: 3,
      complete: states.filter((state) => state === "complete").length,
      leader,
      hosts: Object.fromEntries(states.map((state, host) => [`kv-${host}`, { state }])),
    },
  });
  const inSync = ["complete", "complete", "complete"];
  const servers = [
    shard("kv-0", "kv-0", inSync),
    shard("kv-1", "kv-1", inSync),
    shard("kv-2", leader, states),
  ];
  return { status: { state: "moving", reasons: [], lost: [], servers }, problems: [] };
}

test("an election is shown as degraded, not as a rebalance", () => {
  const election = overview(null, ["behind", "behind", "away"]);
  assert.equal(health(election), "degraded");
  assert.equal(
    describe(election),
    "2 of 3 shards serving, 1 without a leader, 8 of 9 replicas reachable",
  );
});

test("replicas that are being added are not a failure", () => {
  const adding = overview("kv-0", ["complete", "filling"]);
  assert.equal(health(adding), "moving");
  assert.equal(
    describe(adding),
    "3 of 3 shards serving, 7 of 9 replicas in sync, 1 catching up, 1 to be added",
  );
});

test("a replica that is being moved counts towards the total", () => {
  const moving = overview("kv-0", ["complete", "complete", "complete", "filling"]);
  assert.equal(describe(moving), "3 of 3 shards serving, 9 of 10 replicas in sync, 1 catching up");
});

test("a new replica that has not responded yet is not a failure", () => {
  const adding = overview("kv-0", ["complete", "complete", "away"]);
  assert.equal(health(adding), "degraded");
  adding.status.servers[2].copies.joining = ["kv-2"];
  assert.equal(health(adding), "moving");
});

test("a router that is not ready is starting, unless that lasts", () => {
  const problems = [{ kind: "NotReady", severity: "critical" }];
  const after = (uptime_ms) => health({ status: null, problems, router: { uptime_ms } });
  assert.deepEqual([1000, 60_000].map(after), ["starting", "critical"]);
});

test("a duration is not rounded down to one unit", () => {
  const texts = [258_000, 172_799, 9000, 179].map((seconds) => duration(seconds * 1000));
  assert.deepEqual(texts, ["3 days", "2 days", "2 hours 30 minutes", "3 minutes"]);
});

test("every suggested command that acts on a cluster names this one", () => {
  globalThis.location = new URL("http://localhost:5001/");
  const shown = (command) => prose(`run \`${command}\``)[1].children[0];
  for (const command of [
    "ringkv balance",
    "ringkv replication-factor 1",
    "ringkv import --abandon",
  ]) {
    assert.equal(shown(command), `${command} --url http://localhost:5001`);
  }
  assert.equal(shown("ringkv local"), "ringkv local");
  assert.deepEqual(prose("").filter(Boolean), []);
});
