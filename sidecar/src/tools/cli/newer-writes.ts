import { readUnlessDamaged } from "../../log/log-positions.ts";
import type { LogReader } from "../../log/log-types.ts";
import { tailOwners } from "../../member/successor/named-tails.ts";

/**
 * Reads the last entry of the log, at `endSlot`, and returns a warning if newer acknowledged writes
 * may exist only in the members' tails. Returns undefined if the entry lists no tails, so that the
 * log has all durable writes, and also if the entry is missing or damaged.
 */
export async function newerWritesText(
  reader: LogReader,
  endSlot: number,
  signal: AbortSignal,
): Promise<string | undefined> {
  const last = endSlot < 0 ? undefined : await readUnlessDamaged(reader, endSlot, signal);
  const owners = last === undefined || last === "damaged" ? [] : tailOwners(last.header);
  if (owners.length === 0) return undefined;
  return `Acknowledged writes after slot ${endSlot} may be only in the tails of ${owners.join(" and ")}. They reach the bucket while one of them runs.`;
}
