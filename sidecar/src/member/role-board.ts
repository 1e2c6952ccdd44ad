import type { Clock } from "../base/clock.ts";
import { Notify } from "../base/concurrency/notify.ts";

/** The states of a member, as `metamaster status` shows them. */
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

/** A member's role at one moment. */
export interface RoleState {
  /** Grows by one with each change, for long polls. */
  readonly version: number;
  readonly role: Role;
  /** Why the member has this role, in one sentence. */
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

  /** Starts in the role Syncing. `check` runs before each change, and throws to forbid it. */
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

  /** Returns the last 50 states including the current one, oldest first. */
  get history(): readonly RoleState[] {
    return this.#history;
  }

  /**
   * Registers a listener for each change of state, and returns a function that removes it. The
   * listener is called synchronously, so it must be fast and must not throw.
   */
  onRole(listener: (state: RoleState, previous: RoleState) => void): () => void {
    this.#onRole.push(listener);
    return () => {
      this.#onRole = this.#onRole.filter((each) => each !== listener);
    };
  }

  /**
   * Sets the role and its reason, adds the new state to the history, and notifies listeners and
   * waiters. `epoch` and `writable` are reset unless given. Throws if the change is not allowed.
   */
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
