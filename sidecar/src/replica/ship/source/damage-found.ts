import type { ReplicatedPath } from "../../../log/format/entry.ts";
import type { Damage } from "../../disk/known-damage.ts";
import type { Suspicion } from "../../disk/suspicion.ts";
import { MetaMasterError, hasCode, isKind } from "../../../base/errors.ts";

/**
 * Thrown if the master's files are in a state that RocksDB doesn't leave behind. Nothing is then
 * shipped or acknowledged. Unless `isCertain` is set, the master may just be in the middle of a
 * change, so `Suspicion` waits to see whether the fault lasts.
 */
export class DamageFound extends MetaMasterError {
  readonly damage: Damage;
  readonly isCertain: boolean;

  constructor(damage: Damage, isCertain: boolean) {
    super("LocalDamaged", `${damage.path} ${damage.fault}.`, {
      hint: "If this lasts, the primary steps down and repairs its disk from the bucket.",
    });
    this.damage = damage;
    this.isCertain = isCertain;
  }
}

/**
 * Returns the damage that a shipping error proves, or undefined if it proves none yet. `mayChange`
 * is true while the master runs. An uncertain fault is then recorded in `suspicion`, and counts
 * only once it has lasted.
 */
export async function provenDamage(
  error: unknown,
  mayChange: boolean,
  suspicion: Suspicion,
): Promise<Damage | undefined> {
  const cause = hasCode(error, "GroupUnfinished") ? error.cause : error;
  if (!(cause instanceof DamageFound)) return undefined;
  return cause.isCertain || !mayChange || (await suspicion.recordSighting())
    ? cause.damage
    : undefined;
}

/**
 * Converts an error of the kind `corrupt`, from reading the master's file `path`, to an uncertain
 * `DamageFound`. Returns any other error unchanged.
 */
export function asDamage(path: ReplicatedPath, error: unknown): unknown {
  if (!isKind(error, "corrupt") || error instanceof DamageFound) return error;
  return new DamageFound({ path, fault: damagedBy(error) }, false);
}

/** Formats an error as the text of a `Damage.fault`: "is damaged (message)". */
export function damagedBy({ message }: Error): string {
  return `is damaged (${message.replace(/\.$/, "")})`;
}
