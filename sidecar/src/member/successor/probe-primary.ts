import type { Clock } from "../../base/clock.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { untilAborted } from "../../base/concurrency/scope.ts";
import type { PeerConnection, PeerNetwork } from "../../base/peer-network.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import { decodeMessage, encodeMessage, type PeerMessage } from "./peer-messages.ts";

/** How long the primary may take to answer, as a fraction of `failover.detection`. */
const ANSWER_OF_DETECTION = 2 / 5;

/**
 * Asks the primary that wrote this entry whether it may still lead by its successor's grants, which
 * a quiet log doesn't rule out. Returns false if it says no, or doesn't answer in time. Rejects
 * only if `signal` aborts.
 */
export async function probePrimary(
  { clock, peers }: { readonly clock: Clock; readonly peers: PeerNetwork | undefined },
  { settings, successor, epoch }: EntryHeader,
  signal: AbortSignal,
): Promise<boolean> {
  const to = settings?.peer;
  if (peers === undefined || to === undefined || successor === undefined) return false;

  const ask = async (inner: AbortSignal): Promise<boolean> => {
    const answer = await askPrimary(
      await peers.connect(to, inner),
      { type: "Probe", epoch },
      inner,
    );
    return answer?.type === "Ping";
  };

  const ms = successor.detectionMs * ANSWER_OF_DETECTION;
  try {
    return await withDeadline({ clock, ms, signal, what: "the probe of the primary" }, ask);
  } catch {
    signal.throwIfAborted();
    return false;
  }
}

/**
 * Sends one message on a new connection, and closes that after the first answer. Returns the
 * answer, or undefined if the primary closes the connection. Rejects if `signal` aborts.
 */
export async function askPrimary(
  connection: PeerConnection,
  question: PeerMessage,
  signal: AbortSignal,
): Promise<PeerMessage | undefined> {
  const answer = Promise.withResolvers<PeerMessage | undefined>();
  connection.receive({
    message: (bytes) => answer.resolve(decodeMessage(bytes)),
    closed: () => answer.resolve(undefined),
  });
  connection.send(encodeMessage(question));
  return await untilAborted(answer.promise, signal).finally(() => connection.close());
}
