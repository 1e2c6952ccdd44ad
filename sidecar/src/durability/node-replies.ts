import { once } from "node:events";
import { connect, type Server, type Socket } from "node:net";
import { pause, Scope } from "../base/concurrency/scope.ts";
import { messageOf } from "../base/errors.ts";
import { HeldBytes } from "./held-bytes.ts";
import { ReplyBarriers } from "./reply-barriers.ts";
import type { ReplyHolder, ReplyHolderDeps } from "./reply-holder.ts";

/**
 * How long running requests may take before a planned stop. Some masters would wait for their
 * clients until they are killed, so then the connections end.
 */
const FINISH_MS = 500;

/**
 * Holds replies in this process. Each piece of a reply costs a barrier, so it is slower than
 * `NativeReplies`, but needs no C compiler.
 */
export class NodeReplies implements ReplyHolder {
  readonly #deps: ReplyHolderDeps;
  readonly #held = new HeldBytes();
  /** Aborts when no more requests are passed on in this term. */
  #requests = new AbortController();

  constructor(deps: ReplyHolderDeps) {
    this.#deps = deps;
  }

  async serve(listen: () => Promise<Server>, signal: AbortSignal): Promise<void> {
    this.#requests = new AbortController();
    const server = await listen();
    const { connectionsMax, logger } = this.#deps;
    server.maxConnections = connectionsMax;
    server.on("connection", (client) => this.#connected(client, signal));
    server.on("drop", () =>
      logger.warn({}, `Refused a client: ${connectionsMax} are connected already`),
    );
    if (!signal.aborted) await once(signal, "abort");
    await new Promise((resolve) => server.close(resolve));
  }

  async stopRequests(): Promise<void> {
    this.#requests.abort();
  }

  #connected(client: Socket, signal: AbortSignal): void {
    const { host, port } = this.#deps.master;
    const master = connect({ host, port, allowHalfOpen: true, noDelay: true });
    const scope = new Scope(signal);
    // With a reset instead of an end, neither side takes half of something for all of it.
    const end = (): void => {
      master.resetAndDestroy();
      client.resetAndDestroy();
    };
    scope.signal.addEventListener("abort", end, { once: true });
    client.on("error", () => undefined);
    client.on("close", () => scope.abort(new Error("the client has disconnected")));
    client.pipe(master);
    const stopRequests = async (): Promise<void> => {
      client.unpipe(master);
      client.pause();
      if (!(await pause(this.#deps.clock, FINISH_MS, scope.signal))) return;
      master.end();
      // What the client has sent is dropped. Unread, it would hide that the client disconnects.
      client.resume();
    };
    const { signal: requests } = this.#requests;
    requests.addEventListener("abort", () => void stopRequests(), { signal: scope.signal });
    this.#holdReplies(master, client, { requests, signal: scope.signal });
    if (requests.aborted) void stopRequests();
    if (scope.signal.aborted) end();
  }

  #holdReplies(
    master: Socket,
    client: Socket,
    { requests, signal }: { readonly requests: AbortSignal; readonly signal: AbortSignal },
  ): void {
    const held = this.#held.of(master);
    signal.addEventListener("abort", () => held.close(), { once: true });
    let before: Promise<unknown> = Promise.resolve();
    const durable = async (): Promise<void> => void (await this.#deps.durable(signal));
    const barriers = new ReplyBarriers(this.#deps.clock, durable, signal);
    client.on("data", () => barriers.requested());
    const inOrder = (deliver: () => void, barrier: Promise<void> = durable()): void => {
      before = Promise.all([before, barrier]).then(deliver);
      // Only the end of the connection rejects: what is held then is never delivered.
      before.catch(() => undefined);
    };
    master.on("data", (bytes) => {
      held.add(bytes.length);
      const deliver = (): void => void client.write(bytes, () => held.remove(bytes.length));
      inOrder(deliver, barriers.durable(bytes.length));
    });
    // The end of a connection can be a part of the reply.
    master.on("end", () => {
      // During a planned stop, it can also mean that the master gave up or never got the request.
      if (!requests.aborted) inOrder(() => client.end());
    });
    let isConnected = false;
    master.on("connect", () => (isConnected = true));
    master.on("error", (error) => {
      if (!isConnected) this.#deps.onRefused(messageOf(error));
      inOrder(() => client.resetAndDestroy());
    });
  }
}
