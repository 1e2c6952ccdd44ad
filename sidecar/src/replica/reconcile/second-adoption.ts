import { MetaMasterError } from "../../base/errors.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import { readUnlessDamaged } from "../../log/log-positions.ts";
import type { RestoreDeps } from "../restore/restore.ts";

/**
 * Throws `ForeignDatabase` (invalid) if the member that began the log comes back with databases
 * that a master has used outside the cluster, as after a rehearsal on a copy of the volume. A
 * repair would serve the older data. Only a master writes RocksDB's `LOG`.
 */
export async function refuseSecondAdoption(
  { replica: { fs, layout, reader }, store, run }: RestoreDeps,
  image: ImageState,
  signal: AbortSignal,
): Promise<void> {
  if ((await store.read()).found === "unreadable") return;
  const first = await readUnlessDamaged(reader, 0, signal);
  if (first === "damaged" || first?.header.writer.member !== run.member) return;
  for (const { path } of layout.databasesOf(image.files)) {
    const message = `The bucket has adopted the database in ${path} before, and this copy may be newer.`;
    if (await fs.stat(`${path}/LOG`)) throw new MetaMasterError("ForeignDatabase", message);
  }
}
