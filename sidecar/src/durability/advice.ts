const ADVICE: Readonly<Record<string, string>> = {
  LibraryNotLoaded:
    "No sync of the master has reached the sidecar. If the master is statically linked, use `durability: OnReply`. Otherwise start it directly, or keep LD_PRELOAD in its script.",
  NeverSyncs: "The master doesn't sync its writes. Use `durability: OnReply`.",
  ManualWalFlush:
    "The master may answer before it writes to the WAL. Use `durability: OnSync`. A statically linked master needs a dynamic build for that, or must call the barrier.",
};

/** What to do if acknowledged writes are not protected. Undefined for a reason that passes. */
export function adviceFor(reason: string): string | undefined {
  return Object.hasOwn(ADVICE, reason) ? ADVICE[reason] : undefined;
}
