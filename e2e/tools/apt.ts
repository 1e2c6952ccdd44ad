import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { promisify } from "node:util";

const run = promisify(execFile);

export const canInstallPackages = (): boolean =>
  process.getuid?.() === 0 && onPath("apt-get") !== undefined;

/** Installs Debian packages and removes none. Returns the problem, undefined after success. */
export async function aptInstall(packages: readonly string[]): Promise<string | undefined> {
  if (!canInstallPackages()) return "only root on Debian can install packages";
  // No time limit: apt-get gives up a stalled download itself, and a killed one leaves dpkg broken.
  const options = {
    maxBuffer: 1 << 24,
    env: { ...process.env, DEBIAN_FRONTEND: "noninteractive" },
  };
  // Another test run may use apt-get at the same time.
  const common = ["-q", "-o", "DPkg::Lock::Timeout=240"];
  try {
    await run("apt-get", ["update", ...common], options);
    await run(
      "apt-get",
      ["install", ...common, "-y", "--no-install-recommends", "--no-remove", ...packages],
      options,
    );
    return undefined;
  } catch (error) {
    return `apt-get failed: ${error instanceof Error ? error.message.slice(0, 300) : String(error)}`;
  }
}

export function onPath(program: string): string | undefined {
  const folders = [...(process.env["PATH"] ?? "").split(delimiter), "/usr/sbin", "/sbin"];
  return folders.map((folder) => join(folder, program)).find((path) => existsSync(path));
}

/** Returns the path of a program in PATH. Throws if there is none. */
export function requireOnPath(name: string): string {
  const path = onPath(name);
  if (path === undefined) throw new Error(`${name} is not installed: run "make test-tools"`);
  return path;
}
