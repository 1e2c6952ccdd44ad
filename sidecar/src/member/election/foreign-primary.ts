import { MOVE_TO_ANNOTATION } from "../../../../api/src/labels.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { EntryHeader, Namespace, ReadEntry, WriterId } from "../../log/format/entry.ts";
import type { LeaseLocation, StoredLease } from "./lease-store.ts";
import { lastRenewals } from "./lease-record.ts";

/**
 * A primary without entries for this many leases is dead: an idle one writes a heartbeat every
 * `idleHeartbeatLeases`.
 */
const silentLeases = 10;
export const idleHeartbeatLeases = 4;
/** After its release the other members of its own Kubernetes cluster go first. */
const releasedLeases = 2;

interface LastWriter {
  readonly writer: WriterId;
  /** The standby that has written the last entry in its name. */
  readonly by: WriterId | undefined;
  readonly epoch: number;
  readonly hasReleased: boolean;
  /** Its `election.type`. */
  readonly election: string;
  readonly namespace: Namespace | undefined;
  /** The longer one of its lease and ours. */
  readonly leaseMs: number;
  /** Only a read of our Lease after this time can show that the writer doesn't renew it. */
  readonly sinceMs: number;
  /** When it wrote its last entry, as far as this member knows. */
  readonly aliveMs: number;
  /** About when it last renewed its Lease, by that entry and the writer's clock. */
  readonly renewedWallMs: number;
}

/**
 * Notices a primary that was elected elsewhere, so that our Lease says nothing about it. All times
 * are monotonic ms.
 *
 * The cluster belongs to the namespace that the log's last entry names. In any other one the
 * members are a copy, and they claim only at a person's request (docs/decisions/0050). Neither a
 * release nor silence is enough: the original may be restarting, or without its bucket.
 *
 * After that request they wait until the primary has stopped or is silent. They also do that for a
 * primary that elects through the log, and for one that our Lease has never named or that it names
 * from a backup. A member that elects through the log is in no namespace, so it is always a copy.
 */
