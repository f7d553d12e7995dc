// One unreplicated cluster. Database 0 has many keys, database 1 has one of each kind, and database
// 2 has a long list.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { after, before, test } from "node:test";
import { assertAccessible, keyRequests, launch, PHONE, shows, tabTo, withPage } from "./browser.js";
import { Cluster, eventually } from "./cluster.js";

const MARKUP = "<img src=x onerror=alert(1)>";
/** Is much wider than a phone, and has the characters that are special in a URL. */
const LONG_KEY = `<b>&#%41+${"W".repeat(100)}</b>`;
const BINARY = Buffer.from([0xff, 0x00, 0x41]);
const cluster = new Cluster(["--eviction=1=allkeys-lru"]);
let browser;

const numbered = (prefix, length) => Array.from({ length }, (_, index) => `${prefix}${index}`);
const link = (page, name) => page.getByRole("link", { name, exact: true });
const at = (fragment, action) => withPage(browser, cluster.url + fragment, action);

before(async () => {
  browser = await launch();
  await cluster.start();
  await cluster.send([
    ...[...numbered("user:", 2000), ...numbered("cart:eu:", 50)].map((key) => ["SET", key, "v"]),
    ["SELECT", "1"],
    ["SET", `${MARKUP}:1`, MARKUP],
    ["SET", "json", '{"id":12345678901234567890}', "EX", "36000"],
    ["SET", BINARY, BINARY],
    ["SET", "", "nameless"],
    ["RPUSH", "list", MARKUP],
    ["SADD", "set", MARKUP],
    ["ZADD", "zset", "1.5", MARKUP],
    ["XADD", "stream", "7-1", MARKUP, MARKUP],
    ["XGROUP", "CREATE", "stream", MARKUP, "0"],
    ["HSET", LONG_KEY, MARKUP, JSON.stringify({ name: LONG_KEY })],
    ["SELECT", "2"],
    ["RPUSH", "jobs", ...numbered("job-", 5000)],
    ["SET", "lock", "held"],
  ]);
});

after(() => Promise.all([browser?.close(), cluster.remove()]));

test("the overview has databases, storage, small empty panels, and one figure for memory", () =>
  at("", async (page) => {
    await shows(page.locator("#databases"), /Database 0\s+2,050\s.*Database 1\s+9\s.*allkeys-lru/s);
    await shows(page.locator("#storage"), /Garbage.*kv-2\s+\d/s);
    await shows(page.locator("#hosts"), /kv-0(.*Shared with kv-0){3}/s);
    const empty = await page.getByRole("region", { name: "Contended keys" }).boundingBox();
    assert.ok(empty.height < 80, `${empty.height} px`);
    await link(page, "Database 2").click();
    await shows(page.locator("#key-list"), /2 keys.*jobs\s+list/s);
  }));

test("a page of keys takes few requests, and prefixes and patterns narrow the search", () =>
  at("", async (page) => {
    const requests = keyRequests(page);
    const list = page.locator("#key-list");
    await link(page, "Keys").click();
    await shows(list, /\b\d{2,3} keys on this page/);
    await shows(page.locator("#prefixes"), /user:.*cart:/s);
    // Usually there are two, but SCAN returns shorter pages on a busy machine.
    assert.ok(requests.length <= 11, `${requests}`);
    const names = () => list.locator("td a").allTextContents();
    const firstPage = await names();
    const showsFirstPage = async () => (await names()).some((name) => firstPage.includes(name));
    await link(page, "Next").click();
    await link(page, "Previous").waitFor();
    assert.ok(!(await showsFirstPage()));
    await link(page, "Previous").click();
    await eventually(async () => assert.ok(await showsFirstPage()));

    await link(page, "cart:").click();
    await link(page, "cart:eu:").waitFor();
    await page.getByLabel("Pattern").fill("49");
    await page.keyboard.press("Enter");
    await link(page, "Search for names that contain this text").click();
    await shows(list, /^1 key\b.*cart:eu:49/s);
    await page.goBack();
    await shows(list, "No key matches");
    assert.equal(await page.getByLabel("Pattern").inputValue(), "49");
  }));

