/**
 * Every way back shows this before it acts: an undo, a recovery, a copy and `accept-loss`. A
 * condition's message must have room for it beside two URLs and a command.
 */
export const GOING_BACK_WARNING =
  "On an older state or a copy, the master may miss data that lives elsewhere, delete it as unknown, or overwrite it. If it has data nodes, first cut it off from them and its clients (docs/guides/data-nodes.md).";

/** Adds the warning to a plan, for its output as JSON. */
export function withWarning(plan: object): object {
  return { ...plan, warning: GOING_BACK_WARNING };
}
