import { dirname } from "node:path";
import { Suspicion } from "../disk/suspicion.ts";
import { findFileFault, MISSING } from "../disk/file-fault.ts";
import type { VerifiedDisk } from "../disk/verified-disk.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import type { ReplicatedPath } from "../../log/format/entry.ts";
import type { FileSet } from "../../log/format/file-set.ts";

const REMOVAL_POLL_MS = 100;

/** What the verification needs from the primary's shipper. */
interface Shipping {
  readonly fileSet: FileSet;
  /** Returns whether a database certainly needed this file when the shipper last looked. */
  needs(file: ReplicatedPath): boolean;
  barrier(signal: AbortSignal): Promise<unknown>;
  untilStored(signal: AbortSignal): Promise<void>;
  checkpoint(reason: "Repair", signal: AbortSignal): Promise<unknown>;
}

/**
 * Returns the view of a primary's disk that `DiskVerifier` checks: the databases' files except
 * CURRENT, and no extra files. The master changes the files all the time, so a file is damaged only
 * if it still differs after the file set has caught up. To find that out, `confirm` waits for
 * barriers and may make a checkpoint.
 */
export function primaryDisk(replica: ReplicaDeps, shipper: Shipping): VerifiedDisk {
  const { fs, clock, layout, damage } = replica;

  // Skip extra files, which the master may change at any time, and CURRENT, which the shipper reads
  // whenever it looks for changes.
  const isVerified = (path: ReplicatedPath): boolean =>
    layout.rootOf(path) !== undefined && layout.nameOf(path)?.type !== "current";

  // A compaction may delete thousands of tables at once, so recognize those without a barrier.
  const isCompacted = async (path: ReplicatedPath): Promise<boolean> =>
    ["table", "blob"].includes(layout.nameOf(path)?.type ?? "") &&
    (await fs.stat(layout.toLocal(path))) === undefined &&
    !shipper.needs(path);

  const findFault = async (
    path: ReplicatedPath,
    signal: AbortSignal,
  ): Promise<string | undefined> => {
    const file = shipper.fileSet.files.get(path);
    const fault = file && (await findFileFault(replica, [path, file], signal));
    if (fault === undefined) return undefined;
    await shipper.barrier(signal);
    return fault !== MISSING || shipper.needs(path) ? fault : undefined;
  };

  // A master removes a database file by file, and may begin with files that the database needs. So
  // wait until the file is no longer needed, or no more files disappear.
  const waitForRemoval = async (path: ReplicatedPath, signal: AbortSignal): Promise<void> => {
    const suspicion = new Suspicion(fs, clock, () => [dirname(layout.toLocal(path))]);
    while (shipper.needs(path) && !(await suspicion.recordSighting())) {
      await clock.sleep(REMOVAL_POLL_MS, signal);
    }
  };

  return {
    get fileSet() {
      return { files: new Map([...shipper.fileSet.files].filter(([path]) => isVerified(path))) };
    },
    confirm: async (path, signal) => {
      if (!isVerified(path) || (await isCompacted(path))) return;
      const suspected = await findFault(path, signal);
      if (suspected === undefined) return;
      if (suspected === MISSING && damage.error === undefined) await waitForRemoval(path, signal);
      // The file set lacks what is only in the tails, such as a database that has replaced this one.
      await shipper.untilStored(signal);
      // Only a checkpoint ships a new version of a small file. A barrier doesn't.
      if (shipper.fileSet.files.get(path)?.kind === "small") {
        await shipper.checkpoint("Repair", signal);
      }
      const fault = await findFault(path, signal);
      if (fault !== undefined) damage.report({ path, fault });
    },
  };
}
