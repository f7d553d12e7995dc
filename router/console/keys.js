// The key browser. Its controls only change the address, from which everything is drawn.

/** @import { Address } from "./address.js" */
/** @import { Child } from "./dom.js" */
/** @import { Data, Database, KeyPage, Overview, Prefixes, ValuePage } from "./types.js" */
/** @typedef {{ start: string, next: string | null }} Cursors Percent-encoded. */

import { parseFragment, toFragment, toQuery } from "./address.js";
import * as api from "./api.js";
import {
  bytesOf,
  decode,
  decodeName,
  decodePattern,
  encode,
  encodePattern,
  fileName,
  indentJson,
  nameText,
  normalize,
} from "./bytes.js";
import { databaseOptions, readableDatabases } from "./databases.js";
import {
  byId,
  closest,
  field,
  h,
  moveFocus,
  note,
  onSubmit,
  render,
  setAttribute,
  show,
  table,
} from "./dom.js";
import {
  byName,
  bytes,
  compact,
  count,
  duration,
  optional,
  percent,
  plural,
  sentence,
  sum,
} from "./format.js";
import { Pane } from "./pane.js";
import {
  describeGroups,
  describeKey,
  describeValue,
  downloadButton,
  downloads,
  literal,
  seekForm,
} from "./value.js";

/** A search stops after this many requests, or once it has found enough keys to fill a screen. */
const MAX_SEARCH_REQUESTS = 10;
const ENOUGH_KEYS = 20;
/** A search within a key stops after this long, or once it has this many more matches. */
const MAX_FIND_MS = 2000;
const ENOUGH_MATCHES = 200;
/** It adds to the earlier matches until their JSON has this many characters. */
const MAX_MATCH_CHARACTERS = 1_000_000;
/** The sizes by prefix are incomplete if they explain less than this share of the database. */
const MIN_EXPLAINED_SHARE = 0.8;
/** How long the browser has to start saving a download. */
const SAVE_MS = 10_000;
/** What a search within a key looks at, by type. */
const SEARCHED = {
  list: "Elements",
  set: "Members",
  zset: "Members",
  hash: "Fields",
  stream: "Entries",
};

/** @type {number[]} The databases that the user may read. Empty before the login. */
let databases = [];
/** @type {Database[]} The shards' latest counts. */
let figures = [];
/** @type {Address} What the key browser shows, or showed last. */
let address = {};
/** @type {string | undefined} The key that was opened last, which is the list's one tab stop. */
let lastKey;
/** @type {{ next: string, items: ValuePage["items"] } | undefined} What "Find more" adds to. */
let matches;
/** Whether the open key is a JSON document, or a string that holds one. */
let isJson = false;

const keyPane = new Pane("key-list", search, describeKeys);
const prefixPane = new Pane("prefixes", api.prefixes, describePrefixes);
const valuePane = new Pane("value", read, describeOpenKey);

/** @type {(change: Address) => string} */
const link = (change) => toFragment({ ...address, ...change });

/** @type {(key: string | undefined) => string} */
const keyLink = (key) => link({ key, containing: "", from: "" });

/** @type {(change: Address) => string} */
const searchLink = (change) =>
  link({ cursor: "", key: undefined, containing: "", from: "", ...change });

/** @type {(query: Address, page: { cursor: string | null }) => Cursors} */
const cursors = (query, { cursor }) => ({
  start: query.cursor ?? "",
  next: cursor && encode(cursor),
});

/** @type {(query: Address, signal: AbortSignal) => Promise<KeyPage & Cursors>} */
async function search(query, signal) {
  let page = await api.keys(query, signal);
  for (let requests = 1; requests < MAX_SEARCH_REQUESTS; requests++) {
    if (page.cursor === null || page.keys.length >= ENOUGH_KEYS) break;
    const next = await api.keys({ ...query, cursor: encode(page.cursor) }, signal);
    page = { ...next, keys: [...page.keys, ...next.keys] };
  }
  return { ...page, ...cursors(query, page) };
}

