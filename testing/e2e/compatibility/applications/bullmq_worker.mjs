// A BullMQ worker process. Its arguments are the name of the queue and the worker's options as
// JSON. It tells its parent the ID of each job that it runs, and exits when the parent disconnects.

import { Worker } from "bullmq";

const [queue, options = "{}"] = process.argv.slice(2);

/** @type {Record<string, (job: import("bullmq").Job) => Promise<unknown>>} */
const processors = {
  async double(job) {
    return job.data.number * 2;
  },
  async report(job) {
    await job.log("halfway");
    await job.updateProgress(50);
  },
  async flaky(job) {
    if (job.attemptsMade < job.data.failures) throw new Error("not yet");
    return job.attemptsMade;
  },
  async total(job) {
    return Object.values(await job.getChildrenValues()).reduce((left, right) => left + right);
  },
  async crash(job) {
    if (job.attemptsStarted === 1) process.exit(1);
    return "recovered";
  },
};

const worker = new Worker(
  queue,
  (job) => {
    process.send(job.id);
    return processors[job.name](job);
  },
  { connection: { url: process.env.RINGKV_URL }, ...JSON.parse(options) },
);
worker.on("error", (error) => console.error(`worker: ${error.message}`));
process.on("disconnect", () => process.exit());
