import type { V1Container, V1Probe } from "@kubernetes/client-node";
import type { Spec } from "../../../crds/src/index.ts";
import { sidecarGet } from "./sidecar-tls.ts";
import { hasCommand, HOLD_PROGRAM } from "./sync-library.ts";
import { masterContainerOf } from "./user-pod.ts";

// With `gate: HoldProcess` the master's container runs on standbys, where its process waits and its
// probes must succeed (docs/decisions/0020). With `durability: OnSync`, they must not fail while the
// master waits for barriers (docs/decisions/0085). In both cases the probes ask the sidecar.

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

/** Why the master's container can't run on standbys; undefined: it can, or need not. */
export function holdError(spec: Spec): string | undefined {
  const container = masterContainerOf(spec);
  if (spec.gate !== "HoldProcess" || container === undefined) return undefined;
  const where = `spec.template.spec: container ${spec.masterContainer}`;
  if (types.some((type) => isSet(container[`${type}Probe`]?.grpc)))
    return `${where} has a probe with grpc, which gate: HoldProcess doesn't support. Use httpGet, tcpSocket or exec, or set gate: HoldStart.`;
  if (isSet(container.lifecycle?.postStart))
    return `${where} has a postStart hook. With gate: HoldProcess it would run on standbys, too, where the master waits. Start it from the master's command, or set gate: HoldStart.`;
  return undefined;
}

/** The sidecar's settings for the master's probes; undefined if there are none to configure. */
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

/** The probes and the command of the master's container, which first ask the sidecar. */
export function heldCommands(
  spec: Spec,
  container: V1Container,
): Pick<V1Container, "command" | "startupProbe" | "livenessProbe" | "readinessProbe"> {
  const probes = probesForSidecar(spec, container).map(({ type, probe }) => [
    `${type}Probe`,
    askFirst(spec, type, probe),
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
  if (spec.durability !== "OnSync") return [];
  // An excused startup probe would end the start too early. A TCP probe is answered by the kernel.
  return all.filter(({ type, probe: { exec, httpGet } }) => {
    const asksMaster = isSet(exec) || (isSet(httpGet) && !isSet(httpGet.host));
    return type !== "startup" && asksMaster;
  });
}

function askFirst(spec: Spec, type: ProbeSetting["type"], probe: V1Probe): V1Probe {
  const { exec } = probe;
  const handler: V1Probe = isSet(exec)
    ? { exec: { command: [HOLD_PROGRAM, type, ...(exec.command ?? [])] } }
    : { httpGet: sidecarGet(spec, `/v1/probe?type=${type}`) };
  const rhythm = Object.entries(probe).filter(([name]) => !HANDLERS.has(name));
  const patience = type === "readiness" ? {} : timeForSidecar(probe);
  return { ...Object.fromEntries(rhythm), ...patience, ...handler };
}

/** Raises the time limit of a probe whose failures would add up while the sidecar is only busy. */
function timeForSidecar(probe: V1Probe): Pick<V1Probe, "timeoutSeconds"> {
  const failures = probe.failureThreshold ?? 3;
  const timeout = probe.timeoutSeconds ?? 1;
  // The kubelet begins the next attempt only after the last one has ended.
  const untilKill = (failures - 1) * Math.max(probe.periodSeconds ?? 10, timeout) + timeout;
  if (untilKill >= SIDECAR_STALL_SECONDS) return {};
  return { timeoutSeconds: Math.ceil(SIDECAR_STALL_SECONDS / failures) };
}

/** How long the kubelet waits in a new container before a failure has an effect. */
function graceOf(probe: V1Probe): string {
  const { initialDelaySeconds, failureThreshold, periodSeconds } = probe;
  return `${(initialDelaySeconds ?? 0) + (failureThreshold ?? 3) * (periodSeconds ?? 10)}s`;
}

function targetOf(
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

/** Probes may name a port. An unknown name never answers, as with the kubelet. */
export function portOf(port: number | string, { ports }: V1Container): number {
  if (typeof port === "number") return port;
  return (ports ?? []).find(({ name }) => name === port)?.containerPort ?? 1;
}

/** Helm renders fields without a value as null. */
function isSet<T>(value: T | null | undefined): value is T {
  return value !== undefined && value !== null;
}
