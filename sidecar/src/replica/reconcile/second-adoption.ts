import { MetaMasterError } from "../../base/errors.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import { readUnlessDamaged } from "../../log/log-positions.ts";
import type { RestoreDeps } from "../restore/restore.ts";

/**
 * Throws `ForeignDatabase` (invalid) if the member that initialized the cluster returns with
 * databases that a master has used outside the cluster. That happens after an adoption was
 * rehearsed on a copy of the volume, and a repair would replace the data with the older copy.
 * RocksDB's `LOG` file shows such use, because only a master writes it. Checks nothing if the local
 * state is unreadable, or the log's first entry is missing or damaged.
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
    const message = `This cluster has already adopted the database in ${path}, and this copy may be newer than the one in the bucket.`;
    if (await fs.stat(`${path}/LOG`)) throw new MetaMasterError("ForeignDatabase", message);
  }
}
