// Shows byte strings as text, JSON or hexadecimal, and encodes them for URLs.

/** @import { Data } from "./types.js" */

const BYTES_PER_LINE = 16;
const MAX_FILE_NAME = 48;
/** JSON is not indented if it would grow by more than this factor, as deep nesting makes it. */
const MAX_JSON_GROWTH = 10;
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/g;
/** Characters that cannot be seen or that rearrange their neighbours, and the escape character. */
const ESCAPED_IN_NAMES = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\\]/gu;
/** Values keep their lines, and the joiners that emoji and some scripts need. */
const ESCAPED_IN_VALUES = /(?![\t\n\p{Join_Control}]|\r\n)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;
/** @type {Record<string, string>} */
const SHORT_ESCAPES = { "\t": "\\t", "\n": "\\n", "\r": "\\r", "\\": "\\\\" };

const encoder = new TextEncoder();

/** @type {(byte: number) => string} */
const hex = (byte) => byte.toString(16).padStart(2, "0");

/** @type {(data: Data) => Uint8Array<ArrayBuffer>} */
export const bytesOf = (data) =>
  "text" in data
    ? encoder.encode(data.text)
    : Uint8Array.from(atob(data.base64), (char) => char.charCodeAt(0));

/** @type {(bytes: Uint8Array) => string} */
const escapeBytes = (bytes) =>
  Array.from(bytes, (byte) => {
    const char = String.fromCharCode(byte);
    return SHORT_ESCAPES[char] ?? (/[ -~]/.test(char) ? char : `\\x${hex(byte)}`);
  }).join("");

/** @type {(bytes: Uint8Array, escaped: RegExp) => string} */
function printable(bytes, escaped) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
    return text.replace(escaped, (char) => escapeBytes(encoder.encode(char)));
  } catch {
    return escapeBytes(bytes);
  }
}

/** @type {(data: Data) => string} One line, with escapes for whatever cannot be seen. */
export const nameText = (data) =>
  printable(bytesOf(data), ESCAPED_IN_NAMES) + (data.truncated ? "…" : "");

/** @type {(data: Data) => string} */
export const valueText = (data) => printable(bytesOf(data), ESCAPED_IN_VALUES);

/** @type {(data: Data) => boolean} */
export const isBinary = (data) => !("text" in data) || /(?![\t\n\r])\p{Cc}/u.test(data.text);

/** @type {(data: Data) => string} */
export const hexText = (data) => Array.from(bytesOf(data), hex).join(" ");

/**
 * Lines of offset, bytes and ASCII. `offset` is that of the first byte.
 * @type {(data: Data, offset: number) => string}
 */
export function hexDump(data, offset) {
  const bytes = bytesOf(data);
  const lines = [];
  for (let start = 0; start < bytes.length; start += BYTES_PER_LINE) {
    const line = bytes.subarray(start, start + BYTES_PER_LINE);
    const position = hex(offset + start).padStart(8, "0");
    const digits = Array.from(line, hex).join(" ");
    const ascii = String.fromCharCode(...line).replace(/[^ -~]/g, ".");
    lines.push(`${position}  ${digits.padEnd(3 * BYTES_PER_LINE)} ${ascii}`);
  }
  return lines.join("\n");
}

/**
 * Indents a JSON object or array, and returns undefined for any other text. It copies the tokens,
 * because parsing would round large numbers, and drop or reorder members.
 * @type {(text: string) => string | undefined}
 */
export function indentJson(text) {
  if (!/^\s*[{[]/.test(text)) return undefined;
  try {
    JSON.parse(text);
  } catch {
    return undefined;
  }
  let result = "";
  let depth = 0;
  for (const [token] of text.matchAll(JSON_TOKEN)) {
    const opens = token === "{" || token === "[";
    const closes = token === "}" || token === "]";
    depth += Number(opens) - Number(closes);
    const newLine = `\n${"  ".repeat(depth)}`;
    if (opens || token === ",") result += token + newLine;
    else if (closes) result += newLine + token;
    else result += token === ":" ? ": " : token;
    if (result.length > text.length * MAX_JSON_GROWTH) return undefined;
  }
  return result;
}

/** @type {(bytes: Uint8Array) => string} */
const percentEncode = (bytes) =>
  Array.from(bytes, (byte) => {
    const char = String.fromCharCode(byte);
    return /[\w.:*/-]/.test(char) ? char : `%${hex(byte).toUpperCase()}`;
  }).join("");

/** @type {(encoded: string) => Uint8Array} Keeps a percent sign that starts no escape. */
const percentDecode = (encoded) =>
  Uint8Array.from(
    encoded
      .split(/%([\da-f]{2})/i)
      .flatMap((part, index) =>
        index % 2 ? Number.parseInt(part, 16) : [...encoder.encode(part)],
      ),
  );

/** @type {(text: string) => string} */
export const encode = (text) => percentEncode(encoder.encode(text));

/** @type {(encoded: string) => string} */
export const decode = (encoded) => new TextDecoder().decode(percentDecode(encoded));

/** @type {(encoded: string) => string} Gives equal bytes the same percent-encoding. */
export const normalize = (encoded) => percentEncode(percentDecode(encoded));

/** @type {(encoded: string) => string} Like `nameText`, for percent-encoded bytes. */
export const decodeName = (encoded) => printable(percentDecode(encoded), ESCAPED_IN_NAMES);

/** @type {(name: string) => string} Percent-encodes the bytes that an escaped name stands for. */
export const encodeName = (name) =>
  name.replace(/\\x([\da-f]{2})|\\.|[^\\]+/g, (part, digits) => {
    if (digits) return `%${digits}`;
    return encode(Object.keys(SHORT_ESCAPES).find((char) => SHORT_ESCAPES[char] === part) ?? part);
  });

/**
 * Like `encodeName`. A doubled backslash stays, because that is also how a pattern escapes one.
 * @type {(pattern: string) => string}
 */
export const encodePattern = (pattern) =>
  normalize(pattern.split("\\\\").map(encodeName).join("%5C%5C"));

/** @type {(encoded: string) => string} Reverses `encodePattern`. */
export const decodePattern = (encoded) => decodeName(encoded).replaceAll("\\\\", "\\");

/** @type {(encodedKey: string, isJson: boolean) => string} Keeps the letters of every script. */
export function fileName(encodedKey, isJson) {
  const name = [...decode(encodedKey).replace(/[^\p{L}\p{M}\p{N}-]/gu, "_")];
  return `${name.slice(0, MAX_FILE_NAME).join("") || "value"}.${isJson ? "json" : "bin"}`;
}
