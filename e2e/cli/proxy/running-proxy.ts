import { once } from "node:events";
import type { AddressInfo, Server } from "node:net";
import { join } from "node:path";
import { SystemClock } from "../../../sidecar/src/base/system/system-clock.ts";
import { silent } from "../../../sidecar/src/base/testing/silent-logger.ts";
import { testProblems } from "../../../sidecar/src/base/testing/test-problems.ts";
import { RoleBoard } from "../../../sidecar/src/member/role-board.ts";
import {
  MasterListeners,
  type ProxyTarget,
} from "../../../sidecar/src/runtime/durability/listeners/master-listeners.ts";
import {
  ReplyProxy,
  type ReplyProxyConfig,
  type ReplyProxyDeps,
} from "../../../sidecar/src/runtime/durability/reply-proxy.ts";
import { until } from "../../tools/wait.ts";

export const PROGRAM = join(import.meta.dirname, "../../../dist/sidecar/app/hold-replies");

/** Makes a server listen on a free port, and returns that port. */
export async function listening(server: Server, host: string): Promise<number> {
  await once(server.listen({ host, port: 0, backlog: 4096 }), "listening");
  return (server.address() as AddressInfo).port;
}

/** Returns the rule for listeners, as in a pod, for a master that is a server of this process. */
export function ownListeners(target: ProxyTarget, problems = testProblems()): MasterListeners {
  return new MasterListeners({
    clock: new SystemClock(),
    problems,
    targets: [target],
    unproxied: undefined,
    masterPids: () => [process.pid],
    isServing: () => true,
  });
}

/** The proxy of a writable primary. Every reply waits for a barrier, which takes a millisecond. */
export class RunningProxy {
  readonly problems = testProblems();
  /** How many barriers the proxy has asked for. */
  barriers = 0;
  readonly proxy: ReplyProxy;
  readonly #stop = new AbortController();
  readonly #running: Promise<void>;

  private constructor(config: ReplyProxyConfig, more: Partial<ReplyProxyDeps>) {
    const clock = new SystemClock();
    this.proxy = new ReplyProxy(config, {
      clock,
      logger: silent,
      problems: this.problems,
      program: PROGRAM,
      listeners: ownListeners({ ...config, fallbackHosts: more.fallbackHosts }, this.problems),
      barrier: (_signal, resolvers) => {
        this.barriers++;
        clock.after(1, () => resolvers.resolve({ files: [], leadershipMs: 0 }));
      },
      ...more,
    });
    const roles = new RoleBoard(clock);
    roles.enter("Primary", "serving", { epoch: 1, writable: true });
    this.#running = this.proxy.run(roles, this.#stop.signal);
  }

  /** Starts a proxy, and waits until it listens. */
  static async start(
    config: ReplyProxyConfig,
    more: Partial<ReplyProxyDeps> = {},
  ): Promise<RunningProxy> {
    const running = new RunningProxy(config, more);
    await until("the proxy listens", () => running.proxy.isListening, { intervalMs: 2 });
    return running;
  }

  get problemCodes(): string[] {
    return this.problems.list().map(({ code }) => code);
  }

  async stop(): Promise<void> {
    this.#stop.abort();
    await this.#running;
  }
}
