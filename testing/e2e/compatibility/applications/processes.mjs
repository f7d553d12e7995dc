// Starts worker processes, and waits for what they do.

import { fork } from "node:child_process";
import { setTimeout } from "node:timers/promises";

/**
 * Starts `bullmq_worker.mjs`.
 * @param {string} queue
 * @param {Partial<import("bullmq").WorkerOptions>} options
 */
export function startWorker(queue, options = {}) {
  return fork("bullmq_worker.mjs", [queue, JSON.stringify(options)]);
}

/**
 * Polls until `condition` holds. The caller limits the time.
 * @param {() => boolean | Promise<boolean>} condition
 */
export async function eventually(condition) {
  while (!(await condition())) await setTimeout(20);
}
