import type { Clock } from "../base/clock.ts";
import { MetaMasterError } from "../base/errors.ts";
import type { Bucket } from "./bucket.ts";
import type { Operation } from "./bucket-errors.ts";
import { WrappedBucket } from "./wrapped-bucket.ts";

/** The report about one finished call of a bucket. */
export interface ObservedCall {
  readonly operation: Operation;
  /**
   * `ok`, `exists` (the key of a create was taken), `absent` (no such object), `Aborted` (by the
   * caller), or the code of the error.
   */
  readonly outcome: string;
  readonly durationMs: number;
  /** The size of the object that was written, or 0 if the call wrote none. */
  readonly bytesSent: number;
  readonly bytesReceived: number;
}

/** Receives the reports of an `observed` bucket. */
export interface BucketObserver {
  /** Called when a call has succeeded or failed. */
  onCall(call: ObservedCall): void;
  /** Called whenever some bytes of a download arrive. */
  readonly onReceived?: () => void;
}

/**
 * Wraps a bucket so that the outcome, duration and bytes of every call are reported to `observer`.
 * Inside `retrying` it reports single attempts. Around `retrying` it reports the whole time that
 * the caller waits.
 */
export function observed(bucket: Bucket, deps: { clock: Clock; observer: BucketObserver }): Bucket {
  const { clock, observer } = deps;
  return new WrappedBucket(bucket, async (info, call, work) => {
    const { operation } = info;
    const startMs = clock.monotonicMs();
    const report = (outcome: string, bytesSent: number, bytesReceived: number): void =>
      observer.onCall({
        operation,
        outcome,
        durationMs: clock.monotonicMs() - startMs,
        bytesSent,
        bytesReceived,
      });
    const onReceived = (bytes: number): void => {
      call.onReceived?.(bytes);
      observer.onReceived?.();
    };

    try {
      const answer = await work({ ...call, onReceived });
      const sent = operation === "put" || answer === "created" ? info.bytes : 0;
      report(outcomeOf(operation, answer), sent, answer instanceof Uint8Array ? answer.length : 0);
      return answer;
    } catch (error) {
      report(error instanceof MetaMasterError ? error.code : "Aborted", 0, 0);
      throw error;
    }
  });
}

/** Returns the outcome to report for a call that did not throw: `exists`, `absent` or `ok`. */
function outcomeOf(operation: Operation, answer: unknown): string {
  if (answer === "exists") return "exists";
  return (operation === "get" || operation === "head") && answer === undefined ? "absent" : "ok";
}
