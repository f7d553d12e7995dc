// One replicated cluster, which loses a leader.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { assertAccessible, launch, shows, withPage } from "./browser.js";
import { Cluster, eventually } from "./cluster.js";

// The longest lease keeps a busy machine from moving the leader that the test expects.
const cluster = new Cluster(["--replication-factor=3", "--lease-ms=800"]);
let browser;

before(async () => {
  browser = await launch();
  await cluster.start();
});

after(() => Promise.all([browser?.close(), cluster.remove()]));

test("a killed leader is shown with its successor, until it has recovered", () =>
  withPage(browser, cluster.url, async (page) => {
    const row = page.locator("#shards [data-shard=kv-1]");
    const leader = row.locator("[data-column=leader]");
    await shows(page.locator("#subline"), "9 of 9 replicas in sync");
    await shows(leader, "kv-1");
    const failovers = page.locator("#throughput [data-event=failover]");
    // A busy machine may have caused an election already.
    const earlierFailovers = await failovers.count();

    await cluster.withoutReplica("kv-1", "kv-1", async () => {
      await eventually(async () => {
        const successor = (await cluster.status()).servers[1].copies.leader;
        assert.match(successor, /^kv-[02]$/);
        assert.equal(await leader.innerText(), successor);
        const events = await page.locator("#events").innerText();
        assert.match(events, new RegExp(`kv-1 failed over .*${successor}`));
      });
      await shows(row, "Degraded");
      await shows(row.locator("[data-host=kv-1]"), "unreachable");
      await shows(page.locator("#headline"), "Needs attention");
      await shows(page.locator("#problems"), "kv-1");
      await page.locator("#problems a[href$='#replica-states']").first().waitFor();
      assert.ok((await failovers.count()) > earlierFailovers);
      await assertAccessible(page);
    });

    await shows(page.locator("#subline"), "9 of 9 replicas in sync");
    await shows(page.locator("#headline"), "Healthy");
    await page.locator("#problems").waitFor({ state: "hidden" });
  }));
