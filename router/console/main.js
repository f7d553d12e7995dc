// Polls the router, and handles logins and lost connections.

/** @import { Overview } from "./types.js" */

import * as api from "./api.js";
import { connectCharts, MAX_HISTORY_MS, showCharts } from "./charts.js";
import { showDatabases } from "./databases.js";
import { byId, copyCommand, field, onSubmit, render, setAttribute, show } from "./dom.js";
import { duration, sentence } from "./format.js";
import { connectForms, updateForms } from "./forms.js";
import { showHosts, showStorage } from "./hosts.js";
import { connectKeyBrowser, showAddress, updateKeyBrowser } from "./keys.js";
import { showPanels, showStale } from "./panels.js";
import { showRing } from "./ring.js";
import { connectShards, showShards } from "./shards.js";
import { showAudit, showSlowCommands, showUsers } from "./users.js";

const POLL_MS = 2000;
const POLL_WHILE_MOVING_MS = 1000;

/** @type {{ overview: Overview, ringVersion?: string, receivedAt: number } | undefined} */
let last;
/** Counts the polls, so that only the latest one is shown and schedules another. */
let polls = 0;
let timer = 0;

/** @param {"live" | "lost" | "login" | "token-login"} connection */
function setConnection(connection) {
  setAttribute(document.body, "data-connection", connection);
  show("offline", connection === "lost");
  show("login", connection === "login");
  show("token-login", connection === "token-login");
  show("console", last !== undefined);
  show("views", last !== undefined);
  show("logout", Boolean(last?.overview.login.required));
}

/** Fetches what has changed, and adds the samples that the page already has. */
async function fetchOverview() {
  const known = last?.overview;
  const overview = await api.overview(last?.ringVersion, known?.history.at(-1)?.at_ms);
  if (!known) return overview;
  // Ring versions and samples belong to one router process.
  if (overview.router.id !== known.router.id) return api.overview();
  const history = [...known.history, ...overview.history].filter(
    // Samples lie in the future if the router's clock has been set back.
    ({ at_ms }) => at_ms >= overview.now_ms - MAX_HISTORY_MS && at_ms <= overview.now_ms,
  );
  return { ...overview, history };
}

/** @param {Overview} overview */
function showOverview(overview) {
  const ringVersion = overview.ring?.version ?? last?.ringVersion;
  last = { overview, ringVersion, receivedAt: Date.now() };
  setConnection("live");
  render(byId("login-error"));
  showPanels(overview);
  showShards(overview.status);
  showDatabases(overview);
  showHosts(overview);
  showStorage(overview);
  showUsers(overview);
  showSlowCommands(overview);
  showAudit(overview);
  showCharts(overview);
  if (overview.ring) showRing(overview.ring);
  updateForms(overview);
  updateKeyBrowser(overview);
}

/**
 * A reload discards the credentials, and everything that they gave access to. The fragment goes
 * too, because it can name a key.
 * @param {boolean} wasRefused Whether the router has stopped accepting the login.
 */
function logOut(wasRefused) {
  show("console", false);
  history.replaceState({ wasRefused }, "", location.pathname + location.search);
  location.reload();
}

/** @param {boolean} needsToken Whether the proxy of `kubectl ringkv console` asks, or a router. */
function askForLogin(needsToken) {
  const form = needsToken ? "token-login" : "login";
  if (api.hasCredentials()) {
    if (needsToken)
      render(byId("token-error"), "Wrong token. Each run of the command has its own.");
    else render(byId("login-error"), "Wrong user or password.");
  }
  // Polling continues without credentials, in case the router stops requiring them.
  api.forgetCredentials();
  if (document.body.dataset.connection === form) return;
  setConnection(form);
  document.title = "Log in · ringkv";
  field(needsToken ? "token" : "password").focus();
}

/** @param {unknown} error */
function showFailure(error) {
  setConnection("lost");
  if (last) showStale(last.overview);
  render(
    byId("offline-detail"),
    last && `The data below is ${duration(Date.now() - last.receivedAt)} old. `,
    `${sentence(api.explain(error))} Retrying…`,
  );
}

async function poll() {
  clearTimeout(timer);
  const current = ++polls;
  if (document.hidden) return;
  try {
    const overview = await fetchOverview();
    if (current !== polls) return;
    showOverview(overview);
  } catch (error) {
    if (current !== polls) return;
    const refusal = error instanceof api.ApiError ? error : undefined;
    const needsToken = refusal?.title === "token required";
    const needsLogin = needsToken || refusal?.status === 401;
    if (needsLogin && last) return logOut(api.hasCredentials());
    if (needsLogin) askForLogin(needsToken);
    else showFailure(error);
  }
  const isMoving = ["moving", "blocked"].includes(last?.overview.status?.state ?? "");
  timer = setTimeout(poll, isMoving ? POLL_WHILE_MOVING_MS : POLL_MS);
}

/**
 * Takes the token of `kubectl ringkv console` from the address, and keeps it out of bookmarks.
 * @param {string} fragment What replaces it, such as the link to a key that was open before.
 */
function takeToken(fragment = "") {
  const token = /^#token=(.+)/.exec(location.hash)?.[1];
  if (token) api.setToken(token);
  history.replaceState(null, "", token && location.pathname + location.search + fragment);
  return Boolean(token);
}

connectCharts();
connectShards();
connectForms();
connectKeyBrowser();
onSubmit("login", () => {
  api.setPassword(field("user").value, field("password").value);
  field("password").value = "";
  render(byId("login-error"));
  poll();
});
onSubmit("token-login", () => {
  api.setToken(
    encodeURIComponent(
      field("token")
        .value.trim()
        .replace(/^.*#token=/, ""),
    ),
  );
  field("token").value = "";
  render(byId("token-error"));
  poll();
});
byId("logout").addEventListener("click", () => logOut(false));
document.addEventListener("click", copyCommand);
document.addEventListener("visibilitychange", poll);
addEventListener("hashchange", ({ oldURL }) => {
  if (takeToken(new URL(oldURL).hash)) poll();
  showAddress();
});
if (history.state?.wasRefused) render(byId("login-error"), "Your login is no longer valid.");
takeToken();
poll();
