import type { Health, HealthCheck, HealthProbe } from "../../member/health.ts";
import type { MasterUsage } from "../../member/master.ts";
import { StartLimit } from "../../member/rules/start-limit.ts";
import type { Stopwatch } from "../../member/rules/stopwatch.ts";
import {
  PatientCommand,
  PatientProbe,
  STARTING,
  type PatienceDeps,
} from "../master/patient-probe.ts";

export const probeTypes = ["startup", "liveness", "readiness"] as const;
export type ProbeType = (typeof probeTypes)[number];

/** As in a container's spec: HTTP with a path, TCP without one, and a command without a port. */
export interface MasterProbe {
  readonly type: ProbeType;
  /** Milliseconds from the container's start until the probe may fail. */
  readonly grace: number;
  readonly port?: number | undefined;
  readonly path?: string | undefined;
  readonly scheme: "HTTP" | "HTTPS";
  /** Like `Host: example`. */
  readonly headers: readonly string[];
}

interface MasterProbesDeps extends PatienceDeps {
  /** `gate: HoldProcess`. With the other gates, the kubelet knows when the master starts. */
  readonly isProcessHeld: boolean;
  /** How often the master has been started. */
  readonly startCount: () => number;
  readonly probes: readonly MasterProbe[];
  /** The master's health check has succeeded. */
  readonly isServing: () => boolean;
  /** The least time that a master gets before its startup and liveness probes may fail. */
  readonly startupTimeoutMs: number;
  readonly usage: () => MasterUsage;
  readonly probeOf: (check: HealthCheck) => HealthProbe;
}

/**
 * Answers the kubelet's probes of the master's container, and excuses the time that the master
 * waits for barriers (patient-probe.ts).
 *
 * With `gate: HoldProcess`, all probes succeed until the master serves. When it starts, the kubelet
 * has long finished the startup probe and `initialDelaySeconds`. So startup and liveness probes can
 * fail only after one has succeeded, or after the time that they give a new container and the limit
 * of a start.
 */
export class MasterProbes {
  readonly #deps: MasterProbesDeps;
  /** From when a probe first found the master serving, in monotonic ms. Undefined: it isn't. */
  #serving: { readonly sinceMs: number; readonly limit: StartLimit } | undefined;
  #hasStarted = false;
  /** With the other gates: which start of the master the first liveness probe saw, and when. */
  #start: { readonly count: number; readonly stopwatch: Stopwatch } | undefined;
  /** By type and host. */
  readonly #probes = new Map<string, PatientProbe>();
  readonly #commands = new Map<ProbeType, PatientCommand>();

  constructor(deps: MasterProbesDeps) {
    this.#deps = deps;
  }

  /** `host`: the pod's address. Undefined: the container has no such probe for the sidecar. */
  async check(type: ProbeType, host: string, signal: AbortSignal): Promise<Health | undefined> {
    const { probes, probeOf } = this.#deps;
    const probe = probes.find((each) => each.type === type);
    if (probe?.port === undefined) return undefined;
    const mayFail = this.mayFail(type);
    if (this.#serving === undefined && !mayFail) return STARTING;

    const key = `${type} ${host}`;
    const patient =
      this.#probes.get(key) ??
      new PatientProbe(probeOf(checkOf({ ...probe, port: probe.port }, host)), this.#deps);
    this.#probes.set(key, patient);
    const health = await patient.check(signal, !mayFail);

    if (patient.hasPassed && type !== "readiness") this.#hasStarted = true;
    return health.ok || mayFail ? health : STARTING;
  }

  /** Returns the state of the exec probe of this type, in this run of the master. */
  command(type: ProbeType): PatientCommand {
    const command = this.#commands.get(type) ?? new PatientCommand(this.#deps);
    this.#commands.set(type, command);
    return command;
  }

  /** Why a probe with a port fails now, whether or not the kubelet would act on it yet. */
  async failure(host: string, signal: AbortSignal): Promise<string | undefined> {
    for (const probe of this.#deps.probes) {
      // The kubelet has finished the startup probe while the master waited.
      if (probe.type === "startup" || probe.port === undefined) continue;
      const health = await this.#deps.probeOf(checkOf({ ...probe, port: probe.port }, host))(
        signal,
      );
      if (!health.ok) return `its ${probe.type} probe fails: ${health.reason}`;
    }
    return undefined;
  }

  /** False: a failure of the probe means nothing yet. */
  mayFail(type: ProbeType): boolean {
    const { clock, isServing, startupTimeoutMs, probes, usage, stopwatch } = this.#deps;
    if (!this.#deps.isProcessHeld) return type !== "liveness" || this.#hadTimeToStart();
    if (!isServing()) {
      for (const probe of this.#probes.values()) probe.close();
      this.#probes.clear();
      this.#commands.clear();
      this.#serving = undefined;
      this.#hasStarted = false;
      return false;
    }
    const nowMs = clock.monotonicMs();
    this.#serving ??= { sinceMs: nowMs, limit: new StartLimit(usage, nowMs, stopwatch()) };
    const graceMs = Math.max(startupTimeoutMs, ...probes.map(({ grace }) => grace));
    // The sidecar doesn't see a command succeed, so a master's work would look like its start.
    const mayStart = (limit: StartLimit): boolean =>
      probes.some((probe) => probe.type === "liveness" && probe.port !== undefined) &&
      limit.exceeded(nowMs, startupTimeoutMs) === undefined;
    this.#hasStarted ||= !mayStart(this.#serving.limit) && nowMs - this.#serving.sinceMs >= graceMs;
    return type === "readiness" || this.#hasStarted;
  }

  /** Barriers make a start longer, so the time that the liveness probe allows is the master's own. */
  #hadTimeToStart(): boolean {
    const { probes, startCount, stopwatch } = this.#deps;
    const count = startCount();
    if (this.#start?.count !== count) this.#start = { count, stopwatch: stopwatch() };
    const graceMs = probes.find(({ type }) => type === "liveness")?.grace ?? 0;
    return this.#start.stopwatch.ownMs >= graceMs;
  }
}

function checkOf(
  { port, path, scheme, headers }: MasterProbe & { readonly port: number },
  host: string,
): HealthCheck {
  if (path === undefined) return { type: "Tcp", host, port };
  const authority = host.includes(":") ? `[${host}]` : host;
  return {
    type: "Http",
    url: `${scheme.toLowerCase()}://${authority}:${port}${path}`,
    headers: Object.fromEntries(headers.map((line) => line.split(/: (.*)/s, 2))),
    // Like the kubelet: the certificate is for the master's name, not for the pod's address.
    acceptsAnyCertificate: true,
  };
}
