// One unreplicated cluster, which grows from three shards to four.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { assertAccessible, launch, preview, shows, tabTo, withPage } from "./browser.js";
import { Cluster, eventually } from "./cluster.js";

const KEYS = 3000;
/** Each shard gives up about 250 KB, so the rebalance lasts for several polls of the page. */
const cluster = new Cluster(["--max-bytes-per-second=25000"]);
let browser;

before(async () => {
  browser = await launch();
  await cluster.start();
  await cluster.bench(`--keys=${KEYS}`, "--value-size=1000", "--preload", "--requests=100");
});

after(() => Promise.all([browser?.close(), cluster.remove()]));

/** Waits until the table lists the shards with the same key counts as `GET /status`. */
function showsExactCounts(page) {
  return eventually(async () => {
    const { servers } = await cluster.status();
    const expected = servers.map(({ name, keys }) => [name, keys.toLocaleString("en")]);
    const cells = (rows) =>
      rows.map((row) => [row.dataset.shard, row.querySelector("[data-column=keys]").textContent]);
    assert.deepEqual(await page.locator("#shards tbody tr").evaluateAll(cells), expected);
    assert.equal(await page.locator("[data-total=keys]").innerText(), KEYS.toLocaleString("en"));
  });
}

test("a scale-out is shown from its preview to its end", () =>
  withPage(browser, cluster.url, async (page) => {
    await shows(page.locator("#headline"), "Healthy");
    await showsExactCounts(page);

    await preview(page, 4);
    await shows(page.locator("#plan"), /from 3 to 4 shards moves about \d{3} keys.* 2\d\.\d%/);
    assert.equal((await cluster.status()).servers.length, 3, "a preview changes nothing");

    await page.getByRole("button", { name: "Scale to 4 shards" }).click();
    await Promise.all([
      shows(page.locator("#headline"), "Rebalancing"),
      shows(page.locator("#progress"), /Scaling from 3 to 4 shards.*kv-0 → kv-3/s),
      shows(page.locator("#ring-centre"), "to move"),
      page.locator("#ring [data-target=kv-3]").waitFor(),
    ]);
    await assertAccessible(page);

    await shows(page.locator("#events"), /Scaled to 4 shards.*Scaling from 3 to 4 shards/s);
    await shows(page.locator("#headline"), "Healthy");
    await shows(page.locator("#ring-centre"), "4 shards");
    await shows(page.locator("#plan"), "now has 4 shards");
    await shows(page.locator("#hosts"), /kv-3.*%.*left.*This router/s);
    await page.locator("#ring [data-target]").waitFor({ state: "detached" });
    await page.locator("#progress").waitFor({ state: "hidden" });
    await page.locator("#ring [data-shard=kv-3]").waitFor();
    await showsExactCounts(page);
    for (const chart of ["#throughput", "#latency"]) {
      const kinds = (marks) => marks.map((mark) => mark.dataset.event);
      const marks = await page.locator(`${chart} [data-event]`).evaluateAll(kinds);
      assert.deepEqual(marks, ["scaling", "scaled"]);
    }
  }));

test("the console can be used with the keyboard alone", () =>
  withPage(browser, cluster.url, async (page) => {
    const { keyboard } = page;
    const focused = page.locator(":focus");

    await tabTo(page, page.getByLabel("Key", { exact: true }));
    await keyboard.type("user:42\n");
    await shows(page.locator("#location"), /Belongs to kv-\d/);

    await tabTo(page, page.getByRole("button", { name: "kv-0" }));
    await keyboard.press("ArrowDown");
    await shows(page.locator("#ring-centre"), "kv-1");
    // The focus survives an update of its row.
    await cluster.send(Array.from({ length: 100 }, (_, index) => ["SET", `new:${index}`, ""]));
    await shows(page.locator("[data-total=keys]"), (KEYS + 100).toLocaleString("en"));
    assert.equal(await focused.innerText(), "kv-1");

    await tabTo(page, page.getByLabel("Number of shards"));
    await keyboard.type("5\n");
    await tabTo(page, page.getByRole("button", { name: "Scale to 5 shards" }));
    await keyboard.press("Enter");
    await shows(page.locator("#plan"), /(accepted the change to|now has) 5 shards/);
    assert.equal(await focused.innerText(), "Preview");
  }));

test("a preview during a scaling offers no balance, and ends with the scaling", () =>
  withPage(browser, cluster.url, async (page) => {
    const plan = page.locator("#plan");
    await shows(page.locator("#subline"), "5 of 5 shards");
    await shows(page.locator("#headline"), "Healthy");
    // A second page holds the overviews back, so that it is sure to act while the scaling runs.
    await withPage(browser, cluster.url, async (other) => {
      let during;
      await other.route("**/overview?*", async (route) => {
        const json = during ?? (await (await route.fetch()).json());
        if (json.status?.rebalance) during = json;
        await route.fulfill({ json });
      });
      await preview(page, 4);
      await page.getByRole("button", { name: "Scale to 4 shards" }).click();
      await shows(other.locator("#headline"), "Rebalancing");
      await preview(other, 4);
      await shows(other.locator("#plan"), "already changing to 4 shards");
      await preview(other, 3);
      await other.getByRole("button", { name: "Scale to 3 shards" }).waitFor();
      await shows(plan, "now has 4 shards");
      await other.unrouteAll({ behavior: "wait" });
      await shows(other.locator("#plan"), "Preview again");
    });
  }));
