const ADVICE: Readonly<Record<string, string>> = {
  LibraryNotLoaded:
    "No sync of the master has reached the sidecar. Start it directly, or keep LD_PRELOAD in its script. Otherwise use `durability: OnReply`.",
  SeccompRefused:
    "The kernel doesn't hold the syncs of this statically linked master. Use `durability: OnReply`.",
  NeverSyncs: "The master doesn't sync its writes. Use `durability: OnReply`.",
  ManualWalFlush: "The master may answer before it writes to the WAL. Use `durability: OnSync`.",
};

/** What to do if acknowledged writes are not protected. Undefined for a reason that passes. */
export function adviceFor(reason: string): string | undefined {
  return Object.hasOwn(ADVICE, reason) ? ADVICE[reason] : undefined;
}
