/**
 * The rule: no member serves, publishes or stores a state that lacks a durable write. Each cell of
 * this table is one way to break it. The scenario `Damage` runs them all, and
 * e2e/failover/damage.test.ts a sample with real RocksDB.
 */
export const dimensions = {
  file: ["Wal", "Manifest", "Current", "Options", "Table", "Blob", "ExtraFile", "OwnState"],
  fault: ["Bit", "CutShort", "Zeros", "Removed", "OlderCopy"],
  /** `Opening`: on the primary, between the sidecar's check and the master's open. */
  place: ["Primary", "Standby", "Bucket", "Opening"],
  event: [
    "Failover",
    "Switchover",
    "MasterRestart",
    "MemberRestart",
    "Checkpoint",
    "NewMember",
    "Restore",
  ],
} as const;

export type Cell = {
  readonly [Name in keyof typeof dimensions]: (typeof dimensions)[Name][number];
};

/** Why a cell doesn't exist; undefined if it does. */
function whyNot({ file, fault, place, event }: Cell): string | undefined {
  if (place === "Opening") {
    if (file !== "Wal" && file !== "Manifest") return "no other file loses rows without an error";
    const opens = ["Failover", "Switchover", "MasterRestart", "MemberRestart"].includes(event);
    return opens ? undefined : "no master opens a database";
  }
  if (
    file === "ExtraFile" &&
    place === "Primary" &&
    event !== "MemberRestart" &&
    !isSilent(fault)
  ) {
    return "while the master runs, this counts as its own change";
  }
  return undefined;
}

/** Neither the file's size nor its modification time need to show it. */
export function isSilent(fault: Cell["fault"]): boolean {
  return fault === "Bit" || fault === "Zeros";
}

export const cells: readonly Cell[] = dimensions.event
  .flatMap((event) =>
    dimensions.place.flatMap((place) =>
      dimensions.fault.flatMap((fault) =>
        dimensions.file.map((file) => ({ file, fault, place, event })),
      ),
    ),
  )
  .filter((cell) => whyNot(cell) === undefined);

/**
 * The bytes after a fault, which begins within the first `within` bytes. `older`: what an older
 * copy has. `share`: a number in [0, 1) that chooses the offset. Undefined: they are removed.
 */
export function damaged(
  bytes: Uint8Array,
  fault: Cell["fault"],
  { within = bytes.length, older, share }: { within?: number; older: Uint8Array; share: number },
): Uint8Array | undefined {
  const offset = Math.floor(share * Math.min(within, bytes.length));
  const copy = Uint8Array.from(bytes);
  if (fault === "Removed") return undefined;
  if (fault === "OlderCopy") return older;
  if (fault === "CutShort") return copy.subarray(0, offset);
  if (fault === "Zeros") return copy.fill(0, offset, offset + 512);
  copy[offset] = (copy[offset] ?? 0) ^ (1 << (offset % 8));
  return copy;
}
