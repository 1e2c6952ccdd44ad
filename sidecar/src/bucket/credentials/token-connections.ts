import { AsyncLocalStorage } from "node:async_hooks";
import { subscribe } from "node:diagnostics_channel";
import type { Socket } from "node:net";
import type { Clock } from "../../base/clock.ts";

/**
 * How long a connection to a token service may stay open. It is longer than a caller waits for a
 * token, because a late token still serves the next caller.
 */
const CONNECTION_MS_MAX = 30_000;

/** Has a value only in code that runs on behalf of `withConnectionDeadline`. */
const deadlineClock = new AsyncLocalStorage<Clock>();

// Node.js publishes each outgoing TCP or TLS connection on this channel.
subscribe("net.client.socket", (message) => {
  const clock = deadlineClock.getStore();
  if (clock === undefined) return;

  // oxlint-disable-next-line typescript/no-unsafe-type-assertion -- Node.js documents this message
  const { socket } = message as { readonly socket: Socket };
  const timer = clock.after(CONNECTION_MS_MAX, () => socket.destroy());
  socket.once("close", () => timer.cancel());
});

/**
 * Runs `requestToken`, and closes each connection that it opens after at most 30 s. Otherwise every
 * unanswered request would leak a socket. The libraries of Google and Azure have no timeout that
 * covers all their requests, such as those to Google's metadata server or for a proxy's tunnel.
 *
 * `requestToken` must not share an HTTP agent with the requests to the bucket. The AWS SDK does
 * share one, so it can't use this function.
 */
export async function withConnectionDeadline<Token>(
  clock: Clock,
  requestToken: () => Promise<Token>,
): Promise<Token> {
  return await deadlineClock.run(clock, requestToken);
}
