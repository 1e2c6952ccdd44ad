import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { mkdir, mkdtemp, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import { project } from "../docs/documents.ts";
import { cacheFolder } from "../servers/catalog.ts";

const run = promisify(execFile);

/** Version 0.3.0, from which the tests upgrade. */
const COMMIT = "2862a496";

/**
 * Builds the old version from the clone's history, unless the cache has it. Returns its folder,
 * which looks like a clone after `make build`.
 */
export async function buildOldVersion(): Promise<string> {
  const folder = join(cacheFolder(), `metamaster-${COMMIT}`);
  if (existsSync(folder)) return folder;

  await mkdir(cacheFolder(), { recursive: true });
  const work = await mkdtemp(join(cacheFolder(), ".build-metamaster-"));
  try {
    const archive = join(work, "sources.tar");
    const clone = join(work, "clone");
    await run("git", ["archive", "--prefix=clone/", `--output=${archive}`, COMMIT], {
      cwd: project,
    });
    await run("tar", ["-xf", archive, "-C", work]);
    // The tests' options would turn npm's deprecation warnings into errors.
    await run("make", ["build"], { cwd: clone, env: { ...process.env, NODE_OPTIONS: "" } });
    await rename(clone, folder);
  } finally {
    await rm(work, { recursive: true, force: true });
  }
  return folder;
}
