import { spawn, type ChildProcess, type ChildProcessByStdio } from "node:child_process";
import { chmod, mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { delimiter, join, resolve } from "node:path";
import type { Readable } from "node:stream";
import { buildPrograms } from "./programs.ts";

const program = resolve("dist/bin/kubectl-metamaster");
/** Removes functions that the oldest supported Node.js lacks. */
const AS_NODE_20 = `--import=data:text/javascript,${[
  "Map.groupBy",
  "Object.groupBy",
  "Array.fromAsync",
  "Promise.try",
  "Promise.withResolvers",
  ...["union", "intersection", "difference"].map((name) => `Set.prototype.${name}`),
  ...["map", "filter", "find", "some", "toArray"].map((name) => `Iterator.prototype.${name}`),
]
  .map((name) => `delete ${name}`)
  .join(";")}`;
const RUN_MS_MAX = 150_000;

export interface PluginResult {
  readonly code: number | null;
  readonly out: string;
  readonly err: string;
}

/** Runs `kubectl metamaster` as a user does. `make build` makes the program. */
export class KubectlPlugin {
  readonly #folder: string;
  readonly #kubeconfig: string;

  private constructor(folder: string, kubeconfig: string) {
    this.#folder = folder;
    this.#kubeconfig = kubeconfig;
  }

  static async open(kubeconfig: string): Promise<KubectlPlugin> {
    const folder = await mkdtemp(join(tmpdir(), "metamaster-plugin-"));
    const { kube } = await buildPrograms(["kube"], (line) => console.log(line));
    await writeKubectl(folder, kube);
    return new KubectlPlugin(folder, kubeconfig);
  }

  /** The path of the kubectl that the plugin uses. */
  get kubectl(): string {
    return join(this.#folder, "kubectl");
  }

  /**
   * For a command that runs until it is ended. It has a process group of its own, as in a shell, so
   * that a test can signal it together with its children.
   */
  start(...args: string[]): ChildProcessByStdio<null, Readable, Readable> {
    const path = [this.#folder, process.env["PATH"]].join(delimiter);
    return spawn(process.execPath, [AS_NODE_20, program, ...args], {
      cwd: this.#folder,
      env: { ...process.env, KUBECONFIG: this.#kubeconfig, PATH: path },
      stdio: ["ignore", "pipe", "pipe"],
      timeout: RUN_MS_MAX,
      killSignal: "SIGKILL",
      detached: true,
    });
  }

  async run(...args: string[]): Promise<PluginResult> {
    return await resultOf(this.start(...args));
  }

  /** A file that the program has written. */
  async file(name: string): Promise<string> {
    return await readFile(join(this.#folder, name), "utf8");
  }

  async close(): Promise<void> {
    await rm(this.#folder, { recursive: true, force: true });
  }
}

/** Waits until a command from `KubectlPlugin.start` has exited, and returns what it has printed. */
export async function resultOf(
  child: ChildProcessByStdio<null, Readable, Readable>,
): Promise<PluginResult> {
  let out = "";
  let err = "";
  child.stdout.on("data", (text) => (out += String(text)));
  child.stderr.on("data", (text) => (err += String(text)));
  const code = await new Promise<number | null>((done) => child.once("close", done));
  return { code, out, err };
}

/** Sends a signal to a running, detached process and its children, as a terminal does. */
export function signalGroup(child: ChildProcess, signal: NodeJS.Signals): void {
  const { pid, exitCode, signalCode } = child;
  if (pid !== undefined && exitCode === null && signalCode === null) process.kill(-pid, signal);
}

/** Makes the kubectl in `kube` a program of its own. */
export async function writeKubectl(folder: string, kube: string): Promise<void> {
  const path = join(folder, "kubectl");
  await mkdir(folder, { recursive: true });
  await writeFile(path, `#!/bin/sh\nexec ${kube} kubectl "$@"\n`);
  await chmod(path, 0o755);
}
