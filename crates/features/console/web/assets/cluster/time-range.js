// The time range of plots: a span that ends now, or one between two fixed times. It is kept in the address.

import { h, update } from "../lib/dom.js";
import { duration, parseDuration, time } from "../lib/format.js";
import { remember } from "../lib/route.js";
import { ask } from "../ui/dialog.js";
import { timeField } from "../ui/fields.js";

const PRESETS = ["5m", "15m", "1h", "6h", "24h"];
const DEFAULT_SECONDS = 900;
/** A shorter range has too few points for a line. */
const SECONDS_MIN = 10;
/** The history that nodes keep. */
const SECONDS_MAX = 86_400;

export class TimeRange {
  /** @type {Api.HistoryQuery} */
  query;
  node = h("div", { class: "segments wrapping", role: "group", "aria-label": "Time range" });
  #onChange;

  /**
   * @param {URLSearchParams} params
   * @param {() => unknown} onChange
   */
  constructor(params, onChange) {
    const [range, until] = [params.get("range") ?? "", params.get("until") ?? ""];
    this.query = {
      range_seconds: /^(\d+[dhms])+$/.test(range) ? clamp(parseDuration(range)) : DEFAULT_SECONDS,
      until_ms: /^\d{13}$/.test(until) ? Number(until) : undefined,
    };
    this.#onChange = onChange;
    this.#render();
  }

  /**
   * @param {number} seconds
   * @param {number} [untilMs] Without it, the range moves with the present.
   */
  set(seconds, untilMs) {
    this.query = { range_seconds: clamp(seconds), until_ms: untilMs };
    remember({ range: `${this.query.range_seconds}s`, until: untilMs });
    this.#render();
    this.#onChange();
  }

  #render() {
    const { range_seconds: seconds, until_ms: until } = this.query;
    const preset = PRESETS.find((name) => !until && parseDuration(name) === seconds);
    const custom = until ? `${duration(seconds)} until ${time(until)}` : `Last ${duration(seconds)}`;
    /** @type {(label: string, isPressed: boolean, onclick: () => unknown) => HTMLElement} */
    const choice = (label, isPressed, onclick) =>
      h("button", { type: "button", "aria-pressed": String(isPressed), onclick }, label);
    update(
      this.node,
      PRESETS.map((name) => choice(name, name === preset, () => this.set(parseDuration(name)))),
      choice(preset ? "Custom" : custom, !preset, () => this.#ask()),
    );
  }

  #ask() {
    const { range_seconds: seconds, until_ms: untilMs } = this.query;
    const from = timeField("From", (untilMs ?? Date.now()) - 1000 * seconds, { required: true });
    const until = timeField("Until", untilMs ?? undefined, { hint: "Leave it empty to follow the present." });
    const run = async () => {
      const [start, end] = [Number(from.value()), Math.min(until.value() ?? Infinity, Date.now())];
      if (start >= end) throw new Error("the range must begin in the past, and before its end");
      if (end < Date.now() - 1000 * SECONDS_MAX) throw new Error("nodes keep only the last 24 hours");
      this.set((end - start) / 1000, until.value() && end);
    };
    const hint = h("p", "detail", "Nodes keep the last 24 hours. You can also drag across a plot to zoom in.");
    return ask({ title: "Time range", body: [from.node, until.node, hint], action: "Show", run });
  }
}

/** @param {number} seconds */
const clamp = (seconds) => Math.min(Math.max(Math.round(seconds), SECONDS_MIN), SECONDS_MAX);