export class ForeignPrimary {
  readonly #leaseMs: number;
  readonly #election: "Log" | "Lease";
  /**
   * The runs that our Lease has named, by nonce, each with the last renewal that the first read
   * found. Infinity once this member has seen that run write the Lease.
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

  located(location: LeaseLocation): void {
    this.#location = location;
  }

  leaseRead(stored: StoredLease | undefined, sentMs: number): void {
    this.#leaseReadMs = Math.max(this.#leaseReadMs, sentMs);
    this.#moveTo = stored?.record.moveTo;
    if (stored === undefined) return;
    const isFirst = this.#renewedWallMs.size === 0;
    for (const { nonce, wallMs } of lastRenewals(stored.record)) {
      const isUnchanged = isFirst || this.#renewedWallMs.get(nonce) === wallMs;
      this.#renewedWallMs.set(nonce, isUnchanged ? wallMs : Infinity);
    }
  }

  /** `ageMs`: how long ago the entry was written. */
  observed({ header }: ReadEntry, atMs: number, ageMs = 0): void {
    const { writer, by, epoch, kind, settings, wallTimeMs } = header;
    const before = this.#last?.writer.nonce === writer.nonce ? this.#last : undefined;
    const aliveMs = Math.max(atMs - Math.max(0, ageMs), before?.aliveMs ?? -Infinity);
    const sinceMs = before?.sinceMs ?? atMs;
    const election = settings?.election ?? this.#election;
    const leaseMs = Math.max(this.#leaseMs, settings?.leaseMs ?? 0);
    const hasReleased = kind === "release";
    const namespace = settings?.namespace;
    // A successor writes without the Lease. If it dies before its release, the others must not
    // wait for ten leases.
    const isRest = by !== undefined && !hasReleased;
    const ownWallMs = isRest ? (before?.renewedWallMs ?? -Infinity) : wallTimeMs;
    const renewedWallMs = settings?.leaseRenewedWallMs ?? ownWallMs;
    const wasOutdated = this.#hasOutdatedLease;
    const times = { leaseMs, sinceMs, aliveMs, renewedWallMs };
    this.#last = { writer, by, epoch, hasReleased, election, namespace, ...times };
    // The primary has its Lease back, and our next read may show that.
    if (!wasOutdated && this.#hasOutdatedLease) this.#last = { ...this.#last, sinceMs: atMs };
  }

  isElectedHere({ writer, settings }: EntryHeader): boolean {
    return this.#isElectedHere(writer, settings?.namespace);
  }

  /** False until this member knows its own namespace. It takes no Lease before. */
  get isInOtherNamespace(): boolean {
    return this.#isOther(this.#last?.namespace);
  }

  /**
   * The primary has made a later renewal than our Lease shows, and this member has seen none. So it
   * renews another Lease: a control plane from a snapshot of etcd has the original's UIDs. Writes
   * of other runs prove nothing, because they may be copies too.
   */
  get #hasOutdatedLease(): boolean {
    if (this.#last === undefined) return false;
    const { writer, by, renewedWallMs, leaseMs } = this.#last;
    const ofWriter = this.#renewedWallMs.get(writer.nonce) ?? Infinity;
    const ofStandby = (by && this.#renewedWallMs.get(by.nonce)) ?? -Infinity;
    return renewedWallMs > Math.max(ofWriter, ofStandby) + leaseMs;
  }

  /** No member here may claim before. In the past if the last writer was elected here. */
  get waitUntilMs(): number {
    if (this.#last === undefined) return -Infinity;
    const { writer, election, namespace, aliveMs, hasReleased, leaseMs } = this.#last;
    if (this.#election === "Log") return election === "Log" ? -Infinity : Infinity;
    if (this.#isOther(namespace) && !this.#isMoveRequested) return Infinity;
    if (this.#isElectedHere(writer, namespace)) return -Infinity;
    return aliveMs + (hasReleased ? releasedLeases : silentLeases) * leaseMs;
  }

  /**
   * Within one namespace it is also undefined after a release, and until our Lease was read: a run
   * takes it before it writes its first entry.
   */
  reason(nowMs: number): MetaMasterError | undefined {
    if (this.#last === undefined || nowMs >= this.waitUntilMs) return undefined;
    const { writer, epoch, sinceMs, hasReleased, election, leaseMs } = this.#last;
    const seconds = Math.round((silentLeases * leaseMs) / 1000);
    if (this.#location !== undefined && this.isInOtherNamespace)
      return copyError(this.#last, this.#location, this.#isMoveRequested ? seconds : undefined);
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

  /** A copy of the request names another namespace. */
  get #isMoveRequested(): boolean {
    return this.#moveTo === this.#location?.namespace.uid;
  }

  #isOther(namespace: Namespace | undefined): boolean {
    const own = this.#location?.namespace;
    return own !== undefined && namespace !== undefined && namespace.uid !== own.uid;
  }

  /** A copied Lease names the runs of its original. */
  #isElectedHere({ nonce }: WriterId, namespace: Namespace | undefined): boolean {
    return !this.#isOther(namespace) && !this.#hasOutdatedLease && this.#renewedWallMs.has(nonce);
  }
}

function electionDiffers({ writer, epoch, election }: LastWriter, hint: string): MetaMasterError {
  return new MetaMasterError(
    "ElectionDiffers",
    `The last primary, ${writer.member}, has \`election.type: ${election}\`, and this member has another type.`,
    { hint, details: { member: writer.member, epoch } },
  );
}

/** `silentSeconds`: undefined unless a move is requested. */
function copyError(
  { writer: { member }, epoch, hasReleased, namespace: other }: LastWriter,
  { name, namespace }: LeaseLocation,
  silentSeconds: number | undefined,
): MetaMasterError {
  const where =
    other?.name === namespace.name
      ? `another namespace ${other.name}, an earlier one or one in another Kubernetes cluster`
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
