import { exponentialBackoff } from "../base/concurrency/backoff.ts";
import { hasCode, isKind, messageWithHint } from "../base/errors.ts";
import type { Logger } from "../base/logger.ts";
import type { Random } from "../base/random.ts";
import type { Bucket } from "../bucket/bucket.ts";
import { hedged } from "../bucket/hedged-bucket.ts";
import { observed, type BucketObserver } from "../bucket/observed-bucket.ts";
import { openBucket, type OpenDeps } from "../bucket/open.ts";
import { retrying, type Retry } from "../bucket/retrying-bucket.ts";
import type { CallInfo } from "../bucket/wrapped-bucket.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import { repeatAfterMs } from "../election/lease-times.ts";
import { bucketConfigOf } from "./layer-config.ts";
import type { System } from "./system.ts";

export interface Store {
  /** Makes one attempt per call, for callers that decide themselves what to retry. */
  readonly single: Bucket;
  /** Like `single`, but a slow small request is sent again while the first one still runs. */
  readonly hedged: Bucket;
  /** Like `hedged`, with retries. */
  readonly steady: Bucket;
  readonly onRetry: (retry: Retry) => void;
  /** Why calls are being retried; undefined after one has succeeded. */
  readonly lastError: () => string | undefined;
  /** Why earlier credentials, keys or an earlier CA are in use. */
  readonly warning: () => string | undefined;
}

/** A few failed attempts are normal and only logged as debug. */
const QUIET_ATTEMPTS = 2;
const successes: ReadonlySet<string> = new Set(["ok", "exists", "absent"]);

export interface StoreWatcher extends BucketObserver {
  retried(operation: string, code: string): void;
  repeated(operation: string): void;
}

export async function openStore(
  config: LoadedConfig["config"],
  system: System,
  logger: Logger,
  watcher?: StoreWatcher,
): Promise<Store> {
  const { clock, random } = system;
  let lastError: string | undefined;
  const onRetry = ({ operation, key, attempt, pauseMs, error }: Retry): void => {
    watcher?.retried(operation, error.code);
    const level = attempt <= QUIET_ATTEMPTS ? "debug" : "warn";
    if (attempt > QUIET_ATTEMPTS) lastError = messageWithHint(error);
    logger[level](
      { operation, key, attempt, pauseMs: Math.round(pauseMs), code: error.code },
      `${error.message} Retrying.`,
    );
  };
  const onRejected = (key: string): void =>
    logger.warn(
      { key },
      `Ignoring the content of ${key} in ${config.bucket.url}, because it was not encrypted with this cluster's keys or was changed since. Restore the object from the bucket's versions.`,
    );
  const sources: { readonly warning: string | undefined }[] = [];
  const onFiles: OpenDeps["onFiles"] = (files) => void sources.push(files);
  const deps = { clock, random, onRetry, onRejected, onFiles };
  const opened = await openBucket(bucketConfigOf(config), deps);
  const observer: BucketObserver = {
    onCall: (call) => {
      if (successes.has(call.outcome)) lastError = undefined;
      watcher?.onCall(call);
    },
  };
  const single = observed(opened, { clock, observer });
  const onRepeat = ({ operation, key }: CallInfo): void => {
    watcher?.repeated(operation);
    logger.debug({ operation, key }, "The store has not answered yet, sending the request again.");
  };
  const repeatMsMax = repeatAfterMs(config.election.lease);
  // A folder has one connection. Each call that hangs there blocks a thread of this process.
  const isFolder = config.bucket.url.startsWith("file:");
  const prompt = isFolder ? single : hedged(single, { clock, repeatMsMax, onRepeat });
  return {
    single,
    hedged: prompt,
    steady: retrying(prompt, { clock, random, onRetry }),
    onRetry,
    lastError: () => lastError,
    warning: () => sources.map(({ warning }) => warning).find((each) => each !== undefined),
  };
}

/** Settings that name files which are read again when they change. */
export type RereadFiles = Pick<
  LoadedConfig["config"]["bucket"],
  "caFile" | "credentialsDirectory" | "encryptionKeysDirectory"
>;

/** Whether the store may work later without a restart of this process. */
export function isRetryable(
  error: unknown,
  { caFile, credentialsDirectory, encryptionKeysDirectory }: RereadFiles,
): boolean {
  if (isKind(error, "transient")) return true;
  if (caFile !== undefined && hasCode(error, "BucketTlsInvalid")) return true;
  const needsKey =
    hasCode(error, "BucketEncryptionKeyMissing") || hasCode(error, "BucketEncryptionKeyInvalid");
  if (encryptionKeysDirectory !== undefined && needsKey) return true;
  return credentialsDirectory !== undefined && hasCode(error, "BucketAccessDenied");
}

/** Between attempts to start with a store that is unreachable. */
export function storeBackoff(random: Random): (attempt: number) => number {
  return exponentialBackoff({ minMs: 1000, maxMs: 10_000 }, random);
}
