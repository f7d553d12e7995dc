// A BullMQ worker or producer with default settings, for failovers.rs.

import { appendFileSync } from "node:fs";
import { createInterface } from "node:readline";

import { Queue, Worker } from "bullmq";

const connection = { url: process.env.RINGKV_URL };

if (process.argv[2] === "work") {
  const worker = new Worker(
    "numbers",
    async (job) => appendFileSync(String(process.env.RINGKV_JOBS), `${job.data}\n`),
    { connection },
  );
  worker.on("error", (error) => console.error(`error: ${error.message}`));
} else {
  const queue = new Queue("numbers", { connection });
  for await (const line of createInterface({ input: process.stdin })) {
    await queue.add("record", Number(line));
  }
  await queue.close();
}
