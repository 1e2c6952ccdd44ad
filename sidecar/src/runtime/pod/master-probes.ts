import type { Health, HealthCheck, HealthProbe } from "../../member/health.ts";
import type { MasterUsage } from "../../member/master.ts";
import { StartLimit } from "../../member/rules/start-limit.ts";
import type { Stopwatch } from "../../member/rules/stopwatch.ts";
import { checkOfProbe } from "../master/health-probes.ts";
import {
  PatientCommand,
  PAUSED,
  PatientProbe,
  STARTING,
  type PatienceDeps,
} from "../master/patient-probe.ts";

/** The kinds of probe that a container can have. */
export const probeTypes = ["startup", "liveness", "readiness"] as const;
export type ProbeType = (typeof probeTypes)[number];

/**
 * A probe from the spec of the master's container. It is an HTTP probe if it has a port and a path,
 * a TCP probe if it has only a port, and otherwise an exec probe.
 */
export interface MasterProbe {
  readonly type: ProbeType;
  /** Milliseconds from the container's start until the probe may fail. */
  readonly grace: number;
  readonly port?: number | undefined;
  readonly path?: string | undefined;
  readonly scheme: "HTTP" | "HTTPS";
  /** HTTP headers, each like `Host: example`. */
  readonly headers: readonly string[];
}

interface MasterProbesDeps extends PatienceDeps {
  /**
   * True with `gate: HoldProcess`. With the other gates, the kubelet knows when the master starts.
   */
  readonly isProcessHeld: boolean;
  /** How often the master has been started. */
  readonly startCount: () => number;
  readonly probes: readonly MasterProbe[];
  /** Returns whether this member is the primary, and lets its master run. */
  readonly isServing: () => boolean;
  /** The least time that a master gets before its startup and liveness probes may fail. */
  readonly startupTimeoutMs: number;
  readonly usage: () => MasterUsage;
  readonly probeOf: (check: HealthCheck) => HealthProbe;
}

/**
 * Answers the kubelet's probes of the master's container. The time that the master waits for
 * barriers or is paused doesn't count against it (patient-probe.ts).
 *
 * With `gate: HoldProcess`, all probes succeed until the master serves. By the time the master
 * starts, the kubelet has long finished the startup probe and `initialDelaySeconds`, so this class
 * provides the grace period instead. Startup and liveness probes can fail only after one of them
 * has succeeded, or after both their grace period and the `StartLimit` have run out.
 */
export class MasterProbes {
  readonly #deps: MasterProbesDeps;
  /** When a probe first found the master serving, by its clock. Undefined while it doesn't serve. */
  #serving: { readonly sinceMs: number; readonly limit: StartLimit } | undefined;
  /** With `HoldProcess`: the grace period is over, so startup and liveness probes may fail. */
  #hasStarted = false;
  /**
   * With the other gates: the number of the master's start, and the time since its first liveness
   * probe.
   */
  #start: { readonly count: number; readonly stopwatch: Stopwatch } | undefined;
  /** The HTTP and TCP probes, by type and host. */
  readonly #probes = new Map<string, PatientProbe>();
  readonly #commands = new Map<ProbeType, PatientCommand>();

  constructor(deps: MasterProbesDeps) {
    this.#deps = deps;
  }

