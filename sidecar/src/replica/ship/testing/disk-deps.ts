import { KnownDamage } from "../../disk/known-damage.ts";
import type { ShipDeps } from "../ship-config.ts";
import type { Logger } from "../../../base/logger.ts";

/** For a shipper that has no member around it. No master holds a lock. */
export function diskDeps(
  logger: Logger,
): Pick<ShipDeps, "state" | "damage" | "onDiffers" | "isLocked"> {
  return {
    state: { save: async () => undefined },
    damage: new KnownDamage(logger),
    onDiffers: () => undefined,
    isLocked: (path) => !path.includes("/.metamaster/"),
  };
}
