import type { FileSystem } from "../../base/file-system.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";

export type MeasuredType = "wal" | "table" | "blob";

/** File numbers only grow, so the files that RocksDB still writes are among the newest. */
const NEWEST_MAX = 64;

export interface NewestFiles {
  /** The last modification, in ms since 1970. `-Infinity`: there is no such file. */
  readonly wallMs: number;
  readonly bytes: number;
}

export async function measureNewest(
  fs: FileSystem,
  directories: readonly string[],
  types: readonly MeasuredType[],
): Promise<NewestFiles> {
  let [wallMs, bytes] = [-Infinity, 0];
  for (const directory of directories) {
    const files = (await fs.list(directory)).flatMap(({ name }) => {
      const file = parseFileName(name);
      const isWanted =
        file !== undefined && "number" in file && types.some((type) => type === file.type);
      return isWanted ? { name, number: file.number } : [];
    });
    for (const { name } of files.toSorted((a, b) => b.number - a.number).slice(0, NEWEST_MAX)) {
      const stat = await fs.stat(`${directory}/${name}`);
      if (stat === undefined) continue;
      wallMs = Math.max(wallMs, Number(stat.modifiedNs / 1_000_000n));
      bytes += stat.size;
    }
  }
  return { wallMs, bytes };
}