/** @type {(query: Address, signal: AbortSignal) => Promise<ValuePage & Cursors>} */
async function read(query, signal) {
  const deadline = performance.now() + MAX_FIND_MS;
  let page = await api.value(query, signal);
  if (!query.containing) return { ...page, ...cursors(query, page) };
  const earlier = matches?.next === toQuery(query) ? matches.items : [];
  const items = [...earlier, ...page.items];
  const hasRoom = () => JSON.stringify(items).length < MAX_MATCH_CHARACTERS;
  while (page.cursor !== null && items.length < earlier.length + ENOUGH_MATCHES && hasRoom()) {
    if (performance.now() > deadline) break;
    page = await api.value({ ...query, cursor: encode(page.cursor) }, signal);
    items.push(...page.items);
  }
  const found = /** @type {ValuePage & Cursors} */ ({ ...page, ...cursors(query, page), items });
  const next = toQuery({ ...query, cursor: found.next ?? "" });
  matches = found.next !== null && hasRoom() ? { next, items: found.items } : undefined;
  return found;
}

/** @type {(page: KeyPage & Cursors) => Child[]} */
function searchSummary({ keys, start, next, progress }) {
  const found = plural(keys.length, "key");
  if (next !== null) return [`${found} on this page, ${percent(progress)} searched`];
  if (start !== "") return [`${found} on the last page`];
  if (keys.length > 0) return [found];
  const { pattern, prefix, type } = address;
  if (!pattern && !prefix && !type) return ["This database is empty."];
  if (!pattern || /[*?[]/.test(decode(pattern))) return ["No key matches."];
  const href = searchLink({ pattern: `*${pattern}*` });
  return ["No key matches. ", h("a", { href }, "Search for names that contain this text")];
}

/** @type {(page: KeyPage & Cursors) => Child[]} */
function describeKeys(page) {
  const keys = page.keys
    .map((key) => ({ ...key, id: key.name.id && normalize(key.name.id), text: nameText(key.name) }))
    .sort((a, b) => byName(a.text, b.text));
  const tabStop = keys.find(({ id }) => id === lastKey) ?? keys.find(({ id }) => id !== null);
  const rows = keys.map(({ id, text, type, bytes: size, ttl_ms }) => {
    const attributes = id !== null && {
      href: keyLink(id),
      tabindex: id === tabStop?.id ? 0 : -1,
      "aria-current": id === address.key ? "true" : null,
    };
    const name = attributes ? h("a", attributes, literal(text)) : literal(text);
    return [
      h("div", { class: "key" }, name, id === null && note("The name is too long to open.")),
      type ?? "damaged",
      optional(size, bytes),
      optional(ttl_ms, duration),
    ];
  });
  const nextLabel = keys.length < ENOUGH_KEYS ? "Search further" : "Next";
  return [
    h(
      "div",
      { class: "toolbar" },
      h("p", { class: "note", role: "status" }, ...searchSummary(page)),
      keyPane.pager(page, (cursor) => link({ cursor }), nextLabel),
    ),
    rows.length > 0 &&
      h(
        "div",
        { class: "scroll", key: `page ${page.start}` },
        table(["Name", "Type", "Size", "TTL"], rows),
      ),
  ];
}

/** @type {(estimate: Prefixes) => Child[]} */
function describePrefixes({
  prefixes,
  other,
  sampled_keys,
  complete,
  unsampled_keys,
  stored_bytes,
}) {
  const groups = prefixes.map(({ prefix, ...size }) => {
    const name = literal(nameText(prefix));
    const href = prefix.id && searchLink({ prefix: prefix.id, pattern: "" });
    return { ...size, name: href ? h("a", { href }, name) : name };
  });
  if (other.keys > 0) groups.push({ ...other, name: "Other keys" });
  const total = Math.max(1, sum(groups.map((group) => group.bytes ?? 0)));
  const rows = groups.map(({ name, keys, bytes: size }) => [
    h("div", { class: "key" }, name),
    complete ? count(keys) : `≈ ${compact(keys)}`,
    h("div", { class: "bar", "--fill": (size ?? 0) / total }, optional(size, bytes)),
  ]);
  const stored = stored_bytes ?? 0;
  const isShort = total < stored * MIN_EXPLAINED_SHARE;
  if (complete && rows.length === 0) return [note("There are no keys.")];
  return [
    note(
      complete
        ? "Every key was counted. Sizes are estimates."
        : `Estimated from a sample of ${plural(sampled_keys, "key")}.`,
      unsampled_keys > 0 &&
        ` It leaves out about ${plural(unsampled_keys, "key")}, which probably share hash tags.`,
      isShort && ` The rows add up to ${bytes(total)}, but the last count was ${bytes(stored)}.`,
    ),
    rows.length > 0 && h("div", { class: "scroll" }, table(["Prefix", "Keys", "Size"], rows)),
  ];
}

/** @type {(page: ValuePage & Cursors) => Child[]} */
function describeOpenKey(page) {
  const isText = page.type === "string" || page.type === "ReJSON-RL";
  const isSearch = !isText && Boolean(address.containing);
  const pager = valuePane.pager(page, (from) => link({ from }), isSearch ? "Find more" : "Next");
  // The form is outside the pane, so that it keeps the focus while a search is loading.
  show("find", !isText);
  const searched = page.type !== "string" && page.type !== "ReJSON-RL" && SEARCHED[page.type];
  render(byId("find-label"), searched && `${searched} that contain`);
  const offset = isText && page.items[0]?.offset;
  const whole = isText && !offset && page.next === null ? page.items[0]?.value : undefined;
  isJson = page.type === "ReJSON-RL" || holdsJson(whole);
  const nMatches = page.items.length;
  return [
    describeKey(page),
    page.type === "stream" && describeGroups(page.groups),
    h(
      "div",
      { class: "toolbar" },
      !isSearch && seekForm(page),
      isSearch && nMatches > 0 && note(`${count(nMatches)} found`, page.next !== null && " so far"),
      isText && downloadButton(),
      pager,
    ),
    Boolean(offset) && note(`From byte ${offset}`),
    isSearch && page.items.length === 0
      ? note(page.next === null ? `No ${page.start && "further "}match.` : "No match so far.")
      : describeValue(page, address.format),
  ];
}

/** @type {(data?: Data) => boolean} */
const holdsJson = (data) => Boolean(data && "text" in data && indentJson(data.text));

/**
 * A link could not send the credentials, so the page fetches the value and then saves it.
 * @param {Data} [element] Without one, it saves the whole key.
 */
async function save(element) {
  const { database, key = "", containing } = address;
  const name = fileName(key, element ? holdsJson(element) : isJson);
  show("download-error", false);
  try {
    const blob =
      element && !element.truncated
        ? new Blob([bytesOf(element)])
        : await api.download({ database, key, containing }, element?.source);
    const anchor = document.createElement("a");
    anchor.href = URL.createObjectURL(blob);
    anchor.download = name;
    anchor.click();
    setTimeout(() => URL.revokeObjectURL(anchor.href), SAVE_MS);
  } catch (error) {
    render(byId("download-error"), sentence(`the download failed: ${api.explain(error)}`));
    show("download-error", true);
  }
}

/**
 * The first database that has keys. A link to a key must not depend on where other keys are.
 * @type {(wanted: Address) => number | undefined}
 */
function defaultDatabase({ key }) {
  const used = figures.find(({ database, keys }) => keys > 0 && databases.includes(database));
  return used && key === undefined ? used.database : databases[0];
}

function showControls() {
  const { database = "", prefix, delimiter, pattern = "", type = "", format = "", key } = address;
  const values = {
    "search-database": database,
    type,
    format,
    containing: address.containing ?? "",
    delimiter: delimiter || ":",
  };
  for (const [id, value] of Object.entries(values)) field(id).value = decode(value);
  field("pattern").value = decodePattern(pattern);
  show("scope", Boolean(prefix));
  render(byId("prefix"), decodeName(prefix ?? ""));
  render(byId("value-title"), key !== undefined && literal(decodeName(key)));
  setAttribute(byId("all-keys"), "href", searchLink({ prefix: "" }));
  setAttribute(byId("close"), "href", keyLink(undefined));
  setAttribute(byId("to-keys"), "href", link({}));
  show("value-card", key !== undefined);
  show("prefix-card", key === undefined);
}

/**
 * Shows the view that the address names.
 * @param {object[]} refreshed The panes that read their data again, even for the same address.
 */
export function showAddress(...refreshed) {
  const wanted = parseFragment(location.hash);
  const isEntering = byId("key-browser").hidden;
  show("cluster-view", !wanted);
  show("key-browser", Boolean(wanted));
  setAttribute(byId("to-cluster"), "aria-current", wanted ? null : "page");
  setAttribute(byId("to-keys"), "aria-current", wanted ? "page" : null);
  if (!wanted || databases.length === 0) return clearPanes();

  const keyBefore = isEntering ? undefined : address.key;
  const wasInValue = byId("value-card").contains(document.activeElement);
  address = { ...wanted, database: wanted.database || `${defaultDatabase(wanted)}` };
  const { database, prefix, delimiter, pattern, type, cursor, key, containing, from } = address;
  lastKey = key ?? lastKey;
  showControls();
  show("download-error", false);
  if (key !== keyBefore) show("find", false);
  keyPane.show({ database, prefix, pattern, type, cursor }, refreshed.includes(keyPane));
  if (key !== undefined) {
    valuePane.show({ database, key, containing, cursor: from }, refreshed.includes(valuePane));
    if (key !== keyBefore) byId("value-title").focus();
    return;
  }
  valuePane.clear();
  prefixPane.show({ database, prefix, delimiter }, refreshed.includes(prefixPane));
  if (isEntering) byId("search-database").focus();
  else if (wasInValue)
    (keyLinks().find((it) => it.tabIndex === 0) ?? byId("key-list-title")).focus();
}

const keyLinks = () => [...(byId("key-list").querySelector("tbody")?.querySelectorAll("a") ?? [])];

function clearPanes() {
  matches = undefined;
  for (const pane of [keyPane, prefixPane, valuePane]) pane.clear();
}

/**
 * Starts again if the user's databases have changed. Otherwise, polling reads no keys.
 * @param {Overview} overview
 */
export function updateKeyBrowser(overview) {
  figures = overview.status?.databases ?? [];
  for (const pane of [keyPane, prefixPane, valuePane]) pane.recover();
  const readable = readableDatabases(overview);
  if (readable.join() === databases.join()) return;
  databases = readable;
  render(byId("search-database"), ...databaseOptions(overview));
  clearPanes();
  showAddress();
}

/** @type {(fragment: string, ...refreshed: object[]) => void} */
function go(fragment, ...refreshed) {
  if (fragment !== link({})) history.pushState(history.state, "", fragment);
  showAddress(...refreshed);
}

export function connectKeyBrowser() {
  /** @param {string} id */
  const entered = (id) => encode(field(id).value);
  const submitSearch = () => {
    const database = entered("search-database");
    const prefix = database === address.database ? address.prefix : "";
    const fragment = searchLink({
      database,
      prefix,
      pattern: encodePattern(field("pattern").value),
      type: entered("type"),
    });
    if (fragment === link({})) showAddress(keyPane, prefixPane);
    else go(fragment, keyPane);
  };
  onSubmit("search", submitSearch);
  for (const id of ["search-database", "type"]) byId(id).addEventListener("change", submitSearch);
  for (const id of ["delimiter", "format"]) {
    byId(id).addEventListener("change", () => go(link({ [id]: entered(id) })));
  }
  onSubmit("value", () => go(link({ from: entered("position") })));
  onSubmit("find", () => go(link({ containing: entered("containing"), from: "" }), valuePane));
  byId("value").addEventListener("click", (event) => {
    const part = closest(event, "[data-download]")?.dataset.download;
    if (part !== undefined) save(downloads[Number(part)]);
  });
  byId("refresh").addEventListener("click", () => showAddress(keyPane, valuePane));
  byId("value-card").addEventListener("keydown", ({ key }) => {
    if (key === "Escape") go(keyLink(undefined));
  });
  byId("key-list").addEventListener("keydown", (event) => moveFocus(event, keyLinks()));
}
