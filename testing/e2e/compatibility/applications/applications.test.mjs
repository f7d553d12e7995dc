// Libraries for Redis as their users run them, unchanged. RINGKV_URL names the server.

import assert from "node:assert/strict";
import { before, beforeEach, test } from "node:test";

import fastifyRateLimit from "@fastify/rate-limit";
import KeyvRedis from "@keyv/redis";
import apicache from "apicache";
import { BentoCache, bentostore } from "bentocache";
import { redisDriver } from "bentocache/drivers/redis";
import { createCache } from "cache-manager";
import { RedisStore as SessionStore } from "connect-redis";
import express from "express";
import { rateLimit } from "express-rate-limit";
import session from "express-session";
import fastify from "fastify";
import { Redis } from "ioredis6";
import { Keyv } from "keyv";
import { RedisStore as LimitStore } from "rate-limit-redis";
import { RateLimiterRedis } from "rate-limiter-flexible";
import { createClient, WatchError } from "redis";
import redis3 from "redis3";
import { Mutex } from "redis-semaphore";
import Redlock from "redlock";
import { createStorage } from "unstorage";
import unstorageRedis from "unstorage/drivers/redis";

const url = process.env.RINGKV_URL;
const ioredis = new Redis(url);
const nodeRedis = createClient({ url });

before(() => nodeRedis.connect());
beforeEach(() => ioredis.flushall());

/** What a server with this middleware and handler answers to requests with these headers. */
async function answers(middleware, handler, requests) {
  const server = express().use(middleware).get("/", handler).listen(0, "127.0.0.1");
  await new Promise((resolve) => server.once("listening", resolve));
  const seen = [];
  for (const headers of requests) {
    seen.push(await fetch(`http://127.0.0.1:${server.address().port}/`, { headers }));
  }
  server.close();
  return seen;
}

test("ioredis", async () => {
  ioredis.defineCommand("twice", {
    numberOfKeys: 1,
    lua: "return redis.call('INCRBY', KEYS[1], redis.call('GET', KEYS[1]))",
  });
  const queued = await ioredis.pipeline().set("n", 2).twice("n").get("n").exec();
  assert.deepEqual(queued, [
    [null, "OK"],
    [null, 4],
    [null, "4"],
  ]);
  const multi = await ioredis.multi().hset("h", { a: 1, b: 2 }).hgetall("h").exec();
  assert.deepEqual(multi, [
    [null, 2],
    [null, { a: "1", b: "2" }],
  ]);
  const found = await ioredis.scanStream({ match: "*" }).toArray();
  assert.deepEqual(found.flat().sort(), ["h", "n"]);
});

test("node-redis", async () => {
  assert.deepEqual(await nodeRedis.multi().set("n", 1).incr("n").get("n").exec(), ["OK", 2, "2"]);
  await nodeRedis.watch("n");
  await ioredis.incr("n");
  await assert.rejects(nodeRedis.multi().set("n", 0).exec(), WatchError);
  assert.equal(await nodeRedis.get("n"), "3");
});

test("redlock", async () => {
  const locks = new Redlock([ioredis], { retryCount: 0 });
  const lock = await locks.lock("job", 30_000);
  await assert.rejects(locks.lock("job", 30_000), Redlock.LockError);
  await (await lock.extend(60_000)).unlock();
  await (await locks.lock("job", 30_000)).unlock();
});

test("redis-semaphore", async () => {
  const [mutex, other] = [1, 2].map(() => new Mutex(ioredis, "job", { acquireAttemptsLimit: 1 }));
  await mutex.acquire();
  assert.equal(await other.tryAcquire(), false);
  await mutex.release();
  assert.equal(await other.tryAcquire(), true);
  await other.release();
});

test("rate-limiter-flexible", async () => {
  const limiter = new RateLimiterRedis({ storeClient: ioredis, points: 2, duration: 600 });
  await limiter.consume("user");
  assert.equal((await limiter.consume("user")).remainingPoints, 0);
  await assert.rejects(limiter.consume("user"), { remainingPoints: 0, consumedPoints: 3 });
  await limiter.consume("other");
});

