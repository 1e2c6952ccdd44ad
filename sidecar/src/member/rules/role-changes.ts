import { assert } from "../../base/assert.ts";
import type { Role, RoleState } from "../role-board.ts";
import { leads, type PrimaryFacts } from "./acknowledgement.ts";

/** `Fencing` may follow every role, because an unexpected error leads there. */
const NEXT_ROLES: Readonly<Record<Role, readonly Role[]>> = {
  Syncing: ["Syncing", "Standby", "Halted"],
  Standby: ["Promoting", "Syncing", "Halted"],
  Promoting: ["Promoting", "Primary", "Standby", "Syncing", "Halted"],
  Primary: ["Primary"],
  Fencing: ["Syncing", "Halted"],
  Halted: ["Halted", "Syncing"],
};

/** `term`: undefined if the member has none, or no work of it is left. Throws `AssertionFailed`. */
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
