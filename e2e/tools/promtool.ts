import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { mkdir, mkdtemp, readdir, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import { cacheFolder } from "../servers/catalog.ts";
import { onPath } from "./apt.ts";

const run = promisify(execFile);
const MS_MAX = 240_000;

/**
 * Returns the path of promtool. Extracts it from Debian's package `prometheus`, whose installation
 * would start a server. Throws if that fails.
 */
export async function requirePromtool(): Promise<string> {
  const cached = join(cacheFolder(), "promtool");
  const found = onPath("promtool") ?? (existsSync(cached) ? cached : undefined);
  if (found !== undefined) return found;
  try {
    await extract(cached);
    return cached;
  } catch (error) {
    const why = `promtool is missing (on Debian: apt-get install prometheus): ${error instanceof Error ? error.message.slice(0, 300) : String(error)}`;
    throw new Error(why, { cause: error });
  }
}

/** Extracts into a temporary folder and renames, so that no partial file remains. */
async function extract(target: string): Promise<void> {
  await mkdir(cacheFolder(), { recursive: true });
  const folder = await mkdtemp(join(cacheFolder(), ".promtool-"));
  const options = { cwd: folder, timeout: MS_MAX };
  try {
    await run("apt-get", ["update", "-q", "-o", "DPkg::Lock::Timeout=240"], options);
    // By default apt downloads as a user that can't write into this folder.
    await run(
      "apt-get",
      ["download", "-q", "-o", "APT::Sandbox::User=root", "prometheus"],
      options,
    );
    const [archive] = (await readdir(folder)).filter((name) => name.endsWith(".deb"));
    if (archive === undefined) throw new Error("apt-get download left no package");
    await run("dpkg-deb", ["-x", archive, "out"], options);
    await rename(join(folder, "out/usr/bin/promtool"), target);
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}
