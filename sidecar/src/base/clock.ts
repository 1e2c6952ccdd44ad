/** Time, always passed in so that the simulator can control it. All values are milliseconds. */
export interface Clock {
  /**
   * Never steps back, and also counts while the machine is suspended. Leases and deadlines use it;
   * it has no relation to the time of day.
   */
  monotonicMs(): number;
  /** Since 1970. For logs and records only: safety never depends on it. */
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

export interface Timer {
  /** Afterwards the action is not called. */
  cancel(): void;
}
