// Describes an open key: its type, size, TTL and shard, and one page of its value.

/** @import { Child } from "./dom.js" */
/** @import { ConsumerGroups, Data, StreamEntry, ValuePage } from "./types.js" */

import { hexDump, hexText, indentJson, isBinary, nameText, valueText } from "./bytes.js";
import { fact, h, note, scrollable, table } from "./dom.js";
import { bytes, count, duration, optional, plural, UNKNOWN } from "./format.js";
import { shardLabel } from "./ring.js";

/** A longer element of a collection is collapsed to this many characters. */
const PREVIEW_LENGTH = 96;

/** @type {Data[]} The elements on the page that can be downloaded, by `data-download`. */
export const downloads = [];

/** @type {(data: Data, format?: string) => boolean} Without a format, the data decides. */
const isHex = (data, format) => (format ? format === "hex" : isBinary(data));

/** @type {(data: Data, format?: string) => string | undefined} */
function asJson(data, format) {
  const text = !format && "text" in data ? indentJson(data.text) : undefined;
  return text && valueText({ ...data, text });
}

/** @type {(data: Data, format?: string, offset?: number) => Child} */
const block = (data, format, offset = 0) =>
  isHex(data, format)
    ? h("pre", { class: "hex" }, hexDump(data, offset))
    : h("pre", {}, asJson(data, format) ?? valueText(data));

/** @type {(text: string) => Child} A key, field or element on one line. */
export const literal = (text) =>
  text ? h("bdi", {}, text) : h("span", { class: "note" }, "(empty)");

/** @type {(data?: Data) => Child} Without an element, it downloads the whole key. */
export const downloadButton = (data) =>
  h(
    "button",
    { type: "button", "data-download": data ? downloads.push(data) - 1 : "key" },
    "Download",
  );

/** @type {(data: Data, format?: string) => Child} */
function element(data, format) {
  const label = isHex(data, format) && h("span", { class: "note" }, "hex ");
  const text = label ? hexText(data) : valueText(data);
  const isCut = text.length > PREVIEW_LENGTH || data.truncated;
  if (!isCut && !isBinary(data) && !asJson(data, format))
    return h("div", { class: "key" }, label, literal(text));
  const preview = text.slice(0, PREVIEW_LENGTH).replace(/\s+|\p{Cs}/gu, " ");
  return h(
    "details",
    { class: "key" },
    h("summary", {}, label, literal(preview), isCut && "…"),
    data.truncated && note(`Only the start of its ${bytes(data.bytes)} is shown.`),
    downloadButton(data),
    block(data, format),
  );
}

/** @type {(entry: StreamEntry, format?: string) => Child} */
const streamFields = ({ fields, field_count }, format) =>
  h(
    "div",
    { class: "key" },
    h(
      "dl",
      {},
      ...fields.map(({ field, value }) =>
        fact(field.truncated ? element(field) : literal(nameText(field)), element(value, format)),
      ),
    ),
    field_count > fields.length &&
      note(`And ${plural(field_count - fields.length, "more field")}.`),
  );

/** @type {(page: ValuePage, format?: string) => Child} */
function contents({ type, items }, format) {
  /** @type {(data: Data) => Child} */
  const cell = (data) => element(data, format);
  downloads.length = 0;
  switch (type) {
    case "string":
    case "ReJSON-RL":
      return items[0]?.value.bytes ? block(items[0].value, format, items[0].offset) : literal("");
    case "list":
      return table(
        ["Index", "Element"],
        items.map(({ index, value }) => [`${index}`, cell(value)]),
      );
    case "set":
      return table(
        ["Member"],
        items.map(({ value }) => [cell(value)]),
      );
    case "zset":
      return table(
        ["Rank", "Member", "Score"],
        items.map(({ index, value, score }) => [`${index ?? UNKNOWN}`, cell(value), score]),
      );
    case "hash": {
      const width = items.some(({ ttl_ms }) => ttl_ms !== null) ? 3 : 2;
      const rows = items.map(({ field, value, ttl_ms }) =>
        [element(field), cell(value), optional(ttl_ms, duration)].slice(0, width),
      );
      return table(["Field", "Value", "TTL"].slice(0, width), rows);
    }
    case "stream":
      return table(
        ["ID", "Fields"],
        items.map((entry) => [entry.id, streamFields(entry, format)]),
      );
  }
}

/** @type {(page: ValuePage) => Child} */
export const describeKey = ({ type, length, bytes: size, ttl_ms, shard }) =>
  h(
    "dl",
    { class: "facts" },
    fact("Type", type),
    fact("Length", plural(length, type === "string" || type === "ReJSON-RL" ? "byte" : "element")),
    fact("Size", optional(size, bytes)),
    fact("TTL", ttl_ms === null ? "None" : duration(ttl_ms)),
    fact("Shard", shard === null ? UNKNOWN : shardLabel(shard)),
  );

/** @type {(groups?: ConsumerGroups | null) => Child} */
export function describeGroups(groups) {
  if (groups === null) return note("The consumer groups could not be read.");
  if (!groups?.count) return null;
  const rows = groups.items.map(({ name, consumers, pending, lag, last_delivered_id }) => [
    h("div", { class: "key" }, literal(nameText(name))),
    count(consumers),
    count(pending),
    optional(lag, count),
    last_delivered_id,
  ]);
  const columns = ["Consumer group", "Consumers", "Pending", "Lag", "Last delivered"];
  return h(
    "div",
    {},
    scrollable("Consumer groups", table(columns, rows)),
    groups.count > rows.length && note(`And ${plural(groups.count - rows.length, "more group")}.`),
  );
}

/** @type {(page: ValuePage & { start: string }, format?: string) => Child} */
export const describeValue = (page, format) =>
  page.items.length > 0
    ? scrollable("Value", contents(page, format), page.start)
    : note("There is nothing on this page.");

/** @type {(page: ValuePage & { start: string }) => Child} A form that jumps to a position. */
export function seekForm({ type, start, cursor }) {
  if (type === "set" || type === "hash" || (start === "" && cursor === null)) return null;
  const positions = { list: "index", zset: "rank", stream: "ID" };
  const unit = type === "string" || type === "ReJSON-RL" ? "byte" : positions[type];
  const syntax = type === "stream" ? { pattern: "\\d+(-\\d+)?" } : { type: "number", min: 0 };
  const attributes = { id: "position", autocomplete: "off", required: "", ...syntax };
  return h(
    "form",
    { class: "fields" },
    h("label", {}, `Go to ${unit}`, h("input", attributes)),
    h("button", { type: "submit" }, "Go"),
  );
}
