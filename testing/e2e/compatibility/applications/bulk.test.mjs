// Bull and BullMQ add many jobs in one call.

import assert from "node:assert/strict";
import { test } from "node:test";

import Bull from "bull";
import { FlowProducer, Queue } from "bullmq";

const connection = { url: process.env.RINGKV_URL };
const JOBS = 10_000;
const LAST = { number: JOBS - 1 };

const jobs = () => Array.from({ length: JOBS }, (_, number) => ({ name: "job", data: { number } }));

test("BullMQ adds jobs in bulk", async (t) => {
  const queue = new Queue("bullmq", { connection });
  t.after(() => queue.close());
  const added = await queue.addBulk(jobs());
  assert.equal(await queue.getWaitingCount(), JOBS);
  assert.deepEqual((await queue.getJob(added.at(-1).id)).data, LAST);
});

test("BullMQ adds a flow with many children", async (t) => {
  const producer = new FlowProducer({ connection });
  const queue = new Queue("children", { connection });
  t.after(() => Promise.all([producer.close(), queue.close()]));
  const children = jobs().map((job) => ({ ...job, queueName: queue.name }));
  const flow = await producer.add({ name: "parent", queueName: "parents", children });
  assert.equal(await queue.getWaitingCount(), JOBS);
  assert.equal(await flow.job.getState(), "waiting-children");
  assert.equal((await flow.job.getDependenciesCount()).unprocessed, JOBS);
  assert.deepEqual((await queue.getJob(flow.children.at(-1).job.id)).data, LAST);
});

test("Bull adds jobs in bulk", async (t) => {
  const queue = new Bull("bull", connection.url);
  t.after(() => queue.close());
  const added = await queue.addBulk(jobs());
  assert.equal(await queue.getWaitingCount(), JOBS);
  assert.deepEqual((await queue.getJob(added.at(-1).id)).data, LAST);
});
