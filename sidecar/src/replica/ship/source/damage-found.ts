import type { ImagePath } from "../../../log/format/entry.ts";
import type { Damage } from "../../disk/known-damage.ts";
import type { Suspicion } from "../../disk/suspicion.ts";
import { MetaMasterError, hasCode, isKind } from "../../../base/errors.ts";

/**
 * The master's files are not what RocksDB leaves behind. Nothing is shipped or acknowledged. Unless
 * it `isCertain`, the master may be in the middle of a change, and `Suspicion` decides.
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

/** What the error of a round proves. `mayChange`: a master is running. */
export async function provenDamage(
  error: unknown,
  mayChange: boolean,
  suspicion: Suspicion,
): Promise<Damage | undefined> {
  const cause = hasCode(error, "GroupUnfinished") ? error.cause : error;
  if (!(cause instanceof DamageFound)) return undefined;
  return cause.isCertain || !mayChange || (await suspicion.isLasting()) ? cause.damage : undefined;
}

/** An error of the kind `corrupt` from reading the master's files may be damage. */
export function asDamage(path: ImagePath, error: unknown): unknown {
  if (!isKind(error, "corrupt") || error instanceof DamageFound) return error;
  return new DamageFound({ path, fault: damagedBy(error) }, false);
}

/** As a `Damage.fault`. */
export function damagedBy({ message }: Error): string {
  return `is damaged (${message.replace(/\.$/, "")})`;
}
