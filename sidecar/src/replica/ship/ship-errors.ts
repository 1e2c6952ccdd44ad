import { MetaMasterError, isKind, messageOf } from "../../base/errors.ts";

/**
 * Wraps `cause` in the error `BarrierFailed`, for a barrier that can't confirm earlier writes. An
 * error of the kind `fenced` is returned as it is.
 */
export function barrierFailed(cause: unknown): unknown {
  if (isKind(cause, "fenced")) return cause;
  return new MetaMasterError(
    "BarrierFailed",
    `The writes before this barrier may not be durable: ${messageOf(cause)}`,
    { cause },
  );
}

/**
 * Builds the error for a checkpoint that was given up, because the master kept changing its files.
 */
export function checkpointUnsettled(tries: number, cause: unknown): MetaMasterError {
  return new MetaMasterError(
    "CheckpointUnsettled",
    `The master changed its files during each of ${tries} attempts to make a checkpoint.`,
    { cause },
  );
}
