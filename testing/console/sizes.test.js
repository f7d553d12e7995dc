// One unreplicated cluster with uneven data: the sizes by prefix, and a balance.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { launch, preview, shows, withPage } from "./browser.js";
import { Cluster, eventually } from "./cluster.js";

const cluster = new Cluster([]);
let browser;

const keys = (prefix, length, bytes) =>
  Array.from({ length }, (_, index) => ["SET", `${prefix}${index}`, "x".repeat(bytes)]);
const smallPrefixes = (length) =>
  Array.from({ length: 60 }, (_, index) => keys(`p${index}:`, length, 40)).flat();

before(async () => {
  browser = await launch();
  await cluster.start();
});

after(() => Promise.all([browser?.close(), cluster.remove()]));

test("a preview has the sizes of the table of shards", async () => {
  await cluster.send(Array.from({ length: 40 }, (_, tag) => keys(`{${tag}}:`, 16, 4000)).flat());
  await withPage(browser, cluster.url, (page) =>
    eventually(async () => {
      await preview(page, 3);
      await shows(page.locator("#plan"), /Compressed|Preview again/);
      for (const { name, bytes } of (await cluster.status()).servers) {
        const shown = await page.locator("#plan tr", { hasText: name }).last().innerText();
        const [, size, unit] = /([\d.]+) ([KM])iB/.exec(shown);
        const ratio = (size * (unit === "K" ? 2 ** 10 : 2 ** 20)) / bytes;
        assert.ok(Math.abs(ratio - 1) < 0.05, `${shown} for ${bytes} bytes`);
      }
    }),
  );
});

test("a balance that moves nothing leaves the volumes as they are", async () => {
  const { moves, volumes } = await (await fetch(`${cluster.url}plan?balance=true`)).json();
  assert.deepEqual([moves.length, volumes.length], [0, 3]);
  for (const volume of volumes) assert.equal(volume.used_bytes_after, volume.used_bytes_before);
});

test("an accepted balance turns into done", () =>
  withPage(browser, cluster.url, async (page) => {
    // The cluster is too small for a balance to move anything, so the page would not offer one.
    await page.route("**/plan?*", async (route) => {
      const json = await (await route.fetch()).json();
      json.moves = [{ source: "kv-0", target: "kv-1", arc_share: 0.1, keys: 1, bytes: 1 }];
      await route.fulfill({ json });
    });
    await shows(page.locator("[data-total=keys]"), "640");
    await preview(page, 3);
    await page.getByRole("button", { name: "Balance the shards" }).click();
    await shows(page.locator("#plan"), "The balance is done.");
  }));

for (const [database, commands, expected] of [
  [1, [...smallPrefixes(110), ...keys("export:", 60, 50_000)], /^export:\s.*\s[23](\.\d+)? MiB/s],
  [2, [...smallPrefixes(10), ...keys("export:", 5, 50_000)], /^export:\s+5\s+24\d KiB/],
  [
    3,
    [...keys("user:", 15_000, 1), ...keys("bull:{mail}:", 5000, 1000)],
    /^bull:\s.*\s[45](\.\d+)? MiB/s,
  ],
]) {
  test(`the prefix with the most bytes comes first in database ${database}`, async () => {
    await cluster.send([["FLUSHALL"], ["SELECT", `${database}`], ...commands]);
    await withPage(browser, `${cluster.url}#keys?database=${database}`, (page) =>
      // The shards find their heavy slots in the background.
      eventually(async () => {
        await page.reload();
        assert.match(
          (await page.locator("#prefixes tbody tr").first().innerText()).trim(),
          expected,
        );
      }),
    );
  });
}
