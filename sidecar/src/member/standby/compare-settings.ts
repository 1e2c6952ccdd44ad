import type { Logger } from "../../base/logger.ts";
import type { ReadEntry } from "../../log/format/entry.ts";
import type { MemberConfig } from "../member-config.ts";

/** The compared settings: the field in an entry, the name in the configuration, and the unit. */
const NAMES = [
  ["election", "election.type", ""],
  ["leaseMs", "failover.leaseDuration", "ms"],
  ["durability", "durability", ""],
] as const;

/**
 * Logs a warning for each setting in which this member differs from the primary that wrote the
 * entry. It refuses nothing, because settings differ during every rolling change, and the election
 * stays safe when they do.
 */
export function compareSettings(config: MemberConfig, logger: Logger, { header }: ReadEntry): void {
  const { settings, writer } = header;
  if (settings === undefined || writer.member === config.member) return;
  for (const [field, name, unit] of NAMES) {
    if (settings[field] === config.settings[field]) continue;
    logger.warn(
      { setting: name, epoch: header.epoch },
      `The primary ${writer.member} has \`${name}: ${settings[field]}${unit}\`, and this member has ${config.settings[field]}${unit}. Give all members the same value.`,
    );
  }
}
