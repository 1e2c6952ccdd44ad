import { isOutOfReach } from "./reconcile-errors.ts";
import { basesOf } from "../restore/log-replay.ts";
import { findReplayStart } from "../restore/restore-target.ts";
import { CompareSink } from "../restore/compare-sink.ts";
import { appendFileSizes } from "../disk/damage.ts";
import { findIntactAppends } from "../disk/file-fault.ts";
import type { ReplicatedPath } from "../../log/format/entry.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import { type RestoreDeps, startsWithBase, replayFrom } from "../restore/restore.ts";

/**
 * Returns the WALs and MANIFESTs on the disk whose bytes differ from the file set. Missing files
 * don't count.
 *
 * Checksums decide, except for a file that is shorter than in the file set. If the file set was
 * made from this disk (`isOwn`), such a file has only lost its end and doesn't count. Otherwise it
 * is compared with the bytes in the log. If those are gone or unreadable, all such files count as
 * different.
 */
export async function findDifferentFiles(
  { replica, snapshots }: Pick<RestoreDeps, "replica" | "snapshots">,
  fileSet: FileSet,
  isOwn: boolean,
  signal: AbortSignal,
): Promise<ReadonlySet<ReplicatedPath>> {
  const intact = await findIntactAppends(replica, fileSet, signal);
  const different = new Set<ReplicatedPath>();
  const shorter = new Map<ReplicatedPath, number>();
  for (const [path, size] of appendFileSizes(fileSet)) {
    const stat = intact.has(path) ? undefined : await replica.fs.stat(replica.layout.toLocal(path));
    if (stat === undefined) continue;
    if (stat.size >= size) different.add(path);
    else if (!isOwn) shorter.set(path, size);
  }
  if (shorter.size === 0) return different;

  const sink = new CompareSink(replica.fs, replica.layout);
  try {
    const target = { kind: "slot", slot: fileSet.position.slot } as const;
    const from = await findReplayStart(replica, snapshots, target, signal);
    for (const { path, base } of basesOf(from)) {
      if (!(await startsWithBase(replica, replica.layout.toLocal(path), base, signal))) {
        sink.recordDifferentBase(path, base.size);
      }
    }
    await replayFrom(replica, sink, from, target, signal);
    return new Set([...different, ...sink.differentFiles(shorter)]);
  } catch (error) {
    if (!isOutOfReach(error)) throw error;
    // The files can't be compared, and it is better to quarantine too much than too little.
    return new Set([...different, ...shorter.keys()]);
  } finally {
    await sink.close();
  }
}
