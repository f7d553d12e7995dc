// The key browser's state, which lives in the URL's fragment so that links and Back work.

import { normalize } from "./bytes.js";

const PARAMETERS = /** @type {const} */ ([
  "database",
  "prefix",
  "delimiter",
  "pattern",
  "type",
  "cursor",
  "key",
  "containing",
  "from",
  "format",
]);

/**
 * Values stay percent-encoded, because keys need not be UTF-8. `cursor` selects the page of keys,
 * `containing` the elements of the open key, and `from` their page.
 * @typedef {Partial<Record<(typeof PARAMETERS)[number], string>>} Address
 */

/** @type {(address: Address) => string} Omits empty values, except for the empty key. */
export const toQuery = (address) =>
  PARAMETERS.filter((name) => (name === "key" ? address.key !== undefined : address[name]))
    .map((name) => `${name}=${normalize(address[name] ?? "")}`)
    .join("&");

/** @type {(address: Address) => string} */
export const toFragment = (address) => `#keys?${toQuery(address)}`;

/** @type {(fragment: string) => Address | undefined} Undefined outside the key browser. */
export function parseFragment(fragment) {
  if (!/^#keys(\?|$)/.test(fragment)) return undefined;
  const pairs = [...fragment.matchAll(/[?&](\w+)=([^&]*)/g)];
  return Object.fromEntries(pairs.map(([, name, value]) => [name, normalize(value ?? "")]));
}
