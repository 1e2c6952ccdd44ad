import { inspectCopy } from "../../replica/disk/database/substitute-in-copy.ts";
import {
  SUBSTITUTE_GRACE_MS,
  type Substitute,
} from "../../replica/disk/database/substitute-rule.ts";
import type { System } from "../../runtime/app/system.ts";

/**
 * Returns the new database that a serving master uses instead of a restored one, or undefined. If
 * it finds one, it waits for the same grace period as a member does, and looks again, because the
 * master may still open the restored database.
 */
export async function findLastingSubstitute(
  system: System,
  layout: Parameters<typeof inspectCopy>[1],
  ownNames: readonly string[],
): Promise<Substitute | undefined> {
  if ((await inspectCopy(system, layout, ownNames)).substitute === undefined) return undefined;
  await system.clock.sleep(SUBSTITUTE_GRACE_MS);
  return (await inspectCopy(system, layout, ownNames)).substitute;
}
