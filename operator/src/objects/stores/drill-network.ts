/**
 * Keeps a drill's master away from production. It starts on older data with the members' settings
 * and Secrets, so it could tell data nodes to delete blocks that it doesn't know.
 *
 * Once the backup is downloaded, an init container takes the pod's network interfaces down
 * (sidecar/native/cut-network.c). A NetworkPolicy would prove nothing: not every network plugin
 * enforces one, and any other policy of the namespace can allow the traffic again.
 */
import type { V1Container, V1EnvVar, V1Probe } from "@kubernetes/client-node";
import { SIDECAR_CONTAINER, type Spec } from "../../../../crds/src/index.ts";
import { targetOf } from "../held-master.ts";
import { fieldRef, metamasterContainer } from "../metamaster-container.ts";

/** The chart's admission policy allows NET_ADMIN only for a container with this name and program. */
const ISOLATION_CONTAINER = `${SIDECAR_CONTAINER}-isolate`;
const PROGRAM = "/app/dist/sidecar/app/cut-network";

const POD_IP: V1EnvVar = { name: "POD_IP", valueFrom: fieldRef("status.podIP") };
const NODE_IP: V1EnvVar = { name: "NODE_IP", valueFrom: fieldRef("status.hostIP") };
const PROBES = ["startupProbe", "livenessProbe", "readinessProbe"] as const;

/** Builds the init container that cuts the pod off from the network, and fails if it can't. */
export function isolationContainer(spec: Spec, image: string): V1Container {
  return {
    ...metamasterContainer(spec, image),
    name: ISOLATION_CONTAINER,
    command: [PROGRAM],
    args: ["$(POD_IP)", "$(NODE_IP)"],
    env: [POD_IP, NODE_IP],
    securityContext: {
      // Kubernetes gives capabilities only to root.
      runAsUser: 0,
      runAsNonRoot: false,
      capabilities: { drop: ["ALL"], add: ["NET_ADMIN"] },
      allowPrivilegeEscalation: false,
      readOnlyRootFilesystem: true,
      seccompProfile: { type: "RuntimeDefault" },
    },
  };
}

/** Returns a copy of a container without the probes that the kubelet sends over the network. */
export function withoutNetworkProbes(container: V1Container): V1Container {
  const copy = { ...container };
  for (const name of PROBES) if (needsNetwork(copy[name])) delete copy[name];
  return copy;
}

/**
 * Returns a copy of the container `waiting`, which runs `metamaster drill-databases`, that first
 * waits for the startup probe of `master` in the kubelet's place. For a gRPC probe it waits until
 * the port is open.
 */
export function withMasterProbe(waiting: V1Container, master: V1Container): V1Container {
  const { startupProbe: probe } = master;
  if (!needsNetwork(probe)) return waiting;

  const target = probe.grpc ? { port: probe.grpc.port } : targetOf(probe, master);
  const probes = JSON.stringify([{ type: "startup", ...target }]);
  return {
    ...waiting,
    args: [...(waiting.args ?? []), `--set=probes=${probes}`],
    env: [...(waiting.env ?? []).filter(({ name }) => name !== POD_IP.name), POD_IP],
  };
}

function needsNetwork(probe: V1Probe | undefined): probe is V1Probe {
  return Boolean(probe?.httpGet ?? probe?.tcpSocket ?? probe?.grpc);
}
