import type { Server } from "node:net";
import type { Clock } from "../base/clock.ts";
import type { Logger } from "../base/logger.ts";
import type { Address } from "../config/address.ts";
import type { Standstill } from "../member/standstill.ts";

export interface ReplyHolderDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Where the master listens. */
  readonly master: Address;
  /** Clients beyond this number are refused. */
  readonly connectionsMax: number;
  /** A client was reset, because no connection to the master could be opened. */
  readonly onRefused: (reason: string) => void;
  /**
   * Resolves when everything that the master wrote before the call is durable, or at once during
   * the first upload of existing databases: then clients would wait for hours. Rejects only with
   * `signal`.
   */
  readonly durable: (signal: AbortSignal) => Promise<Standstill>;
}

/**
 * Passes bytes on between the clients and a master that does not call the barrier. A reply is held
 * back until everything that the master had written when it sent the reply is durable, so no client
 * ever learns of a write that could still be lost (external synchrony: Nightingale et al., OSDI
 * 2006).
 */
export interface ReplyHolder {
  /**
   * Serves the clients of the server that `listen` returns, until `signal` aborts. Then their
   * connections are reset.
   */
  serve(listen: () => Promise<Server>, signal: AbortSignal): Promise<void>;
  /**
   * Resolves when no more requests are passed on, until the next `serve`. Running ones get a
   * moment, then their connections to the master end.
   */
  stopRequests(): Promise<void>;
}