test("every type is readable at a phone's width, and markup stays text", () =>
  at("#keys?database=1", async (page) => {
    const value = page.locator("#value");
    await page.setViewportSize(PHONE);
    await shows(page.locator("#prefixes"), `${MARKUP}:`);
    await link(page, LONG_KEY).waitFor();
    await assertAccessible(page);
    await page.setViewportSize(PHONE);
    for (const [name, ...expected] of [
      [`${MARKUP}:1`, MARKUP],
      [
        "json",
        '{\n  "id": 12345678901234567890\n}',
        /Size\s+\d+ B\s+TTL\s+(10 hours|9 hours 5\d minutes)\s+Shard\s+kv-/,
      ],
      ["\\xff\\x00A", "ff 00 41"],
      ["(empty)", "nameless"],
      ["list", MARKUP, /Type\s+list/],
      ["set", MARKUP, /Type\s+set/],
      ["zset", MARKUP, "1.5"],
      ["stream", MARKUP, "7-1", /Consumer group.*<img.*0-0/s],
    ]) {
      await link(page, name).click();
      await value.getByRole("group", { name: "Value" }).waitFor();
      for (const text of expected) await shows(value, text);
      assert.equal(await page.locator("main :is(img, b)").count(), 0);
      await link(page, "Close").click();
    }
    await link(page, LONG_KEY).click();
    await page.reload();
    await value.locator("summary").click();
    await shows(value, MARKUP);
    await shows(value, `"name": "${LONG_KEY}"`);
    await page.getByLabel("Format").selectOption("Hex");
    await shows(value, "00000000  7b 22");
    await assertAccessible(page);
  }));

test("a long list is paged with the keyboard alone, in one request for each page", () =>
  at("#keys?database=2", async (page) => {
    const { keyboard } = page;
    const value = page.locator("#value");
    const focused = page.locator(":focus");
    await shows(page.locator("#prefixes"), "Other keys");
    await tabTo(page, link(page, "jobs"));
    const requests = keyRequests(page);
    await keyboard.press("ArrowDown");
    await shows(focused, /^lock$/);
    await keyboard.press("ArrowUp");
    await keyboard.press("Enter");
    await shows(value, /5,000 elements.*job-0\s/s);
    assert.ok((await value.locator("tbody tr").count()) <= 100);

    await tabTo(page, link(page, "Next"));
    await keyboard.press("Enter");
    await link(page, "Previous").waitFor();
    assert.doesNotMatch(await value.innerText(), /job-0\s/);
    await shows(focused, /^Next$/);
    await tabTo(page, page.getByLabel("Go to index"), "Shift+Tab");
    await keyboard.type("4999\n");
    await shows(value, "job-4999");
    await keyboard.press("Escape");
    await shows(page.locator("#key-list :focus"), /^jobs$/);
    assert.deepEqual(requests, Array(3).fill("/keys/value"));
  }));

test("a collection is searched, and a value is downloaded", () =>
  at("#keys?database=2&key=jobs", async (page) => {
    await page.getByLabel("Elements that contain").fill("-4321");
    await page.keyboard.press("Enter");
    await shows(page.locator("#value tbody"), /^\s*4321\s+job-4321\s*$/);
    await link(page, "lock").click();
    await shows(page.locator("#value"), "held");
    const saved = page.waitForEvent("download");
    await page.getByRole("button", { name: "Download" }).click();
    const download = await saved;
    assert.equal(download.suggestedFilename(), "lock.bin");
    assert.equal(await readFile(await download.path(), "utf8"), "held");
  }));

