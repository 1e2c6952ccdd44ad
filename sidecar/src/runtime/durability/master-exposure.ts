import type { Clock } from "../../base/clock.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { sharedCall } from "../../base/concurrency/shared-call.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { Problems } from "../../base/problems.ts";
import { addressesOf } from "../../base/system/last-addresses.ts";
import { EVERYWHERE, formatAddress, type Address } from "../config/address.ts";
import { socketsOf } from "../proc/descriptors.ts";
import { hostOf, isLoopback, tcpListeners } from "../proc/sockets.ts";

const CHECK_MS = 1000;
const ALL_IPV4 = "0.0.0.0";
const ALL_IPV6 = "::";

/** One item of the setting `proxy`. */
interface ProxyAddresses {
  readonly listen: Address;
  readonly master: Address;
}

interface Listener extends Address {
  readonly inode: string;
}

export interface MasterExposureDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly problems: Problems;
  readonly proxies: readonly ProxyAddresses[];
  readonly masterPids: () => readonly number[];
  readonly isServing: () => boolean;
}

/**
 * Finds out whether the master is exposed, which means that it listens beyond loopback on a proxied
 * port. Other machines could then go around the proxy, so the proxies serve no one while it lasts.
 * The member stays primary, because the master of the next member would listen in the same way.
 * Only a switchover to it fails.
 *
 * Only listening sockets count. Connections don't, so a probe or an exporter has no effect.
 */
export class MasterExposure {
  readonly #deps: MasterExposureDeps;
  readonly #listeners = new Set<(error: Error) => void>();
  #error: Error | undefined;

  /**
   * Reads the master's listening sockets, sets or clears the problem `MasterExposed`, and returns
   * that error if the master is exposed. Never rejects: if it can't read them, the last result
   * stands.
   */
  readonly check: () => Promise<Error | undefined>;

  constructor(deps: MasterExposureDeps) {
    this.#deps = { ...deps, problems: deps.problems.childUntil() };
    this.check = sharedCall(deps.clock, 0, () => this.#checkNow());
  }

  /**
   * Calls `listener` after each check that finds the master exposed. Returns a function that ends
   * these calls.
   */
  onExposed(listener: (error: Error) => void): () => void {
    this.#listeners.add(listener);
    return () => {
      this.#listeners.delete(listener);
    };
  }

  /** Checks every second until `signal` aborts, because a master can open a port at any time. */
  async run(signal: AbortSignal): Promise<void> {
    while (await pause(this.#deps.clock, CHECK_MS, signal)) await this.check();
  }

  async #checkNow(): Promise<Error | undefined> {
    const { logger, problems, isServing } = this.#deps;
    let exposed: readonly Address[];
    try {
      exposed = isServing() ? await this.#findExposedAddresses() : [];
    } catch (error) {
      logger.debug({ err: error }, `Can't see where the master listens: ${messageOf(error)}`);
      return this.#error;
    }

    const error = exposed.length === 0 ? undefined : exposedError(exposed);
    this.#error = error;
    if (error === undefined) {
      problems.clear("Proxy");
      return undefined;
    }

    problems.set("Proxy", error);
    for (const listener of this.#listeners) listener(error);
    return error;
  }

  /**
   * Returns the addresses beyond loopback at which the master listens on a proxied port. Another
   * program may use the same port at another address. So a socket counts only if the proxy would
   * connect to it, or if a process of the master has it open.
   */
  async #findExposedAddresses(): Promise<Address[]> {
    const { proxies, masterPids } = this.#deps;
    const all = (await tcpListeners()).map(({ address, port, inode }) => ({
      host: hostOf(address),
      port,
      inode,
    }));

    const exposed: Address[] = [];
    for (const { master } of proxies) {
      const atPort = all.filter(({ port }) => port === master.port);
      for (const listener of atPort) {
        if (isLoopback(listener.host) || (await isOfProxy(listener, proxies))) continue;
        const isOfMaster =
          (await addressesOf(master.host)).some((host) => listenerFor(host, atPort) === listener) ||
          masterPids().some((pid) => socketsOf(pid).includes(listener.inode));
        if (isOfMaster) exposed.push(listener);
      }
    }
    return exposed;
  }
}

/** Returns the listener, of those on one port, that would get a connection to this IP address. */
function listenerFor(host: string, listeners: readonly Listener[]): Listener | undefined {
  const bestFirst = host.includes(":") ? [host, ALL_IPV6] : [host, ALL_IPV4, ALL_IPV6];
  return bestFirst.flatMap((wanted) => listeners.filter((each) => each.host === wanted))[0];
}

/** Returns whether a listener has the address at which one of the proxies accepts its clients. */
async function isOfProxy(listener: Listener, proxies: readonly ProxyAddresses[]): Promise<boolean> {
  for (const { listen } of proxies) {
    if (listen.port !== listener.port) continue;
    const hosts =
      listen.host === EVERYWHERE ? [ALL_IPV4, ALL_IPV6] : await addressesOf(listen.host);
    if (hosts.includes(listener.host)) return true;
  }
  return false;
}

/** Builds the error `MasterExposed` for a master that listens at these addresses. */
function exposedError(addresses: readonly Address[]): MetaMasterError {
  const where = [...new Set(addresses.map(formatAddress))].toSorted().join(" and ");
  return new MetaMasterError(
    "MasterExposed",
    `The proxy serves no clients, because the master listens on ${where}. Other machines can reach it there without the proxy, and their writes could be lost.`,
  );
}
