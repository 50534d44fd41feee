// Numbers, sizes and times as people read them.

const WHOLE = new Intl.NumberFormat("en");
const ROUNDED = new Intl.NumberFormat("en", { maximumSignificantDigits: 3, useGrouping: false });
const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const CLOCK = new Intl.DateTimeFormat(undefined, { timeStyle: "medium", hourCycle: "h23" });
const MINUTE = new Intl.DateTimeFormat(undefined, { timeStyle: "short", hourCycle: "h23" });
const UTC_DAY = new Intl.DateTimeFormat(undefined, { month: "short", day: "numeric", timeZone: "UTC" });
/** @type {Record<string, number>} */
const UNIT_SECONDS = { d: 86_400, h: 3600, m: 60, s: 1 };
const SIZE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
/** @type {[string, number][]} Decimal and binary units, ascending. */
const UNIT_BYTES = SIZE_UNITS.flatMap((unit, power) => [
  [unit.replace("i", ""), 1000 ** power],
  [unit, 1024 ** power],
]);

/** @param {number} number */
export const count = (number) => WHOLE.format(number);

/**
 * The number in a text such as `5000`, `5,000` or `5k`.
 * @param {string} text
 */
export function parseCount(text) {
  const isValid = /^(\d+k?|[1-9]\d{0,2}([,_]\d{3})+)$/i.test(text);
  const number = Number(text.replace(/[,_]/g, "").replace(/k/i, "000"));
  if (!isValid || !Number.isSafeInteger(number)) throw new Error(`"${text}" is not a whole number such as 500 or 20k`);
  return number;
}

/**
 * A layout as the command line names it.
 * @param {string} layout
 */
export const layoutName = (layout) => (layout === "coordination" ? "etcd" : layout);

/** @param {number} number */
export const compact = (number) => COMPACT.format(number);

/**
 * @param {number} number
 * @param {string} one
 * @param {string} many
 */
export const plural = (number, one, many = `${one}s`) => `${count(number)} ${number === 1 ? one : many}`;

/** @param {number} bytes */
export function size(bytes) {
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), 5);
  return `${ROUNDED.format(bytes / 1024 ** power)} ${SIZE_UNITS[power]}`;
}

/**
 * A size that `parseSize` reads back without rounding.
 * @param {number} bytes
 */
export function exactSize(bytes) {
  const [unit, factor] = UNIT_BYTES.findLast(([, factor]) => bytes % factor === 0) ?? ["B", 1];
  return `${bytes / factor} ${unit}`;
}

/**
 * The bytes in a text such as `10 MB` or `1.5GiB`. The unit is required, so that `10` does not pass as ten bytes.
 * @param {string} text
 */
export function parseSize(text) {
  const [, number, name] = /^(\d+(?:\.\d+)?)\s*([a-z]+)$/.exec(text.trim().toLowerCase()) ?? [];
  const [, factor = NaN] = UNIT_BYTES.find(([unit]) => unit.toLowerCase() === name) ?? [];
  const bytes = Math.round(Number(number) * factor);
  if (!Number.isSafeInteger(bytes)) throw new Error(`"${text}" is not a size such as 500 MB or 1.5 GiB`);
  return bytes;
}

/** @param {number} seconds */
export function latency(seconds) {
  if (seconds >= 1) return `${ROUNDED.format(seconds)} s`;
  return seconds >= 1e-3 || seconds === 0
    ? `${ROUNDED.format(seconds * 1e3)} ms`
    : `${ROUNDED.format(seconds * 1e6)} µs`;
}

/**
 * The two largest units of a span, such as `2h 5m`.
 * @param {number} seconds
 */
export function duration(seconds) {
  let rest = Math.max(0, Math.round(seconds));
  const units = Object.entries(UNIT_SECONDS).filter(([, length]) => length <= Math.max(rest, 1));
  const parts = units.slice(0, 2).map(([unit, length]) => {
    const whole = Math.floor(rest / length);
    rest %= length;
    return whole ? `${whole}${unit}` : "";
  });
  return parts.join(" ").trim() || "0s";
}

/** @type {[RegExp, number][]} */
const UNIT_NAMES = [
  [/^(s|secs?|seconds?)?$/, 1],
  [/^(m|mins?|minutes?)$/, 60],
  [/^(h|hours?)$/, 3600],
  [/^(d|days?)$/, 86_400],
  [/^(w|weeks?)$/, 7 * 86_400],
  [/^(mo|months?)$/, 30 * 86_400],
  [/^(y|years?)$/, 365 * 86_400],
];

/**
 * The seconds in a text such as `90`, `15m`, `1d 12h` or `6 months`.
 * @param {string} text
 */
export function parseDuration(text) {
  const compacted = text.replace(/\s/g, "");
  const malformed = new Error(`"${text}" is not a duration such as 90s, 15m, 12h, 7d or 6 months`);
  if (!/^(\d+|(\d+[a-z]+)+)$/i.test(compacted)) throw malformed;
  let seconds = 0;
  for (const [, number, unit] of compacted.matchAll(/(\d+)([a-z]*)/gi)) {
    if (unit === "M") throw new Error(`"${text}" is ambiguous: write ${number} minutes or ${number} months`);
    const found = UNIT_NAMES.find(([names]) => names.test(unit.toLowerCase()));
    if (!found) throw malformed;
    seconds += Number(number) * found[1];
  }
  return seconds;
}

/** @param {number} ms */
export const clock = (ms) => CLOCK.format(ms);

/** @param {number} ms */
export const minute = (ms) => MINUTE.format(ms);

/** @param {number} ms */
export const utcDay = (ms) => UTC_DAY.format(ms);

/**
 * In the browser's zone, and in a form that the command line reads: `2026-03-01 14:05:09`.
 * @param {number} ms
 */
export function time(ms) {
  const local = new Date(ms - 60_000 * new Date(ms).getTimezoneOffset());
  // A client can set an expiry beyond the range of dates.
  return local.getUTCFullYear() <= 9999 ? local.toISOString().slice(0, 19).replace("T", " ") : "the far future";
}

const TIME = /^(\d{4}-\d\d-\d\d)?[ T]*(\d\d:\d\d(?::\d\d(?:\.\d+)?)?)? *(Z|UTC|[+-]\d\d:\d\d)?$/;

/**
 * The milliseconds since 1970 of a time as the console or the command line prints it, of `14:05` today, or of `10m ago`.
 * Without a zone, it is in the browser's.
 * @param {string} text
 */
export function parseTime(text) {
  const span = /^(.*[a-z]) +ago$/i.exec(text);
  const [, day, clock, zone = ""] =
    TIME.exec(text.toUpperCase().replace(/(^| )(\d:)/, (_, blank, hour) => `${blank}0${hour}`)) ?? [];
  const date = day ?? time(Date.now()).slice(0, 10);
  // Dates would take February 30 for a day in March.
  const isValid = (day || clock) && new Date(date).toJSON()?.startsWith(date);
  const absolute = isValid ? Date.parse(`${date}T${clock ?? "00:00"}${zone.replace("UTC", "Z")}`) : NaN;
  const ms = span ? Date.now() - 1000 * parseDuration(span[1]) : absolute;
  if (!(ms >= 0)) throw new Error(`"${text}" is not a time such as 2026-03-01 14:05:09, 14:05 or 10m ago`);
  return ms;
}

/** @param {number} ms */
export const ago = (ms) => `${duration((Date.now() - ms) / 1000)} ago`;

/** @param {number[]} nodes */
export const nodeList = (nodes) => `${nodes.length === 1 ? "node" : "nodes"} ${nodes.join(", ")}`;
