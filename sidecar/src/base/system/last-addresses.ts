import dns, { type LookupAddress, type LookupOptions } from "node:dns";
import type { LookupFunction } from "node:net";
import { callbackify } from "node:util";
import type { Clock } from "../clock.ts";
import { messageOf } from "../errors.ts";
import type { Logger } from "../logger.ts";

/**
 * How long a caller waits for a lookup before it gets the last addresses. A working DNS server
 * answers sooner, and without one a lookup takes 10 s or more.
 */
const PATIENCE_MS = 100;

type Resolve = (host: string, options: LookupOptions) => Promise<LookupAddress[]>;

/** Looks up all addresses of a host with the operating system's resolver. */
const resolveWithSystem: Resolve = (host, options) =>
  dns.promises.lookup(host, { ...options, all: true });

/** What is known about one host name. */
interface HostState {
  /** The result of the last successful lookup. */
  last?: LookupAddress[];
  /** What all callers get until the running lookup ends. */
  answer?: Promise<LookupAddress[]> | undefined;
  isFailing?: boolean;
}

/**
 * Wraps a resolver so that a name keeps its last addresses while its lookups fail or are slow. Each
 * name has one lookup at a time, because Node runs only two at once and can't abort them.
 */
export function withLastAddresses(resolve: Resolve, clock: Clock, logger: Logger): Resolve {
  const names = new Map<string, HostState>();

  const lookUp = async (name: HostState, ...[host, options]: Parameters<Resolve>) => {
    try {
      name.last = await resolve(host, options);
      name.isFailing = false;
    } catch (error) {
      if (name.last === undefined) throw error;
      const text = `Can't look up ${host}: ${messageOf(error)}. Using its last addresses. Check DNS.`;
      if (name.isFailing !== true) logger.warn({ host }, text);
      name.isFailing = true;
    }
    return name.last;
  };

  return (host, options) => {
    const key = `${host} ${options.family ?? 0}`;
    const name = names.get(key) ?? {};
    names.set(key, name);
    name.answer ??= new Promise((answer, fail) => {
      const timer = clock.after(PATIENCE_MS, () => {
        if (name.last !== undefined) answer(name.last);
      });
      const end = (): void => {
        timer.cancel();
        name.answer = undefined;
      };
      lookUp(name, host, options).finally(end).then(answer, fail);
    });
    return name.answer;
  };
}

/**
 * Replaces Node's `dns.lookup`, so that every connection of this thread uses a host's last known
 * addresses while DNS fails or is slow. A `lookup` option would not reach the connections that the
 * stores' libraries make to their token services, or that Node makes to a proxy.
 */
export function keepLastAddresses(clock: Clock, logger: Logger): void {
  const cached = callbackify(withLastAddresses(resolveWithSystem, clock, logger));
  const plain = dns.lookup;
  // `node:net` asks for all addresses.
  const lookup: LookupFunction = (host, options, done) =>
    options.all === true ? cached(host, options, done) : plain(host, options, done);
  Object.assign(dns, { lookup });

  // Cache localhost now, so that the first health check of a new primary doesn't queue behind two
  // lookups that hang.
  lookup("localhost", { all: true }, () => undefined);
}

/** Looks up the addresses that a connection to `host` would try. Rejects with Node's errors. */
export function addressesOf(host: string): Promise<string[]> {
  return new Promise((resolve, reject) => {
    dns.lookup(host, { all: true }, (error, found) =>
      error ? reject(error) : resolve(found.map(({ address }) => address)),
    );
  });
}
