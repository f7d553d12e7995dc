// Usage: node benchmark.js KEYS ELEMENTS RUNS
//
// Times the key browser's first pages, from the change of the address until they are painted.

import assert from "node:assert/strict";
import { keyRequests, launch, withPage } from "./browser.js";
import { Cluster, TIMEOUT_MS } from "./cluster.js";

const [keys, elements, runs] = process.argv.slice(2).map(Number);
const ELEMENTS_PER_PUSH = 5000;
/** The name, the address, and the pane to wait for. */
const CASES = [
  [`first page of ${keys} keys`, "#keys", "#key-list"],
  ["sizes by prefix", "#keys", "#prefixes"],
  [`first page of ${elements} elements`, "#keys?key=list", "#value"],
  ["middle of the list", `#keys?key=list&from=${Math.floor(elements / 2)}`, "#value"],
];

async function fill(cluster) {
  await cluster.bench(
    `--keys=${keys}`,
    "--preload",
    "--pipeline=100",
    "--clients=8",
    "--requests=1000",
  );
  for (let start = 0; start < elements; start += ELEMENTS_PER_PUSH) {
    const length = Math.min(ELEMENTS_PER_PUSH, elements - start);
    const values = Array.from({ length }, (_, index) => `element-${start + index}`);
    await cluster.send([["RPUSH", "list", ...values]]);
  }
}

/** Runs in the page, and returns milliseconds. */
async function timeNavigation({ fragment, pane, timeoutMs }) {
  const start = performance.now();
  location.hash = fragment;
  while (!document.querySelector(`${pane} tbody tr`)) {
    const isLate = performance.now() - start > timeoutMs;
    if (isLate) throw new Error(document.querySelector(pane).textContent);
    await new Promise(requestAnimationFrame);
  }
  // A frame has been painted once the next one starts.
  await new Promise(requestAnimationFrame);
  return Math.round(performance.now() - start);
}

async function measure(browser, cluster, fragment, pane) {
  const samples = [];
  for (let run = 0; run < runs; run++) {
    await withPage(browser, cluster.url, async (page) => {
      await page.locator("#summary").waitFor();
      const requests = keyRequests(page);
      const ms = await page.evaluate(timeNavigation, { fragment, pane, timeoutMs: TIMEOUT_MS });
      // The requests of the other pane count too.
      await page.locator("[aria-busy]").first().waitFor({ state: "detached" });
      assert.deepEqual(await page.locator("#key-browser .error").allInnerTexts(), []);
      samples.push({
        ms,
        requests: requests.length,
        rows: await page.locator(`${pane} tbody tr`).count(),
      });
    });
  }
  const times = samples.map(({ ms }) => ms).sort((a, b) => a - b);
  return {
    "first ms": samples[0].ms,
    "median ms": times[Math.floor(runs / 2)],
    "max ms": times.at(-1),
    requests: Math.max(...samples.map(({ requests }) => requests)),
    rows: samples[0].rows,
  };
}

const browser = await launch();
const cluster = new Cluster([]);
try {
  await cluster.start();
  console.log(`writing ${keys} keys and a list of ${elements} elements`);
  await fill(cluster);
  const results = {};
  for (const [name, fragment, pane] of CASES)
    results[name] = await measure(browser, cluster, fragment, pane);
  console.table(results);
} finally {
  await Promise.all([browser.close(), cluster.remove()]);
}
