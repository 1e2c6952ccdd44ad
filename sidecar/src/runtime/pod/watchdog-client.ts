import { connect, type Socket } from "node:net";
import type { Clock } from "../../base/clock.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { readLines } from "./socket-lines.ts";
import { uptimeHundredths } from "../../base/system/uptime.ts";

/**
 * The pause between attempts to connect. A restarted watchdog waits only a second for its sidecar.
 */
const reconnectMs = 100;
/**
 * How long `untilAcknowledged` waits. A running watchdog answers at once, and the kubelet restarts
 * a killed one within seconds.
 */
const acknowledgeMsMax = 10_000;
/**
 * A watchdog that leaves a message unanswered for this long is stopped or hangs. Long enough that a
 * busy machine alone does not make a member ineligible.
 */
const unansweredMsMax = 3000;

interface PendingDeadline {
  /** Monotonic ms. */
  deadlineMs: number;
  readonly sentMs: number;
}

/**
 * The sidecar's connection to the watchdog, a separate process that pauses the master unless the
 * sidecar extends the deadline in time. So no master outlives its lease when the sidecar hangs, is
 * stopped or dies.
 *
 * Only acknowledged deadlines count. The master may run until `untilMs`. After that, the sidecar
 * kills it unless the watchdog keeps answering, and so keeps it paused.
 */
export class WatchdogClient {
  readonly #socket: string;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #onPeer: (pid: number | undefined) => void;
  readonly #uptime: () => number;
  readonly #closed = new AbortController();
  readonly #changes = new Notify();
  #stream: Socket | undefined;
  #isConnecting = false;
  /** The deadline that was last requested, or undefined if no master runs. */
  #wantedMs: number | undefined;
  /**
   * Whether `extend` or `reportMasterStopped` has been called. Until then no state is sent, because
   * a previous run of the sidecar may have left a master.
   */
  #hasState = false;
  /** The watchdog has sent something on this connection. */
  #hasAnswered = false;
  #untilMs = -Infinity;
  /** The deadlines that were sent but are not acknowledged yet, oldest first. */
  #pending: PendingDeadline[] = [];
  /** Why there is no connection. Empty while connected, and before the first attempt. */
  #disconnectReason = "";
  #wasConnected = false;
  /** How many messages the watchdog has acknowledged, on all connections. */
  #acknowledgements = 0;

  /**
   * Creates a client for the watchdog at the Unix socket `socket`, without connecting yet. `onPeer`
   * is called with the watchdog's PID, and with undefined when the connection ends.
   */
  constructor(
    socket: string,
    clock: Clock,
    logger: Logger,
    onPeer: (pid: number | undefined) => void = () => undefined,
    uptime = uptimeHundredths,
  ) {
    this.#socket = socket;
    this.#clock = clock;
    this.#logger = logger;
    this.#onPeer = onPeer;
    this.#uptime = uptime;
  }

