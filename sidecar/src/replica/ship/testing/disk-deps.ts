import { ParsedManifests } from "../../disk/database/parsed-manifests.ts";
import { KnownDamage } from "../../disk/known-damage.ts";
import type { ShipDeps } from "../ship-config.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import type { Logger } from "../../../base/logger.ts";
import { testProblems } from "../../../base/testing/test-problems.ts";

/** For a shipper that has no member around it. No master holds a lock. */
export function diskDeps(
  fs: FileSystem,
  logger: Logger,
): Pick<
  ShipDeps,
  | "state"
  | "identities"
  | "damage"
  | "manifests"
  | "onDiffers"
  | "isLocked"
  | "problems"
  | "quarantine"
> {
  return {
    identities: new Map(),
    state: { save: async () => undefined, saveCovered: async () => undefined },
    damage: new KnownDamage(logger),
    manifests: new ParsedManifests(fs),
    problems: testProblems(logger),
    quarantine: async () => undefined,
    onDiffers: () => undefined,
    isLocked: (path) => !path.includes("/.metamaster/"),
  };
}
