import { rm } from "node:fs/promises";
import { join } from "node:path";
import type { StatusDocument } from "../../../api/src/status.ts";
import { GuardedProcess } from "../../../e2e/servers/guarded-process.ts";
import { freePort } from "../../../e2e/tools/free-port.ts";
import { until } from "../../../e2e/tools/wait.ts";
import { BenchMember, residentBytes, type BenchBucket } from "../bench-member.ts";
import { RedisConnection } from "./redis-connection.ts";

const ENDS_WITH_THIS_PROCESS = ["setpriv", "--pdeathsig=KILL"];

const remove = (path: string): Promise<void> =>
  rm(path, { recursive: true, force: true, maxRetries: 20 });

export interface Machine {
  readonly member: BenchMember;
  readonly dataDirectory: string;
  /** For clients. */
  readonly port: number;
  readonly masterPort: number;
}

export interface KvrocksClusterConfig {
  readonly root: string;
  readonly bucket: BenchBucket;
  /** The path of Kvrocks. */
  readonly program: string;
  /** The longest wait for anything. */
  readonly timeoutMs: number;
  /** With `OnSync`, Kvrocks syncs each write. */
  readonly durability: "Async" | "OnReply" | "OnSync";
  /** More lines for each member's configuration. */
  readonly settings: readonly string[];
}

/** Returns the command that runs Kvrocks with its data in `directory`. */
export function kvrocksCommand(program: string, directory: string, port: number): string[] {
  return [program, "--dir", directory, "--port", `${port}`, "--log-dir", "stdout"];
}

/** Three machines for unmodified Kvrocks. None runs at first. */
export class KvrocksCluster {
  readonly machines: readonly [Machine, Machine, Machine];
  readonly backupDirectory: string;
  /** For a restore of the backup. */
  readonly copyDirectory: string;
  /** By member, the most resident memory of any of its sidecars. */
  readonly peakBytes = new Map<string, number>();
  readonly #config: KvrocksClusterConfig;
  /** Their sidecars must not exit. */
  readonly #started = new Set<Machine>();

  private constructor(config: KvrocksClusterConfig, machines: KvrocksCluster["machines"]) {
    this.#config = config;
    this.machines = machines;
    this.backupDirectory = join(config.root, "backup");
    this.copyDirectory = join(config.root, "copy");
  }

  static async create(config: KvrocksClusterConfig): Promise<KvrocksCluster> {
    const create = async (name: string): Promise<Machine> => {
      const hasProxy = config.durability === "OnReply";
      const masterPort = await freePort();
      const port = hasProxy ? await freePort() : masterPort;
      const proxy = `proxy: [{ listen: "127.0.0.1:${port}", master: "127.0.0.1:${masterPort}" }]`;
      const member = await BenchMember.create(name, config.root, config.bucket, [
        `durability: ${config.durability}`,
        ...(hasProxy ? [proxy] : []),
        `health: { tcp: "127.0.0.1:${masterPort}" }`,
        `peer: { address: "127.0.0.1:0", node: ${name} }`,
        ...config.settings,
      ]);
      return { member, dataDirectory: join(member.directory, "data"), port, masterPort };
    };
    const machines = [await create("alpha"), await create("beta"), await create("gamma")] as const;
    return new KvrocksCluster(config, machines);
  }

  /** `environment` has settings for this start, as NAME=VALUE. */
  start(machine: Machine, ...environment: readonly string[]): void {
    const { member, dataDirectory, masterPort } = machine;
    this.#started.add(machine);
    member.wrapper = [...ENDS_WITH_THIS_PROCESS, "env", ...environment];
    member.start(...this.#command(dataDirectory, masterPort));
  }

  /** Kills all its processes, and removes its volume. */
  async lose(machine: Machine): Promise<void> {
    this.#started.delete(machine);
    this.sampleMemory();
    await machine.member.kill();
    await remove(machine.dataDirectory);
  }

  /** Waits until the primary has a successor, and each other running member could take over. */
  settled(): Promise<{ readonly primary: Machine; readonly status: StatusDocument }> {
    const running = [...this.#started];
    return this.until("the members have settled", async () => {
      const gone = running.find(({ member }) => !member.isRunning);
      if (gone !== undefined) throw new Error(`The sidecar of ${gone.member.name} has exited.`);
      const statuses = await Promise.all(running.map(({ member }) => member.status()));
      const index = statuses.findIndex((status) => status?.role === "Primary");
      const primary = running[index];
      const status = statuses[index];
      if (primary === undefined || status === undefined) return undefined;
      const ready = statuses.filter((each) => each?.role === "Standby" && each.canTakeOver);
      const hasSuccessor = running.length === 1 || status.successor?.member !== undefined;
      return hasSuccessor && ready.length === running.length - 1 && { primary, status };
    });
  }

  until<T>(what: string, probe: () => Promise<T | false | undefined> | T | false): Promise<T> {
    return until(what, probe, { timeoutMs: this.#config.timeoutMs, intervalMs: 200 });
  }

  /** Runs Kvrocks without MetaMaster while `work` runs, and shuts it down cleanly. */
  async withKvrocks<T>(
    directory: string,
    flags: readonly string[],
    work: (port: number) => Promise<T>,
  ): Promise<T> {
    const port = await freePort();
    const command = [...this.#command(directory, port), ...flags];
    const server = await GuardedProcess.start(command, {}, directory);
    try {
      await this.until("Kvrocks answers", async () => {
        if (!server.running) throw new Error(`Kvrocks has exited:\n${server.output}`);
        const connection = new RedisConnection(port);
        const answer = await connection.call(["PING"]).catch(() => undefined);
        connection.end();
        return answer === "+PONG";
      });
      const result = await work(port);
      process.kill(server.pid, "SIGTERM");
      await this.until("Kvrocks has exited", () => !server.running);
      return result;
    } finally {
      await server.stop("keep");
    }
  }

  async removeBackup(): Promise<void> {
    await Promise.all([this.backupDirectory, this.copyDirectory].map(remove));
  }

  /** Leaves only the members' configurations and logs. */
  async end(): Promise<void> {
    await Promise.all([...this.machines.map((machine) => this.lose(machine)), this.removeBackup()]);
  }

  sampleMemory(): void {
    for (const { member } of this.machines) {
      const before = this.peakBytes.get(member.name) ?? 0;
      if (member.pid !== undefined) {
        this.peakBytes.set(member.name, Math.max(before, residentBytes(member.pid, "VmHWM")));
      }
    }
  }

  #command(directory: string, port: number): string[] {
    const { program, durability } = this.#config;
    const sync = durability === "OnSync" ? ["--rocksdb.write_options.sync", "yes"] : [];
    return [...kvrocksCommand(program, directory, port), ...sync];
  }
}
