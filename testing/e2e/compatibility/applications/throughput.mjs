// Sends empty jobs through BullMQ for `cargo xtask bench transactions`, and prints how many were
// completed per second. Each producer and each worker has connections of its own.

import assert from "node:assert/strict";

import { Queue, Worker } from "bullmq";

const PRODUCERS = 25;
const WORKERS = 25;
const JOBS_PER_PRODUCER = 160;
const JOBS = PRODUCERS * JOBS_PER_PRODUCER;

const name = `jobs-${process.pid}`;
const options = { connection: { url: process.env.REDIS_URL } };
const queues = Array.from({ length: PRODUCERS }, () => new Queue(name, options));
const workers = Array.from({ length: WORKERS }, () => new Worker(name, async () => {}, options));
await Promise.all([...queues, ...workers].map((client) => client.waitUntilReady()));

/** @param {Queue} queue */
async function produce(queue) {
  for (let number = 0; number < JOBS_PER_PRODUCER; number++) await queue.add("job", { number });
}

const started = performance.now();
let completed = 0;
for (const worker of workers) {
  worker.on("error", assert.fail);
  worker.on("completed", () => {
    if (++completed < JOBS) return;
    console.log(String((JOBS * 1000) / (performance.now() - started)));
    process.exit();
  });
}
await Promise.all(queues.map(produce));
