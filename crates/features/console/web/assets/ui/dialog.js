// Modal dialogs. Every change of the cluster or its data goes through one.

import { messageOf } from "../lib/api.js";
import { h, newId, replace } from "../lib/dom.js";
import { textField } from "./fields.js";
import { button, notice } from "./parts.js";
import { toast } from "./toast.js";

/** @import { Child } from "../lib/dom.js" */
/**
 * @typedef {object} Request
 * @property {string} title
 * @property {Child} [body] Fields or an explanation.
 * @property {() => Child | Promise<Child>} [review] A second step that shows the effect. It is the only one without a body.
 * @property {string} action The label of the button that runs it.
 * @property {boolean | (() => boolean)} [danger]
 * @property {() => Promise<unknown>} run
 * @property {string} [done] The message after success.
 */

/**
 * @param {string} title
 * @param {Child} content
 */
function open(title, content) {
  const heading = h("h2", { id: newId() }, title);
  const dialog = h("dialog", { "aria-labelledby": heading.id }, heading, content);
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/**
 * A dialog that only shows something.
 * @param {string} title
 * @param {Child} content
 */
export function inform(title, content) {
  const close = button("Close", () => dialog.close());
  const dialog = open(title, [h("div", "dialog-body", content), h("div", "dialog-foot", close)]);
}

/**
 * Asks for input and confirmation, then runs the request. It stays open and shows the error if that fails.
 * @param {Request} request
 * @returns {Promise<boolean>} Whether it ran.
 */
export function ask({ title, body, review, action, danger, run, done }) {
  const [input, effect, problem] = [h("div", "stack", body), h("div", "stack"), h("div", { role: "alert" })];
  const submit = h("button", { type: "submit" });
  const back = button("Back", () => showStep(false));
  const cancel = button("Cancel", () => dialog.close());
  let [isLastStep, isBusy, hasRun] = [true, false, false];

  /** @param {boolean} isReview */
  function showStep(isReview) {
    isLastStep = isReview || !review;
    [input.hidden, effect.hidden, back.hidden] = [isReview, !isReview, !isReview || !body];
    const isDangerous = typeof danger === "function" ? danger() : danger;
    submit.className = `button ${isDangerous && isLastStep ? "danger" : "primary"}`;
    replace(submit, isLastStep ? action : "Review");
    replace(problem);
  }

  async function advance() {
    if (isBusy) return;
    isBusy = true;
    form.setAttribute("aria-busy", "true");
    try {
      if (isLastStep) {
        await run();
        hasRun = true;
        if (done) toast(done);
        dialog.close();
      } else {
        replace(effect, await review?.());
        showStep(true);
        effect.querySelector("input")?.focus();
      }
    } catch (error) {
      if (dialog.open) replace(problem, notice("bad", messageOf(error)));
      else toast(messageOf(error), "bad");
      submit.hidden = !body && !isLastStep;
    }
    isBusy = false;
    form.removeAttribute("aria-busy");
  }

  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    advance();
  };
  const foot = h("div", "dialog-foot", back, cancel, submit);
  const form = h("form", { onsubmit }, h("div", "dialog-body", input, effect, problem), foot);
  showStep(false);
  const dialog = open(title, form);
  const first = input.querySelector("input, select, textarea");
  (first instanceof HTMLElement ? first : cancel).focus();
  if (review && !body) advance();
  return new Promise((resolve) => dialog.addEventListener("close", () => resolve(hasRun)));
}

/**
 * A field in which the user types the name of what is about to be lost.
 * @param {string} name
 */
export function confirmation(name) {
  const { node, value } = textField(`Type ${name} to confirm`);
  const check = () => {
    if (value() !== name) throw new Error("the name does not match");
  };
  return { node, check };
}

/**
 * Asks before something is removed.
 * @param {{ title: string, warning: Child, run: () => Promise<unknown>, done: string, action?: string, name?: string }} request
 *   With `name`, the user has to type it.
 */
export function askToDelete({ title, warning, run, done, action = "Delete", name }) {
  const typed = name === undefined ? undefined : confirmation(name);
  const checked = async () => {
    typed?.check();
    await run();
  };
  const body = [h("p", "", warning), typed?.node];
  return ask({ title, body, action, danger: true, run: checked, done });
}
