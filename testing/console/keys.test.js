// One unreplicated cluster, with keys that look like markup. It is restarted at the end.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { assertAccessible, launch, preview, shows, withPage } from "./browser.js";
import { Cluster } from "./cluster.js";

const MARKUP = "<img src=x onerror=alert(1)>";
/** Has no place to break a line, and is much wider than a phone. */
const LONG_KEY = `<b>${"W".repeat(100)}</b>`;
const cluster = new Cluster([]);
let browser;

before(async () => {
  browser = await launch();
  await cluster.start();
  await cluster.send([MARKUP, LONG_KEY].map((key) => ["SET", key, "v".repeat(100_000)]));
});

after(() => Promise.all([browser?.close(), cluster.remove()]));

test("keys and error messages that look like markup are shown as text", () =>
  withPage(browser, cluster.url, async (page) => {
    await shows(page.locator("#large-keys"), MARKUP);
    await shows(page.locator("#large-keys"), LONG_KEY);

    // The key's hash tag is the part that the lookup quotes.
    await page.getByLabel("Key", { exact: true }).fill(`user:{${MARKUP}}`);
    await shows(page.locator("#location"), `hash tag ${MARKUP}`);
    const shard = await page.locator("#location [data-shard]").getAttribute("data-shard");
    await shows(page.locator("#large-keys tr", { hasText: MARKUP }), shard);
    await page.locator("#ring [data-marker]").waitFor();

    // The forms send nothing that the server would quote in an error, so alter a request.
    const postData = JSON.stringify({ shards: MARKUP });
    await page.route("**/scale", (route) => route.continue({ postData }));
    await preview(page, 4);
    await page.getByRole("button", { name: "Scale to 4 shards" }).click();
    await shows(page.locator("#plan"), MARKUP);

    // This key does not exist, so that reading it is cheap.
    await cluster.whileSending(["GET", `${MARKUP}!`], 300, async () => {
      await shows(page.locator("#hot-keys"), `${MARKUP}!`);
      assert.equal(await page.locator("main :is(img, b)").count(), 0);
      await assertAccessible(page);
    });

    await page.locator("#large-keys").getByRole("link", { name: MARKUP }).click();
    await shows(page.locator("#value .facts"), "100,000 bytes");
  }));

test("transactions across shards are shown with their rate", () =>
  withPage(browser, cluster.url, async (page) => {
    const keys = Array.from({ length: 20 }, (_, index) => `missing:${index}`);
    await cluster.whileSending(["DEL", ...keys], 100, () =>
      shows(page.locator("#transactions"), /Requests\/s\s*[1-9].*Requests per batch\s*[1-9]/s),
    );
  }));

test("empty and long keys are located or refused, and a preview does not outlive its data", () =>
  withPage(browser, cluster.url, async (page) => {
    const [key, result] = [page.getByLabel("Key", { exact: true }), page.locator("#location")];
    await page.getByRole("button", { name: "Locate" }).click();
    await shows(result, /Belongs to kv-\d.*the empty key/s);
    await key.fill(MARKUP);
    await key.press("Enter");
    await shows(result, /Type string, about 9\d\.\d KiB, no TTL/);
    await key.fill(`{${"t".repeat(200)}}`);
    await shows(result, /hash tag t+…/);
    await key.fill("k".repeat(70_000));
    await shows(result, "up to 65,000 bytes");

    await preview(page, 4);
    await shows(page.locator("#plan"), /Estimated at \d\d:\d\d/);
    await cluster.send(Array.from({ length: 200 }, (_, index) => ["SET", `new:${index}`, ""]));
    await shows(page.locator("#plan"), "Preview again");
  }));

test("a lost connection to the router is shown until the router returns", () =>
  withPage(browser, cluster.url, async (page) => {
    await shows(page.locator("#headline"), "Healthy");

    await cluster.stop();
    await shows(
      page.locator("#offline"),
      /Connection to the router lost.*The data below is .* old/s,
    );
    await shows(page.locator("#headline"), "Unknown");
    await shows(page.locator("#shards"), "kv-2");
    await assertAccessible(page);
    await preview(page, 4);
    await page.getByLabel("Key", { exact: true }).fill("user:42");
    await shows(page.locator("#plan"), "cannot be reached");
    await shows(page.locator("#location"), "cannot be reached");

    await cluster.start();
    await shows(page.locator("#plan"), "Preview again");
    await shows(page.locator("#location"), "Belongs to");
    await page.locator("#offline").waitFor({ state: "hidden" });
    await shows(page.locator("#headline"), "Healthy");
    // The page follows the new router.
    await cluster.run("scale", "2");
    await shows(page.locator("#ring-centre"), "2 shards");
  }));
