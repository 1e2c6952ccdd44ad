import { assert } from "../../base/assert.ts";
import type { Role, RoleState } from "../role-board.ts";
import { leads, type PrimaryFacts } from "./acknowledgement.ts";

/**
 * The roles that may follow each role. In addition, `Fencing` may follow every role, because an
 * unexpected error leads there.
 */
const NEXT_ROLES: Readonly<Record<Role, readonly Role[]>> = {
  Syncing: ["Syncing", "Standby", "Halted"],
  Standby: ["Promoting", "Syncing", "Halted"],
  Promoting: ["Promoting", "Primary", "Standby", "Syncing", "Halted"],
  Primary: ["Primary"],
  Fencing: ["Syncing", "Halted"],
  Halted: ["Halted", "Syncing"],
};

/**
 * Throws `AssertionFailed` unless the role change is allowed. In particular, a member only becomes
 * writable while it leads that epoch (rule 7 in docs/protocol.md). `term` describes its time as
 * primary, and is undefined if it has no term or all work of the term has finished.
 */
export function assertRoleChange(
  from: Pick<RoleState, "role" | "writable">,
  to: Pick<RoleState, "role" | "writable" | "epoch">,
  term: Pick<PrimaryFacts, "epoch" | "isFenced" | "leadershipMs"> | undefined,
): void {
  const { role, writable, epoch } = to;
  assert(
    role === "Fencing" || NEXT_ROLES[from.role].includes(role),
    `${role} follows ${from.role}`,
  );
  if (role === "Syncing" || role === "Standby") assert(term === undefined, `${role} has a term`);
  if (role === "Primary") assert(writable, "Primary is not writable");

  if (!writable) return;
  assert(role === "Promoting" || role === "Primary", `${role} is writable`);
  assert(term !== undefined && term.epoch === epoch, `epoch ${epoch} is writable without its term`);
  assert(from.writable || leads(term), `epoch ${epoch} becomes writable without leadership`);
}