  /**
   * Runs the container's HTTP or TCP probe of this type against `host`, the pod's address, and
   * returns the answer for the kubelet. That is always a success unless `decideIfMayFail` allows
   * this probe to fail. A passed startup or liveness probe ends the grace period of `gate:
   * HoldProcess`. Returns undefined if the container has no such probe.
   */
  async check(type: ProbeType, host: string, signal: AbortSignal): Promise<Health | undefined> {
    const { probes, probeOf } = this.#deps;
    const probe = probes.find((each) => each.type === type);
    if (probe?.port === undefined) return undefined;
    if (this.#deps.masterClock.isPaused) return PAUSED;
    const mayFail = this.decideIfMayFail(type);
    if (this.#serving === undefined && !mayFail) return STARTING;

    const key = `${type} ${host}`;
    const patient =
      this.#probes.get(key) ??
      new PatientProbe(probeOf(checkOfProbe({ ...probe, port: probe.port }, host)), this.#deps);
    this.#probes.set(key, patient);
    const health = await patient.check(signal, !mayFail);

    if (patient.hasPassed && type !== "readiness") this.#hasStarted = true;
    return health.ok || mayFail ? health : STARTING;
  }

  /** Returns the state of the exec probe of this type, and creates it on first use. */
  command(type: ProbeType): PatientCommand {
    const command = this.#commands.get(type) ?? new PatientCommand(this.#deps);
    this.#commands.set(type, command);
    return command;
  }

  /**
   * Runs the container's HTTP and TCP probes for liveness and readiness, without any grace period.
   * Returns the reason of the first failure, or undefined if all pass.
   */
  async findFailure(host: string, signal: AbortSignal): Promise<string | undefined> {
    for (const probe of this.#deps.probes) {
      // The kubelet has finished the startup probe while the master waited.
      if (probe.type === "startup" || probe.port === undefined) continue;
      const runProbe = this.#deps.probeOf(checkOfProbe({ ...probe, port: probe.port }, host));
      const health = await runProbe(signal);
      if (!health.ok) return `its ${probe.type} probe fails: ${health.reason}`;
    }
    return undefined;
  }

  /**
   * Returns whether a failure of this probe may be reported to the kubelet now. With `gate:
   * HoldProcess`, no probe may fail until the master serves, and then only the readiness probe may
   * until the time to start is over. With the other gates, only the liveness probe gets a time to
   * start, and the others may always fail. No probe may fail while the master is paused.
   *
   * It also keeps track of that time. With `gate: HoldProcess`, the first call that finds the
   * master serving starts the clock, and a call that doesn't resets it and cancels pending probes.
   */
  decideIfMayFail(type: ProbeType): boolean {
    const { masterClock, isServing, startupTimeoutMs, probes, usage, stopwatch } = this.#deps;
    if (masterClock.isPaused) return false;
    if (!this.#deps.isProcessHeld) return type !== "liveness" || this.#checkStartGrace();
    if (!isServing()) {
      for (const probe of this.#probes.values()) probe.close();
      this.#probes.clear();
      this.#commands.clear();
      this.#serving = undefined;
      this.#hasStarted = false;
      return false;
    }

    const nowMs = masterClock.monotonicMs();
    // A start can wait for one barrier for hours, as in a first upload. Its time begins afterward.
    if (!this.#hasStarted && stopwatch().isHeld) this.#serving = undefined;
    this.#serving ??= { sinceMs: nowMs, limit: new StartLimit(usage, nowMs, stopwatch()) };
    const graceMs = Math.max(startupTimeoutMs, ...probes.map(({ grace }) => grace));
    // Progress extends the start only with an HTTP or TCP liveness probe. The success of an exec
    // probe doesn't end the start, so the master's normal work would look like starting.
    const mayStart = (limit: StartLimit): boolean =>
      probes.some((probe) => probe.type === "liveness" && probe.port !== undefined) &&
      limit.checkTimeout(nowMs, startupTimeoutMs) === undefined;
    this.#hasStarted ||= !mayStart(this.#serving.limit) && nowMs - this.#serving.sinceMs >= graceMs;
    return type === "readiness" || this.#hasStarted;
  }

  /**
   * Returns whether the liveness probe's grace period is over. The first call after each start of
   * the master starts the clock. Waits for barriers don't count, because they make a start longer.
   */
  #checkStartGrace(): boolean {
    const { probes, startCount, stopwatch } = this.#deps;
    const count = startCount();
    if (this.#start?.count !== count) this.#start = { count, stopwatch: stopwatch() };
    const graceMs = probes.find(({ type }) => type === "liveness")?.grace ?? 0;
    if (this.#start.stopwatch.ownMs >= graceMs) return true;

    // A stopwatch counts all of its time once a long wait has ended, so begin a new one.
    if (this.#start.stopwatch.isHeld) this.#start = { count, stopwatch: stopwatch() };
    return false;
  }
}
