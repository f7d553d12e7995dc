// Requests to the router. URLs are relative, so that the page works under a path prefix.

/** @import { Address } from "./address.js" */
/** @import { KeyLocation, KeyPage, Overview, Prefixes, Preview, ValuePage } from "./types.js" */

import { toQuery } from "./address.js";

const MAX_POLL_MS = 5000;
/** Longer than the router's own limit, whose error says more. */
const MAX_BROWSE_MS = 12_000;
const MAX_DOWNLOAD_MS = 120_000;
/** A plan or a change waits for every shard. */
const MAX_CHANGE_MS = 30_000;

/** The Authorization header. It is never stored, so it ends with the page. */
let authorization = "";

/** A request that the router refused, or that got no response (status 0). */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {string} message
   * @param {string} [title] Identifies the kind of error.
   */
  constructor(status, message, title) {
    super(message);
    this.status = status;
    this.title = title;
  }
}

const UNREACHABLE = "no router";

/**
 * Whether the page or the plugin's proxy found no router. The next overview ends such an error.
 * @type {(error: unknown) => boolean}
 */
export const isUnreachable = (error) => error instanceof ApiError && error.title === UNREACHABLE;

/** @type {(user: string, password: string) => void} */
export function setPassword(user, password) {
  const utf8 = new TextEncoder().encode(`${user || "default"}:${password}`);
  authorization = `Basic ${btoa(String.fromCharCode(...utf8))}`;
}

/** @param {string} token */
export function setToken(token) {
  authorization = `Bearer ${token}`;
}

export function forgetCredentials() {
  authorization = "";
}

export const hasCredentials = () => authorization !== "";

/**
 * Sends a GET, or a POST if there is a body, and returns the JSON of the response.
 * @param {string} url
 * @param {number} timeoutMs
 * @param {object} [body]
 * @param {AbortSignal} [cancellation]
 * @param {"json" | "blob"} [form] With "blob", it returns the bytes instead.
 * @throws {ApiError}
 */
async function request(url, timeoutMs, body, cancellation, form = "json") {
  const signal = AbortSignal.timeout(timeoutMs);
  /** @type {(reason: string, title?: string) => never} */
  const fail = (reason, title) => {
    if (signal.aborted) throw new ApiError(0, `no response in ${timeoutMs / 1000} seconds`);
    throw new ApiError(0, reason, title);
  };
  const response = await fetch(url, {
    method: body ? "POST" : "GET",
    headers: {
      ...(authorization && { authorization }),
      ...(body && { "content-type": "application/json" }),
    },
    body: body && JSON.stringify(body),
    // Keeps the browser from opening its own password dialog on a 401.
    credentials: "omit",
    // Under `no-referrer`, some browsers send `Origin: null`, which the router refuses.
    referrerPolicy: "same-origin",
    signal: cancellation ? AbortSignal.any([signal, cancellation]) : signal,
  }).catch(() => fail("the router cannot be reached", UNREACHABLE));
  if (response.ok && form === "blob") return response.blob().catch(() => fail("it was cut off"));
  if (response.ok) return response.json().catch(() => fail("the response is not valid JSON"));
  const problem = await response.json().catch(() => null);
  throw new ApiError(
    response.status,
    problem?.detail ?? `HTTP status ${response.status}`,
    problem?.title,
  );
}

/**
 * Leaves out the ring if its version is `ring`, and the samples up to the time `since`.
 * @type {(ring?: string, since?: number) => Promise<Overview>}
 */
export function overview(ring, since) {
  const query = new URLSearchParams({ ...(ring && { ring }), ...(since && { since: `${since}` }) });
  return request(`overview?${query}`, MAX_POLL_MS);
}

/** @type {(encodedKey: string, database: string, inspect: boolean) => Promise<KeyLocation>} */
export const locate = (encodedKey, database, inspect) =>
  request(
    `locate?key=${encodedKey}&database=${database || 0}${inspect ? "&inspect" : ""}`,
    MAX_POLL_MS,
  );

/** @type {(path: string, query: Address, signal: AbortSignal) => ReturnType<typeof request>} */
const browse = (path, query, signal) =>
  request(`${path}?${toQuery(query)}`, MAX_BROWSE_MS, undefined, signal);

/** @type {(query: Address, signal: AbortSignal) => Promise<KeyPage>} */
export const keys = (query, signal) => browse("keys", query, signal);

/** @type {(query: Address, signal: AbortSignal) => Promise<Prefixes>} */
export const prefixes = (query, signal) => browse("keys/prefixes", query, signal);

/** @type {(query: Address, signal: AbortSignal) => Promise<ValuePage>} */
export const value = (query, signal) => browse("keys/value", query, signal);

/**
 * Fetches a whole string or document, or the truncated element that has this `source`.
 * @type {(query: Address, source?: string) => Promise<Blob>}
 */
export const download = (query, source = "") =>
  request(
    `keys/download?${toQuery(query)}&source=${source}`,
    MAX_DOWNLOAD_MS,
    undefined,
    undefined,
    "blob",
  );

/** @type {(shards: number) => Promise<Preview>} */
export const plan = (shards) => request(`plan?shards=${shards}&estimate=true`, MAX_CHANGE_MS);

/** @type {() => Promise<Preview>} */
export const planBalance = () => request("plan?balance=true&estimate=true", MAX_CHANGE_MS);

/** @type {() => Promise<{ request: string }>} */
export const balance = () => request("balance", MAX_CHANGE_MS, {});

/** @type {(shards: number) => Promise<unknown>} */
export const scale = (shards) => request("scale", MAX_CHANGE_MS, { shards });

/** @type {(error: unknown) => string} */
export const explain = (error) => (error instanceof Error ? error.message : String(error));
