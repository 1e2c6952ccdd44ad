import { buildProgram } from "../../e2e/rocksdb/build-program.ts";
import { rocksdbTools } from "../../e2e/rocksdb/rocksdb-tools.ts";

/** Compiles the C++ program in `bench/FOLDER` if its sources have changed. Returns its path. */
export async function benchProgram(folder: string, name: string): Promise<string> {
  const found = rocksdbTools();
  if (!("tools" in found)) throw new Error(found.missing);
  const sources = new URL(`../../../bench/${folder}`, import.meta.url).pathname;
  return await buildProgram(found.tools, sources, name);
}
