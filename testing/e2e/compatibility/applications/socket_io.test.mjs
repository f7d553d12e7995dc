// Two Socket.IO server processes that reach each other's clients through the Redis adapter.

import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { once } from "node:events";
import { test } from "node:test";

import { io } from "socket.io-client";

import { eventually } from "./processes.mjs";

/**
 * Starts a server, and returns a client of it that has joined the room.
 * @param {import("node:test").TestContext} t
 * @param {string} adapter
 */
async function join(t, adapter) {
  const server = fork("socket_io_server.mjs", [adapter]);
  const [port] = await once(server, "message");
  const client = io(`http://127.0.0.1:${port}`);
  t.after(() => client.close() && server.kill());
  client.on("vote", (reply) => reply(client.id));
  await client.emitWithAck("join", "room");
  return client;
}

for (const adapter of ["createAdapter", "createShardedAdapter"]) {
  test(adapter, async (t) => {
    const [first, second] = await Promise.all([join(t, adapter), join(t, adapter)]);
    const heard = [];
    second.on("said", (message) => heard.push(message));
    const messages = [...Array(200).keys(), Buffer.alloc(100_000, 7)];
    first.emit("say", "another room", "unheard");
    for (const message of messages) first.emit("say", "room", message);
    await eventually(() => heard.length >= messages.length);
    assert.deepEqual(heard, messages);

    const both = [first.id, second.id].sort();
    assert.deepEqual((await first.emitWithAck("members", "room")).sort(), both);
    assert.deepEqual((await second.emitWithAck("poll")).sort(), both);
  });
}
