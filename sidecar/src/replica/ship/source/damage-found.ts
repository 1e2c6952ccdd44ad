import type { ImagePath } from "../../../log/format/entry.ts";
import type { Damage } from "../../disk/known-damage.ts";
import { MetaMasterError, isKind } from "../../../base/errors.ts";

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

/** An error of the kind `corrupt` from reading the master's files may be damage. */
export function asDamage(path: ImagePath, error: unknown): unknown {
  if (!isKind(error, "corrupt") || error instanceof DamageFound) return error;
  return new DamageFound({ path, fault: damagedBy(error) }, false);
}

/** As a `Damage.fault`. */
export function damagedBy({ message }: Error): string {
  return `is damaged (${message.replace(/\.$/, "")})`;
}
