import { encodeEntry, type EncodedEntry } from "./format/entry-codec.ts";
import {
  wallTimeMsOf,
  type Position,
  type PrimarySettings,
  type WriterId,
} from "./format/entry.ts";
import type { Claim, RecoveryWriter } from "./log-types.ts";
import { BucketLogWriter, headerSettings, type LogWriterDeps } from "./log-writer.ts";
import { putDefaults, putIntoSlot, type PutConfig, type PutDeps } from "./slot-put.ts";

/** An encoded claim, which is kept so that a retry sends the same bytes. */
interface Attempt {
  readonly end: Position;
  readonly epoch: number;
  readonly entry: EncodedEntry;
  /** The monotonic time just before the first PUT request. */
  readonly sentMs: number;
}

/** What this process writes about itself into the headers of its entries. */
export interface ClaimConfig {
  /** The cluster's uid. */
  readonly cluster: string;
  readonly writer: WriterId;
  readonly settings?: PrimarySettings | undefined;
}

/**
 * Creates the function with which this member starts an epoch. That function puts a claim into the
 * next slot, and returns the epoch's writer if the claim wins. It also checks, before and after,
 * that the cluster was not deleted.
 *
 * An aborted claim may still take effect. So the next claim of the same slot and epoch sends the
 * same bytes, and its lease counts from the first time that they were sent.
 */
export function makeClaim(
  { cluster, writer, settings: own }: ClaimConfig,
  deps: LogWriterDeps,
  config: PutConfig = putDefaults,
): Claim {
  let last: Attempt | undefined;
  return async (end, epoch, signal, options = {}) => {
    const { acceptedLoss, namespace, leaseRenewedWallMs, onError } = options;
    signal.throwIfAborted();
    const settings = own && namespace ? { ...own, namespace } : own;
    const { clock, compression, deletionCheck } = deps;
    if (options.isChecked !== true) await deletionCheck?.beforeClaim(signal);

    if (last?.end.slot !== end.slot || last.end.chain !== end.chain || last.epoch !== epoch) {
      const header = {
        version: 1 as const,
        cluster,
        slot: end.slot + 1,
        epoch,
        kind: "claim" as const,
        previous: end.chain,
        writer,
        wallTimeMs: wallTimeMsOf(clock),
        more: false,
        sequences: [],
        settings: headerSettings(settings, leaseRenewedWallMs?.()),
        acceptedLoss,
      };
      const entry = await encodeEntry({ header, operations: [] }, compression);
      last = { end, epoch, entry, sentMs: clock.monotonicMs() };
    }

    const { entry, sentMs } = last;
    const slot = end.slot + 1;
    const reporting: PutDeps = {
      ...deps,
      onError: (failure) => {
        deps.onError(failure);
        if (failure !== undefined) onError?.(failure.error);
      },
    };
    const { outcome } = await putIntoSlot({ slot, ...entry }, reporting, config, signal);
    if (outcome === "taken") return { outcome: "lost" };

    const position = { slot, chain: entry.chain };
    options.onStored?.(position);
    await deletionCheck?.afterClaim(position, sentMs, signal);
    const start = { cluster, writer, settings, leaseRenewedWallMs, epoch, position, sentMs };
    return { outcome: "won", writer: new BucketLogWriter(start, deps, config), chain: entry.chain };
  };
}

/**
 * Creates the function that opens a writer for the epoch of a lost primary, so that this member can
 * finish and release that epoch. The writer's first entry fences the primary, as a claim does. The
 * caller must have checked that the cluster was not deleted.
 */
export function makeRecoveryWriter(
  self: ClaimConfig,
  deps: LogWriterDeps,
  config: PutConfig = putDefaults,
): RecoveryWriter {
  // The writer needs no deletion check of its own: the claim that follows checks again, and nothing
  // is acknowledged before that claim.
  const { deletionCheck: _, ...unchecked } = deps;
  return async ({ writer, settings, epoch }, position) => {
    const { cluster, writer: by } = self;
    const start = { cluster, writer, by, settings, epoch, position, sentMs: -Infinity };
    return new BucketLogWriter(start, unchecked, config);
  };
}
