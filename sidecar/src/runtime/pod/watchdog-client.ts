import { connect, type Socket } from "node:net";
import type { Clock } from "../../base/clock.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { readLines } from "./socket-lines.ts";
import { uptimeHundredths } from "../../base/system/uptime.ts";

/** Between attempts to connect. A restarted watchdog waits one second for its sidecar. */
const reconnectMs = 100;
/** A watchdog answers at once; after a kill its kubelet restarts it within seconds. */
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
 * The sidecar's side of the watchdog, a separate process that kills the master unless the sidecar
 * extends the deadline in time. So no master outlives its lease when the sidecar hangs, is stopped
 * or dies. Only acknowledged deadlines count: the master may run until `untilMs`, and both
 * processes end it then.
 */
export class WatchdogClient {
  readonly #socket: string;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #onPeer: (pid: number | undefined) => void;
  readonly #closed = new AbortController();
  readonly #changes = new Notify();
  #stream: Socket | undefined;
  #isConnecting = false;
  /** The latest deadline that the watchdog must know; undefined: no master runs. */
  #wantedMs: number | undefined;
  /** False until the first call: a previous run may have left a master, so nothing is sent yet. */
  #hasState = false;
  /** The watchdog has sent something on this connection. */
  #hasAnswered = false;
  #untilMs = -Infinity;
  /** Sent and not acknowledged yet, oldest first. */
  #pending: PendingDeadline[] = [];
  /** Why there is no connection; empty: there is one, or none was tried yet. */
  #disconnectReason = "";
  #wasConnected = false;

  /**
   * `socket`: the path at which the watchdog listens. `onPeer`: called with the watchdog's PID, and
   * with undefined when the connection ends.
   */
  constructor(
    socket: string,
    clock: Clock,
    logger: Logger,
    onPeer: (pid: number | undefined) => void = () => undefined,
  ) {
    this.#socket = socket;
    this.#clock = clock;
    this.#logger = logger;
    this.#onPeer = onPeer;
  }

  /** Monotonic ms: the last deadline that the watchdog acknowledged, or an earlier one since. */
  get untilMs(): number {
    return Math.min(this.#untilMs, this.#wantedMs ?? -Infinity);
  }

  /**
   * Why no master could be started now; undefined: as far as this process knows, the watchdog
   * answers.
   */
  get unavailableReason(): MetaMasterError | undefined {
    const [first] = this.#pending;
    const isSilent =
      first !== undefined && this.#clock.monotonicMs() - first.sentMs > unansweredMsMax;
    return this.#hasAnswered && !isSilent ? undefined : this.#unavailable();
  }

  /** Connects, and reconnects until `close`. */
  connect(): void {
    if (this.#isConnecting) return;
    this.#isConnecting = true;
    void this.#keepConnected(this.#closed.signal);
  }

  /**
   * Resolves once sidecar and watchdog know each other's PID, or if there is no watchdog. Call it
   * before this process opens a `LOCK` file: until then the watchdog could take it for the master.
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
      )
        return;
      await sleepOrNotified(
        this.#clock,
        leftMs,
        { notify: this.#changes, since },
        this.#closed.signal,
      );
    }
  }

  /** Monotonic ms. A later deadline counts once it is acknowledged, an earlier one at once. */
  extend(deadlineMs: number): void {
    if (deadlineMs === this.#wantedMs) return;
    this.connect();
    this.#hasState = true;
    this.#wantedMs = deadlineMs;
    try {
      this.#send();
    } catch (error) {
      // Nothing is acknowledged, so the master ends at the previous deadline.
      this.#logger.error(
        { err: error },
        `Can't extend the watchdog's deadline, the master ends at the previous one: ${messageOf(error)}`,
      );
    }
  }

  /**
   * Resolves once a deadline at least as late or the last one is acknowledged, or the master was
   * stopped in the meantime. Rejects with `WatchdogUnavailable` if the watchdog does not answer.
   */
  async acknowledged(deadlineMs: number): Promise<void> {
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

  /** No master runs, and the databases are locked out. */
  masterStopped(): void {
    this.connect();
    this.#hasState = true;
    this.#wantedMs = undefined;
    this.#untilMs = -Infinity;
    for (const each of this.#pending) each.deadlineMs = -Infinity;
    this.#send();
    this.#changes.notify();
  }

  /** Unless `masterStopped` came first, the watchdog now kills the master. */
  close(): void {
    this.#closed.abort(new Error("the connection to the watchdog was closed"));
    this.#stream?.end();
  }

  async #keepConnected(closed: AbortSignal): Promise<void> {
    while (!closed.aborted) {
      try {
        const stream = await connectTo(this.#socket);
        if (this.#disconnectReason !== "")
          this.#logger.info(
            {},
            `${this.#wasConnected ? "Reconnected" : "Connected"} to the watchdog`,
          );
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

  /** Logs only the first failure until the next connection. */
  #onDisconnect(reason: string): void {
    if (this.#disconnectReason === "" && !this.#closed.signal.aborted) {
      const risk =
        this.#wantedMs === undefined
          ? ""
          : "; the master ends unless the watchdog is back before the end of the lease";
      if (this.#wasConnected)
        this.#logger.error({}, `Lost the watchdog, reconnecting${risk}: ${reason}`);
      else this.#logger.info({}, `Waiting for the watchdog to start: ${reason}`);
    }
    this.#disconnectReason = reason;
    this.#changes.notify();
  }

  /** Resolves when the connection ends. */
  async #serve(stream: Socket): Promise<void> {
    if (this.#closed.signal.aborted) {
      stream.destroy();
      return;
    }
    this.#stream = stream;
    this.#pending = [];
    readLines(stream, (line) => this.#onMessage(line));
    stream.write(`pid ${process.pid}\n`);
    this.#send();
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

  #onMessage(line: string): void {
    this.#hasAnswered = true;
    const [, pid] = /^pid (\d{1,10})$/.exec(line) ?? [];
    if (pid !== undefined) {
      this.#onPeer(Number(pid));
      this.#changes.notify();
    }
    const acknowledged = line === "ok" ? this.#pending.shift() : undefined;
    if (acknowledged === undefined) return;
    this.#untilMs = acknowledged.deadlineMs;
    this.#changes.notify();
  }

  /**
   * The watchdog answers each message with `ok`:
   *
   * - `until N at M`: the master may run until /proc/uptime reads N hundredths of a second; sent at M
   * - `forever`: as long as this connection lasts
   * - `stopped`: no master runs
   */
  #send(): void {
    if (!this.#hasState || this.#stream?.writable !== true) return;
    const deadlineMs = this.#wantedMs ?? -Infinity;
    this.#pending.push({ deadlineMs, sentMs: this.#clock.monotonicMs() });
    if (!Number.isFinite(deadlineMs)) {
      this.#stream.write(deadlineMs > 0 ? "forever\n" : "stopped\n");
      return;
    }
    // Read the uptime first: if this process freezes between the two lines, the deadline comes out
    // too early, never too late.
    const uptime = uptimeHundredths();
    const leftMs = deadlineMs - this.#clock.monotonicMs();
    this.#stream.write(`until ${Math.max(0, uptime + Math.floor(leftMs / 10))} at ${uptime}\n`);
  }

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
