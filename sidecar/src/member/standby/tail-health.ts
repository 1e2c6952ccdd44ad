import type { Clock } from "../../base/clock.ts";
import { hasCode } from "../../base/errors.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import type { MemberConfig } from "../member-config.ts";
import { checkTailId, tailOwners } from "../tail/named-tails.ts";
import type { Tail } from "../tail/tail.ts";

/** For how many leases a tail counts as damaged after an error of the disk. */
const UNREADABLE_LEASES = 3;

interface TailHealthDeps {
  readonly clock: Clock;
  readonly tail: Tail;
}

/**
 * Knows whether this member's tail is of use for ending the epoch that the log's last entry is in.
 */
export class TailHealth {
  readonly #config: Pick<MemberConfig, "member" | "leaseMs">;
  readonly #deps: TailHealthDeps;
  #checkedConnection: string | undefined;
  /** Why the tail is of no use while the log names this connection. */
  #damage:
    | { readonly connection: string | undefined; readonly error: unknown; readonly untilMs: number }
    | undefined;

  constructor(config: Pick<MemberConfig, "member" | "leaseMs">, deps: TailHealthDeps) {
    this.#config = config;
    this.#deps = deps;
  }

  /** Returns whether the entry lists this member's tail, and that is not known to be damaged. */
  isOwner(last: EntryHeader): boolean {
    return tailOwners(last).includes(this.#config.member) && this.damageAt(last) === undefined;
  }

  /**
   * Returns the recorded error that makes the tail unusable for the entry's successor connection,
   * or undefined if there is no such error or it has expired.
   */
  damageAt({ successor }: EntryHeader): unknown {
    const { connection, error, untilMs = 0 } = this.#damage ?? {};
    const applies =
      connection === successor?.connection && this.#deps.clock.monotonicMs() < untilMs;
    return applies ? error : undefined;
  }

  /**
   * Marks the tail as unusable for the entry's successor connection. `TailDamaged` is permanent.
   * Other disk errors may pass, so they count for three leases, in which the other tail's owner
   * gets its turn.
   */
  markUnusable({ successor }: EntryHeader, error: unknown): void {
    const ms = hasCode(error, "TailDamaged") ? Infinity : UNREADABLE_LEASES * this.#config.leaseMs;
    const untilMs = this.#deps.clock.monotonicMs() + ms;
    this.#damage = { connection: successor?.connection, error, untilMs };
  }

  /**
   * Marks the tail as unusable if it is not the one that the entry lists. This runs once per
   * successor connection, and early, so that a member with a new volume doesn't take the Lease from
   * a member that has a tail.
   */
  async checkId(last: EntryHeader): Promise<void> {
    const { connection } = last.successor ?? {};
    if (connection === this.#checkedConnection || !this.isOwner(last)) return;
    try {
      await checkTailId(this.#deps.tail, this.#config.member, last);
    } catch (error) {
      this.markUnusable(last, error);
    }
    this.#checkedConnection = connection;
  }
}
