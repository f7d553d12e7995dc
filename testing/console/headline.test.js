// The headline for states that are too brief to be seen reliably in a real cluster.

import assert from "node:assert/strict";
import { test } from "node:test";
import { describe, health } from "../../router/console/panels.js";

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
