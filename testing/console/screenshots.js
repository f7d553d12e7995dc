// Usage: node screenshots.js FIGURE DIRECTORY
//
// Writes the README's figure to FIGURE, and screenshots for reviewing the design to DIRECTORY.

import { join } from "node:path";
import { DESKTOP, launch, PHONE, preview, shows, withPage } from "./browser.js";
import { Cluster } from "./cluster.js";

const [figure, directory] = process.argv.slice(2);
const KEYS = "--keys=20000";
/** The charts' shortest time axis is a minute, and the figure fills most of it. */
const LOAD_STEPS = [600, 1000, 800, 1200];
const STEP_SECONDS = 8;

/** Takes screenshots of the whole page: light, dark, and on a phone. */
async function capture(page, name) {
  for (const [variant, colorScheme, viewport] of [
    ["phone", "light", PHONE],
    ["dark", "dark", DESKTOP],
    ["light", "light", DESKTOP],
  ]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize(viewport);
    await page.screenshot({ path: join(directory, `${name}-${variant}.png`), fullPage: true });
  }
}

/** Starts a cluster with data and a hot key, and calls `action` with it and its console. */
async function withCluster(browser, flags, action) {
  const cluster = new Cluster(flags);
  try {
    await cluster.start();
    await cluster.bench(KEYS, "--preload", "--pipeline=20", "--clients=8", "--requests=1000");
    await cluster.send([
      ["SET", "catalogue:v7", "x".repeat(300_000)],
      ["SET", "order:7", JSON.stringify({ id: 7, items: [{ product: 1042, quantity: 2 }] })],
    ]);
    // A restart clears the history, in which the preload would dwarf the load.
    await cluster.stop();
    await cluster.start();
    await cluster.whileSending(["GET", "product:1042"], 200, () =>
      withPage(browser, cluster.url, (page) => action(cluster, page)),
    );
  } finally {
    await cluster.remove();
  }
}

function load(cluster, rate, seconds) {
  const flags = [KEYS, "--mix=read-mainly", "--clients=8"];
  return cluster.bench(...flags, `--rate=${rate}`, `--seconds=${seconds}`);
}

async function scaleOut(cluster, page) {
  for (const rate of LOAD_STEPS) await load(cluster, rate, STEP_SECONDS);
  // This load ends with the cluster.
  void load(cluster, LOAD_STEPS.at(-1), 600);
  await page.getByLabel("Key", { exact: true }).fill("product:1042");
  await preview(page, 4);
  await page.locator("#apply").waitFor();
  await capture(page, "3-shards");
  await page.locator("#apply").click();
  await page.mouse.move(0, 0);
  await shows(page.locator("#progress"), /\b[4-9]\d%/);
  const { y, height } = await page.locator("#databases").locator("..").boundingBox();
  const clip = { x: 0, y: 0, width: DESKTOP.width, height: y + height + 8 };
  await page.screenshot({ path: figure, fullPage: true, clip });
  await capture(page, "scaling");
  for (const [name, fragment, content] of [
    ["keys", "#keys", "#prefixes table"],
    ["value", "#keys?key=order:7", "#value pre"],
  ]) {
    await page.goto(cluster.url + fragment);
    await page.locator(content).waitFor();
    await capture(page, name);
  }
}

async function manyShards(cluster, page) {
  await load(cluster, LOAD_STEPS[0], STEP_SECONDS);
  await shows(page.locator("#ring-centre"), "64 shards");
  await capture(page, "64-shards");
}

const browser = await launch();
try {
  await withCluster(browser, ["--replication-factor=3", "--max-bytes-per-second=60000"], scaleOut);
  await withCluster(browser, ["--shards=64"], manyShards);
} finally {
  await browser.close();
}
console.log(`wrote ${figure}, and more screenshots to ${directory}`);
