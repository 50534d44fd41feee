// Numbers, sizes and times as people read them.

const WHOLE = new Intl.NumberFormat("en");
const ROUNDED = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const CLOCK = new Intl.DateTimeFormat(undefined, { timeStyle: "medium", hourCycle: "h23" });
const MINUTE = new Intl.DateTimeFormat(undefined, { timeStyle: "short", hourCycle: "h23" });
const DAY = new Intl.DateTimeFormat(undefined, { month: "short", day: "numeric" });
const UTC_DAY = new Intl.DateTimeFormat(undefined, { month: "short", day: "numeric", timeZone: "UTC" });
/** @type {Record<string, number>} */
const UNIT_SECONDS = { d: 86_400, h: 3600, m: 60, s: 1 };

/** @param {number} number */
export const count = (number) => WHOLE.format(number);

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
  return `${ROUNDED.format(bytes / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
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

/**
 * The seconds in a text such as `90`, `15m` or `1d 12h`.
 * @param {string} text
 */
export function parseDuration(text) {
  const compacted = text.replace(/\s/g, "").toLowerCase();
  if (!/^(\d+|(\d+[dhms])+)$/.test(compacted))
    throw new Error(`"${text}" is not a duration such as 90s, 15m, 12h or 7d`);
  const parts = [...compacted.matchAll(/(\d+)([dhms]?)/g)];
  return parts.reduce((sum, [, number, unit]) => sum + Number(number) * UNIT_SECONDS[unit || "s"], 0);
}

/** @param {number} ms */
export const clock = (ms) => CLOCK.format(ms);

/** @param {number} ms */
export const minute = (ms) => MINUTE.format(ms);

/** @param {number} ms */
export const utcDay = (ms) => UTC_DAY.format(ms);

/** @param {number} ms */
export const time = (ms) => `${DAY.format(ms)}, ${CLOCK.format(ms)}`;

/** @param {number} ms */
export const ago = (ms) => `${duration((Date.now() - ms) / 1000)} ago`;

/** @param {number[]} nodes */
export const nodeList = (nodes) => `${nodes.length === 1 ? "node" : "nodes"} ${nodes.join(", ")}`;