test("keyv", async () => {
  const [users, other] = ["users", "other"].map(
    (namespace) => new Keyv({ store: new KeyvRedis(url), namespace }),
  );
  await users.set("a", { visits: 1 }, 600_000);
  await other.set("a", 1);
  assert.deepEqual(await users.get("a"), { visits: 1 });
  await users.clear();
  assert.equal(await users.get("a"), undefined);
  assert.equal(await other.get("a"), 1);
});

test("cache-manager", async () => {
  const cache = createCache({ stores: [new Keyv({ store: new KeyvRedis(url) })], ttl: 600_000 });
  let made = 0;
  const make = async () => ({ made: ++made });
  assert.deepEqual(await cache.wrap("a", make), { made: 1 });
  assert.deepEqual(await cache.wrap("a", make), { made: 1 });
  assert.equal(await ioredis.dbsize(), 1);
  await cache.del("a");
  assert.deepEqual(await cache.wrap("a", make), { made: 2 });
});

test("express-rate-limit", async () => {
  const store = new LimitStore({ sendCommand: (...words) => nodeRedis.sendCommand(words) });
  const limit = rateLimit({ limit: 2, windowMs: 600_000, store });
  const seen = await answers(limit, (_, response) => response.send("in"), [{}, {}, {}]);
  assert.deepEqual(
    seen.map(({ status }) => status),
    [200, 200, 429],
  );
});

test("connect-redis", async () => {
  const sessions = session({
    store: new SessionStore({ client: nodeRedis }),
    secret: "secret",
    resave: false,
    saveUninitialized: false,
  });
  const count = ({ session }, response) => {
    session.visits = (session.visits ?? 0) + 1;
    response.send(String(session.visits));
  };
  const [first] = await answers(sessions, count, [{}]);
  const cookie = first.headers.get("set-cookie");
  const seen = await answers(sessions, count, [{ cookie }, { cookie }, {}]);
  assert.deepEqual(await Promise.all(seen.map((answer) => answer.text())), ["2", "3", "1"]);
});

test("@fastify/rate-limit", async () => {
  const server = fastify();
  await server.register(fastifyRateLimit, { max: 2, redis: ioredis });
  server.get("/", async () => "in");
  const seen = [await server.inject("/"), await server.inject("/"), await server.inject("/")];
  assert.deepEqual(
    seen.map(({ statusCode }) => statusCode),
    [200, 200, 429],
  );
});

test("apicache", async () => {
  const redisClient = redis3.createClient(url);
  await new Promise((resolve) => redisClient.once("ready", resolve));
  const cache = apicache.options({ redisClient }).middleware("10 minutes");
  let made = 0;
  const seen = await answers(cache, (_, response) => response.json(++made), [{}, {}]);
  assert.deepEqual(await Promise.all(seen.map((answer) => answer.json())), [1, 1]);
});

test("unstorage", async () => {
  await ioredis.set("of another application", 1);
  const storage = createStorage({ driver: unstorageRedis({ base: "app", url, ttl: 600 }) });
  await storage.setItem("users:a", { visits: 1 });
  await storage.setItem("pages:b", 2);
  assert.deepEqual(await storage.getItem("users:a"), { visits: 1 });
  assert.deepEqual(await storage.getKeys("users"), ["users:a"]);
  await storage.removeItem("users:a");
  assert.deepEqual(await storage.getKeys(), ["pages:b"]);
  await storage.clear();
  assert.equal(await storage.hasItem("pages:b"), false);
  assert.deepEqual(await ioredis.keys("*"), ["of another application"]);
});

test("bentocache", async () => {
  const { hostname: host, port } = new URL(url);
  const [cache, other] = [1, 2].map(() => {
    const store = bentostore().useL2Layer(redisDriver({ connection: { host, port } }));
    return new BentoCache({ default: "store", stores: { store } });
  });
  let made = 0;
  const wanted = { key: "a", ttl: "10m", tags: ["made"], factory: () => ({ made: ++made }) };
  assert.deepEqual(await cache.getOrSet(wanted), { made: 1 });
  assert.deepEqual(await other.getOrSet(wanted), { made: 1 });
  await cache.deleteByTag({ tags: ["made"] });
  assert.deepEqual(await other.getOrSet(wanted), { made: 2 });
  const users = cache.namespace("users");
  await users.set({ key: "a", value: 1 });
  await users.clear();
  assert.equal(await users.get({ key: "a" }), undefined);
  assert.deepEqual(await cache.get({ key: "a" }), { made: 2 });
});
