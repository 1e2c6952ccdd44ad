/** Time, always passed in so that the simulator can control it. All values are milliseconds. */
export interface Clock {
  /**
   * Returns a time that never steps back, and that also counts while the machine is suspended.
   * Leases and deadlines use it. It has no relation to the time of day.
   */
  monotonicMs(): number;
  /** Returns the time since 1970. Use it only for logs and records: safety never depends on it. */
  wallMs(): number;
  /**
   * Resolves after `ms` of the monotonic time, or rejects with `signal.reason` as soon as `signal`
   * aborts. Leaves no timer behind.
   */
  sleep(ms: number, signal?: AbortSignal): Promise<void>;
  /**
   * Calls `action` after `ms` of the monotonic time, never synchronously. Use it for deadlines:
   * cancelling a timer costs less than aborting a sleep.
   */
  after(ms: number, action: () => void): Timer;
}

/** An action that was scheduled with `Clock.after`. */
export interface Timer {
  /** Cancels the action, unless it has already been called. */
  cancel(): void;
}
