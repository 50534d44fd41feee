// The buttons that drain, undrain and remove a node.

import { button } from "../ui/parts.js";
import { operate } from "./operation.js";

const OPERATIONS = {
  drain: {
    action: "Drain",
    done: "is draining",
    explanation: "Its replicas move to other nodes. It serves clients meanwhile.",
  },
  undrain: { action: "Undrain", done: "takes replicas again", explanation: "It may hold replicas again." },
  "remove-node": {
    action: "Remove",
    done: "was removed",
    explanation: "It leaves the cluster for good, and its process stops.",
  },
};

/**
 * @param {Api.NodeStatus & { replicas: number }} node
 * @param {() => unknown} refresh
 */
export function nodeActions({ id, role, evidence, replicas }, refresh) {
  /** @param {keyof typeof OPERATIONS} command */
  const offer = (command) => {
    const { action, done, explanation } = OPERATIONS[command];
    const [title, danger] = [`${action} node ${id}`, command === "remove-node"];
    const run = () =>
      operate({
        title,
        explanation,
        action,
        danger,
        done: `Node ${id} ${done}.`,
        command: () => ({ command, node: id }),
      });
    return button(action, () => run().then(refresh), { kind: "small", name: title });
  };
  const isDraining = evidence.some(({ state }) => state === "draining");
  return [role !== "gateway" && offer(isDraining ? "undrain" : "drain"), replicas === 0 && offer("remove-node")];
}
