/** Three machines with Kvrocks, replicated either by Kvrocks itself or by MetaMaster. */
import { mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { GuardedProcess } from "../../../e2e/servers/guarded-process.ts";
import { freePort } from "../../../e2e/tools/free-port.ts";
import { processTree } from "../../../e2e/tools/processes.ts";
import { until } from "../../../e2e/tools/wait.ts";
import type { BenchMember } from "../bench-member.ts";
import { kvrocksCommand, type KvrocksCluster, type Machine } from "./kvrocks-cluster.ts";
import { RedisConnection } from "./redis-connection.ts";

export interface ReplicatedKvrocks {
  /** The port at which clients reach the primary. */
  readonly port: number;
  /** The primary's member, unless Kvrocks replicates by itself. */
  readonly member: BenchMember | undefined;
  /** The ids of all processes on the primary's machine. */
  processes(): number[];
  /** Kills the primary, removes its data, and waits until it has been replaced and follows again. */
  replacePrimary(): Promise<void>;
  end(): Promise<void>;
}

/** Starts the members of `cluster`, and waits until its primary answers and has a successor. */
export async function startMembers(cluster: KvrocksCluster): Promise<ReplicatedKvrocks> {
  async function settledPrimary(): Promise<Machine> {
    const { primary } = await cluster.settled();
    await untilAnswered(primary.port, ["SET", "ready", "yes"]);
    return primary;
  }

  const [first, ...others] = cluster.machines;
  cluster.start(first);
  await settledPrimary();
  for (const machine of others) cluster.start(machine);
  let primary = await settledPrimary();

  return {
    get port() {
      return primary.port;
    },
    get member() {
      return primary.member;
    },
    processes: () => processTree(primary.member.pid ?? Number.NaN),
    async replacePrimary() {
      const lost = primary;
      await cluster.lose(lost);
      await cluster.settled();
      cluster.start(lost);
      primary = await settledPrimary();
    },
    end: () => cluster.end(),
  };
}

interface Server {
  readonly port: number;
  readonly process: GuardedProcess;
}

/** Starts Kvrocks with two asynchronous replicas, and waits until both follow it. */
export async function startOwnReplicas(root: string, program: string): Promise<ReplicatedKvrocks> {
  async function startServer(): Promise<Server> {
    const port = await freePort();
    const directory = join(root, `kvrocks-${port}`);
    rmSync(directory, { recursive: true, force: true });
    mkdirSync(directory, { recursive: true });
    const command = kvrocksCommand(program, directory, port);
    const server = { port, process: await GuardedProcess.start(command, {}, directory) };
    await untilAnswered(port, ["PING"]);
    return server;
  }

  async function attachReplicas(): Promise<void> {
    const token = String(Math.random());
    await untilAnswered(primary.port, ["SET", token, "yes"]);
    for (const { port, process } of replicas) {
      await untilAnswered(port, ["SLAVEOF", "127.0.0.1", String(primary.port)]);
      await untilAnswered(port, ["EXISTS", token], ":1").catch((cause: unknown) => {
        throw new Error(`A replica of Kvrocks doesn't follow:\n${process.output}`, { cause });
      });
    }
  }

  let primary = await startServer();
  let replicas: [Server, Server] = [await startServer(), await startServer()];
  await attachReplicas();

  return {
    get port() {
      return primary.port;
    },
    member: undefined,
    processes: () => [primary.process.pid],
    async replacePrimary() {
      await primary.process.stop("remove");
      // The other replica may be ahead of the new primary, so it starts again with no data.
      await replicas[1].process.stop("remove");
      [primary] = replicas;
      replicas = [await startServer(), await startServer()];
      await untilAnswered(primary.port, ["SLAVEOF", "NO", "ONE"]);
      await attachReplicas();
    },
    async end() {
      await Promise.all([primary, ...replicas].map((each) => each.process.stop("remove")));
    },
  };
}

/** Repeats a command until it succeeds, and has the `expected` reply if that is given. */
export async function untilAnswered(
  port: number,
  words: string[],
  expected?: string,
): Promise<void> {
  async function ask(): Promise<boolean> {
    const connection = new RedisConnection(port);
    const reply = await connection.call(words).catch(() => undefined);
    connection.end();
    return reply !== undefined && reply === (expected ?? reply);
  }
  await until(`Kvrocks answers ${words.join(" ")}`, ask, { timeoutMs: 120_000 });
}
