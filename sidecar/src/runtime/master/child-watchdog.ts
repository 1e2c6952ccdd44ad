import { spawn, type ChildProcess } from "node:child_process";
import { closeSync, writeSync } from "node:fs";
import { createInterface } from "node:readline";
import type { Clock } from "../../base/clock.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import { uptimeHundredths } from "../../base/system/uptime.ts";
import { createNamelessFile } from "../proc/nameless-file.ts";
import { deadlineRecord, watchdogScript } from "./child-watchdog-script.ts";

/**
 * Controls the watchdog of one run of `ChildMaster`. The watchdog is a shell that survives this
 * process, and pauses the master at a deadline that it reads from a shared file.
 */
export class ChildWatchdog {
  readonly #clock: Clock;
  readonly #child: ChildProcess;
  /** Resolves once the watchdog guards the master. Rejects with `WatchdogUnavailable`. */
  readonly ready: Promise<void>;
  /** Resolves when the watchdog has exited for any reason. */
  readonly ended: Promise<void>;
  /** The descriptor of the deadline's file. Undefined once the watchdog takes no more deadlines. */
  #file: number | undefined;
  #deadlineMs: number;
  /** The deadline in the file, in hundredths of a second of the machine's uptime. */
  #uptimeDeadline: number | undefined;
  /** The last deadline, in the same unit, for which the watchdog has paused the group. */
  #pausedFor: number | undefined;

  /**
   * Spawns a watchdog that pauses the process group at `deadlineMs` (monotonic). Throws
   * `WatchdogUnavailable` if the deadline's file can't be created. `shell` is for tests.
   */
  constructor(clock: Clock, group: number, deadlineMs: number, shell = ["/bin/sh"]) {
    this.#clock = clock;
    this.#deadlineMs = deadlineMs;
    this.#file = createDeadlineFile(this.#convertDeadline());

    const [command = "", ...args] = shell;
    // The watchdog gets its own session, so that no signal from a terminal or to the sidecar's
    // group reaches it.
    this.#child = spawn(
      command,
      [...args, "-c", watchdogScript, "metamaster-watchdog", `${group}`],
      {
        detached: true,
        stdio: ["pipe", "pipe", "ignore", this.#file],
        env: { PATH: process.env["PATH"] ?? "/usr/bin:/bin" },
        cwd: "/",
      },
    );

    const ended = Promise.withResolvers<void>();
    const ready = Promise.withResolvers<void>();
    const end = (): void => {
      this.#closeFile();
      // Closing the pipe makes the watchdog's child processes exit.
      this.#child.stdin?.destroy();
      ended.resolve();
    };
    this.#child.on("error", (error) => {
      ready.reject(unavailable(error.message));
      end();
    });
    this.#child.on("exit", end);
    // Unlike "exit", "close" comes after the output, which may have a better error message.
    this.#child.on("close", (code, signal) =>
      ready.reject(unavailable(`it exited at once (${signal ?? code})`)),
    );
    const { stdout } = this.#child;
    if (stdout) {
      createInterface(stdout).on("line", (line) => {
        if (line === "ready") ready.resolve();
        else if (line.startsWith("paused ")) this.#pausedFor = Number(line.split(" ")[1]);
        else ready.reject(unavailable(line));
      });
    }
    // An error means that the watchdog is gone, which `ended` reports.
    this.#child.stdin?.on("error", () => undefined);

    ready.promise.catch(() => undefined);
    this.ready = ready.promise;
    this.ended = ended.promise;
  }

  /** Returns the watchdog's PID, or undefined if it could not be spawned. */
  get pid(): number | undefined {
    return this.#child.pid;
  }

  /** Returns whether the watchdog has reported that it paused the group for the current deadline. */
  get hasPaused(): boolean {
    return this.#pausedFor !== undefined && this.#pausedFor === this.#uptimeDeadline;
  }

  /** Makes the watchdog check its deadline now. Its own timer stands still during a suspension. */
  wake(): void {
    if (this.#file !== undefined) this.#child.stdin?.write("\n");
  }

  /**
   * Moves the deadline (monotonic) to a later or an earlier time. The watchdog can read it as soon
   * as this returns. Infinity lets the group run as long as this process does.
   */
  extend(deadlineMs: number): void {
    if (deadlineMs === this.#deadlineMs) return;
    const isEarlier = deadlineMs < this.#deadlineMs;
    this.#deadlineMs = deadlineMs;
    this.#write(() => this.#convertDeadline(), isEarlier);
  }

  /**
   * Tells the watchdog to exit without killing anything. Call it once the process group is gone.
   */
  dismiss(): void {
    this.#write(() => deadlineRecord("end"), true);
    this.#closeFile();
    this.#child.stdin?.end();
  }

  /** Converts the current deadline to the machine's uptime, and returns it as a `deadlineRecord`. */
  #convertDeadline(): string {
    this.#uptimeDeadline = undefined;
    if (this.#deadlineMs === Infinity) return deadlineRecord("forever");
    // Read the uptime first: if this process freezes between the two lines, the deadline comes out
    // too early, never too late.
    const uptime = uptimeHundredths();
    const leftMs = this.#deadlineMs - this.#clock.monotonicMs();
    this.#uptimeDeadline = Math.max(0, uptime + Math.floor(leftMs / 10));
    return deadlineRecord(this.#uptimeDeadline);
  }

  /**
   * Overwrites the deadline's file, and wakes the watchdog if `mustWake` is set. Never throws. If a
   * write with `mustWake` fails, makes the watchdog kill the group at once.
   */
  #write(record: () => string, mustWake: boolean): void {
    if (this.#file === undefined) return;
    try {
      writeSync(this.#file, record(), 0);
      if (mustWake) this.wake();
    } catch {
      // The watchdog keeps the previous deadline. If that is too late, it must kill now.
      if (mustWake) this.#child.stdin?.end();
    }
  }

  #closeFile(): void {
    if (this.#file !== undefined) closeSync(this.#file);
    this.#file = undefined;
  }
}

/** Creates the deadline's file and returns its descriptor. Throws `WatchdogUnavailable`. */
function createDeadlineFile(content: string): number {
  try {
    return createNamelessFile("watchdog", content);
  } catch (error) {
    throw unavailable(messageOf(error));
  }
}

/** Builds the error for a watchdog that can't be started. */
function unavailable(message: string): MetaMasterError {
  return new MetaMasterError("WatchdogUnavailable", `Can't start the watchdog: ${message}.`);
}
