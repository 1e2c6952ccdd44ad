import { MetaMasterError } from "../base/errors.ts";
import type { ReadEntry, WriterId } from "../formats/entry.ts";
import type { StoredLease } from "../kube/lease-store.ts";
import { parseHolder } from "./lease-record.ts";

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
  readonly epoch: number;
  readonly hasReleased: boolean;
  /** Its `election.type`. */
  readonly election: string;
  /** The longer one of its lease and ours. */
  readonly leaseMs: number;
  /** When this member read the first entry of this writer. */
  readonly sinceMs: number;
  /** When it wrote its last entry, as far as this member knows. */
  readonly aliveMs: number;
}

/**
 * Notices a primary that was elected elsewhere. Two Kubernetes clusters may use the same prefix, by
 * mistake or during a move, and neither sees the other's Lease. Both would replace the other's
 * healthy primary as soon as their own Lease is free. The same holds for members with different
 * types of election: a primary with a Lease writes too few heartbeats for the log's.
 *
 * Every entry names the run that wrote it, and our Lease names the runs that it has elected. So no
 * request is needed, and the takeover from a primary of this Kubernetes cluster is not delayed. All
 * times are monotonic ms.
 */
export class ForeignPrimary {
  readonly #leaseMs: number;
  readonly #election: "Log" | "Lease";
  /** Nonces of the runs that our Lease has named. */
  readonly #electedHere = new Set<string>();
  /** When the last successful read of the Lease was sent. */
  #leaseReadMs = -Infinity;
  #last: LastWriter | undefined;

  constructor(leaseMs: number, election: "Log" | "Lease") {
    this.#leaseMs = leaseMs;
    this.#election = election;
  }

  leaseRead(stored: StoredLease | undefined, sentMs: number): void {
    this.#leaseReadMs = Math.max(this.#leaseReadMs, sentMs);
    if (stored === undefined) return;
    const { holder, heldBy } = stored.record;
    for (const nonce of [parseHolder(holder)?.nonce, ...heldBy])
      if (nonce !== undefined) this.#electedHere.add(nonce);
  }

  /** `ageMs`: how long ago the entry was written. */
  observed({ header }: ReadEntry, atMs: number, ageMs = 0): void {
    const { writer, epoch, kind, settings } = header;
    const before = this.#last?.writer.nonce === writer.nonce ? this.#last : undefined;
    const aliveMs = Math.max(atMs - Math.max(0, ageMs), before?.aliveMs ?? -Infinity);
    const sinceMs = before?.sinceMs ?? atMs;
    const election = settings?.election ?? this.#election;
    const leaseMs = Math.max(this.#leaseMs, settings?.leaseMs ?? 0);
    const hasReleased = kind === "release";
    this.#last = { writer, epoch, hasReleased, election, leaseMs, sinceMs, aliveMs };
  }

  isElectedHere({ nonce }: WriterId): boolean {
    return this.#electedHere.has(nonce);
  }

  /** No member here may claim before. In the past if the last writer was elected here. */
  get waitUntilMs(): number {
    if (this.#last === undefined) return -Infinity;
    const { writer, election, aliveMs, hasReleased, leaseMs } = this.#last;
    if (this.#election === "Log" ? election === "Log" : this.isElectedHere(writer))
      return -Infinity;
    return aliveMs + (hasReleased ? releasedLeases : silentLeases) * leaseMs;
  }

  /**
   * Undefined also after a release, and until our Lease was read: a run takes it before it writes
   * its first entry.
   */
  reason(nowMs: number): MetaMasterError | undefined {
    if (this.#last === undefined || nowMs >= this.waitUntilMs) return undefined;
    const { writer, epoch, sinceMs, hasReleased, election, leaseMs } = this.#last;
    if (hasReleased) return undefined;
    const seconds = Math.round((silentLeases * leaseMs) / 1000);
    if (election !== this.#election) {
      return new MetaMasterError(
        "ElectionDiffers",
        `The primary ${writer.member} has \`election.type: ${election}\`, and this member has ${this.#election}.`,
        {
          hint: `Give all members the same type. To change it, stop the members with the old one. If they are lost, this member takes over ${seconds} s after their last entry.`,
          details: { member: writer.member, epoch },
        },
      );
    }
    if (this.#leaseReadMs < sinceMs) return undefined;
    return new MetaMasterError(
      "LedElsewhere",
      `The cluster is led from another Kubernetes cluster, by ${writer.member} in epoch ${epoch}.`,
      {
        hint: `Give this cluster another prefix, or stop the other one to move here. If the other one is lost, this one takes over ${seconds} s after its last entry.`,
        details: { member: writer.member, epoch },
      },
    );
  }
}
