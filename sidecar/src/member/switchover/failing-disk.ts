/**
 * Moves the role away from a primary whose disk fails, or that can't ship its files.
 *
 * The primary hands over only to a standby that answers that it could take over. So a disk fault on
 * all members changes nothing, and the master can still serve reads.
 */
import { Backoff } from "../../base/concurrency/backoff.ts";
import { pause, Scope } from "../../base/concurrency/scope.ts";
import { codeOf, hasCode, messageOf } from "../../base/errors.ts";
import { databaseNames } from "../../log/format/file-set.ts";
import { writeLagBytes } from "../../replica/ship/ship-types.ts";
import type { DiskCheck, DiskFault } from "../failures/disk-check.ts";
import type { FailedTerms } from "../rules/failed-terms.ts";
import { FAILED_GRACE_MS } from "../rules/decisions.ts";
import type { Term } from "../term/term.ts";
import { releaseUnshipped, shipAndRelease, stopAndRelease, stopMaster } from "./handover.ts";
import type { Handover, HandoverDeps } from "./handover.ts";
import type { Switchovers } from "./switchover.ts";

/**
 * The pauses between attempts to hand over. Each attempt costs requests to the bucket, but a long
 * pause would keep a repaired standby waiting.
 */
const RETRY = { minMs: 2000, maxMs: 8000 };
/** Within this time, the role goes back to a repaired disk only once. */
const NO_RETURN_MS = 600_000;

/** A handover gives up at most this much of the writes that were acknowledged without a barrier. */
const UNPROTECTED_MS_MAX = 20_000;

interface FailingDiskDeps extends HandoverDeps {
  readonly disk: DiskCheck;
  readonly terms: { readonly failed: FailedTerms };
  readonly switchovers: Switchovers;
}

/**
 * Returns the fault of this primary's disk, or undefined if there is none or the master works in
 * spite of it. A rejected write always counts. While the disk is in doubt, each call also samples
 * the master's disk traffic.
 */
export function diskFailure(
  { deps, config, disk, status }: Pick<FailingDiskDeps, "deps" | "config" | "disk" | "status">,
  term: Term,
): DiskFault | undefined {
  if (disk.doubt === undefined) return undefined;

  const quietMs = 2 * config.diskCheckMs;
  // Sample from the first doubt on, so that a measurement exists by the time it becomes a fault.
  const isBusy = term.traffic.sampleActivity(quietMs);
  const { fault } = disk;
  if (fault === undefined || fault.kind === "Rejects") return fault;

  const isWriting = deps.clock.monotonicMs() - term.wroteMs < quietMs;
  const works = fault.kind === "Hangs" ? isBusy : status.startingSinceMs !== undefined;
  return isWriting || works ? undefined : fault;
}

/** Returns the fault on this machine for which the primary should hand over, if there is one. */
export function localFault(context: FailingDiskDeps, term: Term): DiskFault | undefined {
  return diskFailure(context, term) ?? shippingFailure(context, term);
}

/** Returns why the primary can't ship, unless a handover would lose more than staying does. */
function shippingFailure({ terms }: FailingDiskDeps, term: Term): DiskFault | undefined {
  const { shipper } = term;
  const failure = shipper.localFailure;
  if (failure === undefined) return undefined;

  const hasOnlyCopy =
    term.facts.bucketProblem !== undefined || databaseNames(shipper.fileSet).length === 0;
  if (hasOnlyCopy) return undefined;

  // A master that asks for no barrier keeps acknowledging writes, which only this disk has. Giving
  // them up is no use if the fault has followed the master from another member.
  const unshippedMs = Math.max(failure.forMs, 1000 * shipper.status.durableLagSeconds);
  const hasFollowed = terms.failed.members.some(({ code }) => code === codeOf(failure.error));
  if (!term.needsBarriers && (unshippedMs > UNPROTECTED_MS_MAX || hasFollowed)) return undefined;

  return { kind: "CantShip", error: failure.error, isLasting: true };
}

/**
 * Runs on the primary until `signal` aborts, and begins a switchover when its disk or its shipping
 * has a lasting fault. If it has been running for ten minutes by then, it first forgets which
 * members have failed. A failed switchover is retried with backoff. Makes no request to the bucket
 * while there is no fault. Never rejects.
 */
