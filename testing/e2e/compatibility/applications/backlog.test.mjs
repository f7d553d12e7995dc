// BullMQ removes a whole backlog in one script, which must stay within the default limits.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Queue } from "bullmq";

import { eventually, startWorker } from "./processes.mjs";

const connection = { url: process.env.RINGKV_URL };
const BACKLOG = Number(process.env.RINGKV_BACKLOG);

/** @param {Queue} queue */
async function addBacklog(queue) {
  const jobs = Array.from({ length: 1000 }, (_, number) => ({ name: "double", data: { number } }));
  for (let added = 0; added < BACKLOG; added += jobs.length) await queue.addBulk(jobs);
}

test("turning on retention after a backlog", async (t) => {
  const queue = new Queue(t.name, { connection });
  t.after(() => queue.close());
  await addBacklog(queue);
  const worker = startWorker(t.name, { concurrency: 200 });
  t.after(() => worker.kill());
  await eventually(async () => (await queue.getCompletedCount()) === BACKLOG);
  const job = await queue.add("double", { number: 1 }, { removeOnComplete: { count: 1000 } });
  await eventually(async () => ["completed", "failed"].includes(await job.getState()));
  assert.deepEqual(await queue.getJobCounts("completed", "failed"), { completed: 1000, failed: 0 });
  assert.equal(await queue.getJob("1"), undefined);
});

test("draining a backlog", async (t) => {
  const queue = new Queue(t.name, { connection });
  t.after(() => queue.close());
  await addBacklog(queue);
  assert.equal(await queue.getWaitingCount(), BACKLOG);
  await queue.drain();
  assert.equal(await queue.getWaitingCount(), 0);
  assert.equal(await queue.getJob("1"), undefined);
});
