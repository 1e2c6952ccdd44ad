import { MOVE_TO_ANNOTATION } from "../../../../api/src/labels.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { EntryHeader, Namespace, ReadEntry, WriterId } from "../../log/format/entry.ts";
import type { LeaseLocation, StoredLease } from "./lease-store.ts";
import { lastRenewals } from "./lease-record.ts";

/**
 * A primary that writes no entry for this many leases counts as dead, because even an idle one
 * writes a heartbeat every `idleHeartbeatLeases`.
 */
const silentLeases = 10;
/** An idle primary writes a heartbeat after this many leases, even if it renews its Lease. */
export const idleHeartbeatLeases = 4;
/**
 * How many leases to wait after a foreign primary's release, so that the other members of its own
 * Kubernetes cluster go first.
 */
const releasedLeases = 2;

/** What the log's last entry says about the primary that wrote it. */
interface LastWriter {
  readonly writer: WriterId;
  /** The standby that wrote the last entry on the primary's behalf, if any. */
  readonly by: WriterId | undefined;
  readonly epoch: number;
  readonly hasReleased: boolean;
  /** The primary's `election.type`. */
  readonly election: string;
  readonly namespace: Namespace | undefined;
  /** The longer of the primary's lease and ours. */
  readonly leaseMs: number;
  /**
   * When this member first saw the writer, or a renewal that our Lease lacks. Only a later read of
   * our Lease can show that the writer doesn't renew it.
   */
  readonly sinceMs: number;
  /** When the primary wrote its last entry, as far as this member knows. */
  readonly aliveMs: number;
  /** Roughly when the primary last renewed its Lease, according to that entry and its own clock. */
  readonly renewedWallMs: number;
}

/**
 * Detects a primary that was elected elsewhere, and decides how long to wait for it (rule 14 in
 * docs/protocol.md). Our Lease says nothing about such a primary. Times are monotonic milliseconds,
 * except those named `wallMs`.
 *
 * The cluster belongs to the namespace that the log's last entry records. Members in any other
 * namespace are a copy, and claim only if a person requests a move. Neither a release nor silence
 * is enough, because the original may be restarting, or unable to reach its bucket.
 *
 * After that request, they wait until the primary has stopped or is silent. Members wait in the
 * same way for a primary that elects through the log, that never held our Lease, or that held it
 * only according to a backup. A member that elects through the log is in no namespace, so it never
 * takes over from a primary with a Lease.
 */
export class ForeignPrimary {
  readonly #leaseMs: number;
  readonly #election: "Log" | "Lease";
  /**
   * The runs that have held our Lease, by nonce, each with its last renewal as the first read found
   * it. The value becomes Infinity once this member has seen that run write the Lease.
   */
  readonly #renewedWallMs = new Map<string, number>();
  /** When the last successful read of the Lease was sent. */
  #leaseReadMs = -Infinity;
  #last: LastWriter | undefined;
  #location: LeaseLocation | undefined;
  #moveTo: string | undefined;

  constructor(leaseMs: number, election: "Log" | "Lease") {
    this.#leaseMs = leaseMs;
    this.#election = election;
  }

  /** Records the name and namespace of this member's Lease. */
  setLocation(location: LeaseLocation): void {
    this.#location = location;
  }

  /**
   * Records a read of our Lease that was sent at `sentMs`: which runs have held and renewed it, and
   * whether a person has requested a move. `stored` is undefined if there is no Lease.
   */
  recordLeaseRead(stored: StoredLease | undefined, sentMs: number): void {
    this.#leaseReadMs = Math.max(this.#leaseReadMs, sentMs);
    this.#moveTo = stored?.record.moveTo;
    if (stored === undefined) return;

    const isFirst = this.#renewedWallMs.size === 0;
    for (const { nonce, wallMs } of lastRenewals(stored.record)) {
      const isUnchanged = isFirst || this.#renewedWallMs.get(nonce) === wallMs;
      this.#renewedWallMs.set(nonce, isUnchanged ? wallMs : Infinity);
    }
  }

