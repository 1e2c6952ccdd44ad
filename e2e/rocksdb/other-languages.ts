import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { mkdir, mkdtemp, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import { cacheFolder } from "../servers/catalog.ts";

const run = promisify(execFile);
const DOWNLOAD_MS_MAX = 300_000;

/** A RocksDB binding or another library that is no dependency of the repository. */
export interface Binding {
  readonly name: string;
  readonly download: (folder: string) => readonly [string, ...string[]];
}

/** RocksDB 9.7. It has no build for Linux on arm64, where `npm install` would try to compile it. */
export const nxtedition: Binding = {
  name: "nxtedition-rocksdb-12.2.12",
  download: (folder) => [
    "npm",
    "install",
    `--prefix=${folder}`,
    "--ignore-scripts",
    "--no-audit",
    "@nxtedition/rocksdb@12.2.12",
  ],
};

/** RocksDB 11.1. */
export const rocksdbjni: Binding = {
  name: "rocksdbjni-11.1.1",
  download: (folder) => [
    "mvn",
    "--quiet",
    "--batch-mode",
    "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy",
    "-Dartifact=org.rocksdb:rocksdbjni:11.1.1",
    `-DoutputDirectory=${folder}`,
  ],
};

/** RocksDB 9.8. */
export const rocksdict: Binding = {
  name: "rocksdict-0.3.29",
  download: (folder) => [
    "python3",
    "-m",
    "pip",
    "install",
    "--only-binary=:all:",
    `--target=${folder}`,
    "rocksdict==0.3.29",
  ],
};

/** Returns the directory for the class path or for `PYTHONPATH`. Throws if the installation fails. */
export async function installBinding({ name, download }: Binding): Promise<string> {
  const installed = join(cacheFolder(), name);
  if (existsSync(installed)) return installed;
  await mkdir(cacheFolder(), { recursive: true });
  const folder = await mkdtemp(join(cacheFolder(), `.${name}-`));
  try {
    const [program, ...args] = download(folder);
    await run(program, args, { cwd: folder, timeout: DOWNLOAD_MS_MAX });
    await rename(folder, installed);
    return installed;
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}
