// Two Hocuspocus servers that share a document through the Redis extension. A server stores it only
// while it holds a lock, whose scripts select database 0.

import { fork } from "node:child_process";
import { once } from "node:events";
import { test } from "node:test";

import { HocuspocusProvider } from "@hocuspocus/provider";

import { eventually } from "./processes.mjs";

/**
 * Starts a server, and returns the text of a document as a client of that server sees it.
 * @param {import("node:test").TestContext} t
 * @param {string[]} stored receives each text that the server stores
 */
async function open(t, stored) {
  const server = fork("hocuspocus_server.mjs");
  const [port] = await once(server, "message");
  server.on("message", (text) => stored.push(text));
  const provider = new HocuspocusProvider({ url: `ws://127.0.0.1:${port}`, name: "notes" });
  t.after(() => {
    provider.destroy();
    server.kill("SIGKILL");
  });
  await eventually(() => provider.isSynced);
  return provider.document.getText();
}

test("an edit reaches the other server, and is stored", async (t) => {
  const stored = [];
  const [written, relayed] = [await open(t, stored), await open(t, stored)];
  written.insert(0, "Hello");
  await eventually(() => relayed.toString() === "Hello" && stored.includes("Hello"));
});
