import type { V1Container, V1Probe } from "@kubernetes/client-node";
import type { Spec } from "../../../crds/src/index.ts";
import { sidecarGet } from "./sidecar-tls.ts";
import { hasCommand, HOLD_PROGRAM } from "./sync-library.ts";
import { masterContainerOf } from "./user-pod.ts";

// Rewrites the master's probes so that they ask the sidecar first. That has three reasons:
// - A liveness probe must not fail while the master is paused.
// - With `gate: HoldProcess`, the master's container also runs on standbys. Its process is held
//   there (it waits), and its probes must still succeed.
// - With `durability: OnSync`, probes must not fail while the master waits for barriers.

const HANDLERS: ReadonlySet<string> = new Set(["exec", "httpGet", "tcpSocket"]);
const types = ["startup", "liveness", "readiness"] as const;
/** A sidecar that is busy for less than this must not make the kubelet kill the master. */
const SIDECAR_STALL_SECONDS = 8;

/** An item of `probes` in the sidecar's configuration. */
interface ProbeSetting {
  readonly type: (typeof types)[number];
  readonly grace: string;
  readonly port?: number;
  readonly path?: string;
  readonly scheme?: string;
  readonly headers?: readonly string[];
}

/**
 * Returns an error message if the spec has `gate: HoldProcess` and the master's container uses what
 * that doesn't support: a gRPC probe or a postStart hook.
 */
export function holdError(spec: Spec): string | undefined {
  const container = masterContainerOf(spec);
  if (spec.gate !== "HoldProcess" || container === undefined) return undefined;

  const where = `spec.template.spec: container ${spec.masterContainer}`;
  if (types.some((type) => isSet(container[`${type}Probe`]?.grpc))) {
    return `${where} has a probe with grpc, which gate: HoldProcess doesn't support. Use httpGet, tcpSocket or exec, or set gate: HoldStart.`;
  }
  if (isSet(container.lifecycle?.postStart)) {
    return `${where} has a postStart hook. With gate: HoldProcess it would run on standbys, too, where the master waits. Start it from the master's command, or set gate: HoldStart.`;
  }
  return undefined;
}

/**
 * Returns the sidecar's setting `probes`, which describes each probe of the master that goes
 * through the sidecar. Returns undefined if no probe does.
 */
export function probeSettings(spec: Spec): readonly ProbeSetting[] | undefined {
  const container = masterContainerOf(spec);
  if (container === undefined) return undefined;
  const settings = probesForSidecar(spec, container).map(({ type, probe }) => ({
    type,
    grace: graceOf(probe),
    ...targetOf(probe, container),
  }));
  return settings.length === 0 ? undefined : settings;
}

/**
 * Returns the fields to override in the master's container: probes that ask the sidecar first, and
 * with `gate: HoldProcess` or `durability: OnSync` its command, wrapped in the program `hold`.
 */
export function wrappedCommandAndProbes(
  spec: Spec,
  container: V1Container,
): Pick<V1Container, "command" | "startupProbe" | "livenessProbe" | "readinessProbe"> {
  const probes = probesForSidecar(spec, container).map(({ type, probe }) => [
    `${type}Probe`,
    probeThroughSidecar(spec, type, probe),
  ]);

  const isHeld = spec.gate === "HoldProcess";
  const needsHold = hasCommand(container) && (isHeld || spec.durability === "OnSync");
  const command = [HOLD_PROGRAM, isHeld ? "master" : "preload", ...(container.command ?? [])];
  return { ...(needsHold ? { command } : {}), ...Object.fromEntries(probes) };
}

