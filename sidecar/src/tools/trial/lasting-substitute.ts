import { inspectCopy } from "../../replica/disk/database/substitute-in-copy.ts";
import {
  SUBSTITUTE_GRACE_MS,
  type Substitute,
} from "../../replica/disk/database/substitute-rule.ts";
import type { System } from "../../runtime/app/system.ts";

/**
 * Returns the new database that a serving master uses instead of one in a restored directory. If
 * there is one, the master first gets as long to open the restored one as it would on a member.
 */
export async function lastingSubstitute(
  system: System,
  layout: Parameters<typeof inspectCopy>[1],
  ownNames: readonly string[],
): Promise<Substitute | undefined> {
  if ((await inspectCopy(system, layout, ownNames)).substitute === undefined) return undefined;
  await system.clock.sleep(SUBSTITUTE_GRACE_MS);
  return (await inspectCopy(system, layout, ownNames)).substitute;
}
