/**
 * The command `metamaster`: an archive for each architecture, and an npm package for both, which
 * also has the kubectl plugin.
 */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { cp, mkdir, rename, rm, writeFile } from "node:fs/promises";
import { basename, join } from "node:path";
import { root } from "../e2e/chart/helm.ts";
import { aptInstall, onPath } from "../e2e/tools/apt.ts";
import { addCompletions, addDocumentation } from "./documentation.ts";
import { downloadPackage, manifestOf, run, VERSION, writeArchive } from "./files.ts";
import { glibcNotice, noticesOf, pluginNotices, writeLicenses, type Notice } from "./licenses.ts";

/** `cpu` is Node's name, `node` the checksum of its npm package, which no lock file lists. */
const ARCHITECTURES = [
  {
    name: "amd64",
    cpu: "x64",
    compiler: "x86_64-linux-gnu-gcc",
    node: "sha512-3nULszZ5X0fciYpG0t6TrdApJzAn8+FlINP6OiMX7V8HrvpATPN936U1LlReOJriLRa4e8yEqQBYCnLyPNAs7Q==",
  },
  {
    name: "arm64",
    cpu: "arm64",
    compiler: "aarch64-linux-gnu-gcc",
    node: "sha512-FpJRPEz2OvvTLfjIOlNGFY9JLPMKgl5m+d4oGYBLg24kJ1mmvN1Zl/HPJgF4HDaJ51ISev1l1cRZ/DM+keXW5g==",
  },
] as const;
type Architecture = (typeof ARCHITECTURES)[number];

const NATIVE_PROGRAMS = ["sync-barrier.so", "hold", "hold-replies", "cut-network"];

interface AppTree {
  readonly architecture: Architecture;
  readonly folder: string;
  readonly notices: readonly Notice[];
}

/** `work` is an empty folder for temporary files. */
export async function releasePrograms(out: string, work: string, homepage: string): Promise<void> {
  const trees = await Promise.all(ARCHITECTURES.map((each) => layOut(each, work)));
  for (const folder of [
    npmFolder(work),
    ...ARCHITECTURES.map((each) => tarballFolder(each, work)),
  ]) {
    await addCommonFiles(folder, homepage);
  }
  await writeNpmPackage(trees, out, work);
  await Promise.all(trees.map((tree) => writeTarball(tree, out, work)));
}

/** Installs a missing compiler as root on Debian, and throws elsewhere. */
export async function requireCompilers(): Promise<void> {
  for (const architecture of ARCHITECTURES) await requireCompiler(architecture);
}

async function requireCompiler({ name, cpu, compiler }: Architecture): Promise<void> {
  if (onPath(compiler) !== undefined) return;
  const triple = compiler.replace("-gcc", "").replace("_", "-");
  const packages =
    cpu === process.arch ? ["gcc", "libc6-dev"] : [`gcc-${triple}`, `libc6-dev-${name}-cross`];
  const problem = await aptInstall(packages);
  if (problem !== undefined) {
    throw new Error(
      `\`make release\` needs ${compiler} (${problem}): install ${packages.join(" and ")}, or use \`make install\` for this machine alone.`,
    );
  }
}

/** The same files as in the container image, without the operator. */
async function layOut(architecture: Architecture, work: string): Promise<AppTree> {
  const target = join(work, architecture.name);
  await run(process.execPath, ["scripts/app-tree.js", target, "sidecar"], { cwd: root });
  const folder = join(target, "app");
  await compile(architecture, join(folder, "dist/sidecar/app"));
  if (architecture.cpu !== process.arch) await replaceNativeModules(architecture, folder);
  const paths = readdirSync(folder, { recursive: true, encoding: "utf8" });
  return { architecture, folder, notices: [...noticesOf(folder, paths), glibcNotice()] };
}

async function compile({ compiler }: Architecture, folder: string): Promise<void> {
  for (const name of NATIVE_PROGRAMS) await rm(join(folder, name), { force: true });
  // The programs have no symbols, so only this record shows how they are hardened.
  const variables = [`CC=${compiler} -frecord-gcc-switches`, `NATIVE=${folder}`];
  const options = { cwd: root, env: { ...process.env, MAKEFLAGS: "" } };
  const { stderr } = await run("make", ["native", ...variables], options);
  // `make native` succeeds without them.
  const missing = NATIVE_PROGRAMS.filter((name) => !existsSync(join(folder, name)));
  if (missing.length > 0) {
    throw new Error(`${compiler} can't compile ${missing.join(", ")}:\n${stderr}`);
  }
}

type LockedPackages = Record<string, { version: string; integrity: string; cpu?: string[] }>;

