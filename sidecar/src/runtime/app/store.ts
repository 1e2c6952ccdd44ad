import { QUIET_ATTEMPTS } from "../../base/concurrency/retry.ts";
import { hasCode, isKind } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { Problems } from "../../base/problems.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { hedged } from "../../bucket/hedged-bucket.ts";
import { observed, type BucketObserver } from "../../bucket/observed-bucket.ts";
import { openBucket, type OpenDeps } from "../../bucket/open.ts";
import { retrying, type Retry, type RetryPolicy } from "../../bucket/retrying-bucket.ts";
import type { CallInfo } from "../../bucket/wrapped-bucket.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import { repeatAfterMs } from "../../member/election/lease-times.ts";
import { bucketConfigOf } from "./layer-config.ts";
import type { System } from "./system.ts";

/**
 * One open bucket, in three variants that differ in how they repeat requests. Close it with
 * `once.close()`.
 */
export interface Store {
  /** Makes one attempt per call, for callers that decide themselves what to retry. */
  readonly once: Bucket;
  /** Like `once`, but a slow small request is sent again while the first one still runs. */
  readonly hedged: Bucket;
  /** Like `hedged`, with retries. */
  readonly retrying: Bucket;
  /**
   * Counts and logs a retry, for callers that do their own retries. After more than
   * `QUIET_ATTEMPTS` attempts it also reports a `Bucket` problem.
   */
  readonly onRetry: (retry: Retry) => void;
  /** Sets the one function that is called when a request succeeds, or a download advances. */
  readonly onAnswer: (listener: () => void) => void;
  /** The registry that lists a `Bucket` problem while requests keep failing. */
  readonly problems: Problems;
  /**
   * Returns why earlier credentials, keys or an earlier CA are still in use, or undefined if they
   * are up to date.
   */
  readonly warning?: () => string | undefined;
}

const successes: ReadonlySet<string> = new Set(["ok", "exists", "absent"]);

interface StoreWatcher extends BucketObserver {
  recordRetry(operation: string, code: string): void;
  recordRepeat(operation: string): void;
}

/**
 * Opens the configured bucket, with the metrics, repeated requests and retries of `storeOf`. Slow
 * requests to a `file:` bucket are not repeated. The caller closes the store.
 */
export async function openStore(
  config: LoadedConfig["config"],
  system: System,
  logger: Logger,
  ofMember: Pick<StoreDeps, "watcher" | "problems"> = {},
): Promise<Store> {
  const onRejected = (key: string): void =>
    logger.warn(
      { key },
      `Ignoring the content of ${key} in ${config.bucket.url}, because it was not encrypted with this cluster's keys or was changed since. Restore the object from the bucket's versions.`,
    );
  const sources: { readonly warning: string | undefined }[] = [];
  const onFiles: OpenDeps["onFiles"] = (files) => {
    sources.push(files);
  };

  // Slow requests to a folder are not repeated. A folder has only one connection, and each call
  // that hangs there blocks a thread of this process.
  const isFolder = config.bucket.url.startsWith("file:");
  const store = await storeOf(
    { repeatMsMax: isFolder ? undefined : repeatAfterMs(config.failover.leaseDuration) },
    { system, logger, ...ofMember },
    (onRetry) => openBucket(bucketConfigOf(config), { ...system, onRetry, onRejected, onFiles }),
  );
  const warning = (): string | undefined => sources.find((each) => each.warning)?.warning;
  return { ...store, warning };
}

interface StoreConfig {
  /** A request without an answer is sent again after at most this time. Undefined: never. */
  readonly repeatMsMax: number | undefined;
  readonly policy?: RetryPolicy | undefined;
}

export interface StoreDeps {
  readonly system: System;
  readonly logger: Logger;
  readonly watcher?: StoreWatcher | undefined;
  /** The member's registry. A command has none, and gets a new one. */
  readonly problems?: Problems;
}

/**
 * Calls `open`, and adds metrics, the repetition of slow requests and retries to the bucket that it
 * returns. The store reports a `Bucket` problem while requests keep failing.
 */
export async function storeOf(
  { repeatMsMax, policy }: StoreConfig,
  { system, logger, watcher, problems = new Problems({ ...system, logger }) }: StoreDeps,
  open: (onRetry: Store["onRetry"]) => Promise<Bucket>,
): Promise<Store> {
  const { clock, random } = system;
  const onRetry = ({ operation, key, attempt, pauseMs, error }: Retry): void => {
    watcher?.recordRetry(operation, error.code);
    if (attempt > QUIET_ATTEMPTS) {
      problems.set("Bucket", error, "A request to the bucket fails, retrying");
    }
    logger.debug(
      { operation, key, attempt, pauseMs: Math.round(pauseMs), code: error.code },
      `${error.message} Retrying.`,
    );
  };

  const opened = await open(onRetry);
  let answered: (() => void) | undefined;
  const observer: BucketObserver = {
    onCall: (call) => {
      watcher?.onCall(call);
      if (!successes.has(call.outcome)) return;
      problems.clear("Bucket");
      answered?.();
    },
    onReceived: () => answered?.(),
  };
  const once = observed(opened, { clock, observer });

  const onRepeat = ({ operation, key }: CallInfo): void => {
    watcher?.recordRepeat(operation);
    logger.debug({ operation, key }, "The store has not answered yet, sending the request again.");
  };
  const prompt = repeatMsMax === undefined ? once : hedged(once, { clock, repeatMsMax, onRepeat });
  return {
    once,
    hedged: prompt,
    retrying: retrying(prompt, { clock, random, onRetry, policy }),
    onRetry,
    onAnswer: (listener) => {
      answered = listener;
    },
    problems,
  };
}

/** The settings whose files are read again when they change. */
export type RereadFiles = Pick<
  LoadedConfig["config"]["bucket"],
  "caFile" | "credentialsDirectory" | "encryptionKeysDirectory"
>;

/**
 * Returns whether a store that failed with `error` may work later without a restart of this
 * process. That is so for transient errors, and for a wrong CA, key or credential that comes from
 * files, because those are reloaded.
 */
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
