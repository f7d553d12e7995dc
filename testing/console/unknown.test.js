// Figures that are partial or unknown: with a frozen shard, a frozen router and an endless script.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, before, test } from "node:test";
import { launch, logIn, preview, shows, withPage } from "./browser.js";
import { Cluster } from "./cluster.js";

const PASSWORD = "a-password-for-this-test";
const USERS = ["ops admin", "shop write", "reader read"]
  .map((it) => `${it} ${PASSWORD}\n`)
  .join("");
let browser;

before(async () => {
  browser = await launch();
});

after(() => browser?.close());

/** Starts a cluster that lasts as long as the test. */
async function start(context, flags, users) {
  const cluster = new Cluster(flags, users);
  context.after(() => cluster.remove());
  await cluster.start();
  return cluster;
}

test("a shard that the router has never reached has no count, and the totals say so", async (t) => {
  const cluster = await start(t, ["--separate-processes"]);
  await cluster.send(Array.from({ length: 300 }, (_, index) => ["SET", `k:${index}`, "v"]));
  await withPage(browser, cluster.url, async (page) => {
    const total = page.locator("[data-total=keys]");
    await shows(total, /^300$/);
    await cluster.withFrozenShard("kv-1", async () => {
      await shows(total, /^≥ [12]\d\d$/);
      await shows(page.locator("#shards [data-shard=kv-1] [data-column=keys]"), /^–$/);
      await shows(page.locator("#databases"), /≥ [12]\d\d.*Incomplete/s);
      await shows(page.locator("#events"), "since this router started");
      await preview(page, 4);
      await shows(page.locator("#plan"), "What would move is unknown");
    });
    await shows(total, /^300$/);
  });
});

test("the load of users covers all routers, or is marked as partial", async (t) => {
  const cluster = await start(t, [], USERS);
  const other = await cluster.addRouter();
  const sockets = [undefined, other.port, other.port].map((port) =>
    cluster.connect(`AUTH shop ${PASSWORD}`, port),
  );
  try {
    await withPage(browser, cluster.url, async (page) => {
      const users = page.locator("#users");
      await logIn(page, "ops", PASSWORD);
      await shows(users, /shop\s+3\s/);
      other.child.kill("SIGSTOP");
      await shows(users, /shop\s+≥ 1\s.*did not respond/s);
      other.child.kill("SIGCONT");
      await shows(users, /shop\s+3\s/);

      await page.reload();
      await logIn(page, "reader", PASSWORD);
      await shows(users, "You have no Redis connection. Only an admin");
    });
  } finally {
    other.child.kill("SIGCONT");
    for (const socket of sockets) socket.destroy();
  }
});

test("the advice for an endless script works in a default local cluster", async (t) => {
  const cluster = await start(t, ["--max-script-ms=60000"], USERS);
  const script = cluster.connect(`AUTH shop ${PASSWORD}`);
  await once(script, "data");
  script.write('EVAL "while true do end" 1 key\r\n');
  await withPage(browser, cluster.url, async (page) => {
    await logIn(page, "reader", PASSWORD);
    await shows(page.locator("#problems"), /blocking shard.*Ask an admin/s);
    await page.reload();
    await logIn(page, "ops", PASSWORD);
    await shows(page.locator("#problems"), "On a new connection, SCRIPT KILL");
    await shows(page.locator("#users"), /shop|Unknown/);
    const reply = once(script, "data");
    await cluster.send([["AUTH", "ops", PASSWORD], ["PING"], ["SCRIPT", "KILL"]]);
    assert.match((await reply)[0], /killed/i);
  }).finally(() => script.destroy());
});
