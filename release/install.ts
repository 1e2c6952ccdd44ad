/**
 * `make install` runs this program. It copies the build to PREFIX/lib/metamaster, laid out like the
 * tarball, and links the commands into PREFIX/bin. They then work without the clone.
 */
import { existsSync, lstatSync, readdirSync } from "node:fs";
import { cp, mkdir, mkdtemp, rename, rm, symlink } from "node:fs/promises";
import { homedir } from "node:os";
import { delimiter, join, resolve } from "node:path";
import { root } from "../e2e/chart/helm.ts";
import { messageOf } from "../sidecar/src/base/errors.ts";
import { run, VERSION } from "./files.ts";
import { addCommonFiles, addLauncher } from "./programs.ts";

const COMMANDS = ["metamaster", "kubectl-metamaster"];
const [, , given = ""] = process.argv;
// Not every shell expands the tilde after `PREFIX=`.
const prefix = resolve((given || "~/.local").replace(/^~(?=\/|$)/, homedir));
const bin = join(prefix, "bin");
const lib = join(prefix, "lib");
const target = join(lib, "metamaster");

async function layOut(folder: string): Promise<void> {
  const tree = ["scripts/app-tree.js", join(folder, "lib"), "sidecar"];
  await run(process.execPath, tree, { cwd: root });
  await cp(process.execPath, join(folder, "lib/node"));
  await addLauncher(folder);
  await addCommonFiles(folder, "");
  for (const name of ["kubectl-metamaster", "package.json"]) {
    await cp(join(root, "dist/bin", name), join(folder, "bin", name));
  }
}

/** Throws if the installation would remove a user's file. `names` are those in an installation. */
function checkReplaceable(names: readonly string[]): void {
  // With PREFIX=/var, the target is where the systemd unit keeps a member's data.
  const present = existsSync(target) ? readdirSync(target) : [];
  const [foreign] = [
    ...present.filter((name) => !names.includes(name)).map((name) => join(target, name)),
    ...COMMANDS.map((name) => join(bin, name)).filter(
      (path) => existsSync(path) && !lstatSync(path).isSymbolicLink(),
    ),
  ];
  if (foreign !== undefined) throw new Error(`${foreign} is in the way`);
}

/** An earlier installation stays until the new one is complete. */
async function install(): Promise<void> {
  for (const folder of [bin, lib]) await mkdir(folder, { recursive: true });
  const work = await mkdtemp(join(lib, ".metamaster-"));
  try {
    await layOut(join(work, "new"));
    checkReplaceable(readdirSync(join(work, "new")));
    await rm(target, { recursive: true, force: true });
    await rename(join(work, "new"), target);
  } finally {
    await rm(work, { recursive: true, force: true });
  }
  for (const name of COMMANDS) {
    await rm(join(bin, name), { force: true });
    await symlink(join(target, "bin", name), join(bin, name));
  }
}

try {
  await install();
  console.log(`Installed ${COMMANDS.join(" and ")} ${VERSION} in ${bin}.`);
  if (!process.env["PATH"]?.split(delimiter).includes(bin)) {
    console.log(`Add that folder to your PATH: export PATH="${bin}:$PATH"`);
  }
} catch (error) {
  const why = messageOf(error);
  console.error(
    `Can't install in ${prefix} (${why}): correct that, or set PREFIX to another folder.`,
  );
  process.exitCode = 1;
}
