import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { cp, rm } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { promisify } from "node:util";
import { buildPrograms } from "../cluster/programs.ts";
import { project } from "../docs/documents.ts";
import { buildServer } from "../servers/build-servers.ts";
import { binaryPath } from "../servers/catalog.ts";
import { aptInstall, onPath } from "../tools/apt.ts";

const execute = promisify(execFile);
const COMMAND_MS_MAX = 20 * 60_000;
const OUTPUT_CHARACTERS_MAX = 1200;
const PACKAGES = { mmdebstrap: "mmdebstrap", socat: "socat", procps: "pgrep" };

/** The folder that the user has named. It is kept, so that the next run can reuse its images. */
const keptState = process.env["KIND_STATE"] || undefined;
const state = resolve(keptState ?? join(project, ".cache/kind"));
/** A copy of the repository, which the engine can read and a test may change. */
export const clone = join(state, "clone");

/** Runs a script of this folder, and returns its output. An error has the end of that output. */
async function runScript(name: string, ...args: readonly string[]): Promise<string> {
  const env = { ...process.env, STATE: state };
  const options = { env, timeout: COMMAND_MS_MAX, maxBuffer: 1 << 26 };
  try {
    return (await execute(join(import.meta.dirname, name), args, options)).stdout;
  } catch (error) {
    const { stdout = "", stderr = "" } = error as { stdout?: string; stderr?: string };
    const ends = [stdout, stderr].map((text) => text.slice(-OUTPUT_CHARACTERS_MAX / 2));
    throw new Error([`${name} failed: ${args.at(-1)}`, ...ends].join("\n"), { cause: error });
  }
}

/**
 * Runs commands in the clone, next to the engine, and returns their output. The shell is zsh, as on
 * a Mac. Rejects as soon as one command fails.
 */
export async function shell(commands: string): Promise<string> {
  const kubeconfig = `KUBECONFIG=${join(clone, ".cache/kubeconfig")}`;
  return await runScript(
    "engine.sh",
    "run",
    "env",
    "-C",
    clone,
    kubeconfig,
    "zsh",
    "-ec",
    commands,
  );
}

/** Installs what is missing, and starts a Docker engine that has the stand-in images. */
export async function startEngine(): Promise<void> {
  if (!existsSync("/sys/fs/cgroup/cpuset/cpuset.cpus")) {
    throw new Error(
      "The test's Docker engine needs cgroup v1. On this machine, run examples/quick-start/up.sh with your own Docker instead.",
    );
  }
  const programs = await installTools();

  // A killed run may have left its cgroups and files.
  await stopEngine();
  await runScript("engine.sh", "install");
  await runScript("engine.sh", "start");
  await runScript("base-images.sh");
  await runScript("node-image.sh", programs, binaryPath("versitygw"));

  await copyRepository();
  await shell("kind delete cluster --name metamaster");
}

/** Ends the engine's processes, and removes its cgroups. Its files stay only with `KIND_STATE`. */
export async function stopEngine(): Promise<void> {
  await runScript("engine.sh", "stop");
  if (keptState === undefined) await execute("rm", ["-rf", "--one-file-system", state]);
}

/** Installs the missing tools, and returns the folder with the programs of the local cluster. */
async function installTools(): Promise<string> {
  const missing = Object.entries(PACKAGES).flatMap(([name, program]) =>
    onPath(program) === undefined ? [name] : [],
  );
  const problem = missing.length > 0 ? await aptInstall(missing) : undefined;
  if (problem !== undefined) throw new Error(`Can't install ${missing.join(", ")}: ${problem}`);

  if (!existsSync(binaryPath("versitygw"))) await buildServer("versitygw");
  const { kube } = await buildPrograms(["kube", "coredns", "pause", "helm"], console.log);
  const folder = dirname(kube);
  if (!existsSync(join(folder, "kubernetes/bin/kubeadm"))) {
    throw new Error(`${folder} has no kubeadm. Install micromamba, and delete that folder.`);
  }
  return folder;
}

async function copyRepository(): Promise<void> {
  const list = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
  const { stdout } = await execute("git", list, { cwd: project, maxBuffer: 1 << 24 });
  await rm(clone, { recursive: true, force: true });
  for (const path of stdout.split("\0")) {
    if (path !== "" && existsSync(join(project, path))) {
      await cp(join(project, path), join(clone, path));
    }
  }
}