test("a name is found as the list shows it", async () => {
  const names = [
    Buffer.from("bin:\xff\x00", "latin1"),
    "می\u200cخواهم",
    "👩\u200d💻",
    "App\\new_1",
  ];
  await cluster.send([["SELECT", "4"], ...names.map((name) => ["SET", name, "v"])]);
  await at("#keys?database=4", async (page) => {
    const list = page.locator("#key-list");
    await shows(list, "4 keys");
    const underline = (element) => getComputedStyle(element).textDecorationLine;
    assert.equal(await list.locator("td a").first().evaluate(underline), "none");
    for (const shown of await list.locator("td a").allTextContents()) {
      for (const pattern of [shown, `${shown}*`]) {
        await page.getByLabel("Pattern").fill(pattern);
        await page.keyboard.press("Enter");
        await shows(list, /^1 key\b/);
        await shows(list, shown);
        assert.equal(await page.getByLabel("Pattern").inputValue(), pattern);
      }
    }
  });
});

test("every kind of element can be downloaded whole, under the name of its key", async () => {
  const long = "0123456789".repeat(30_000);
  const cases = [
    ["множество.bin", long, ["SADD", "множество", long]],
    ["zset.bin", long, ["ZADD", "zset", "1", long]],
    ["stream.bin", long, ["XADD", "stream", "*", "field", long]],
    ["hash.bin", long, ["HSET", "hash", "field", long]],
    ["list.bin", BINARY, ["RPUSH", "list", BINARY]],
    ["text.json", '{"a":1}', ["SET", "text", '{"a":1}']],
  ];
  await cluster.send([["SELECT", "5"], ...cases.map(([, , command]) => command)]);
  await at("#keys?database=5", async (page) => {
    for (const [file, value, [command, key]] of cases) {
      await link(page, key).click();
      await shows(page.locator("#value-title"), key);
      if (command !== "SET") await page.locator("#value summary").click();
      const saved = page.waitForEvent("download");
      await page.getByRole("button", { name: "Download" }).click();
      const download = await saved;
      assert.equal(download.suggestedFilename(), file);
      assert.ok(Buffer.from(value).equals(await readFile(await download.path())), file);
    }
  });
});

test("a search in a large set adds to its matches", async () => {
  await cluster.send([
    ["SELECT", "6"],
    ["SADD", "set", ...numbered("m", 5000)],
  ]);
  await at("#keys?database=6&key=set&containing=m1", async (page) => {
    const value = page.locator("#value");
    for (let found = ""; found !== "1,111 found";) {
      if (found) await link(page, "Find more").click();
      const summary = value.getByText(/\d found/);
      await eventually(async () => assert.notEqual(await summary.innerText(), found));
      found = await summary.innerText();
      assert.ok(found === "1,111 found" || found.endsWith("so far"), found);
    }
    assert.equal(await value.locator("tbody tr").count(), 1111);
  });
});

test("a slow response is dropped, and a deleted key is reported", () =>
  at("#keys?database=2", async (page) => {
    const value = page.locator("#value");
    const held = [];
    await page.route(/\/keys\/value.*key=jobs/, (route) => {
      held.push(route.request());
    });
    await link(page, "jobs").click();
    await eventually(() => assert.equal(held.length, 1));
    await link(page, "lock").click();
    await shows(value, "held");
    await eventually(() => assert.ok(held[0].failure()));
    await shows(value, "held");

    await cluster.send([
      ["SELECT", "2"],
      ["DEL", "lock"],
    ]);
    await page.getByRole("button", { name: "Refresh" }).click();
    await value.getByRole("alert").waitFor();
    await link(page, "lock").waitFor({ state: "detached" });
    assert.equal(await value.locator("pre").count(), 0);
  }));

test("the key browser opens on a database that has keys", async () => {
  await cluster.send([["FLUSHDB"]]);
  await at("", async (page) => {
    await shows(page.locator("#databases"), /^(?!.*Database 0\s+[1-9]).*Database 1/s);
    await link(page, "Keys").click();
    await link(page, "json").waitFor();
  });
});
