import { spawn, type ChildProcess } from "node:child_process";
import { closeSync, mkdirSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { StatusDocument } from "../../api/src/status.ts";
import { freePort } from "../../e2e/tools/free-port.ts";
import { killTree, signalTree } from "../../e2e/tools/processes.ts";
import { until } from "../../e2e/tools/wait.ts";

export const METAMASTER = new URL("../../../sidecar/bin/metamaster.js", import.meta.url).pathname;
export const KV_MASTER = new URL("../../examples/kv-master/src/main.js", import.meta.url).pathname;

export interface BenchBucket {
  readonly url: string;
  readonly endpoint?: string | undefined;
  readonly caFile?: string | undefined;
  readonly encryptionKeysDirectory?: string | undefined;
}

/** A member as a user runs it, with any bucket and any master. */
export class BenchMember {
  readonly name: string;
  readonly directory: string;
  readonly database: string;
  readonly config: string;
  readonly masterUrl: string;
  readonly sidecarUrl: string;
  readonly #masterPort: number;
  #proxyUrl: string | undefined;
  #child: ChildProcess | undefined;
  #ended: Promise<void> = Promise.resolve();
  /** A command that executes the sidecar. */
  wrapper: readonly string[] = [];

  private constructor(name: string, directory: string, masterPort: number, sidecarPort: number) {
    this.name = name;
    this.directory = directory;
    this.database = join(directory, "data", "meta");
    this.config = join(directory, "metamaster.yaml");
    this.#masterPort = masterPort;
    this.masterUrl = `http://127.0.0.1:${masterPort}`;
    this.sidecarUrl = `http://127.0.0.1:${sidecarPort}`;
  }

  static async create(
    name: string,
    root: string,
    bucket: BenchBucket,
    more: readonly string[] = [],
  ): Promise<BenchMember> {
    const member = new BenchMember(name, join(root, name), await freePort(), await freePort());
    mkdirSync(member.directory, { recursive: true });
    const endpoint =
      bucket.endpoint === undefined
        ? []
        : [`  endpoint: ${bucket.endpoint}`, "  region: us-east-1", "  forcePathStyle: true"];
    const keys = bucket.encryptionKeysDirectory;
    const lines = [
      "cluster: bench",
      `member: ${name}`,
      "dataDirectory: data",
      "bucket:",
      `  url: ${bucket.url}`,
      ...endpoint,
      ...(bucket.caFile === undefined ? [] : [`  caFile: ${bucket.caFile}`]),
      ...(keys === undefined ? [] : [`  encryptionKeysDirectory: ${keys}`]),
    ];
    lines.push(
      "http:",
      `  address: ${new URL(member.sidecarUrl).host}`,
      "restoreInPlace: Allow",
      ...more,
      ...(more.some((line) => line.startsWith("durability")) ? [] : ["durability: Async"]),
      ...(more.some((line) => line.startsWith("bootstrap")) ? [] : ["bootstrap: { type: New }"]),
      "",
    );
    writeFileSync(member.config, lines.join("\n"));
    return member;
  }

  /** Where clients reach the master. */
  get clientUrl(): string {
    return this.#proxyUrl ?? this.masterUrl;
  }

  /** Changes the settings from `durability: Async` to `OnReply`. Call it before `start`. */
  async useProxy(): Promise<void> {
    const listen = `127.0.0.1:${await freePort()}`;
    const proxy = `proxy: [{ listen: "${listen}", master: "127.0.0.1:${this.#masterPort}" }]`;
    writeFileSync(
      this.config,
      readFileSync(this.config, "utf8").replace("durability: Async", proxy),
    );
    this.#proxyUrl = `http://${listen}`;
  }

  start(...command: string[]): void {
    const log = openSync(join(this.directory, "log"), "a");
    const args = [METAMASTER, "run", "--config", this.config, "--", ...command];
    const [program = "", ...rest] = [...this.wrapper, process.execPath, ...args];
    const child = spawn(program, rest, {
      stdio: ["ignore", log, log],
      cwd: this.directory,
    });
    closeSync(log);
    this.#child = child;
    this.#ended = new Promise((resolve) => child.once("close", () => resolve()));
  }

  get isRunning(): boolean {
    return this.#child?.exitCode === null && this.#child.signalCode === null;
  }

  /** Of the sidecar, while it runs. */
  get pid(): number | undefined {
    return this.isRunning ? this.#child?.pid : undefined;
  }

  startKeyValueMaster(): void {
    // Behind the proxy, the master doesn't call the barrier.
    const environment = this.#proxyUrl === undefined ? [] : ["env", "-u", "METAMASTER_URL"];
    this.start(
      ...environment,
      process.execPath,
      KV_MASTER,
      "--db",
      this.database,
      "--port",
      String(this.#masterPort),
    );
  }

  async status(): Promise<StatusDocument | undefined> {
    try {
      const answer = await fetch(`${this.sidecarUrl}/v1/status`, {
        signal: AbortSignal.timeout(5000),
      });
      return (await answer.json()) as StatusDocument;
    } catch {
      return undefined;
    }
  }

  async role(wanted: string): Promise<StatusDocument> {
    return await until(
      `${this.name} is ${wanted}`,
      async () => {
        const status = await this.status();
        return status?.role === wanted ? status : undefined;
      },
      { timeoutMs: 120_000 },
    );
  }

  /** Of the sidecar since its start. */
  usage(): { readonly cpuSeconds: number; readonly peakBytes: number } {
    const { pid } = this;
    if (pid === undefined) throw new Error(`The sidecar of ${this.name} doesn't run.`);
    return { cpuSeconds: cpuSecondsOf(pid), peakBytes: residentBytes(pid, "VmHWM") };
  }

  /** Stops the sidecar, but not its master, while `work` runs. */
  async frozenDuring(work: () => Promise<unknown>): Promise<void> {
    this.#child?.kill("SIGSTOP");
    try {
      await work();
    } finally {
      this.#child?.kill("SIGCONT");
    }
  }

  /** To the sidecar, the watchdog and the master. */
  signalAll(signal: NodeJS.Signals): void {
    if (this.#child?.pid !== undefined) signalTree(this.#child.pid, signal);
  }

  checkpoint(): Promise<void> {
    return this.#post("checkpoint");
  }

  barrier(): Promise<void> {
    return this.#post("barrier");
  }

  switchover(): Promise<void> {
    return this.#post("switchover");
  }

  async #post(operation: "checkpoint" | "barrier" | "switchover"): Promise<void> {
    const signal = AbortSignal.timeout(1_200_000);
    const file = readFileSync(join(this.directory, "data/.metamaster/http.json"), "utf8");
    const { token } = JSON.parse(file) as { readonly token: string };
    const headers = { authorization: `Bearer ${token}` };
    const answer = await fetch(`${this.sidecarUrl}/v1/${operation}`, {
      method: "POST",
      headers,
      signal,
    });
    if (!answer.ok) {
      throw new Error(`The ${operation} failed: ${answer.status} ${await answer.text()}`);
    }
  }

  async kill(): Promise<void> {
    if (this.pid !== undefined) killTree(this.pid);
    await this.#ended;
  }

  async stop(): Promise<void> {
    if (!this.isRunning) return;
    this.#child?.kill("SIGTERM");
    const timer = setTimeout(() => void this.kill(), 60_000);
    await this.#ended;
    clearTimeout(timer);
  }
}

/** Returns the processor time of a process since its start, or 0 if it has ended. */
export function cpuSecondsOf(pid: number): number {
  try {
    const fields = readFileSync(`/proc/${pid}/stat`, "utf8").split(") ").at(-1)?.split(" ");
    const [user, system] = fields?.slice(11, 13) ?? [];
    return (Number(user) + Number(system)) / 100;
  } catch {
    return 0;
  }
}

/** Returns the resident memory of a process, or with `VmHWM` its peak. 0 if it has ended. */
export function residentBytes(pid: number, field: "VmRSS" | "VmHWM" = "VmRSS"): number {
  try {
    const status = readFileSync(`/proc/${pid}/status`, "utf8");
    return Number(new RegExp(`${field}:\\s+(\\d+) kB`).exec(status)?.[1] ?? 0) * 1024;
  } catch {
    return 0;
  }
}

export function metamaster(args: readonly string[], cwd: string): Promise<void> {
  return new Promise((resolve, reject) => {
    const child = spawn(process.execPath, [METAMASTER, ...args], {
      stdio: ["ignore", "pipe", "pipe"],
      cwd,
    });
    let output = "";
    for (const stream of [child.stdout, child.stderr]) {
      stream.on("data", (chunk: Buffer) => (output = (output + chunk.toString()).slice(-4000)));
    }
    child.once("close", (code) =>
      code === 0
        ? resolve()
        : reject(new Error(`metamaster ${args.join(" ")} exited with ${code}:\n${output}`)),
    );
  });
}
