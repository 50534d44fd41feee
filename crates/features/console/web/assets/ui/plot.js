// A line plot over time. The pointer or the arrow keys show the values at one time, and dragging selects a span.

import { h, svg, update } from "../lib/dom.js";
import { clock, minute, utcDay } from "../lib/format.js";

/** @typedef {{ name: string, color: number, values: (number | null)[] }} Line */
/** @typedef {{ startMs: number, stepMs: number, lines: Line[] }} Data */

const HEIGHT = 132;
const MARGIN = { top: 8, right: 6, bottom: 20, left: 54 };
const COLORS = 8;
const TIME_LABEL_WIDTH = 64;
const DAY_MS = 86_400_000;
/** A shorter drag is a click. */
const DRAG_PIXELS_MIN = 8;
const TICK_MINUTES = [0.25, 0.5, 1, 2, 5, 10, 15, 20, 30, 60, 120, 180, 360, 720];

/** @param {number} index */
export const colorClass = (index) => `color-${index % COLORS}`;

/**
 * The top of an axis: the least round number that is not below `most`, and whose half is round too.
 * @param {number} most
 * @param {boolean} isBytes
 */
function axisTop(most, isBytes) {
  const unit = isBytes ? 1024 ** Math.floor(Math.log2(most) / 10) : 1;
  const decade = 10 ** Math.floor(Math.log10(most / unit));
  return unit * decade * ([1, 2, 3, 4, 6, 8].find((factor) => factor * decade * unit >= most) ?? 10);
}

export class Plot {
  /** @type {Data} */
  #data = { startMs: 0, stepMs: 1, lines: [] };
  /** @type {number | undefined} The index of the point under the cursor. */
  #cursor;
  /** @type {number | undefined} The index at which a drag began. */
  #anchor;
  #options;
  #headline = h("span", "plot-value");
  #canvas;
  node;