  /**
   * Returns until when the master may run (monotonic): the earlier of the last acknowledged and the
   * last requested deadline. Returns -Infinity if no master may run.
   */
  get untilMs(): number {
    return Math.min(this.#untilMs, this.#wantedMs ?? -Infinity);
  }

  /**
   * Returns `WatchdogUnavailable` if the watchdog is not connected, or has left a message
   * unanswered for three seconds. No master could start then. Otherwise returns undefined.
   */
  get unavailableReason(): MetaMasterError | undefined {
    const [first] = this.#pending;
    const isSilent =
      first !== undefined && this.#clock.monotonicMs() - first.sentMs > unansweredMsMax;
    return this.#hasAnswered && !isSilent ? undefined : this.#unavailable();
  }

  /** Starts to connect in the background, and reconnects until `close`. Idempotent. */
  connect(): void {
    if (this.#isConnecting) return;
    this.#isConnecting = true;
    void this.#keepConnected(this.#closed.signal);
  }

  /**
   * Connects, and waits until the sidecar and the watchdog know each other's PID. Also resolves if
   * the connection fails, or after three seconds. Call it before this process opens a `LOCK` file,
   * or the watchdog could take this process for the master.
   */
  async handshake(): Promise<void> {
    this.connect();
    const untilMs = this.#clock.monotonicMs() + unansweredMsMax;
    for (;;) {
      const since = this.#changes.count;
      const leftMs = untilMs - this.#clock.monotonicMs();
      if (
        this.#hasAnswered ||
        this.#disconnectReason !== "" ||
        leftMs <= 0 ||
        this.#closed.signal.aborted
      ) {
        return;
      }
      await sleepOrNotified(
        this.#clock,
        leftMs,
        { notify: this.#changes, since },
        this.#closed.signal,
      );
    }
  }

  /**
   * Sends the watchdog a new time (monotonic) at which to pause the master, without waiting for the
   * answer. A later deadline counts once it is acknowledged, and an earlier one at once. Only logs
   * a failure.
   */
  extend(deadlineMs: number): void {
    if (deadlineMs === this.#wantedMs) return;
    this.connect();
    this.#hasState = true;
    this.#wantedMs = deadlineMs;
    try {
      this.#send();
    } catch (error) {
      // Nothing is acknowledged, so the master is paused at the previous deadline.
      this.#logger.error(
        { err: error },
        `Can't extend the watchdog's deadline, so the master will be paused at the previous one: ${messageOf(error)}`,
      );
    }
  }

  /**
   * Waits until the watchdog has acknowledged a deadline of at least `deadlineMs`, or the last
   * requested deadline if that is earlier. Also resolves if the master is stopped in the meantime.
   * Rejects with `WatchdogUnavailable` after ten seconds.
   */
  async untilAcknowledged(deadlineMs: number): Promise<void> {
    const isAcknowledged = (): boolean =>
      this.#wantedMs === undefined || this.#untilMs >= Math.min(deadlineMs, this.#wantedMs);
    if (isAcknowledged()) return;
    const timeoutError = (): Error => this.#unavailable();
    await withDeadline(
      { clock: this.#clock, ms: acknowledgeMsMax, signal: this.#closed.signal, timeoutError },
      async (signal) => {
        while (!isAcknowledged()) await this.#changes.wait(signal);
      },
    );
  }

  /**
   * Sends the current deadline again, which also wakes the watchdog, and returns whether the
   * watchdog acknowledges a message within `ms`. Throws if the uptime can't be read.
   */
  async checkAnswers(ms: number): Promise<boolean> {
    const before = this.#acknowledgements;
    const hasAnswered = (): boolean => this.#acknowledgements > before;
    this.#send();
    // Wait in two halves, because after a stall of this process a timer fires before an answer that
    // has already arrived is read.
    for (let half = 0; half < 2; half++) {
      const limit = { clock: this.#clock, ms: ms / 2, what: "the watchdog's answer" };
      await withDeadline(limit, async (signal) => {
        while (!hasAnswered()) await this.#changes.wait(signal);
      }).catch(() => undefined);
    }
    return hasAnswered();
  }

  /**
   * Tells the watchdog that no master runs, and cancels all deadlines. Call it only when the
   * databases are locked.
   */
  reportMasterStopped(): void {
    this.connect();
    this.#hasState = true;
    this.#wantedMs = undefined;
    this.#untilMs = -Infinity;
    for (const each of this.#pending) each.deadlineMs = -Infinity;
    this.#send();
    this.#changes.notify();
  }

  /**
   * Closes the connection for good. The watchdog then kills the master, unless
   * `reportMasterStopped` was called first.
   */
  close(): void {
    this.#closed.abort(new Error("the connection to the watchdog was closed"));
    this.#stream?.end();
  }

  /** Connects to the watchdog, and reconnects 100 ms after each failure, until `closed` aborts. */
  async #keepConnected(closed: AbortSignal): Promise<void> {
    while (!closed.aborted) {
      try {
        const stream = await connectTo(this.#socket);
        if (this.#disconnectReason !== "") {
          const verb = this.#wasConnected ? "Reconnected" : "Connected";
          this.#logger.info({}, `${verb} to the watchdog`);
        }
        this.#disconnectReason = "";
        this.#wasConnected = true;
        await this.#serve(stream);
        this.#onDisconnect("its connection ended");
      } catch (error) {
        this.#onDisconnect(messageOf(error));
      }
      await pause(this.#clock, reconnectMs, closed);
    }
  }

  /**
   * Records why there is no connection, and wakes the waiting calls. Logs only the first failure
   * until the next connection.
   */
  #onDisconnect(reason: string): void {
    if (this.#disconnectReason === "" && !this.#closed.signal.aborted) {
      const risk =
        this.#wantedMs === undefined
          ? ""
          : "; the master will be killed unless the watchdog is back before the lease expires";
      if (this.#wasConnected) {
        this.#logger.error({}, `Lost the watchdog, reconnecting${risk}: ${reason}`);
      } else {
        this.#logger.info({}, `Waiting for the watchdog to start: ${reason}`);
      }
    }
    this.#disconnectReason = reason;
    this.#changes.notify();
  }

  /**
   * Takes a new connection into use: sends our PID and the current deadline, and handles the
   * answers. Resolves when the connection ends.
   */
  async #serve(stream: Socket): Promise<void> {
    if (this.#closed.signal.aborted) {
      stream.destroy();
      return;
    }

    this.#stream = stream;
    this.#pending = [];
    readLines(stream, (line) => this.#onMessage(line));
    stream.write(`pid ${process.pid}\n`);
    try {
      this.#send();
    } catch (error) {
      this.#stream = undefined;
      stream.destroy();
      throw error;
    }

    await new Promise<void>((resolve) => {
      stream.once("close", () => {
        this.#stream = undefined;
        this.#hasAnswered = false;
        this.#pending = [];
        this.#onPeer(undefined);
        resolve();
      });
    });
  }

  /**
   * Handles a line from the watchdog: its PID, or an `ok` that acknowledges the oldest pending
   * deadline.
   */
  #onMessage(line: string): void {
    this.#hasAnswered = true;
    const [, pid] = /^pid (\d{1,10})$/.exec(line) ?? [];
    if (pid !== undefined) {
      this.#onPeer(Number(pid));
      this.#changes.notify();
    }

    const acknowledged = line === "ok" ? this.#pending.shift() : undefined;
    if (acknowledged === undefined) return;
    this.#acknowledgements += 1;
    this.#untilMs = acknowledged.deadlineMs;
    this.#changes.notify();
  }

  /**
   * Sends the requested deadline to the watchdog if it is connected, and records it as pending
   * until the watchdog answers `ok`. The message is one of:
   *
   * - `until N at M`: the master may run until /proc/uptime reads N hundredths of a second. M is the
   *   uptime of sending.
   * - `forever`: the master may run as long as this connection lasts.
   * - `stopped`: no master runs.
   */
  #send(): void {
    if (!this.#hasState || this.#stream?.writable !== true) return;
    const deadlineMs = this.#wantedMs ?? -Infinity;
    const message = this.#messageFor(deadlineMs);
    this.#pending.push({ deadlineMs, sentMs: this.#clock.monotonicMs() });
    this.#stream.write(message);
  }

  /** Returns the message for a deadline. Throws if the uptime can't be read. */
  #messageFor(deadlineMs: number): string {
    if (!Number.isFinite(deadlineMs)) return deadlineMs > 0 ? "forever\n" : "stopped\n";

    // Read the uptime first: if this process freezes between the two lines, the deadline comes out
    // too early, never too late.
    const uptime = this.#uptime();
    const leftMs = deadlineMs - this.#clock.monotonicMs();
    const until = Math.max(0, uptime + Math.floor(leftMs / 10));
    return `until ${until} at ${uptime}\n`;
  }

  /** Builds the `WatchdogUnavailable` error, with the state of the connection as its reason. */
  #unavailable(): MetaMasterError {
    const notConnected =
      this.#disconnectReason === "" ? "it has not started yet" : this.#disconnectReason;
    const why = this.#stream === undefined ? notConnected : "it does not answer";
    return new MetaMasterError(
      "WatchdogUnavailable",
      `The master can't run without a watchdog: ${why}.`,
    );
  }
}

function connectTo(path: string): Promise<Socket> {
  return new Promise((resolve, reject) => {
    const socket = connect(path);
    socket.once("connect", () => resolve(socket));
    socket.once("error", (error) =>
      reject(new Error(`no process answers at ${path} (${messageOf(error)})`)),
    );
  });
}
