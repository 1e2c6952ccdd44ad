import { existsSync } from "node:fs";
import { join } from "node:path";
import { cacheFolder } from "../servers/catalog.ts";
import { micromambaInstall } from "../tools/micromamba.ts";

const VERSION = "2.14.0";

/** Installs Kvrocks if it is missing. Returns the path of the program. */
export async function installKvrocks(): Promise<string> {
  const folder = join(cacheFolder(), `kvrocks-${VERSION}`);
  const program = join(folder, "bin/kvrocks");
  if (!existsSync(program) && !(await micromambaInstall(folder, [`kvrocks=${VERSION}`]))) {
    throw new Error("Kvrocks can't be installed. It comes from conda-forge, with micromamba.");
  }
  return program;
}
