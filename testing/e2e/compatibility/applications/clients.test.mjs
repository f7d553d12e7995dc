// ioredis and node-redis in their cluster and Sentinel modes. RINGKV_URL names the server.

import assert from "node:assert/strict";
import { once } from "node:events";
import { beforeEach, test } from "node:test";

import ioredis5 from "ioredis";
import ioredis6 from "ioredis6";
import { createCluster, createSentinel } from "redis";

const url = process.env.RINGKV_URL;
const address = { host: new URL(url).hostname, port: Number(new URL(url).port) };
const plain = new ioredis6.Redis(url);

beforeEach(() => plain.flushall());

for (const [version, { Cluster, Redis }] of [
  [5, ioredis5],
  [6, ioredis6],
]) {
  test(`ioredis ${version} in cluster mode`, async () => {
    const cluster = new Cluster([address], { scaleReads: "all" });
    await Promise.all([cluster.set("a", 1), cluster.set("b", 2)]);
    assert.equal(cluster.nodes("master").length, 1);
    assert.deepEqual(await cluster.pipeline().incr("a").incr("b").exec(), [
      [null, 2],
      [null, 3],
    ]);
    assert.deepEqual(await cluster.multi().get("a").exec(), [[null, "2"]]);

    const subscriber = cluster.duplicate();
    await subscriber.subscribe("news");
    const message = once(subscriber, "message");
    await cluster.publish("news", "hello");
    assert.deepEqual(await message, ["news", "hello"]);
    subscriber.disconnect();
    cluster.disconnect();
  });

  test(`ioredis ${version} in Sentinel mode`, async () => {
    const client = new Redis({ sentinels: [address], name: "any", db: 3, failoverDetector: true });
    await client.mset("a", 1, "b", 2);
    assert.deepEqual(await client.mget("a", "b"), ["1", "2"]);
    client.disconnect();
  });
}

test("node-redis in cluster mode", async () => {
  const cluster = await createCluster({ rootNodes: [{ url }] }).connect();
  assert.deepEqual(await Promise.all([cluster.incr("a"), cluster.incr("b")]), [1, 1]);
  await cluster.close();
});

test("node-redis in Sentinel mode", async () => {
  const client = await createSentinel({ name: "any", sentinelRootNodes: [address] }).connect();
  assert.deepEqual(await client.multi().incr("a").incr("b").exec(), [1, 1]);
  await client.close();
});
