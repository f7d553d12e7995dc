// Formats numbers and times for display.

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const rounded = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const timeOfDay = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const day = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium" });

/** Stands for a value that is not known. */
export const UNKNOWN = "–";

/** @type {(value: number) => string} */
export const count = (value) => (value < 1e7 ? whole : short).format(value);

/** @type {(value: number) => string} */
export const compact = (value) => short.format(value);

/** @type {(value: number, noun: string) => string} */
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

/** @type {(fraction: number) => string} */
export const percent = (fraction) =>
  fraction > 0 && fraction < 0.001 ? "<0.1%" : `${(fraction * 100).toFixed(1)}%`;

/** @param {number} value */
export function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = units.findIndex((_, index) => value < 1000 * 1024 ** index);
  return `${rounded.format(value / 1024 ** (power < 0 ? 5 : power))} ${units[power] ?? "PiB"}`;
}

/** @type {(ms: number) => string} */
export const latency = (ms) =>
  ms < 1000 ? `${rounded.format(Number(ms.toFixed(2)))} ms` : `${rounded.format(ms / 1000)} s`;

/** @param {number} ms */
export function duration(ms) {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  if (seconds < 120) return plural(seconds, "second");
  const minutes = Math.round(seconds / 60);
  if (minutes < 120) return plural(minutes, "minute");
  const hours = Math.round(minutes / 60);
  return hours < 48 ? twoUnits(minutes, 60, "hour", "minute") : twoUnits(hours, 24, "day", "hour");
}

/** @type {(value: number, factor: number, large: string, small: string) => string} */
const twoUnits = (value, factor, large, small) =>
  plural(Math.floor(value / factor), large) +
  (value % factor ? ` ${plural(value % factor, small)}` : "");

/** @type {(text: string, isLowerBound: boolean) => string} */
export const atLeast = (text, isLowerBound) => (isLowerBound ? `≥ ${text}` : text);

/** @type {(unixMs: number) => string} */
export const clock = (unixMs) => timeOfDay.format(unixMs);

/** @type {(unixMs: number) => string} */
export const date = (unixMs) => day.format(unixMs);

/**
 * Capitalizes the first word, unless it is a name such as `kv-0`.
 * @type {(text: string) => string}
 */
export const capitalize = (text) =>
  text.replace(/^[a-z](?=[a-z]*([ :,]|$))/, (first) => first.toUpperCase());

/** @type {(text: string) => string} */
export const sentence = (text) => capitalize(text) + (/(^|[.?!])$/.test(text) ? "" : ".");

/** @type {(values: number[]) => number} */
export const sum = (values) => values.reduce((total, value) => total + value, 0);

/** @type {(value: number | null | undefined, toText: (value: number) => string) => string} */
export const optional = (value, toText) => (typeof value === "number" ? toText(value) : UNKNOWN);

/** Sorts `kv-2` before `kv-10`. */
export const byName = new Intl.Collator("en", { numeric: true }).compare;
