import type { Clock } from "../base/clock.ts";
import { Notify } from "../base/concurrency/notify.ts";

export type Role =
  /** Compares the disk with the log, restores and repairs it. */
  | "Syncing"
  /** Follows the log and can take over. */
  | "Standby"
  /** Reads the rest of the log, claims an epoch and opens the databases. */
  | "Promoting"
  /** Its master runs and takes writes. */
  | "Primary"
  /** Stops the master because the term is over. */
  | "Fencing"
  /** Waits for `metamaster resume`; the halt reason says why. */
  | "Halted";

export interface RoleState {
  /** Grows by one with each change, for long polls. */
  readonly version: number;
  readonly role: Role;
  /** One sentence. */
  readonly reason: string;
  /** The epoch that this member claimed; undefined without one. */
  readonly epoch: number | undefined;
  /** The master may open the databases for writing. */
  readonly writable: boolean;
  readonly sinceWallMs: number;
}

/** The member's current role and its history. */
export class RoleBoard {
  static readonly #historyLength = 50;
  readonly #clock: Clock;
  readonly #check: ((from: RoleState, to: RoleState) => void) | undefined;
  readonly #changes = new Notify();
  readonly #history: RoleState[] = [];
  #state: RoleState;
  #onRole: ((state: RoleState, previous: RoleState) => void)[] = [];

  /** `check` throws if a change is not allowed. */
  constructor(clock: Clock, check?: (from: RoleState, to: RoleState) => void) {
    this.#clock = clock;
    this.#check = check;
    this.#state = {
      version: 1,
      role: "Syncing",
      reason: "starting",
      epoch: undefined,
      writable: false,
      sinceWallMs: clock.wallMs(),
    };
    this.#history.push(this.#state);
  }

  get state(): RoleState {
    return this.#state;
  }

  /** Oldest first, at most 50. */
  get history(): readonly RoleState[] {
    return this.#history;
  }

  /** `listener` is called synchronously: it must be fast and must not throw. */
  onRole(listener: (state: RoleState, previous: RoleState) => void): () => void {
    this.#onRole.push(listener);
    return () => {
      this.#onRole = this.#onRole.filter((each) => each !== listener);
    };
  }

  enter(role: Role, reason: string, more: { epoch?: number; writable?: boolean } = {}): void {
    const previous = this.#state;
    const next = {
      version: previous.version + 1,
      role,
      reason,
      epoch: more.epoch,
      writable: more.writable ?? false,
      sinceWallMs: this.#clock.wallMs(),
    };
    this.#check?.(previous, next);
    this.#state = next;
    this.#history.push(this.#state);
    if (this.#history.length > RoleBoard.#historyLength) this.#history.shift();
    for (const listener of this.#onRole) listener(this.#state, previous);
    this.#changes.notify();
  }

  /**
   * Resolves once the state's version is greater than `version`; rejects with the signal's reason.
   */
  async after(version: number, signal: AbortSignal): Promise<RoleState> {
    while (this.#state.version <= version) await this.#changes.wait(signal);
    return this.#state;
  }
}

/** Describes for the logger a change of role, or a new reason for the same role. */
export function roleText({ role, reason }: RoleState, previous: RoleState): string {
  // A halt logs its reason itself, as an error.
  if (role === "Halted") return `${previous.role} -> ${role}`;
  return role === previous.role ? `${role}: ${reason}` : `${previous.role} -> ${role}: ${reason}`;
}
