// Starts a BullMQ worker, and adds a job for each number on the standard input. At the end of the
// input, it prints the stored results.

import assert from "node:assert/strict";
import { createInterface } from "node:readline";

import { Queue, QueueEvents } from "bullmq";

import { startWorker } from "./processes.mjs";

const TIMEOUT_MS = 60_000;

const connection = { url: process.env.RINGKV_URL };
const queue = new Queue("numbers", { connection });
const events = new QueueEvents(queue.name, { connection, lastEventId: "0" });
const worker = startWorker(queue.name);

const jobs = [];
for await (const line of createInterface({ input: process.stdin })) {
  jobs.push(await queue.add("double", { number: Number(line) }));
  console.log("added");
}
for (const job of jobs) {
  await job.waitUntilFinished(events, TIMEOUT_MS);
  console.log((await queue.getJob(job.id)).returnvalue);
}
assert.equal(await queue.getWorkersCount(), 1);
worker.kill();
await Promise.all([queue.close(), events.close()]);
