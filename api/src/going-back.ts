/**
 * The warning that is shown before a master gets older or copied data: by an undo, a recovery, a
 * copy or `accept-loss`. Keep it short, because it must fit into a condition's message together
 * with two URLs and a command.
 */
export const GOING_BACK_WARNING =
  "On an older state or a copy, the master may miss data that lives elsewhere, delete it as unknown, or overwrite it. If it has data nodes, first cut it off from them and its clients (docs/operations/backups.md).";

/** Returns a copy of a plan with `GOING_BACK_WARNING` in the field `warning`, for JSON output. */
export function withWarning(plan: object): object {
  return { ...plan, warning: GOING_BACK_WARNING };
}
