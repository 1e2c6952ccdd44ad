import type { Clock } from "../../base/clock.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { encodeEnd } from "../../formats/end-entry.ts";
import { LOG_PREFIX, logKey, type EntryHeader } from "../../formats/entry.ts";
import { isOurs } from "../own-objects.ts";
import { NO_END, readEntryAt, type LogEnd } from "./log-end.ts";

export interface FenceDeps {
  /** Must retry transient errors. */
  readonly bucket: Bucket;
  readonly clock: Clock;
}

export interface FenceConfig {
  readonly uid: string;
  /** Who deletes the cluster. Shown to people. */
  readonly by: string;
  /** Continue although a primary may be running. */
  readonly evenIfAlive: boolean;
}

/**
 * How many slots after the newest entry the end entry is put, by attempt. A primary under load
 * always has a put in flight and would win every race for the next slot. The free slots in between
 * are filled afterwards, downwards.
 */
const SLOTS_AHEAD = [1, 1, 2, 4, 8, 16, 32, 64] as const;
const SLOTS_AHEAD_MAX = 64;
const TRIES = 30;

/**
 * Puts an end entry after the newest entry of the log. From then on no primary can append, so no
 * barrier succeeds, and members that follow the log halt. Returns the slots that hold end entries,
 * ascending. Throws `ClusterAlive`.
 */
export async function fence(
  deps: FenceDeps,
  wish: FenceConfig,
  end: LogEnd,
  signal: AbortSignal,
): Promise<readonly number[]> {
  const { bucket } = deps;
  let last = end;
  for (let tries = 0; tries < TRIES && !last.fenced; tries++) {
    const slot = last.slot + (SLOTS_AHEAD[tries] ?? SLOTS_AHEAD_MAX);
    // The entry in the slot may be our own, if the answer to an earlier put was lost.
    last = (await putEnd(deps, wish, slot, last, signal)) ?? {
      slot,
      chain: "",
      header: undefined,
      fenced: true,
    };
    if (!last.fenced && !wish.evenIfAlive) throw clusterAlive(bucket.url, describeNewEntry(last));
  }
  if (last.fenced) return await fillSlotsBelow(deps, wish, last.slot, signal);
  throw new MetaMasterError(
    "ClusterAlive",
    `The primary of the cluster in ${bucket.url} could not be fenced, because it wrote faster in ${TRIES} attempts. Nothing was deleted.`,
    { hint: "Stop the primary, then run the same command again." },
  );
}

/** Undefined if the end entry was put, otherwise the entry that holds the slot. */
async function putEnd(
  { bucket, clock }: FenceDeps,
  { uid, by }: FenceConfig,
  slot: number,
  last: LogEnd,
  signal: AbortSignal,
): Promise<LogEnd | undefined> {
  const { bytes, chain } = encodeEnd({
    cluster: uid,
    slot,
    epoch: last.header?.epoch ?? 0,
    previous: slot === last.slot + 1 ? last.chain : "",
    by,
    wallTimeMs: Math.max(0, Math.trunc(clock.wallMs())),
  });
  if ((await bucket.putIfAbsent(logKey(slot), bytes, { signal, sha256: chain })) === "created")
    return undefined;
  return await readEntryAt(bucket, slot, uid, signal);
}

/** No slot below the end entry may stay free. A primary could continue to write there. */
async function fillSlotsBelow(
  deps: FenceDeps,
  wish: FenceConfig,
  top: number,
  signal: AbortSignal,
): Promise<readonly number[]> {
  const slots = [top];
  for (let slot = top - 1; slot >= 0 && slots.length < 2 * SLOTS_AHEAD_MAX; slot--) {
    const found = await putEnd(deps, wish, slot, NO_END, signal);
    if (found !== undefined && !found.fenced) break;
    slots.unshift(slot);
  }
  return slots;
}

/** The slots up to `top` that still hold end entries after an interrupted purge. */
export async function endSlotsUpTo(
  bucket: Bucket,
  uid: string,
  top: LogEnd,
  signal: AbortSignal,
): Promise<readonly number[]> {
  const slots: number[] = [];
  for (let { slot, fenced } = top; fenced && slot >= 0;) {
    slots.unshift(slot);
    slot -= 1;
    fenced = slot >= 0 && (await readEntryAt(bucket, slot, uid, signal)).fenced;
  }
  return slots;
}

export type Liveness =
  /** Primaries write heartbeats to the log. */
  | "Log"
  /** Primaries hold a Kubernetes Lease that can't be read from here. */
  | "Unknown"
  /** Reads the Kubernetes Lease; undefined if there is none. */
  | ((signal: AbortSignal) => Promise<LeaseStatus | undefined>);

