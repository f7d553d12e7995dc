// Opens the console in headless Chromium, and checks what must hold for every page.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import axe from "axe-core";
import { chromium } from "playwright-core";
import { eventually, TIMEOUT_MS } from "./cluster.js";

export const DESKTOP = { width: 1280, height: 900 };
export const PHONE = { width: 360, height: 740 };

/** Starts the program that RINGKV_CHROMIUM names, or else `chromium` from PATH. */
export function launch() {
  const onPath = process.env.PATH.split(delimiter).map((directory) => join(directory, "chromium"));
  const executablePath = process.env.RINGKV_CHROMIUM ?? onPath.find(existsSync);
  assert.ok(executablePath, "install chromium, or set RINGKV_CHROMIUM to the path of a browser");
  const offline = ["--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"];
  // In the C locale, Chromium replaces the name of a download unless it is ASCII.
  const env = { ...process.env, LC_ALL: "C.UTF-8" };
  return chromium.launch({ executablePath, env, args: ["--disable-gpu", ...offline] });
}

/**
 * Opens `url` in a new profile and calls `action` with the page. Fails if the page violates its
 * content security policy, throws, logs an error, opens a dialog or contacts another origin.
 */
export async function withPage(browser, url, action) {
  // Without transitions, axe-core and screenshots see the final colours.
  const page = await browser.newPage({ viewport: DESKTOP, reducedMotion: "reduce" });
  page.setDefaultTimeout(TIMEOUT_MS);
  const faults = [];
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("console", (message) => {
    // Chromium logs every failed request, but the tests cause some on purpose.
    const isFailedRequest = message.text().startsWith("Failed to load resource");
    if (message.type() === "error" && !isFailedRequest) faults.push(message.text());
  });
  page.on("response", (response) => {
    const isKey = new URL(response.url()).pathname === "/keys/value";
    if (response.status() === 404 && !isKey) faults.push(`not found: ${response.url()}`);
  });
  page.on("request", (request) => {
    if (new URL(request.url()).origin !== new URL(url).origin) faults.push(request.url());
  });
  page.on("dialog", (dialog) => {
    faults.push(`dialog: ${dialog.message()}`);
    return dialog.dismiss();
  });
  await page.addInitScript(() => {
    addEventListener("securitypolicyviolation", ({ effectiveDirective, blockedURI }) => {
      console.error(`violation of ${effectiveDirective}: ${blockedURI}`);
    });
  });
  try {
    await page.goto(url);
    await action(page);
  } finally {
    await page.close();
    // These take precedence over the action's own failure, which they probably caused.
    assert.deepEqual(faults, []);
  }
}

/** Waits until an element is visible and its text contains a string or matches a pattern. */
export function shows(locator, expected) {
  return eventually(async () => {
    const text = await locator.filter({ visible: true }).innerText();
    const matches = expected instanceof RegExp ? expected.test(text) : text.includes(expected);
    assert.ok(matches, `${locator} shows ${JSON.stringify(text)}, expected ${expected}`);
  });
}

/** Runs axe-core in the page, with the default rules or only the given ones. */
async function findViolations(runOnly) {
  const options = { resultTypes: ["violations"], preload: false, ...(runOnly && { runOnly }) };
  const { violations } = await globalThis.axe.run(options);
  return violations.flatMap(({ id, nodes }) =>
    nodes.map(({ html, failureSummary }) => `${id}: ${html} ${failureSummary}`),
  );
}

/** Checks the page with axe-core and for horizontal overflow: light, dark, and on a phone. */
export async function assertAccessible(page) {
  // Scripts that the debugger evaluates are exempt from the content security policy.
  await page.evaluate(axe.source);
  for (const { colorScheme, viewport, runOnly } of [
    { colorScheme: "light", viewport: PHONE },
    { colorScheme: "dark", viewport: DESKTOP, runOnly: ["color-contrast"] },
    { colorScheme: "light", viewport: DESKTOP },
  ]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize(viewport);
    const violations = await page.evaluate(findViolations, runOnly);
    assert.deepEqual(violations, [], `${colorScheme}, ${viewport.width} px: ${violations}`);
    const width = await page.evaluate(() => document.documentElement.scrollWidth);
    assert.ok(width <= viewport.width, `${width} px of content in ${viewport.width} px`);
  }
}

/** Fills in the login form. */
export async function logIn(page, user, password) {
  await page.getByLabel("User", { exact: true }).fill(user);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
}

/** Previews scaling to a number of shards. */
export async function preview(page, shards) {
  await page.getByLabel("Number of shards").fill(`${shards}`);
  await page.getByRole("button", { name: "Preview" }).click();
}

/** Presses `key` until `target` has the focus, and checks that each stop is visibly marked. */
export async function tabTo(page, target, key = "Tab") {
  const focused = page.locator(":focus");
  await target.waitFor();
  while (!(await target.evaluate((element) => element === document.activeElement))) {
    await page.keyboard.press(key);
    assert.equal(await focused.count(), 1, `${key} left the page before it reached ${target}`);
    const outline = await focused.evaluate((element) => getComputedStyle(element).outlineStyle);
    assert.notEqual(outline, "none");
  }
}

/** Returns an array that collects the paths of the key browser's requests from now on. */
export function keyRequests(page) {
  const paths = [];
  page.on("request", (request) => {
    const { pathname } = new URL(request.url());
    if (pathname.startsWith("/keys")) paths.push(pathname);
  });
  return paths;
}