  /**
   * @param {object} options
   * @param {string} options.title
   * @param {(value: number) => string} options.format
   * @param {number} options.floor The least top of the axis, so that noise near zero stays flat.
   * @param {boolean} [options.isBytes]
   * @param {(fromMs: number, untilMs: number) => void} [options.onSelect]
   * @param {AbortSignal} signal
   */
  constructor(options, signal) {
    this.#options = options;
    this.#canvas = h("div", {
      class: "plot-canvas",
      tabindex: 0,
      role: "group",
      "aria-label": `${options.title}. The arrow keys read its values.`,
      onpointermove: (/** @type {PointerEvent} */ event) => this.#point(event),
      onpointerdown: (/** @type {PointerEvent} */ event) => this.#beginDrag(event),
      onpointerup: () => this.#endDrag(),
      onpointercancel: () => (this.#anchor = undefined),
      onkeydown: (/** @type {KeyboardEvent} */ event) => this.#step(event),
      onpointerleave: () => this.#moveCursor(undefined),
      onblur: () => this.#moveCursor(undefined),
    });
    this.node = h("div", "card plot", h("div", "plot-head", h("h3", "", options.title), this.#headline), this.#canvas);
    const observer = new ResizeObserver(() => this.#draw());
    observer.observe(this.#canvas);
    signal.addEventListener("abort", () => observer.disconnect());
  }

  /**
   * @param {Data} data
   * @param {import("../lib/dom.js").Child} headline
   */
  set(data, headline) {
    this.#data = data;
    update(this.#headline, headline);
    this.#draw();
  }

  get #lastIndex() {
    return Math.max(1, ...this.#data.lines.map((line) => line.values.length - 1));
  }

  /** Whether each point is a day in UTC. */
  get #isDaily() {
    return this.#data.stepMs === DAY_MS;
  }

  get #innerWidth() {
    return this.#canvas.clientWidth - MARGIN.left - MARGIN.right;
  }

  /** @param {PointerEvent} event */
  #point(event) {
    const share = (event.clientX - this.#canvas.getBoundingClientRect().left - MARGIN.left) / this.#innerWidth;
    this.#moveCursor(Math.round(share * this.#lastIndex));
  }

  /**
   * A finger only reads values.
   * @param {PointerEvent} event
   */
  #beginDrag(event) {
    if (!this.#options.onSelect || event.pointerType === "touch" || event.button !== 0) return;
    this.#canvas.setPointerCapture(event.pointerId);
    this.#point(event);
    this.#anchor = this.#cursor;
  }

  #endDrag() {
    const [anchor, cursor, { startMs, stepMs }] = [this.#anchor, this.#cursor, this.#data];
    this.#anchor = undefined;
    if (anchor === undefined || cursor === undefined) return;
    if ((Math.abs(cursor - anchor) * this.#innerWidth) / this.#lastIndex < DRAG_PIXELS_MIN) return;
    this.#moveCursor(undefined);
    this.#options.onSelect?.(startMs + Math.min(anchor, cursor) * stepMs, startMs + Math.max(anchor, cursor) * stepMs);
  }

  /** @param {KeyboardEvent} event */
  #step(event) {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (step) this.#moveCursor((this.#cursor ?? this.#lastIndex) + step * (event.shiftKey ? 10 : 1));
  }

  /** @param {number | undefined} index */
  #moveCursor(index) {
    this.#cursor = index === undefined ? undefined : Math.min(Math.max(index, 0), this.#lastIndex);
    this.#draw();
  }

  #draw() {
    const [{ lines }, { format, floor, isBytes = false }] = [this.#data, this.#options];
    const [width, last, bottom] = [this.#innerWidth, this.#lastIndex, HEIGHT - MARGIN.bottom];
    if (width <= 0 || lines.length === 0) return update(this.#canvas);
    const top = axisTop(Math.max(floor, ...lines.map((line) => Math.max(...line.values.map(Number)))), isBytes);
    const x = (/** @type {number} */ index) => Math.round(10 * (MARGIN.left + (width * index) / last)) / 10;
    const y = (/** @type {number} */ value) => Math.round(10 * (bottom - ((bottom - MARGIN.top) * value) / top)) / 10;
    const grid = [0, top / 2, top].map((value) => [
      svg("path", { class: "grid", d: `M${x(0)} ${y(value)}H${x(last)}` }),
      svg("text", { x: MARGIN.left - 7, y: y(value) + 4, "text-anchor": "end" }, value ? format(value) : "0"),
    ]);
    const times = this.#ticks().map(({ index, ms }) =>
      svg(
        "text",
        { x: x(index), y: HEIGHT - 3, "text-anchor": "middle" },
        this.#isDaily ? utcDay(ms) : ms % 60_000 ? clock(ms) : minute(ms),
      ),
    );
    const paths = lines.map(({ color, values }) => {
      // `h0` draws a dot for a point between two gaps.
      const steps = values.map((value, index) => {
        if (value === null) return "";
        return (values[index - 1] ?? null) === null ? `M${x(index)} ${y(value)}h0` : `L${x(index)} ${y(value)}`;
      });
      return svg("path", { class: `line ${colorClass(color)}`, d: steps.join("") });
    });
    const at = this.#cursor;
    const rule = at !== undefined && svg("path", { class: "cursor", d: `M${x(at)} ${MARGIN.top}V${bottom}` });
    const selection =
      at !== undefined &&
      this.#anchor !== undefined &&
      svg("path", {
        class: "selection",
        d: `M${x(this.#anchor)} ${MARGIN.top}H${x(at)}V${bottom}H${x(this.#anchor)}Z`,
      });
    const drawing = svg(
      "svg",
      { width: "100%", height: HEIGHT, "aria-hidden": "true" },
      grid,
      times,
      paths,
      rule,
      selection,
    );
    update(this.#canvas, drawing, at !== undefined && this.#readout(at));
  }

  /** Round local times whose labels fit. */
  #ticks() {
    const [{ startMs, stepMs }, width] = [this.#data, this.#innerWidth];
    if (this.#isDaily) {
      const every = Math.ceil((TIME_LABEL_WIDTH * this.#lastIndex) / width);
      const indices = Array.from({ length: Math.ceil((this.#lastIndex - 1) / every) }, (_, tick) => tick * every);
      return indices.map((index) => ({ index, ms: startMs + index * stepMs }));
    }
    const spanMs = stepMs * this.#lastIndex;
    const everyMs =
      60_000 * (TICK_MINUTES.find((minutes) => (width * minutes * 60_000) / spanMs >= TIME_LABEL_WIDTH) ?? 1440);
    const zoneMs = new Date(startMs).getTimezoneOffset() * 60_000;
    const ticks = [];
    const endMs = startMs + spanMs * (1 - 12 / width);
    for (let ms = Math.ceil((startMs - zoneMs) / everyMs) * everyMs + zoneMs; ms <= endMs; ms += everyMs) {
      ticks.push({ index: (ms - startMs) / stepMs, ms });
    }
    return ticks;
  }

  /** @param {number} index */
  #readout(index) {
    const { startMs, stepMs, lines } = this.#data;
    const rows = lines.map(({ name, color, values }) => {
      const value = values[index] ?? null;
      return h(
        "div",
        "",
        h("i", `swatch ${colorClass(color)}`),
        name,
        h("b", "", value === null ? "–" : this.#options.format(value)),
      );
    });
    const side = index > this.#lastIndex / 2 ? "left" : "right";
    return h(
      "div",
      { class: `readout ${side}`, role: "status" },
      h("strong", "", (this.#isDaily ? utcDay : clock)(startMs + index * stepMs)),
      rows,
    );
  }
}
