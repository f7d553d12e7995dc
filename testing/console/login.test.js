// One cluster that requires a login.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, before, test } from "node:test";
import { assertAccessible, launch, logIn, preview, shows, withPage } from "./browser.js";
import { Cluster } from "./cluster.js";

/** Includes a colon and non-ASCII characters, which Basic authentication must preserve. */
const PASSWORD = `pä:€${randomUUID()}`;
const USERS = `reader read ${PASSWORD}\noperator admin ${PASSWORD}\n`;
const cluster = new Cluster([], `${USERS}shop read:1,2 ${PASSWORD}\n`);
let browser;

before(async () => {
  browser = await launch();
  await cluster.start();
  await cluster.send([
    ["AUTH", "operator", PASSWORD],
    ["SELECT", "1"],
    ["SET", "basket", "apples"],
    ["SELECT", "3"],
    ["SET", "payroll", "salaries"],
  ]);
});

after(() => Promise.all([browser?.close(), cluster.remove()]));

/** Waits for the login form, and checks that not even a hidden element describes the cluster. */
async function showsOnlyLogin(page) {
  await page.getByRole("form", { name: "Log in", exact: true }).waitFor();
  assert.equal(await page.locator("#console").isVisible(), false);
  assert.doesNotMatch(await page.content(), /kv-\d/);
}

test("nothing is shown before a login, or after a wrong password", () =>
  withPage(browser, cluster.url, async (page) => {
    await showsOnlyLogin(page);
    await logIn(page, "reader", "wrong");
    await shows(page.locator("#login-error"), "Wrong user or password");
    assert.doesNotMatch(await page.locator("#login").innerText(), /kubectl/);
    await showsOnlyLogin(page);
    await assertAccessible(page);

    await logIn(page, "reader", PASSWORD);
    await shows(page.locator("#shards"), "kv-0");
    assert.deepEqual(await page.context().storageState(), { cookies: [], origins: [] });
    assert.equal(await page.evaluate(() => sessionStorage.length), 0);

    await page.getByRole("button", { name: "Log out" }).click();
    await showsOnlyLogin(page);
  }));

test("a reader can preview a plan, but only an admin can apply it", () =>
  withPage(browser, cluster.url, async (page) => {
    const apply = page.getByRole("button", { name: "Scale to 4 shards" });
    await logIn(page, "reader", PASSWORD);
    await preview(page, 4);
    await shows(page.locator("#plan"), /from 3 to 4 shards.*needs the role admin/s);
    assert.equal(await apply.count(), 0);
    const { origin } = new URL(cluster.url);
    await shows(page.locator("#plan"), `ringkv scale 4 --url ${origin}`);
    await shows(page.locator("#backup"), "the data needs release 0.6.0 or later.");
    await shows(page.locator("#plan"), "--password-file");
    await shows(page.locator("#backup"), `ringkv backup LOCATION --url ${origin}`);

    await page.reload();
    await logIn(page, "operator", PASSWORD);
    await preview(page, 4);
    await apply.click();
    await shows(page.locator("#shards"), "kv-3");
  }));

test("only an admin sees the audit log, which has no passwords", () =>
  withPage(browser, cluster.url, async (page) => {
    await cluster.send([["AUTH", "operator", PASSWORD], ["SELECT", "9"], ["FLUSHDB"]]);
    await logIn(page, "reader", PASSWORD);
    await shows(page.locator("#router"), "user reader, role read");
    await shows(page.locator("#audit"), "needs the role admin");
    await page.reload();
    await logIn(page, "operator", "misplaced");
    await shows(page.locator("#login-error"), "Wrong");
    await logIn(page, "operator", PASSWORD);
    await shows(
      page.locator("#audit"),
      /of this router.*login.*WRONGPASS.*flushdb\s+User operator/s,
    );
    assert.doesNotMatch(await page.content(), /misplaced|pä:€/);
    await assertAccessible(page);
  }));

test("the plugin's login survives a reload and a pasted link to a key", async () => {
  const printed = await cluster.plugin("reader", PASSWORD);
  const link = printed.replace(/#.*/, "#keys?database=1&key=basket");
  await withPage(browser, printed, async (page) => {
    await shows(page.locator("#router"), "user reader");
    assert.doesNotMatch(page.url(), /token/);
    await page.goto(link);
    await shows(page.locator("#value"), "apples");

    await page.reload();
    await shows(page.locator("#token-login"), "kubectl ringkv console");
    assert.doesNotMatch(await page.content(), /apples|kv-\d/);
    await page.goto(printed);
    await shows(page.locator("#value"), "apples");
  });
  await withPage(browser, link, async (page) => {
    const token = page.getByLabel("Address or token");
    await token.fill("wrong €");
    await token.press("Enter");
    await shows(page.locator("#token-error"), "Wrong token");
    await assertAccessible(page);
    await token.fill(printed);
    await token.press("Enter");
    await shows(page.locator("#value"), "apples");
    assert.equal(page.url(), link);
  });
});

test("a confined user sees only its databases, and nothing is left when its login ends", () =>
  withPage(browser, `${cluster.url}#keys?database=3&key=payroll`, async (page) => {
    const leavesNothing = async () => {
      await showsOnlyLogin(page);
      assert.doesNotMatch(page.url() + (await page.content()), /basket|apples/);
    };
    await logIn(page, "shop", PASSWORD);
    await page.locator("#value").getByRole("alert").waitFor();
    assert.doesNotMatch(await page.content(), /salaries/);
    for (const id of ["#database", "#search-database"]) {
      assert.deepEqual(await page.locator(`${id} option`).allTextContents(), ["1", "2"]);
    }
    await page.getByRole("link", { name: "Overview" }).click();
    await shows(page.locator("#databases"), "Database 1");
    assert.doesNotMatch(await page.locator("#cluster-view").innerText(), /Database 3|Preview/);
    await page.getByRole("link", { name: "Database 1" }).click();
    await page.locator("#key-list").getByRole("link", { name: "basket" }).click();
    await shows(page.locator("#value"), "apples");
    await page.getByRole("button", { name: "Log out" }).click();
    await leavesNothing();

    await page.goto(`${cluster.url}#keys?key=basket`);
    await logIn(page, "shop", PASSWORD);
    await shows(page.locator("#value"), "apples");
    cluster.setUsers(USERS);
    await shows(page.locator("#login-error"), "no longer valid");
    await leavesNothing();
  }));
