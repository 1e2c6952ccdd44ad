import { execFile, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdir, mkdtemp, open, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { sourceFolder } from "../programs.ts";
import { Addresses } from "./control-plane.ts";

const run = promisify(execFile);
const SLOTS = 16;
const VERB_MS_MAX = 120_000;

/** A slot of this machine for a cluster, held until `release` or the end of this process. */
export class Machine {
  readonly slot: number;
  /** The temporary folder of the cluster. */
  readonly folder: string;
  readonly addresses: Addresses;
  readonly #kube: string;
  readonly #guard: ChildProcess;

  private constructor(slot: number, folder: string, kube: string, guard: ChildProcess) {
    this.slot = slot;
    this.folder = folder;
    this.addresses = new Addresses(slot);
    this.#kube = kube;
    this.#guard = guard;
  }

  /** Removes the clusters of killed test runs, then takes the first free slot. */
  static async take(kube: string): Promise<Machine> {
    // A cluster that can't be removed only keeps its slot.
    await run(script(), ["sweep"], { timeout: VERB_MS_MAX }).catch((error: unknown) => {
      console.warn(`Could not remove the cluster of a killed test run: ${String(error)}`);
    });
    const folder = await mkdtemp(join(tmpdir(), "metamaster-cluster-"));
    for (const below of ["pids", "log", "pki"]) await mkdir(join(folder, below));
    const refusals: string[] = [];
    for (let slot = 0; slot < SLOTS; slot++) {
      const { guard, answer } = await startGuard(slot, folder);
      if (answer === "ready") return new Machine(slot, folder, kube, guard);
      refusals.push(`${slot}: ${answer}`);
    }
    await rm(folder, { recursive: true, force: true });
    throw new Error(`All ${SLOTS} slots for local clusters are in use:\n${refusals.join("\n")}`);
  }

  /** The prefix of the cgroups and network namespaces of the nodes. */
  get prefix(): string {
    return `mm${this.slot}-node`;
  }

  /** The process that removes the cluster when this process ends. */
  get guardPid(): number {
    return this.#guard.pid ?? 0;
  }

  logFile(name: string): string {
    return join(this.folder, "log", `${name}.log`);
  }

  /** Runs a command of `machine.sh`. */
  async do(verb: string, ...args: readonly (string | number)[]): Promise<void> {
    await run(script(), [verb, ...args.map(String)], {
      env: this.#env(),
      timeout: VERB_MS_MAX,
      maxBuffer: 1 << 24,
    });
  }

  /** Starts a program that runs until `do("stop", name)` or `release`. */
  async start(name: string, command: readonly string[]): Promise<void> {
    await this.#spawn(name, ["start", name, ...command]);
  }

  async boot(node: number): Promise<void> {
    await this.#spawn(`node${node}`, ["boot", String(node)]);
  }

  /** Returns the last lines of each log file. */
  async logTails(names: readonly string[]): Promise<string> {
    const tails = names.map(async (name) => {
      const log = await readFile(this.logFile(name), "utf8").catch(() => "(no log)");
      return `--- ${name}\n${log.split("\n").slice(-8).join("\n")}`;
    });
    return (await Promise.all(tails)).join("\n");
  }

  /** Kills every process of the cluster and undoes its changes to the machine. */
  async release(): Promise<void> {
    const guard = this.#guard;
    if (guard.exitCode === null && guard.signalCode === null) {
      guard.ref();
      const ended = once(guard, "exit");
      guard.stdin?.end();
      await ended;
    }
    if (guard.exitCode === 0) return;
    const log = await readFile(`/run/metamaster-cluster/${this.slot}.log`, "utf8").catch(() => "");
    throw new Error(
      `Could not remove the local cluster in slot ${this.slot}. The next start retries.\n${log}`,
    );
  }

  async #spawn(name: string, args: readonly string[]): Promise<void> {
    const log = await open(this.logFile(name), "a");
    try {
      const stdio = ["ignore", log.fd, log.fd] as const;
      // Ctrl-C then reaches only the test run, and the guard stops the programs in order.
      const child = spawn(script(), [...args], {
        env: this.#env(),
        stdio: [...stdio],
        detached: true,
      });
      await once(child, "spawn");
      child.unref();
    } finally {
      await log.close();
    }
  }

  #env(): NodeJS.ProcessEnv {
    return environment(this.slot, this.folder, this.#kube);
  }
}

/**
 * Makes the controllers of cgroup v2 available to the nodes. In a container, the first call must
 * come from outside the tests' PID namespace, because it moves all processes to another cgroup.
 */
export async function prepareCgroups(): Promise<void> {
  await run(script(), ["prepare_cgroups"], { timeout: VERB_MS_MAX });
}

async function startGuard(
  slot: number,
  folder: string,
): Promise<{ guard: ChildProcess; answer: string }> {
  const guard = spawn(script(), ["guard"], {
    env: environment(slot, folder, ""),
    stdio: ["pipe", "pipe", "inherit"],
    detached: true,
  });
  guard.stdin?.on("error", () => undefined);
  guard.unref();
  const lines = createInterface({ input: guard.stdout ?? process.stdin });
  const [answer] = (await Promise.race([once(lines, "line"), once(lines, "close")])) as [
    string | undefined,
  ];
  lines.close();
  return { guard, answer: answer ?? "the guard exited without a message" };
}

function environment(slot: number, folder: string, kube: string): NodeJS.ProcessEnv {
  return { ...process.env, SLOT: String(slot), STATE: folder, KUBE: kube };
}

function script(): string {
  return join(sourceFolder(), "local/machine.sh");
}
