import { dirname } from "node:path";
import { Suspicion } from "../disk/suspicion.ts";
import { faultOf, MISSING } from "../disk/file-fault.ts";
import type { VerifiedDisk } from "../disk/verified-disk.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import type { ImagePath } from "../../log/format/entry.ts";
import type { ImageState } from "../../log/format/image-state.ts";

const REMOVAL_POLL_MS = 100;

/** The primary's shipper. */
interface Shipping {
  readonly image: ImageState;
  needs(file: ImagePath): boolean;
  barrier(signal: AbortSignal): Promise<unknown>;
  checkpoint(reason: "Repair", signal: AbortSignal): Promise<unknown>;
}

/**
 * The disk of a primary, whose master changes it all the time. A file that differs from the image
 * is damaged only if it still does after the image has caught up.
 */
export function primaryDisk(replica: ReplicaDeps, shipper: Shipping): VerifiedDisk {
  const { fs, clock, layout, damage } = replica;
  // The master may change extra files at any time, and the shipper reads CURRENT in every round.
  const isVerified = (path: ImagePath): boolean =>
    layout.rootOf(path) !== undefined && layout.nameOf(path)?.type !== "current";
  // A compaction may delete thousands at once, so they must cost no barrier each.
  const isCompacted = async (path: ImagePath): Promise<boolean> =>
    ["table", "blob"].includes(layout.nameOf(path)?.type ?? "") &&
    (await fs.stat(layout.toLocal(path))) === undefined &&
    !shipper.needs(path);
  const findFault = async (path: ImagePath, signal: AbortSignal): Promise<string | undefined> => {
    const file = shipper.image.files.get(path);
    const fault = file && (await faultOf(replica, [path, file], signal));
    if (fault === undefined) return undefined;
    await shipper.barrier(signal);
    return fault !== MISSING || shipper.needs(path) ? fault : undefined;
  };
  // A master removes a database file by file, and the first ones may be any that it needs.
  const waitForRemoval = async (path: ImagePath, signal: AbortSignal): Promise<void> => {
    const suspicion = new Suspicion(fs, clock, () => [dirname(layout.toLocal(path))]);
    while (shipper.needs(path) && !(await suspicion.isLasting()))
      await clock.sleep(REMOVAL_POLL_MS, signal);
  };
  return {
    get image() {
      return { files: new Map([...shipper.image.files].filter(([path]) => isVerified(path))) };
    },
    confirm: async (path, signal) => {
      if (!isVerified(path) || (await isCompacted(path))) return;
      const suspected = await findFault(path, signal);
      if (suspected === undefined) return;
      if (suspected === MISSING && damage.error === undefined) await waitForRemoval(path, signal);
      // A barrier ships no new version of these.
      if (shipper.image.files.get(path)?.kind === "small")
        await shipper.checkpoint("Repair", signal);
      const fault = await findFault(path, signal);
      if (fault !== undefined) damage.report({ path, fault });
    },
  };
}
