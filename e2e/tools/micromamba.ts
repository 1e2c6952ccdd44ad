import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { messageOf } from "../../sidecar/src/base/errors.ts";
import { onPath } from "./apt.ts";

const run = promisify(execFile);

/**
 * Installs packages of conda-forge into `folder`, which takes seconds where a build takes minutes.
 * Returns false where micromamba is missing or fails. The caller then builds them.
 */
export async function micromambaInstall(
  folder: string,
  packages: readonly string[],
): Promise<boolean> {
  if (onPath("micromamba") === undefined) return false;
  const options = ["--yes", "--quiet", "--prefix", folder, "--channel", "conda-forge"];
  try {
    // No time limit: at idle priority it waits for minutes, and it ends a stalled download itself.
    await run("micromamba", ["create", ...options, ...packages]);
    return true;
  } catch (error) {
    const why = messageOf(error).slice(-300);
    console.error(`micromamba can't install ${packages.join(", ")}, so they are built: ${why}`);
    return false;
  }
}
