import { execFile } from "node:child_process";
import { createHash, randomUUID } from "node:crypto";
import { existsSync } from "node:fs";
import { mkdir, readFile, readdir, rename } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import type { RocksdbTools } from "./rocksdb-tools.ts";

const run = promisify(execFile);
const COMPILE_MS_MAX = 180_000;
const FLAGS = ["-std=c++17", "-O1", "-Wall", "-Wextra"];
const LIBRARIES = ["-lrocksdb", "-lpthread"];
const STATIC_LIBRARIES = ["-static", ...LIBRARIES, "-lsnappy", "-llz4", "-lzstd", "-lbz2", "-lz"];

/** The folder of the sources, also if this file runs from `dist`. */
const folder = dirname(fileURLToPath(import.meta.url)).replace(/\/dist(\/e2e\/rocksdb)$/, "$1");
const root = join(folder, "..", "..");

/** Returns the path of the compiled test master. */
export function buildTestMaster(tools: RocksdbTools): Promise<string> {
  return buildProgram(tools, join(folder, "master"), "test-master");
}

/** The same master, statically linked. */
export function buildStaticTestMaster(tools: RocksdbTools): Promise<string> {
  return buildProgram(tools, join(folder, "master"), "static-master", STATIC_LIBRARIES);
}

/** Returns the path of the compiled example `standby-reads`. */
export function buildStandbyReads(tools: RocksdbTools): Promise<string> {
  return buildProgram(tools, join(root, "examples/standby-reads"), "standby-reads");
}

/** Returns the path of the compiled example `hot-standby`. */
export function buildHotStandby(tools: RocksdbTools): Promise<string> {
  const headers = join(root, "examples/standby-reads");
  return buildProgram(tools, join(root, "examples/hot-standby"), "hot-standby", LIBRARIES, headers);
}

/**
 * Compiles a C++ program if its sources have changed. Returns the path of the binary. `headers` is
 * another folder from which the sources include files.
 */
export async function buildProgram(
  tools: RocksdbTools,
  sources: string,
  program: string,
  libraries: readonly string[] = LIBRARIES,
  headers?: string,
): Promise<string> {
  const files = await sourcesIn(sources);
  const included = headers === undefined ? [] : await sourcesIn(headers);
  const hash = createHash("sha256").update(JSON.stringify([tools.compiler, FLAGS, libraries]));
  for (const file of [...files, ...included]) {
    hash.update(basename(file)).update(await readFile(file));
  }
  const cache = join(root, ".cache", program);
  const binary = join(cache, `${program}-${hash.digest("hex").slice(0, 16)}`);
  if (existsSync(binary)) return binary;
  await mkdir(cache, { recursive: true });
  // Two runs of the tests have the same pids, each in its own namespace.
  const temporary = `${binary}.${randomUUID()}`;
  const inputs = files.filter((file) => file.endsWith(".cc"));
  await run(tools.compiler, [...FLAGS, "-o", temporary, ...inputs, ...libraries], {
    timeout: COMPILE_MS_MAX,
  });
  await rename(temporary, binary);
  return binary;
}

async function sourcesIn(directory: string): Promise<string[]> {
  const names = (await readdir(directory)).filter((name) => /\.(cc|h)$/.test(name));
  return names.toSorted().map((name) => join(directory, name));
}
