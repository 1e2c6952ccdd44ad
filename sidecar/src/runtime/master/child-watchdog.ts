import { spawn, type ChildProcess } from "node:child_process";
import { closeSync, writeSync } from "node:fs";
import type { Clock } from "../../base/clock.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import { uptimeHundredths } from "../../base/system/uptime.ts";
import { namelessFile } from "../proc/nameless-file.ts";
import { deadlineRecord, watchdogScript } from "./child-watchdog-script.ts";

/** The watchdog of one run of `ChildMaster`: a shell that survives this process. */
export class ChildWatchdog {
  readonly #clock: Clock;
  readonly #child: ChildProcess;
  readonly ready: Promise<void>;
  /** Resolves when the watchdog has ended for any reason. */
  readonly ended: Promise<void>;
  /** Undefined once the watchdog takes no more deadlines. */
  #file: number | undefined;
  #deadlineMs: number;

  /** Throws `WatchdogUnavailable`. `shell` is for tests. */
  constructor(clock: Clock, group: number, deadlineMs: number, shell = ["/bin/sh"]) {
    this.#clock = clock;
    this.#deadlineMs = deadlineMs;
    this.#file = deadlineFile(this.#record());
    const [command = "", ...args] = shell;
    // Its own session, so that no signal from a terminal or to the sidecar's group reaches it.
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
      // Its child processes end with the pipe.
      this.#child.stdin?.destroy();
      ended.resolve();
    };
    this.#child.on("error", (error) => {
      ready.reject(unavailable(error.message));
      end();
    });
    this.#child.on("exit", end);
    // Unlike the exit, this comes after its output.
    this.#child.on("close", (code, signal) =>
      ready.reject(unavailable(`it exited at once (${signal ?? code})`)),
    );
    this.#child.stdout?.setEncoding("utf8").once("data", (output: string) => {
      if (output.startsWith("ready")) ready.resolve();
      else ready.reject(unavailable(output.trim()));
    });
    // The watchdog is gone; `ended` reports that.
    this.#child.stdin?.on("error", () => undefined);
    ready.promise.catch(() => undefined);
    this.ready = ready.promise;
    this.ended = ended.promise;
  }

  get pid(): number | undefined {
    return this.#child.pid;
  }

  /**
   * The watchdog has the deadline when this returns, also an earlier one. Infinity lets the group
   * run as long as this process does.
   */
  extend(deadlineMs: number): void {
    if (deadlineMs === this.#deadlineMs) return;
    const isEarlier = deadlineMs < this.#deadlineMs;
    this.#deadlineMs = deadlineMs;
    this.#write(() => this.#record(), isEarlier);
  }

  /** Lets the watchdog exit: the group is gone. */
  groupEnded(): void {
    this.#write(() => deadlineRecord("end"), true);
    this.#closeFile();
    this.#child.stdin?.end();
  }

  #record(): string {
    if (this.#deadlineMs === Infinity) return deadlineRecord("forever");
    // Read the uptime first: if this process freezes between the two lines, the deadline comes out
    // too early, never too late.
    const uptime = uptimeHundredths();
    const leftMs = this.#deadlineMs - this.#clock.monotonicMs();
    return deadlineRecord(Math.max(0, uptime + Math.floor(leftMs / 10)));
  }

  #write(record: () => string, mustWake: boolean): void {
    if (this.#file === undefined) return;
    try {
      writeSync(this.#file, record(), 0);
      if (mustWake) this.#child.stdin?.write("\n");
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

/** Returns its descriptor. */
function deadlineFile(content: string): number {
  try {
    return namelessFile("watchdog", content);
  } catch (error) {
    throw unavailable(messageOf(error));
  }
}

function unavailable(message: string): MetaMasterError {
  return new MetaMasterError("WatchdogUnavailable", `Can't start the watchdog: ${message}.`);
}
