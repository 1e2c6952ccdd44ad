import type { Status } from "../../../crds/src/index.ts";
import type { Member } from "./member.ts";

type LastUndo = NonNullable<Status["lastUndo"]>;

const TO_CHARS_MAX = 256;

/**
 * Returns the newest undo among the members' reports and the previous status, for
 * `status.lastUndo`. The result never moves back to an older undo, so a lagging member causes no
 * second event. Undos are compared by time, because slots begin again after a recovery from a
 * backup.
 */
export function latestUndo(
  members: readonly Member[],
  before: Status | undefined,
): LastUndo | undefined {
  let latest = before?.lastUndo;
  for (const undo of members.flatMap(({ report }) => report?.lastUndo ?? [])) {
    const { time, fromSlot, to } = undo;
    if (Date.parse(time) > (latest === undefined ? 0 : Date.parse(latest.time))) {
      latest = { time, fromSlot, to: to.slice(0, TO_CHARS_MAX) };
    }
  }
  return latest;
}
