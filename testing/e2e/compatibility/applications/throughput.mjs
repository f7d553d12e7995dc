// Sends empty jobs through BullMQ for `cargo xtask bench transactions`, and prints a line for each
// completed one. Producers and workers have connections of their own, spread over REDIS_URLS.

import assert from "node:assert/strict";

import { Queue, Worker } from "bullmq";

const WORKERS = 25;
const JOBS_PER_WORKER = 4;

const urls = (process.env.REDIS_URLS ?? "").split(" ");
for (let number = 0; number < WORKERS; number++) {
  const options = { connection: { url: urls[number % urls.length] } };
  const queue = new Queue("jobs", options);
  const worker = new Worker("jobs", async () => {}, options);
  const produce = () => queue.add("job", { number });
  worker.on("error", assert.fail);
  worker.on("completed", async () => {
    console.log("completed");
    await produce();
  });
  for (let job = 0; job < JOBS_PER_WORKER; job++) produce().catch(assert.fail);
}
