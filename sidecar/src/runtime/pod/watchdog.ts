import { clearTimeout, setImmediate, setTimeout } from "node:timers";
import type { Duplex } from "node:stream";
import { ContainerPause, killAll, lockOutAndKill, masterProcesses } from "./container-signals.ts";
import { readLines } from "./socket-lines.ts";
import type { ProcessTable } from "./process-table.ts";
import type { DatabaseLockout } from "./database-lockout.ts";

const checkIntervalMs = 50;
/** The pause between checks while there is neither a master nor a sidecar. */
const idleCheckIntervalMs = 250;
/** How long a new watchdog waits for a deadline from the sidecar before it kills anything. */
const firstMessageMsMax = 1000;
/** Timers stand still while the machine is suspended, so the deadline is checked this often. */
const timerMsMax = 250;
/** How far in the future a message's time may be. More means that the sender has another clock. */
const clockSlackHundredths = 100;
/** How many lines a connection may send without a deadline. A sidecar's second line has one. */
const strangerLinesMax = 16;

/** What a `Watchdog` uses. */
export interface WatchdogDeps {
  readonly lockout: DatabaseLockout;
  readonly table: ProcessTable;
  /** Hundredths of a second since boot; see base/system/uptime.ts. */
  readonly uptime: () => number;
  readonly logError: (message: string, error: unknown) => void;
  /** Called after `exitWhenIdle`, once nothing is left to do. */
  readonly exit: () => void;
}

/**
 * Pauses the master while its sidecar is late, and kills it if the sidecar is dead
 * (docs/protocol.md#keeping-a-master-from-running). The sidecar connects, and either keeps
 * extending a deadline or reports that no master runs. The master is paused for as long as that
 * deadline is in the past. The watchdog locks the databases and kills every process that holds a
 * `LOCK` in these cases:
 *
 * - The connection ends while a master may run.
 * - No sidecar reports within a second after the watchdog starts.
 *
 * Any failure of the watchdog itself leads to the kill too.
 */
export class Watchdog {
  readonly #deps: WatchdogDeps;
  readonly #connections = new Set<Duplex>();
  /** The connection that sent the last valid deadline or `stopped`. */
  #sidecar: Duplex | undefined;
  readonly #pause: ContainerPause;
  /** When to pause the master, in hundredths of a second of the machine's uptime. */
  #deadline = Infinity;
  #waitForSidecarUntilMs = performance.now() + firstMessageMsMax;
  /** The databases may be unlocked, because the sidecar's last message allowed a master to run. */
  #mayBeOpen = false;
  #mayExit = false;
  #timer: NodeJS.Timeout | undefined;
  #isReadingBeforePause = false;

  /** Starts the watchdog. It kills a running master unless a sidecar reports within a second. */
  constructor(deps: WatchdogDeps) {
    this.#deps = deps;
    this.#pause = new ContainerPause(deps.lockout, deps.table);
    this.#enforceDeadline();
  }