/** Selects the probes of the master's container that go through the sidecar. */
function probesForSidecar(
  spec: Spec,
  container: V1Container,
): { readonly type: ProbeSetting["type"]; readonly probe: V1Probe }[] {
  const all = types.flatMap((type) => {
    const probe = container[`${type}Probe`];
    return isSet(probe) ? [{ type, probe }] : [];
  });

  if (spec.gate === "HoldProcess") return all;
  return all.filter(({ type, probe: { exec, httpGet, tcpSocket } }) => {
    const asksMaster = isSet(exec) || (isSet(httpGet) && !isSet(httpGet.host));
    // The kernel answers a TCP probe, but only until a paused master's accept queue is full.
    if (type === "liveness") return asksMaster || (isSet(tcpSocket) && !isSet(tcpSocket.host));
    // Leave the startup probe alone, because the start would count as finished if the sidecar let
    // it pass.
    return type === "readiness" && spec.durability === "OnSync" && asksMaster;
  });
}

/**
 * Returns a copy of a master's probe that asks the sidecar first. An exec probe is wrapped in the
 * program `hold`, and any other becomes a request to the sidecar's `/v1/probe`. The timeout of a
 * startup or liveness probe is raised if necessary.
 */
function probeThroughSidecar(spec: Spec, type: ProbeSetting["type"], probe: V1Probe): V1Probe {
  const { exec } = probe;
  const handler: V1Probe = isSet(exec)
    ? { exec: { command: [HOLD_PROGRAM, type, ...(exec.command ?? [])] } }
    : { httpGet: sidecarGet(spec, `/v1/probe?type=${type}`) };
  const timing = Object.entries(probe).filter(([name]) => !HANDLERS.has(name));
  const longerTimeout = type === "readiness" ? {} : timeoutForBusySidecar(probe);
  return { ...Object.fromEntries(timing), ...longerTimeout, ...handler };
}

/**
 * Returns a longer timeout for a probe that would make the kubelet kill the master while the
 * sidecar is only briefly busy. Returns {} if the probe already tolerates `SIDECAR_STALL_SECONDS`.
 */
function timeoutForBusySidecar(probe: V1Probe): Pick<V1Probe, "timeoutSeconds"> {
  const failures = probe.failureThreshold ?? 3;
  const timeout = probe.timeoutSeconds ?? 1;
  // The kubelet begins the next attempt only after the last one has ended.
  const untilKill = (failures - 1) * Math.max(probe.periodSeconds ?? 10, timeout) + timeout;
  if (untilKill >= SIDECAR_STALL_SECONDS) return {};
  return { timeoutSeconds: Math.ceil(SIDECAR_STALL_SECONDS / failures) };
}

/** Returns how long a probe may fail in a new container before the kubelet acts, such as `30s`. */
function graceOf(probe: V1Probe): string {
  const { initialDelaySeconds, failureThreshold, periodSeconds } = probe;
  return `${(initialDelaySeconds ?? 0) + (failureThreshold ?? 3) * (periodSeconds ?? 10)}s`;
}

/**
 * Returns the port of a TCP probe, or the port, path, scheme and headers of an HTTP probe, as
 * sidecar settings. Returns {} for other probes. A probe's `host` is left out, because the sidecar
 * always probes the pod's IP address.
 */
export function targetOf(
  { httpGet, tcpSocket }: V1Probe,
  container: V1Container,
): Omit<ProbeSetting, "type" | "grace"> {
  if (isSet(tcpSocket)) return { port: portOf(tcpSocket.port, container) };
  if (!isSet(httpGet)) return {};
  const { port, path, scheme, httpHeaders } = httpGet;
  return {
    port: portOf(port, container),
    path: `/${(path ?? "").replace(/^\//, "")}`,
    scheme: scheme ?? "HTTP",
    headers: (httpHeaders ?? []).map(({ name, value }) => `${name}: ${value}`),
  };
}

/**
 * Resolves a port's name or number to a number. An unknown name becomes port 1, so that a probe of
 * it fails, as it would with the kubelet.
 */
export function portOf(port: number | string, { ports }: V1Container): number {
  if (typeof port === "number") return port;
  return (ports ?? []).find(({ name }) => name === port)?.containerPort ?? 1;
}

/** Whether a value is neither undefined nor null. Helm renders fields without a value as null. */
function isSet<T>(value: T | null | undefined): value is T {
  return value !== undefined && value !== null;
}