export async function handOverIfDiskFails(
  context: FailingDiskDeps,
  term: Term,
  signal: AbortSignal,
): Promise<void> {
  const { deps, config, disk, terms, switchovers } = context;
  const { clock, logger } = deps;
  const backoff = new Backoff(RETRY);
  const startMs = clock.monotonicMs();
  let nextMs = -Infinity;

  while (await pause(clock, config.diskCheckMs / 4, signal)) {
    const fault = localFault(context, term);
    const nowMs = clock.monotonicMs();
    if (disk.fault === undefined && fault === undefined) backoff.reset();
    if (fault?.isLasting !== true) continue;
    if (switchovers.pending !== undefined || nowMs < nextMs) continue;

    if (nowMs - startMs >= NO_RETURN_MS) terms.failed.clear();
    const except = membersToAvoid(context, fault);
    logger.warn({ err: fault.error }, `Asking a standby to take over: ${fault.error.message}`);
    const { result } = switchovers.begin({ ofDisk: { except } });
    void result.catch(() => {
      nextMs = clock.monotonicMs() + backoff.nextMs();
    });
  }
}

/**
 * Returns the recently failed members that must not take over from this failing disk, because the
 * role would move back and forth.
 */
function membersToAvoid({ config, terms }: FailingDiskDeps, fault: DiskFault): string[] {
  const { members } = terms.failed;
  const hasReturned = members.some(({ member }) => member === config.member);
  const avoided = members.filter(({ cause }) => {
    // The role goes back to a repaired disk only once.
    if (cause === "DiskFailed") return hasReturned;
    // A member whose master fails would hand the role back to a disk that is only nearly full.
    return fault.kind === "Low";
  });
  return avoided.map(({ member }) => member);
}

/**
 * Stops the master, ships what the failing disk still allows, and releases the epoch. Unlike
 * `stopAndRelease`, it waits for nothing that the disk can't do, so writes may stay behind on the
 * disk, and it releases even if the killed master has not exited. For a disk that is only low on
 * space, it simply calls `stopAndRelease`. Returns whether the epoch was released.
 */
export async function leaveFailingDisk(
  context: HandoverDeps,
  handover: Handover,
  { kind, error }: DiskFault,
): Promise<boolean> {
  if (kind === "Low") return await stopAndRelease(context, handover);

  const { term } = handover;
  const { logger, master } = context.deps;
  try {
    const graceMsMax = kind === "Hangs" ? 0 : FAILED_GRACE_MS;
    await stopMaster(context, { ...handover, graceMsMax }, kind === "Hangs");
  } catch (cause) {
    if (!hasCode(cause, "MasterWillNotDie")) throw cause;
    // A killed process runs no more code. Waiting for the lease to run out would prove no more.
    logger.error({ err: cause }, `Releasing the epoch of a killed master: ${messageOf(cause)}`);
  }

  if (kind !== "Hangs" && !master.running && !term.shipper.hasEnded) {
    // Hurry, because the last checkpoint may need to write to the disk. Only a backlog of writes
    // that can still be read is worth the full wait.
    const isReadable = kind !== "CantShip" && codeOf(error) !== "FileSystemFailure";
    const waits = isReadable && writeLagBytes(term.shipper.status) > 0;
    const hurry = waits ? context.forceStop : AbortSignal.abort(error);
    const isReleased = await shipAndRelease(context, handover, false, hurry);
    if (isReleased || term.writer.released) return isReleased;
  }
  return await releaseUnshipped(context, handover);
}

/**
 * Stops the master, ships its last writes and releases the epoch, like `stopAndRelease`. But it
 * kills the master at once if the disk begins to hang during the grace period. Returns whether the
 * epoch was released. If the hang keeps the killed master from exiting, it returns that fault
 * instead, and has not released the epoch.
 */
export async function stopAndReleaseUnlessDiskHangs(
  context: FailingDiskDeps,
  handover: Handover,
): Promise<boolean | DiskFault> {
  const { deps, config } = context;
  const wasRunning = deps.master.running;
  const watch = new Scope(context.forceStop);
  let hang: DiskFault | undefined;
  const watchDisk = async (): Promise<void> => {
    while (await pause(deps.clock, config.diskCheckMs / 4, watch.signal)) {
      const fault = diskFailure(context, handover.term);
      if (fault?.kind === "Hangs") {
        hang = fault;
        watch.abort(fault.error);
      }
    }
  };
  void watchDisk();

  try {
    await stopMaster({ ...context, forceStop: watch.signal }, handover);
  } catch (error) {
    if (hang !== undefined && hasCode(error, "MasterWillNotDie")) return hang;
    throw error;
  } finally {
    watch.abort(new Error("the master has stopped"));
  }

  return await shipAndRelease(context, handover, wasRunning);
}
