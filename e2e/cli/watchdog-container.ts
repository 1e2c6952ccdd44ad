import { spawn, type ChildProcess } from "node:child_process";
import { closeSync, openSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { METAMASTER, POD_ENVIRONMENT, type MemberProcess } from "./member-process.ts";

const RESTART_MS = 100;

/**
 * Runs `metamaster watchdog` next to the sidecar of a member the way a kubelet does: it restarts
 * the watchdog whenever it ends.
 */
export class WatchdogContainer {
  readonly #member: MemberProcess;
  #child: ChildProcess | undefined;
  #isOver = false;
  #running: Promise<void>;

  constructor(member: MemberProcess) {
    this.#member = member;
    this.#running = this.#run();
  }

  signal(name: NodeJS.Signals): void {
    this.#child?.kill(name);
  }

  /** Kills the watchdog, which stays down until `start`. */
  async end(): Promise<void> {
    this.#isOver = true;
    this.#child?.kill("SIGKILL");
    await this.#running;
  }

  start(): void {
    this.#isOver = false;
    this.#running = this.#run();
  }

  /** Sends SIGTERM, as when a pod is deleted. The watchdog ends after its sidecar. */
  async stop(): Promise<number | null> {
    this.#isOver = true;
    const child = this.#child;
    child?.kill("SIGTERM");
    await this.#running;
    return child?.exitCode ?? null;
  }

  /** Waits until the sidecar has lost the watchdog and found its successor. */
  async untilReconnected(): Promise<void> {
    await this.#member.untilLogs("Reconnected to the watchdog");
  }

  async #run(): Promise<void> {
    const { data, watchdogSocket, log } = this.#member;
    const options = [`--socket=${watchdogSocket}`, `--data=${data}`];
    while (!this.#isOver) {
      const out = openSync(log, "a");
      const child = spawn(process.execPath, [METAMASTER, "watchdog", ...options], {
        stdio: ["ignore", out, out],
        env: { ...process.env, ...POD_ENVIRONMENT },
      });
      closeSync(out);
      this.#child = child;
      await new Promise((resolve) => child.once("exit", resolve));
      if (!this.#isOver) await sleep(RESTART_MS);
    }
  }
}
