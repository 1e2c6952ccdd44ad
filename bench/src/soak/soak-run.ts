import { spawn } from "node:child_process";
import { availableParallelism } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { until } from "../../../e2e/tools/wait.ts";
import type { BenchMember } from "../bench-member.ts";
import { CpuLimit, type CpuResources } from "./cpu-limit.ts";
import { OWN_SESSION, SoakCluster, type SoakClusterConfig } from "./soak-cluster.ts";
import { successorOf, Tally } from "./tally.ts";

/** It ends when both its time has passed and its standbys are killed. */
export interface Scenario {
  readonly minutes: number;
  readonly kills: number;
  /** Processes that only compute, for each core. */
  readonly loadPerCore: number;
  /** For each sidecar. With a request, the busy processes request the rest of the machine. */
  readonly cpu: CpuResources | undefined;
}

const CHECK_MS = 1000;
const patient = { timeoutMs: 180_000, intervalMs: 200 };

/** One scenario on a new cluster. */
export class SoakRun {
  readonly #scenario: Scenario;
  readonly #interrupt: AbortSignal;
  readonly #cluster = new SoakCluster();
  #tally = new Tally();
  #reportedMinutes = 0;

  constructor(scenario: Scenario, interrupt: AbortSignal) {
    this.#scenario = scenario;
    this.#interrupt = interrupt;
  }

  /** Prints the report, also after an error or an interrupt. True if it has passed. */
  async run(config: Omit<SoakClusterConfig, "cpu">): Promise<boolean> {
    const { minutes, kills, loadPerCore, cpu } = this.#scenario;
    const load = new AbortController();
    let neighbors: CpuLimit | undefined;
    let failure: string | undefined;
    try {
      await this.#cluster.start({ ...config, cpu });
      await this.#untilComplete(() => this.#cluster.observe());
      await this.#cluster.applyLimits();
      const cores = availableParallelism();
      if (cpu !== undefined && "request" in cpu) {
        const request = 1000 * cores - cpu.request * this.#cluster.members.length;
        neighbors = new CpuLimit("neighbors", { request });
      }
      for (let count = 0; count < loadPerCore * cores; count++) burn(neighbors, load.signal);
      this.#tally = new Tally();
      for (await this.#check(); this.#tally.kills < kills;) await this.#killSuccessor();
      for (; this.#tally.minutes < minutes; await this.#check()) {
        await sleep(CHECK_MS, undefined, { signal: this.#interrupt });
      }
    } catch (error) {
      if (!this.#interrupt.aborted) failure = String(error);
    }
    load.abort();
    const verdict = failure === undefined ? this.#tally.verdict : `FAILED: ${failure}`;
    this.#report(this.#interrupt.aborted ? `interrupted, so far ${verdict}` : verdict);
    await this.#cluster.end();
    await neighbors?.remove();
    return verdict === "passed";
  }

  #report(verdict: string): void {
    const shares = this.#cluster.limits.map((each) => Math.round(each.throttledShare * 100));
    const throttled = shares.length === 0 ? {} : { "throttled periods": `${shares.join(", ")} %` };
    for (const [what, value] of Object.entries({ ...this.#tally.report, ...throttled, verdict })) {
      console.log(`  ${what.padEnd(26)}${value}`);
    }
  }

  async #check(members?: BenchMember[]): ReturnType<SoakCluster["observe"]> {
    const observations = await this.#cluster.observe(members);
    // Ctrl-C also ends the store, and a failover that follows is not needless.
    this.#interrupt.throwIfAborted();
    this.#tally.add(observations);
    if (this.#tally.minutes >= this.#reportedMinutes + 1) {
      this.#reportedMinutes = Math.floor(this.#tally.minutes);
      console.log(this.#tally.progress());
    }
    return observations;
  }

  /** Waits for a primary with two standbys. Returns the successor. */
  #untilComplete(observe: () => ReturnType<SoakCluster["observe"]>): Promise<BenchMember> {
    const probe = async (): Promise<BenchMember | undefined> => {
      this.#interrupt.throwIfAborted();
      const statuses = (await observe()).map(({ status }) => status);
      if (statuses.filter(({ role }) => role === "Standby").length < 2) return undefined;
      return this.#cluster.members.find(({ name }) => statuses.map(successorOf).includes(name));
    };
    return until("the primary has two standbys and a successor", probe, patient);
  }

  /** Every second one is frozen first: like a lost machine, it closes no connection. */
  async #killSuccessor(): Promise<void> {
    const victim = await this.#untilComplete(() => this.#check());
    const others = this.#cluster.members.filter((member) => member !== victim);
    const isDropped = async (): Promise<boolean> =>
      (await this.#check(others)).some(
        ({ status }) => status.role === "Primary" && successorOf(status) !== victim.name,
      );
    const untilDropped = () => until(`${victim.name} is dropped`, isDropped, patient);
    if (this.#tally.kills % 2 === 0) {
      await victim.frozenDuring(() => untilDropped().then(() => victim.kill()));
    } else {
      await victim.kill().then(untilDropped);
    }
    this.#tally.kills++;
    await this.#cluster.restart(victim);
    if (this.#tally.kills === 1) console.log(`Killed the first successor, ${victim.name}`);
  }
}

/** Keeps a core busy until `signal` aborts or this process ends. */
function burn(group: CpuLimit | undefined, signal: AbortSignal): void {
  const [program, ...args] = [...OWN_SESSION, "sh", "-c", "while :; do :; done"];
  const { pid } = spawn(program, args, { stdio: "ignore", signal }).on("error", () => undefined);
  if (pid !== undefined) group?.add(pid);
}
