import { encodeEntry, type EncodedEntry } from "./format/entry-codec.ts";
import type { Position, PrimarySettings, WriterId } from "./format/entry.ts";
import type { Claim, RecoveryWriter } from "./log-types.ts";
import { BucketLogWriter, settingsNow, type LogWriterDeps } from "./log-writer.ts";
import { putDefaults, putIntoSlot, type PutConfig, type PutDeps } from "./slot-put.ts";

interface Attempt {
  readonly end: Position;
  readonly epoch: number;
  readonly entry: EncodedEntry;
  /** Monotonic ms before the first try. */
  readonly sentMs: number;
}

export interface ClaimConfig {
  /** uid. */
  readonly cluster: string;
  readonly writer: WriterId;
  readonly settings?: PrimarySettings | undefined;
}

/**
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
    await deletionCheck?.beforeClaim(signal);
    if (last?.end.slot !== end.slot || last.end.chain !== end.chain || last.epoch !== epoch) {
      const header = {
        version: 1 as const,
        cluster,
        slot: end.slot + 1,
        epoch,
        kind: "claim" as const,
        previous: end.chain,
        writer,
        wallTimeMs: Math.max(0, Math.trunc(clock.wallMs())),
        more: false,
        sequences: [],
        settings: settingsNow(settings, leaseRenewedWallMs?.()),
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
    await deletionCheck?.afterClaim(position, sentMs, signal);
    const start = { cluster, writer, settings, leaseRenewedWallMs, epoch, position, sentMs };
    return { outcome: "won", writer: new BucketLogWriter(start, deps, config), chain: entry.chain };
  };
}

/** The put of its first entry fences the primary, as a claim does. */
export function makeRecoveryWriter(
  self: ClaimConfig,
  { deletionCheck, ...deps }: LogWriterDeps,
  config: PutConfig = putDefaults,
): RecoveryWriter {
  return async ({ writer, settings, epoch }, position, signal) => {
    // The claim that follows checks again, and nothing is acknowledged before it.
    await deletionCheck?.beforeClaim(signal);
    const { cluster, writer: by } = self;
    const start = { cluster, writer, by, settings, epoch, position, sentMs: -Infinity };
    return new BucketLogWriter(start, deps, config);
  };
}
