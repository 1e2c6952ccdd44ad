import { join } from "node:path";
import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/logger.ts";
import { standardError, type Output } from "../../base/output.ts";
import { ChildMaster } from "../../runtime/master/child-master.ts";
import { healthProbe } from "../../runtime/master/health-probes.ts";
import type { HealthCheck } from "../../member/health.ts";
import { lockDirectories as findLockDirectories } from "../../runtime/master/lock-directories.ts";
import type { MasterExit } from "../../member/master.ts";
import { StubSidecar } from "./stub-sidecar.ts";

const KILL_MS = 10_000;

export interface TrialConfig {
  readonly command: readonly [string, ...string[]];
  readonly env: NodeJS.ProcessEnv;
  readonly member: string;
  readonly cluster: string;
  readonly dataDirectory: string;
  readonly health: HealthCheck;
  /** Takes all of the master's output. Default: standard error. */
  readonly output?: Output;
}

/** A master that runs as under `metamaster run` on a primary, but is not replicated. */
export class TrialMaster {
  readonly master: ChildMaster;
  readonly sidecar: StubSidecar;
  readonly #output: Output;

  constructor({ command: [command, ...args], health, ...config }: TrialConfig, deps: TrialDeps) {
    this.#output = config.output ?? standardError;
    this.sidecar = new StubSidecar(config.member);

    const url = (): string => this.sidecar.url;
    const cwd = process.cwd();
    const find = findLockDirectories(config.dataDirectory, []);
    const lockDirectories = (): string[] => find().map((path) => join(config.dataDirectory, path));
    this.master = new ChildMaster(
      { ...config, command, args, cwd, url, lockDirectories, output: this.#output },
      { ...deps, probe: healthProbe(health, { env: process.env, cwd }) },
    );
  }

  /** Starts the stub sidecar, awaits `prepare` with its URL, and starts the master. */
  async start(prepare?: (url: string) => Promise<void>): Promise<void> {
    await this.sidecar.listen(0);
    await prepare?.(this.sidecar.url);
    await this.master.start(1, Infinity);
  }

  /**
   * Stops the master, closes the stub sidecar, and flushes the output. The master is killed after
   * `graceMs`, or as soon as `forceStop` aborts.
   */
  async stop(graceMs: number, forceStop: AbortSignal): Promise<void> {
    await this.master.stop({ graceMs, killWithinMs: KILL_MS, forceStop });
    this.sidecar.close();
    await this.#output.flush();
  }
}

export interface TrialDeps {
  readonly clock: Clock;
  readonly logger: Logger;
}

/**
 * Describes how the master exited, like `exited with code 1`, followed by its last output if any.
 */
export function exitText({ code, signal, output }: MasterExit): string {
  const how = signal === undefined ? `exited with code ${code}` : `was ended by ${signal}`;
  return output === undefined ? how : `${how}: ${output}`;
}
