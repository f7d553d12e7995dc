// BullMQ with worker processes, and its predecessor Bull.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";

import Bull from "bull";
import { FlowProducer, Queue, QueueEvents } from "bullmq";

import { eventually, startWorker } from "./processes.mjs";

const url = process.env.RINGKV_URL;
const connection = { url };

/**
 * Opens a queue named after the test, and closes it and its workers afterwards.
 * @param {import("node:test").TestContext} t
 */
async function open(t) {
  const queue = new Queue(t.name, { connection });
  const events = new QueueEvents(t.name, { connection, lastEventId: "0" });
  t.after(() => Promise.all([queue.close(), events.close()]));
  await events.waitUntilReady();
  return {
    queue,
    events,
    /** @param {import("bullmq").Job} job */
    resultOf: (job) => job.waitUntilFinished(events),
    /** @param {Partial<import("bullmq").WorkerOptions>} [options] */
    work(options) {
      const worker = startWorker(t.name, options);
      t.after(() => worker.kill());
      return worker;
    },
  };
}

test("results, metrics and cleaning", async (t) => {
  const { queue, work } = await open(t);
  const numbers = Array.from({ length: 500 }, (_, number) => number);
  await queue.addBulk(numbers.map((number) => ({ name: "double", data: { number } })));
  assert.equal(await queue.getWaitingCount(), 500);
  const options = { concurrency: 8, metrics: { maxDataPoints: 60 } };
  work(options);
  work(options);
  await eventually(async () => (await queue.getCompletedCount()) === 500);
  const results = (await queue.getCompleted()).map((job) => job.returnvalue / 2);
  assert.deepEqual(new Set(results), new Set(numbers));
  assert.equal((await queue.getMetrics("completed")).meta.count, 500);
  assert.match(await queue.exportPrometheusMetrics(), /state="completed"} 500/);
  assert.equal((await queue.clean(0, 200)).length, 200);
  await queue.trimEvents(10);
  await queue.obliterate();
  assert.equal(await queue.getCompletedCount(), 0);
});

test("progress and logs", async (t) => {
  const { queue, events, work } = await open(t);
  const progress = once(events, "progress");
  const job = await queue.add("report", {});
  work();
  assert.deepEqual((await progress)[0], { jobId: job.id, data: 50 });
  assert.deepEqual(await queue.getJobLogs(job.id), { logs: ["halfway"], count: 1 });
});

test("retries", async (t) => {
  const { queue, resultOf, work } = await open(t);
  work();
  const options = { attempts: 3, backoff: { type: "exponential", delay: 50 } };
  assert.equal(await resultOf(await queue.add("flaky", { failures: 2 }, options)), 2);
  const job = await queue.add("flaky", { failures: 3 }, options);
  await assert.rejects(resultOf(job), /not yet/);
  await queue.retryJobs();
  await eventually(() => job.isCompleted());
});

test("delays and schedulers", async (t) => {
  const { queue, resultOf, work } = await open(t);
  work();
  const later = await queue.add("double", { number: 1 }, { delay: 3_600_000 });
  assert.equal(await resultOf(await queue.add("double", { number: 2 }, { delay: 300 })), 4);
  assert.equal(await later.getState(), "delayed");
  await later.promote();
  assert.equal(await resultOf(later), 2);
  await queue.upsertJobScheduler("tick", { every: 200 }, { name: "double", data: { number: 0 } });
  await eventually(async () => (await queue.getCompletedCount()) >= 5);
  assert.equal((await queue.getJobSchedulers())[0].key, "tick");
  assert.ok(await queue.removeJobScheduler("tick"));
});

test("priorities, deduplication, pausing and rate limits", async (t) => {
  const { queue, work } = await open(t);
  await queue.pause();
  for (const priority of [3, 1, 2, 1]) {
    const options = { priority, deduplication: { id: `priority-${priority}` } };
    await queue.add("double", { number: priority }, options);
  }
  const order = [];
  work({ limiter: { max: 1, duration: 100 } }).on("message", (id) => order.push(id));
  await queue.resume();
  await eventually(() => order.length === 3);
  assert.deepEqual(order, ["2", "3", "1"]);
});

test("flows across queues", async (t) => {
  const { queue, resultOf, work } = await open(t);
  const flows = new FlowProducer({ connection });
  const childWorker = startWorker("children");
  t.after(() => childWorker.kill() && flows.close());
  work();
  const child = (number) => ({ name: "double", queueName: "children", data: { number } });
  const flow = { name: "total", queueName: queue.name, children: [1, 2, 3].map(child) };
  assert.equal(await resultOf((await flows.add(flow)).job), 12);
});

test("the job of a crashed worker runs again", async (t) => {
  const { queue, resultOf, work } = await open(t);
  const options = { lockDuration: 2000, stalledInterval: 500 };
  const job = await queue.add("crash", {});
  await once(work(options), "exit");
  work(options);
  assert.equal(await resultOf(job), "recovered");
});

test("Bull", async (t) => {
  const [producer, consumer] = [new Bull("bull", url), new Bull("bull", url)];
  t.after(() => Promise.all([producer.close(), consumer.close()]));
  consumer.process(async (job) => {
    if (job.attemptsMade === 0) throw new Error("not yet");
    return job.data.number * 2;
  });
  const job = await producer.add({ number: 21 }, { delay: 100, attempts: 2, backoff: 50 });
  assert.equal(await job.finished(), 42);
  assert.equal((await producer.getJobCounts()).completed, 1);
});