export interface LeaseStatus {
  /** Changes with every renewal. Undefined if no member holds the lease. */
  readonly renewal: string | undefined;
  /** Nonces of the processes that hold or held the lease. Entries name the same nonces. */
  readonly holderNonces: readonly string[];
}

export interface LivenessConfig {
  /** A live primary writes or renews at least once in this time, milliseconds. */
  readonly leaseMs: number;
  readonly pollMs: number;
}

/**
 * True if the last primary released its epoch and no member holds the lease. Then there is nothing
 * to wait for.
 */
export function hasEndedCleanly(end: LogEnd, renewal: string | undefined): boolean {
  return end.fenced || (end.header?.kind === "release" && renewal === undefined);
}

/**
 * Watches the log and the Lease for a whole lease duration. Throws `ClusterAlive` if a primary is
 * running or may be running elsewhere.
 */
export async function checkNoPrimary(
  { bucket, clock }: FenceDeps,
  liveness: Liveness,
  end: LogEnd,
  { leaseMs, pollMs }: LivenessConfig,
  signal: AbortSignal,
): Promise<void> {
  const read = typeof liveness === "function" ? liveness : async () => undefined;
  const lease = await read(signal);
  const before = lease?.renewal;
  if (hasEndedCleanly(end, before)) return;
  if (liveness === "Unknown")
    throw clusterAlive(
      bucket.url,
      `${describeLastWriter(end)}, and the Kubernetes Lease can't be read from here`,
    );
  if (typeof liveness === "function" && mayRunElsewhere(end, lease))
    throw elsewhere(bucket.url, end, lease);
  const untilMs = clock.monotonicMs() + leaseMs;
  for (let leftMs = leaseMs; leftMs > 0; leftMs = untilMs - clock.monotonicMs()) {
    await clock.sleep(Math.min(pollMs, leftMs), signal);
    const startAfter = end.slot < 0 ? undefined : logKey(end.slot);
    const { objects } = await bucket.list(LOG_PREFIX, { startAfter, limit: 10, signal });
    const newer = objects.find(({ key }) => isOurs(key));
    if (newer !== undefined)
      throw clusterAlive(bucket.url, `${newer.key} was written a moment ago`);
    const renewal = (await read(signal))?.renewal;
    if (renewal !== undefined && renewal !== before)
      throw clusterAlive(bucket.url, `the Kubernetes Lease is being renewed (${renewal})`);
  }
}

/**
 * A primary that was elected in another Kubernetes cluster writes nothing while it is idle. Only
 * the last writer tells where it ran.
 */
function mayRunElsewhere({ slot, header }: LogEnd, lease: LeaseStatus | undefined): boolean {
  if (slot < 0 || header?.kind === "release") return false;
  return header === undefined || lease?.holderNonces.includes(header.writer.nonce) !== true;
}

function elsewhere(url: string, end: LogEnd, lease: LeaseStatus | undefined): MetaMasterError {
  const last = end.header === undefined ? "" : ` (${describeEntry(end.header)})`;
  const why =
    lease === undefined
      ? "there is no Kubernetes Lease here"
      : "it did not hold the Kubernetes Lease here recently";
  return clusterAlive(
    url,
    `${describeLastWriter(end)}${last}, and ${why}. It may be an idle primary in another Kubernetes cluster`,
    "If another Kubernetes cluster uses the prefix, set `deletionPolicy: Retain` here. Otherwise make sure that no member runs anywhere, then delete by hand: `metamaster purge --yes --even-if-alive`.",
  );
}

function describeLastWriter({ header, slot }: LogEnd): string {
  if (header === undefined)
    return slot < 0 ? "the log is empty" : `the entry in slot ${slot} can't be read`;
  return `member ${header.writer.member}, the last writer, did not release its epoch`;
}

function describeNewEntry({ header, slot }: LogEnd): string {
  const what =
    header === undefined ? "an entry" : `a ${header.kind} entry of member ${header.writer.member}`;
  return `${what} was written to slot ${slot} a moment ago`;
}

const STOP =
  "Stop all members. If another cluster uses the prefix, keep the data. If you know that no member runs, or that its writes are not needed, use --even-if-alive, which fences the members first.";

function clusterAlive(url: string, why: string, hint = STOP): MetaMasterError {
  return new MetaMasterError(
    "ClusterAlive",
    `A member of the cluster in ${url} may be running: ${why}. Nothing was deleted.`,
    { hint },
  );
}

export function describeEntry({ writer, kind, wallTimeMs }: EntryHeader): string {
  return `${kind} of ${writer.member}, ${new Date(wallTimeMs).toISOString()}`;
}
