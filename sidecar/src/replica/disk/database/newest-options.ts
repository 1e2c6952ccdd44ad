import { hasCode } from "../../../base/errors.ts";
import {
  OPTIONS_BYTES_MAX,
  allowsTwoPhaseCommit,
  usesOnlyBlockBasedTables,
} from "../../../rocksdb/options-file.ts";
import { newestOptions } from "../../../rocksdb/file-names.ts";
import type { FileSystem } from "../../../base/file-system.ts";

/** The newest OPTIONS file in a database's directory, or undefined if there is none. */
export async function readNewestOptions(
  fs: FileSystem,
  directory: string,
): Promise<Uint8Array | undefined> {
  for (;;) {
    const name = newestOptions(await fs.list(directory));
    if (name === undefined) return undefined;
    try {
      return await fs.readFile(`${directory}/${name}`, OPTIONS_BYTES_MAX);
    } catch (error) {
      // RocksDB has written a newer one.
      if (!hasCode(error, "FileNotFound")) throw error;
    }
  }
}

/** See `usesOnlyBlockBasedTables`. False without OPTIONS. */
export async function hasOnlyBlockBasedTables(fs: FileSystem, directory: string): Promise<boolean> {
  const options = await readNewestOptions(fs, directory);
  return options !== undefined && usesOnlyBlockBasedTables(options);
}

/** See `allowsTwoPhaseCommit`. False without OPTIONS. */
export async function hasTwoPhaseCommit(fs: FileSystem, directory: string): Promise<boolean> {
  const options = await readNewestOptions(fs, directory);
  return options !== undefined && allowsTwoPhaseCommit(options);
}
