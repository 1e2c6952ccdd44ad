import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import { formatAddress, type Address } from "../config/address.ts";
import { socketsOf } from "../proc/descriptors.ts";
import { hostOf, isLoopback, tcpListeners, udpPortsOf, unixSockets } from "../proc/sockets.ts";
import { withFiles } from "./protection.ts";

/** The pause between two checks, each of which lists all descriptors of the master. */
const CHECK_MS = 5000;

const CAUTION =
  "The master also listens on FILES, where no reply is held. If clients write there, a failover can lose their writes. Send them to a TCP port that has a `proxy`.";

/**
 * Finds the places where a master with `durability: OnReply` accepts clients without a proxy: UDP
 * ports, Unix sockets, and TCP ports beyond loopback. They may serve only metrics or
 * administration, so they stop nothing, and the status shows a caution.
 */
export class UnproxiedListeners {
  readonly #proxiedPorts: ReadonlySet<number>;
  readonly #masterPids: () => readonly number[];
  /** The caution for the status, if the last check has found such a listener. */
  cautions: readonly string[] = [];

  constructor(
    proxies: readonly { readonly master: Address }[],
    masterPids: () => readonly number[],
  ) {
    this.#proxiedPorts = new Set(proxies.map(({ master }) => master.port));
    this.#masterPids = masterPids;
  }

  /** Keeps `cautions` up to date until `signal` aborts. */
  run(deps: TaskDeps, signal: AbortSignal): Promise<void> {
    const task: Task = {
      source: "Verification",
      name: "look for the master's ports without a proxy",
      work: () => this.#check(),
      pause: CHECK_MS,
    };
    return runTask(task, deps, signal);
  }

  async #check(): Promise<void> {
    const inodes = new Set(this.#masterPids().flatMap((pid) => socketsOf(pid)));
    const found = inodes.size === 0 ? [] : await this.#findListeners(inodes);
    this.cautions = found.length === 0 ? [] : [withFiles(CAUTION, found)];
  }

  /** Describes the sockets with these inodes that listen without a proxy. */
  async #findListeners(inodes: ReadonlySet<string>): Promise<string[]> {
    const tcp = (await tcpListeners())
      .filter(({ inode, port }) => inodes.has(inode) && !this.#proxiedPorts.has(port))
      .map(({ address, port }) => ({ host: hostOf(address), port }))
      .filter(({ host }) => !isLoopback(host));
    const unix = unixSockets().filter(({ inode, isListening }) => isListening && inodes.has(inode));
    const names = [
      ...tcp.map(formatAddress),
      ...udpPortsOf(inodes).map((port) => `UDP port ${port}`),
      ...unix.map(({ path }) => path),
    ];
    return [...new Set(names)];
  }
}
