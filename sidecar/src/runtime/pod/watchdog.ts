import { clearTimeout, setImmediate, setTimeout } from "node:timers";
import type { Duplex } from "node:stream";
import { killAll, lockOutAndKill, masterProcesses } from "./container-kill.ts";
import { readLines } from "./socket-lines.ts";
import type { ProcessTable } from "./process-table.ts";
import type { DatabaseLockout } from "./database-lockout.ts";

const checkIntervalMs = 50;
/** While there is neither a master nor a sidecar. */
const idleCheckIntervalMs = 250;
/** After a restart, time for a running sidecar to extend the deadline before anything is killed. */
const firstMessageMsMax = 1000;
/** Timers stand still while the machine is suspended, so the deadline is checked this often. */
const timerMsMax = 250;
/** Both processes read the same clock, so a message can't come from the future. */
const clockSlackHundredths = 100;
/** A sidecar sends a deadline with its second line. */
const strangerLinesMax = 16;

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
 * Kills the master when its sidecar is dead or late (docs/reference/pod.md). Over a connection the
 * sidecar extends a deadline or reports that no master runs. The watchdog locks the databases and
 * kills every process that holds a `LOCK` when the deadline passes, when the connection ends while
 * a master may run, and when it starts and no sidecar reports. Any failure in here ends in the
 * kill, too.
 */
export class Watchdog {
  readonly #deps: WatchdogDeps;
  readonly #connections = new Set<Duplex>();
  /** The connection whose message came last: its deadline counts. */
  #sidecar: Duplex | undefined;
  /** Hundredths of a second of the machine's uptime. */
  #deadline = Infinity;
  #waitForSidecarUntilMs = performance.now() + firstMessageMsMax;
  /** The databases may be open to all processes: the last sidecar was lost with a master running. */
  #mayBeOpen = false;
  #mayExit = false;
  #timer: NodeJS.Timeout | undefined;
  #isReadingBeforeKill = false;

  constructor(deps: WatchdogDeps) {
    this.#deps = deps;
    this.#check();
  }

  /** Takes messages from a sidecar. */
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
      else this.#check();
    });
  }

  /** Whether the master is killed when this connection ends. */
  isSidecar(stream: Duplex): boolean {
    return stream === this.#sidecar;
  }

  /** Calls `exit` once there is no sidecar and no master left. */
  exitWhenIdle(): void {
    this.#mayExit = true;
    this.#check();
  }

  #onMessage(from: Duplex, line: string): void {
    const [, pid] = /^pid (\d{1,10})$/.exec(line) ?? [];
    if (pid !== undefined) {
      // Before the answer: it allows the sidecar to open LOCK files, and this process must not take
      // it for the master then.
      this.#deps.table.peer = Number(pid);
      from.write(`pid ${process.pid}\n`);
      return;
    }
    const deadline = deadlineOf(line, this.#deps.uptime());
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
    from.write("ok\n");
    this.#check();
  }

  #onSidecarLost(): void {
    this.#sidecar = undefined;
    this.#waitForSidecarUntilMs = -Infinity;
    this.#check();
  }

  /** `readUntil`: every message that was sent before this uptime has been read. */
  #check(readUntil = -Infinity): void {
    clearTimeout(this.#timer);
    const leftMs =
      this.#sidecar === undefined
        ? this.#waitForSidecarUntilMs - performance.now()
        : (this.#deadline - this.#deps.uptime()) * 10;
    if (leftMs > 0) {
      if (leftMs < Infinity)
        this.#timer = setTimeout(() => this.#check(), Math.min(leftMs, timerMsMax));
      return;
    }
    if (this.#sidecar !== undefined && this.#deadline > readUntil) return this.#readBeforeKill();
    const isGone = this.#killMaster();
    if (isGone && this.#mayExit && this.#connections.size === 0) {
      this.#deps.exit();
      return;
    }
    // A kubelet restarts containers, so this repeats until a sidecar sends the next message.
    const isIdle = isGone && this.#sidecar === undefined;
    this.#timer = setTimeout(() => this.#check(), isIdle ? idleCheckIntervalMs : checkIntervalMs);
  }

  /** After a stall of this process, a later deadline may wait in the socket. */
  #readBeforeKill(): void {
    if (this.#isReadingBeforeKill) return;
    this.#isReadingBeforeKill = true;
    const uptime = this.#deps.uptime();
    // The event loop polls the sockets between the two.
    setImmediate(() =>
      setImmediate(() => {
        this.#isReadingBeforeKill = false;
        this.#check(uptime);
      }),
    );
  }

  /** True if no process of the master is left. */
  #killMaster(): boolean {
    const { lockout, table, logError } = this.#deps;
    const reason =
      this.#sidecar === undefined
        ? "its sidecar is dead or silent"
        : "the sidecar did not extend the lease in time";
    try {
      // If the databases were never opened here, leave the volume alone: it may still be in use by
      // another pod, which our sidecar waits for.
      const running = masterProcesses([], lockout, table);
      if (!this.#mayBeOpen && running.length === 0) return true;
      // First, because the lockout writes to a disk that may hang.
      killAll(running, table);
      const { killed: left, killError, lockoutError } = lockOutAndKill(running, lockout, table);
      const killed = left.length > 0 ? left : running;
      if (killed.length > 0) {
        const pids = killed.map(({ pid }) => pid).join(", ");
        logError(`Killed the master (processes ${pids}): ${reason}`, killError ?? lockoutError);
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

/** Undefined: the message is invalid, or comes from a machine with another clock. */
function deadlineOf(line: string, uptime: number): number | undefined {
  if (line === "stopped" || line === "forever") return Infinity;
  const [, until, at] = /^until (\d{1,15}) at (\d{1,15})$/.exec(line) ?? [];
  if (until === undefined || Number(at) > uptime + clockSlackHundredths) return undefined;
  return Number(until);
}
