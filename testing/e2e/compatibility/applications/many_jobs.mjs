// Sends jobs through BullMQ until its standard input is closed and at least as many as its argument
// says have been acknowledged. Then checks that each of those has run and has its result stored.

import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";

import { Queue } from "bullmq";

import { eventually, startWorker } from "./processes.mjs";

const PRODUCERS = 16;
const PAGE_SIZE = 500;
/** The run fails if no job has run for this long. */
const MAX_IDLE_MS = 120_000;
// If the reply to a worker is lost, its job stalls until the lock expires. By default, BullMQ fails
// a job that has stalled twice.
const WORKER = { concurrency: 16, lockDuration: 5000, stalledInterval: 2000, maxStalledCount: 100 };

const minJobs = Number(process.argv[2]);
const maxBacklog = Math.ceil(minJobs / 10);
const queue = new Queue("jobs", {
  connection: { url: process.env.RINGKV_URL },
  // A worker that gets an error while it stores a result counts that as a failed attempt.
  defaultJobOptions: { attempts: 5 },
});
/** @type {Map<string, number>} The number in each acknowledged job, by the job's ID. */
const acknowledged = new Map();
/** @type {Set<string>} The jobs that have run, according to the workers and not the database. */
const ran = new Set();
let [attempts, runs] = [0, 0];

async function produce() {
  while (!process.stdin.readableEnded || acknowledged.size < minJobs) {
    await eventually(() => acknowledged.size - ran.size < maxBacklog);
    const number = attempts++;
    // These put jobs in the sorted sets of delayed and prioritized jobs, besides the list.
    const options = [{ delay: 500 }, { priority: 1 }][number % 10];
    const job = await queue.add("double", { number }, options).catch((error) => {
      console.error(`producer: ${error.message}`);
      return setTimeout(100);
    });
    if (!job) continue;
    assert.ok(!acknowledged.has(job.id), `the ID ${job.id} was assigned twice`);
    acknowledged.set(job.id, number);
  }
}

async function check() {
  const failures = (await queue.getFailed()).map((job) => job.failedReason);
  assert.deepEqual(failures, []);
  /** @type {Map<string, number>} */
  const results = new Map();
  const completed = await queue.getCompletedCount();
  for (let first = 0; first < completed; first += PAGE_SIZE) {
    for (const job of await queue.getCompleted(first, first + PAGE_SIZE - 1)) {
      if (job.failedReason) console.error(`job ${job.id} was retried: ${job.failedReason}`);
      results.set(job.id, job.returnvalue);
    }
  }
  const lost = [...acknowledged].filter(([id, n]) => !ran.has(id) || results.get(id) !== n * 2);
  assert.deepEqual(lost, []);
}

const watchdog = setInterval(() => assert.fail("the workers make no progress"), MAX_IDLE_MS);
for (const worker of [startWorker(queue.name, WORKER), startWorker(queue.name, WORKER)]) {
  worker.on("exit", (code) => assert.fail(`a worker exited with ${code}`));
  worker.on("message", (id) => {
    ran.add(id);
    runs++;
    watchdog.refresh();
  });
}
process.stdin.resume();
await Promise.all(Array.from({ length: PRODUCERS }, produce));
const unfinished = ["waiting", "prioritized", "delayed", "active"];
await eventually(async () => (await queue.getJobCountByTypes(...unfinished)) === 0);
clearInterval(watchdog);
await check();
console.log(
  `    ${acknowledged.size} jobs were acknowledged and done, ` +
    `${attempts - acknowledged.size} enqueues failed, and ${runs - ran.size} runs were repeats`,
);
process.exit();
