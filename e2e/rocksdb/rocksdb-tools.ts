import { existsSync } from "node:fs";
import { join } from "node:path";
import { onPath } from "../tools/apt.ts";

/** Paths of RocksDB's programs and of a C++ compiler. */
export interface RocksdbTools {
  readonly ldb: string;
  readonly dbBench: string;
  readonly sstDump: string;
  readonly compiler: string;
}

export type FoundTools = { readonly tools: RocksdbTools } | { readonly missing: string };

const PACKAGES = ["rocksdb-tools", "librocksdb-dev", "g++"];

/** Returns the tools. Throws if one is missing. */
export function requireRocksdbTools(): RocksdbTools {
  const found = rocksdbTools();
  if ("missing" in found) throw new Error(found.missing);
  return found.tools;
}

/** Finds the tools, which `make test-tools` installs. */
export function rocksdbTools(): FoundTools {
  const programs = {
    ldb: onPath("ldb"),
    dbBench: onPath("db_bench"),
    sstDump: onPath("sst_dump"),
    compiler: onPath("g++"),
  };
  const header = ["/usr/include", "/usr/local/include"].some((folder) =>
    existsSync(join(folder, "rocksdb/db.h")),
  );
  const { ldb, dbBench, sstDump, compiler } = programs;
  if (
    ldb !== undefined &&
    dbBench !== undefined &&
    sstDump !== undefined &&
    compiler !== undefined &&
    header
  ) {
    return { tools: { ldb, dbBench, sstDump, compiler } };
  }
  const missing = Object.entries(programs).flatMap(([name, path]) =>
    path === undefined ? [name] : [],
  );
  if (!header) missing.push("rocksdb/db.h");
  return {
    missing: `not found: ${missing.join(", ")}; on Debian: apt-get install ${PACKAGES.join(" ")}`,
  };
}