  /**
   * Records the writer of a log entry as the last primary. The entry was read at `atMs`, and
   * written `ageMs` before that.
   */
  recordEntry({ header }: ReadEntry, atMs: number, ageMs = 0): void {
    const last = this.#lastWriterOf(header, atMs, ageMs);
    const wasOutdated = this.#hasOutdatedLease;
    this.#last = last;
    // The primary may just have taken its Lease back, which only our next read can show.
    if (!wasOutdated && this.#hasOutdatedLease) this.#last = { ...last, sinceMs: atMs };
  }

  /** Returns what is known about the entry's writer, from this entry and its earlier ones. */
  #lastWriterOf(header: EntryHeader, atMs: number, ageMs: number): LastWriter {
    const { writer, by, epoch, kind, settings } = header;
    const before = this.#last?.writer.nonce === writer.nonce ? this.#last : undefined;
    return {
      writer,
      by,
      epoch,
      hasReleased: kind === "release",
      election: settings?.election ?? this.#election,
      namespace: settings?.namespace,
      leaseMs: Math.max(this.#leaseMs, settings?.leaseMs ?? 0),
      sinceMs: before?.sinceMs ?? atMs,
      aliveMs: Math.max(atMs - Math.max(0, ageMs), before?.aliveMs ?? -Infinity),
      renewedWallMs: settings?.leaseRenewedWallMs ?? impliedRenewalWallMs(header, before),
    };
  }

  /** Returns whether the entry's writer was elected through this member's Lease. */
  isElectedHere({ writer, settings }: EntryHeader): boolean {
    return this.#isElectedHere(writer, settings?.namespace);
  }

  /**
   * Returns whether the last primary was elected in another namespace. It is false until this
   * member knows its own namespace, and the member takes no Lease before that.
   */
  get isInOtherNamespace(): boolean {
    return this.#isOther(this.#last?.namespace);
  }

  /**
   * Returns whether our Lease is an old copy of the one that the primary renews: the log shows a
   * later renewal than our Lease, and this member has never seen the primary write our Lease.
   *
   * UIDs can't reveal this, because a control plane from a snapshot of etcd has those of the
   * original. Writes of other runs prove nothing, because those runs may be copies too.
   */
  get #hasOutdatedLease(): boolean {
    if (this.#last === undefined) return false;
    const { writer, by, renewedWallMs, leaseMs } = this.#last;
    const ofWriter = this.#renewedWallMs.get(writer.nonce) ?? Infinity;
    const ofStandby = (by && this.#renewedWallMs.get(by.nonce)) ?? -Infinity;
    return renewedWallMs > Math.max(ofWriter, ofStandby) + leaseMs;
  }

  /**
   * Returns the time until which members here leave the cluster to a primary that was elected
   * elsewhere. It is -Infinity if the last primary is unknown or was elected here, and Infinity if
   * waiting doesn't help and a person must act. A candidate whose own disk wrote the last epoch may
   * wait less (`waitUntilMs` in candidate-step.ts).
   */
  get waitUntilMs(): number {
    if (this.#last === undefined) return -Infinity;
    const { writer, election, namespace, aliveMs, hasReleased, leaseMs } = this.#last;
    if (this.#election === "Log") return election === "Log" ? -Infinity : Infinity;
    if (this.#isOther(namespace) && !this.#isMoveRequested) return Infinity;
    if (this.#isElectedHere(writer, namespace)) return -Infinity;
    return aliveMs + (hasReleased ? releasedLeases : silentLeases) * leaseMs;
  }

  /**
   * Returns an error that explains why this member waits for a primary that was elected elsewhere,
   * or undefined if it need not wait.
   *
   * Within one namespace, it also returns undefined after a release, and until our Lease was read
   * again, because a new primary takes the Lease before it writes its first entry.
   */
  reason(nowMs: number): MetaMasterError | undefined {
    if (this.#last === undefined || nowMs >= this.waitUntilMs) return undefined;
    const { writer, epoch, sinceMs, hasReleased, election, leaseMs } = this.#last;
    const seconds = Math.round((silentLeases * leaseMs) / 1000);

    if (this.#location !== undefined && this.isInOtherNamespace) {
      return copyError(this.#last, this.#location, this.#isMoveRequested ? seconds : undefined);
    }
    if (this.#election === "Log") {
      const hint =
        "To continue the cluster outside Kubernetes, stop it there. Then start it here on a new prefix, with `bootstrap.from`.";
      return electionDiffers(this.#last, hint);
    }

    if (hasReleased) return undefined;
    if (election === "Log") {
      const hint = `To continue the cluster here, stop the members there. If they are lost, this member takes over ${seconds} s after their last entry.`;
      return electionDiffers(this.#last, hint);
    }

    if (this.#leaseReadMs < sinceMs) return undefined;
    return new MetaMasterError(
      "LedElsewhere",
      `The cluster is led by ${writer.member} in epoch ${epoch}, which does not renew this Lease.`,
      {
        hint: `The Lease may have been deleted or restored. If that primary is lost, a member here takes over ${seconds} s after its last entry.`,
        details: { member: writer.member, epoch },
      },
    );
  }

  /**
   * Returns whether the Lease's annotation asks to move the cluster to this namespace. A request
   * that was copied from elsewhere has another namespace's UID, and doesn't count.
   */
  get #isMoveRequested(): boolean {
    return this.#moveTo === this.#location?.namespace.uid;
  }

  /** Returns whether `namespace` differs from this member's. False if either is unknown. */
  #isOther(namespace: Namespace | undefined): boolean {
    const own = this.#location?.namespace;
    return own !== undefined && namespace !== undefined && namespace.uid !== own.uid;
  }

  /**
   * Returns whether the given writer has held our Lease. A copied Lease also lists the runs of its
   * original, so the namespace must not differ and the Lease must not be outdated.
   */
  #isElectedHere({ nonce }: WriterId, namespace: Namespace | undefined): boolean {
    return !this.#isOther(namespace) && !this.#hasOutdatedLease && this.#renewedWallMs.has(nonce);
  }
}

/**
 * Estimates when the writer last renewed its Lease, for an entry that doesn't say so. That is
 * usually the time of the entry. `before` is what the same writer's earlier entries have shown.
 */
function impliedRenewalWallMs(
  { by, kind, wallTimeMs }: EntryHeader,
  before: LastWriter | undefined,
): number {
  // A successor appends its tail without the Lease. If it dies before its release, the others must
  // not wait for ten leases.
  const isFromTail = by !== undefined && kind !== "release";
  return isFromTail ? (before?.renewedWallMs ?? -Infinity) : wallTimeMs;
}

/** Builds the error for a last primary whose `election.type` differs from this member's. */
function electionDiffers({ writer, epoch, election }: LastWriter, hint: string): MetaMasterError {
  return new MetaMasterError(
    "ElectionDiffers",
    `The last primary, ${writer.member}, has \`election.type: ${election}\`, and this member has another type.`,
    { hint, details: { member: writer.member, epoch } },
  );
}

/**
 * Builds the `LedElsewhere` error for a member whose cluster belongs to another namespace.
 * `silentSeconds` is the wait before a takeover, and is undefined unless a move is requested.
 */
function copyError(
  { writer: { member }, epoch, hasReleased, namespace: other }: LastWriter,
  { name, namespace }: LeaseLocation,
  silentSeconds: number | undefined,
): MetaMasterError {
  const where =
    other?.name === namespace.name
      ? `another namespace ${other.name} (a deleted one with the same name, or one in another Kubernetes cluster)`
      : `the namespace ${other?.name}`;
  const state = hasReleased ? "has stopped" : "is the last primary";
  const hint =
    silentSeconds === undefined
      ? `For a trial, use a new prefix with \`bootstrap.from\`. To move the cluster here, or if the original is gone, run: kubectl annotate lease ${name} -n ${namespace.name} --overwrite ${MOVE_TO_ANNOTATION}=${namespace.uid}`
      : `A move to here is requested, so stop the members there. If they are lost, a member here takes over ${silentSeconds} s after their last entry.`;
  return new MetaMasterError(
    "LedElsewhere",
    `This is a copy. The cluster belongs to ${where}, where ${member} of epoch ${epoch} ${state}.`,
    { hint, details: { member, epoch } },
  );
}
