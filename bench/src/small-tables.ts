import { execFile } from "node:child_process";
import { mkdirSync } from "node:fs";
import { promisify } from "node:util";

/** Makes a database with about `count` tables, by a compaction that ends a table after two rows. */
export async function makeTables(database: string, count: number): Promise<void> {
  mkdirSync(database, { recursive: true });
  await promisify(execFile)("db_bench", [
    `--db=${database}`,
    "--benchmarks=fillseq,compact",
    `--num=${2 * count}`,
    "--value_size=1000",
    "--compression_type=none",
    "--block_size=1",
    "--target_file_size_base=1",
    // Many machines let a process open fewer files.
    "--open_files=1000",
  ]);
}