  /**
   * Starts to handle the messages of a new connection, which counts as the sidecar once it sends a
   * deadline or `stopped`. Drops the connection if it sends too many other lines first.
   */
  accept(stream: Duplex): void {
    const { table } = this.#deps;
    this.#connections.add(stream);
    let lines = 0;
    readLines(stream, (line) => {
      if (!this.isSidecar(stream) && ++lines > strangerLinesMax) stream.destroy();
      else this.#onMessage(stream, line);
    });
    stream.once("close", () => {
      this.#connections.delete(stream);
      if (this.#connections.size === 0) table.peer = undefined;
      if (this.#sidecar === stream) this.#onSidecarLost();
      else this.#enforceDeadline();
    });
  }

  /**
   * Returns whether this is the current sidecar's connection. If that closes, the master is killed.
   */
  isSidecar(stream: Duplex): boolean {
    return stream === this.#sidecar;
  }

  /** Calls `exit` once there is no sidecar and no master left. */
  exitWhenIdle(): void {
    this.#mayExit = true;
    this.#enforceDeadline();
  }

  /**
   * Handles one line from a connection. For a PID, records it and answers with our own. For a
   * deadline or `stopped`, applies it, makes the sender the current sidecar, and answers `ok`. Logs
   * and ignores any other line.
   */
  #onMessage(from: Duplex, line: string): void {
    const [, pid] = /^pid (\d{1,10})$/.exec(line) ?? [];
    if (pid !== undefined) {
      // Record the PID before answering. The answer allows the sidecar to open LOCK files, and this
      // process must not take it for the master then.
      this.#deps.table.peer = Number(pid);
      from.write(`pid ${process.pid}\n`);
      return;
    }

    const deadline = parseDeadline(line, this.#deps.uptime());
    if (deadline === undefined) {
      this.#deps.logError(
        `Ignored an invalid message of the sidecar: ${line.slice(0, 100)}`,
        undefined,
      );
      return;
    }

    this.#sidecar = from;
    this.#deadline = deadline;
    this.#mayBeOpen = line !== "stopped";
    if (!this.#mayBeOpen) this.#pause.forget();
    from.write("ok\n");
    this.#enforceDeadline();
  }

  /** Forgets the sidecar's connection, and kills a running master at once. */
  #onSidecarLost(): void {
    this.#sidecar = undefined;
    this.#waitForSidecarUntilMs = -Infinity;
    this.#enforceDeadline();
  }

  /**
   * Pauses or continues the master as its deadline says, kills it if the wait for a sidecar has run
   * out, and schedules the next check. Exits instead if `exitWhenIdle` was called and nothing is
   * left to guard. `readUntil` is an uptime up to which all of the sidecar's messages have been
   * read.
   */
  #enforceDeadline(readUntil = -Infinity): void {
    clearTimeout(this.#timer);
    const hasSidecar = this.#sidecar !== undefined;
    const leftMs = hasSidecar
      ? (this.#deadline - this.#deps.uptime()) * 10
      : this.#waitForSidecarUntilMs - performance.now();
    if (leftMs > 0) {
      if (leftMs < Infinity) {
        this.#timer = setTimeout(() => this.#enforceDeadline(), Math.min(leftMs, timerMsMax));
      }
      if (hasSidecar) this.#signalOrKill("continue");
      return;
    }

    if (hasSidecar) {
      if (this.#deadline > readUntil) return this.#readBeforePause();
      this.#signalOrKill("pause");
      this.#timer = setTimeout(() => this.#enforceDeadline(), checkIntervalMs);
      return;
    }

    const isGone = this.#killMaster("its sidecar is dead or silent");
    if (isGone && this.#mayExit && this.#connections.size === 0) {
      this.#deps.exit();
      return;
    }

    // A kubelet restarts containers, so this repeats until a sidecar sends the next message.
    this.#timer = setTimeout(
      () => this.#enforceDeadline(),
      isGone ? idleCheckIntervalMs : checkIntervalMs,
    );
  }

  /** Pauses or continues the master, and kills it if that fails. */
  #signalOrKill(action: "pause" | "continue"): void {
    try {
      this.#pause[action]();
    } catch (error) {
      this.#killMaster(`the watchdog can't ${action} it (${String(error)})`);
    }
  }

  /**
   * Lets the event loop read the sockets, and then checks the deadline again. If this process was
   * stalled, a later deadline may be waiting there.
   */
  #readBeforePause(): void {
    if (this.#isReadingBeforePause) return;
    this.#isReadingBeforePause = true;
    const uptime = this.#deps.uptime();
    // The event loop polls the sockets between the two callbacks.
    setImmediate(() =>
      setImmediate(() => {
        this.#isReadingBeforePause = false;
        this.#enforceDeadline(uptime);
      }),
    );
  }

  /**
   * Sends SIGKILL to the master's processes, and locks the databases unless no master can have run.
   * Returns true if it found no process and nothing failed, and false if it must be called again.
   * Logs errors instead of throwing them.
   */
  #killMaster(reason: string): boolean {
    const { lockout, table, logError } = this.#deps;
    try {
      // If the databases were never opened here, leave the volume alone: it may still be in use by
      // another pod, which our sidecar waits for.
      const running = masterProcesses(this.#pause.processes, lockout, table);
      if (!this.#mayBeOpen && running.length === 0) return true;

      // Kill before the lockout, because the lockout writes to a disk that may hang.
      killAll(running, table);
      const { killed: left, killError, lockoutError } = lockOutAndKill(running, lockout, table);
      const killed = left.length > 0 ? left : running;
      if (killed.length > 0) {
        const pids = killed.map(({ pid }) => pid).join(", ");
        const outcome = killError === undefined ? "Killed" : "Can't kill";
        logError(`${outcome} the master (processes ${pids}): ${reason}`, killError ?? lockoutError);
      } else if (lockoutError === undefined) {
        if (this.#sidecar === undefined) this.#mayBeOpen = false;
        return true;
      } else {
        logError(
          `Can't lock the databases, killing every process that opens one: ${reason}`,
          lockoutError,
        );
      }
    } catch (error) {
      logError(`Can't kill the master, retrying: ${reason}`, error);
    }
    return false;
  }
}

/**
 * Parses a message of the sidecar into a deadline, in hundredths of a second of uptime. Returns
 * Infinity for `stopped` and `forever`. Returns undefined if the message is invalid, or was sent in
 * the future and so comes from a different clock.
 */
function parseDeadline(line: string, uptime: number): number | undefined {
  if (line === "stopped" || line === "forever") return Infinity;
  const [, until, at] = /^until (\d{1,15}) at (\d{1,15})$/.exec(line) ?? [];
  if (until === undefined || Number(at) > uptime + clockSlackHundredths) return undefined;
  return Number(until);
}