/** npm has installed those of this machine. The lock file also lists the others. */
async function replaceNativeModules({ cpu }: Architecture, folder: string): Promise<void> {
  const lockFile = readFileSync(join(root, "package-lock.json"), "utf8");
  const { packages } = JSON.parse(lockFile) as { packages: LockedPackages };
  const installed = Object.keys(packages).filter(
    (path) => packages[path]?.cpu !== undefined && existsSync(join(folder, path)),
  );
  for (const path of installed) {
    const other = path.replace(`-${process.arch}`, `-${cpu}`);
    const locked = packages[other];
    if (locked?.cpu?.includes(cpu) !== true) {
      throw new Error(`package-lock.json has no package like ${path} for ${cpu}.`);
    }
    await rm(join(folder, path), { recursive: true });
    const name = `${other.split("node_modules/").at(-1)}@${locked.version}`;
    await downloadPackage(name, locked.integrity, join(folder, other));
  }
}

const npmFolder = (work: string): string => join(work, "package");
const tarballFolder = ({ name }: Architecture, work: string): string =>
  join(work, `metamaster-${VERSION}-linux-${name}`);

/** Adds the documentation, the completions and the sources of the C programs. */
export async function addCommonFiles(folder: string, homepage: string): Promise<void> {
  await addDocumentation(folder, homepage);
  await addCompletions(folder);
  await cp(join(root, "sidecar/native"), join(folder, "src"), { recursive: true });
}

/** Adds what starts `lib/app` with `lib/node`: the command and the systemd unit. */
export async function addLauncher(folder: string): Promise<void> {
  await cp(join(root, "release/launcher.sh"), join(folder, "bin/metamaster"));
  await cp(join(root, "release/metamaster.service"), join(folder, "metamaster.service"));
}

/** It contains Node.js, so that a restore after a disaster needs nothing else. */
async function writeTarball(tree: AppTree, out: string, work: string): Promise<void> {
  const { name, cpu, node: integrity } = tree.architecture;
  const folder = tarballFolder(tree.architecture, work);
  const top = basename(folder);
  const node = join(work, `node-${name}`);
  const nodeVersion = manifestOf(root).devDependencies?.["node"];
  await downloadPackage(`node-linux-${cpu}@${nodeVersion}`, integrity, node);
  await mkdir(join(folder, "lib"), { recursive: true });
  await rename(join(node, "bin/node"), join(folder, "lib/node"));
  await rename(tree.folder, join(folder, "lib/app"));
  await addLauncher(folder);
  const text = readFileSync(join(node, "LICENSE"), "utf8");
  await writeLicenses(folder, [{ title: `Node.js ${nodeVersion}`, text }, ...tree.notices]);
  await writeArchive(join(out, `${top}.tar.gz`), work, [top]);
}

const isOurs = (path: string): boolean => basename(path) !== "node_modules";

function versionOf(name: string): string {
  const folders = ["sidecar/node_modules", "node_modules"].map((at) => join(root, at, name));
  return manifestOf(folders.find((each) => existsSync(each)) ?? name).version;
}

/** It has a tree for each architecture, so that its installation runs no script. */
async function writeNpmPackage(
  trees: readonly AppTree[],
  out: string,
  work: string,
): Promise<void> {
  const folder = npmFolder(work);
  for (const tree of trees) {
    await cp(tree.folder, join(folder, tree.architecture.cpu), { recursive: true, filter: isOurs });
  }
  const { NOT_BUNDLED } = (await import(join(root, "scripts/bundle.js"))) as {
    NOT_BUNDLED: string[];
  };
  const manifest = {
    name: "metamaster",
    version: VERSION,
    description: "High availability for RocksDB-backed services through an object store",
    license: "Apache-2.0",
    type: "module",
    bin: { metamaster: "metamaster.js", "kubectl-metamaster": "kubectl-metamaster.cjs" },
    os: ["linux"],
    cpu: trees.map(({ architecture }) => architecture.cpu),
    engines: { node: "^22.15 || >=23.11" },
    dependencies: Object.fromEntries(NOT_BUNDLED.map((name) => [name, versionOf(name)])),
  };
  await writeFile(join(folder, "package.json"), `${JSON.stringify(manifest, undefined, 2)}\n`);
  const launcher = 'await import("./" + process.arch + "/sidecar/bin/metamaster.js");';
  await writeFile(join(folder, "metamaster.js"), `#!/usr/bin/env node\n${launcher}\n`, {
    mode: 0o755,
  });
  await cp(join(root, "dist/bin/kubectl-metamaster"), join(folder, "kubectl-metamaster.cjs"));
  await writeLicenses(folder, [...trees.flatMap((tree) => tree.notices), ...pluginNotices()]);
  await writeArchive(join(out, `metamaster-npm-${VERSION}.tgz`), work, ["package"]);
}
