import { spawn, type ChildProcessByStdio } from "node:child_process";
import type { Readable, Writable } from "node:stream";
import type { Clock } from "../base/clock.ts";
import { MetaMasterError } from "../base/errors.ts";
import { uptimeHundredths } from "../base/system/uptime.ts";
import { watchdogMessageBytes, watchdogScript } from "./child-watchdog-script.ts";

/**
 * Part of the lease. Each extension starts three short processes in the watchdog, so smaller ones
 * are not sent; the watchdog may kill this much too early.
 */
const minimalExtension = 0.05;

/** The watchdog of one run of `ChildMaster`: a shell that survives this process. */
export class ChildWatchdog {
  readonly #clock: Clock;
  readonly #child: ChildProcessByStdio<Writable, Readable, null>;
  readonly ready: Promise<void>;
  /** Resolves when the watchdog has ended for any reason. */
  readonly ended: Promise<void>;
  #deadlineMs = -Infinity;

  constructor(clock: Clock, group: number) {
    this.#clock = clock;
    // Its own session, so that no signal from a terminal or to the sidecar's group reaches it.
    this.#child = spawn("/bin/sh", ["-c", watchdogScript, "metamaster-watchdog", `${group}`], {
      detached: true,
      stdio: ["pipe", "pipe", "ignore"],
      env: { PATH: process.env["PATH"] ?? "/usr/bin:/bin" },
      cwd: "/",
    });
    const ended = Promise.withResolvers<void>();
    const ready = Promise.withResolvers<void>();
    const fail = (message: string): void =>
      ready.reject(
        new MetaMasterError("WatchdogUnavailable", `Can't start the watchdog: ${message}.`),
      );
    this.#child.on("error", (error) => {
      fail(error.message);
      ended.resolve();
    });
    this.#child.on("exit", (code, signal) => {
      fail(`it exited at once (${signal ?? code})`);
      // Its timer processes end with the pipe.
      this.#child.stdin.destroy();
      ended.resolve();
    });
    this.#child.stdout.setEncoding("utf8");
    this.#child.stdout.once("data", (output: string) => {
      if (output.startsWith("ready")) ready.resolve();
      else fail(output.trim());
    });
    // The watchdog is gone; `ended` reports that.
    this.#child.stdin.on("error", () => undefined);
    ready.promise.catch(() => undefined);
    this.ready = ready.promise;
    this.ended = ended.promise;
  }

  get pid(): number | undefined {
    return this.#child.pid;
  }

  /** `deadlineMs`: Infinity lets the group run as long as this process does. */
  extend(deadlineMs: number, leaseMs: number): void {
    if (deadlineMs === Infinity) {
      this.#deadlineMs = deadlineMs;
      this.#send("forever");
      return;
    }
    const wasForever = this.#deadlineMs === Infinity;
    if (!wasForever && deadlineMs < this.#deadlineMs + leaseMs * minimalExtension) return;
    this.#deadlineMs = deadlineMs;
    // Read the uptime first: if this process freezes between the two lines, the deadline comes out
    // too early, never too late.
    const uptime = uptimeHundredths();
    const leftMs = deadlineMs - this.#clock.monotonicMs();
    this.#send(`until ${Math.max(0, uptime + Math.floor(leftMs / 10))}`);
  }

  /** Lets the watchdog exit: the group is gone. */
  groupEnded(): void {
    this.#send("end");
    this.#child.stdin.end();
  }

  #send(line: string): void {
    if (this.#child.stdin.writable) this.#child.stdin.write(line.padEnd(watchdogMessageBytes));
  }
}
