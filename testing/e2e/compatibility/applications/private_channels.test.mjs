// Two teams that use the same names, each as a user who is confined to its own database.

import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { once } from "node:events";
import { test } from "node:test";

import Bull from "bull";
import { io } from "socket.io-client";

import { eventually } from "./processes.mjs";

const urls = [process.env.SHOP_URL, process.env.BLOG_URL].map(String);

test("a Bull job gets only its own team's result", async (t) => {
  const queues = urls.map((url) => new Bull("mail", url));
  t.after(() => Promise.all(queues.map((queue) => queue.close())));
  const jobs = await Promise.all(queues.map((queue) => queue.add({})));
  assert.equal(jobs[0].id, jobs[1].id);
  const results = jobs.map((job) => job.finished());
  const completions = queues.map((queue) => {
    /** @type {string[]} */
    const heard = [];
    queue.on("global:completed", (_, result) => heard.push(JSON.parse(result)));
    return heard;
  });
  await Promise.all(queues.map((queue) => once(queue, "registered:global:completed")));
  for (const [team, queue] of queues.entries()) {
    queue.process(async () => `team ${team}`);
    assert.equal(await results[team], `team ${team}`);
    await eventually(() => completions[team].length > 0);
  }
  assert.deepEqual(completions, [["team 0"], ["team 1"]]);
});

for (const adapter of ["createAdapter", "createShardedAdapter"]) {
  test(`Socket.IO's ${adapter} broadcasts only within a team`, async (t) => {
    const join = async (/** @type {string} */ url) => {
      const env = { ...process.env, RINGKV_URL: url };
      const server = fork("socket_io_server.mjs", [adapter], { env });
      const [port] = await once(server, "message");
      const client = io(`http://127.0.0.1:${port}`);
      t.after(() => client.close() && server.kill());
      /** @type {string[]} */
      const heard = [];
      client.on("said", (message) => heard.push(message));
      await client.emitWithAck("join", "room");
      return { client, heard };
    };
    const teams = await Promise.all(urls.map((url) => Promise.all([join(url), join(url)])));
    for (const team of [0, 1, 0]) {
      const [speaker, listener] = teams[team];
      const count = listener.heard.length;
      speaker.client.emit("say", "room", `team ${team}`);
      await eventually(() => listener.heard.length > count);
    }
    const heard = teams.map(([, listener]) => listener.heard);
    assert.deepEqual(heard, [["team 0", "team 0"], ["team 1"]]);
    for (const members of teams) {
      const listed = await members[0].client.emitWithAck("members", "room");
      assert.deepEqual(listed.sort(), members.map(({ client }) => client.id).sort());
    }
  });
}
