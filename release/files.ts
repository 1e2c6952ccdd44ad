import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { mkdir, rm } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import { root } from "../e2e/chart/helm.ts";

export const run = promisify(execFile);

export interface PackageManifest {
  readonly name: string;
  readonly version: string;
  readonly license?: string;
  readonly devDependencies?: Readonly<Record<string, string>>;
}

export function manifestOf(folder: string): PackageManifest {
  return JSON.parse(readFileSync(join(folder, "package.json"), "utf8")) as PackageManifest;
}

export const VERSION = manifestOf(join(root, "sidecar")).version;

export function sha256Of(path: string): string {
  return createHash("sha256").update(readFileSync(path)).digest("hex");
}

/** The same files give the same bytes, whatever the user, the umask and the time. */
export async function writeArchive(
  archive: string,
  folder: string,
  names: readonly string[],
): Promise<void> {
  const owner = ["--owner=0", "--group=0", "--numeric-owner", "--mode=u+w,go-w,a+rX"];
  const order = ["--sort=name", "--mtime=2026-01-01T00:00:00Z"];
  await run("tar", ["-czf", archive, ...owner, ...order, "-C", folder, ...names]);
}

/** Unpacks an npm package into `folder`. Throws unless it has this checksum. */
export async function downloadPackage(
  name: string,
  integrity: string,
  folder: string,
): Promise<void> {
  await mkdir(folder, { recursive: true });
  const options = ["--prefer-offline", "--loglevel=error"];
  const { stdout } = await run("npm", ["pack", name, ...options], { cwd: folder });
  const archive = join(folder, stdout.trim());
  const found = `sha512-${createHash("sha512").update(readFileSync(archive)).digest("base64")}`;
  if (found !== integrity) {
    throw new Error(
      `${name} has the checksum ${found}, not ${integrity}. After an update of Node.js, change it in release/programs.ts.`,
    );
  }
  await run("tar", ["-xzf", archive, "--strip-components=1", "--no-same-owner", "-C", folder]);
  await rm(archive);
}
