// Sends jobs through BullMQ, and prints its scripts and their calls as JSON, which
// `cargo xtask bench release` replays. The arguments are a port, a queue and the number of jobs.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";

import { Queue, Worker } from "bullmq";
import Redis from "ioredis";

const [port, name, jobs] = process.argv.slice(2);

// A command that waits for its connection passes through here twice.
const commands = new Set();
const send = Redis.prototype.sendCommand;
Redis.prototype.sendCommand = function (command, ...rest) {
  if (command.name.startsWith("eval")) commands.add(command);
  return send.call(this, command, ...rest);
};

const options = { connection: { host: "127.0.0.1", port: Number(port) }, prefix: "{q}" };
const queue = new Queue(name, options);
let remaining = Number(jobs);
for (let user = 0; user < remaining; user++) {
  await queue.add("send", { user, text: "x".repeat(100) });
}
const worker = new Worker(name, async () => "sent", { ...options, skipStalledCheck: true });
worker.on("error", assert.fail);
await new Promise((resolve) => worker.on("completed", () => --remaining === 0 && resolve()));

const scripts = [];
const calls = [...commands].map((command) => {
  const words = ["EVALSHA", ...command.args];
  if (command.name === "eval") {
    scripts.push(words[1]);
    words[1] = createHash("sha1").update(words[1]).digest("hex");
  }
  return words.map((word) => [...(Buffer.isBuffer(word) ? word : Buffer.from(String(word)))]);
});
process.stdout.write(JSON.stringify({ scripts, calls }), () => process.exit(0));
