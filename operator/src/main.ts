import { KubeConfig } from "@kubernetes/client-node";
import { randomUUID } from "node:crypto";
import { hostname } from "node:os";
import { pino } from "pino";
import { standardOutput } from "../../sidecar/src/base/output.ts";
import { SystemClock } from "../../sidecar/src/base/system/system-clock.ts";
import { Problems } from "../../sidecar/src/base/problems.ts";
import { CertificateFiles } from "../../sidecar/src/runtime/http/certificate-files.ts";
import { withSharedConnections } from "./kube/connections.ts";
import { LeaderElection } from "./kube/leader-election.ts";
import { StatusClient } from "./members/status-client.ts";
import { serveHttp } from "./metrics/serve-http.ts";
import { Operator } from "./operator.ts";

// The entry point of the operator. ARCHITECTURE.md lists the environment variables.

const env = process.env;
/**
 * The timing of the election among the operator's replicas. It is short because the leader's node
 * may fail together with a primary, and the status must show that within 15 s.
 *
 * A leader stops writing `leaseMs` after its last renewal, but continues if it renews before
 * `renewDeadlineMs`.
 */
const LEASE = { leaseMs: 6000, renewDeadlineMs: 10_000, retryMs: 1000 };
/** The reason for stopping when this replica can no longer reach pods on other nodes. */
const CUT_OFF = new Error("the pod network has failed");
const clock = new SystemClock();
const logger = pino(
  {
    level: (env["LOG_LEVEL"] ?? "info").toLowerCase(),
    base: {},
    timestamp: pino.stdTimeFunctions.isoTime,
  },
  { write: (line) => standardOutput.write(line) },
);

/** Returns the value of an environment variable, and throws if it is missing or empty. */
function requiredEnv(name: string): string {
  const value = env[name];
  if (value !== undefined && value !== "") return value;
  throw new Error(`The environment variable ${name} is not set. Set it to the sidecars' image.`);
}

/**
 * Serves metrics and probes, waits until this replica is the leader, and then reconciles clusters.
 * Returns after SIGTERM or SIGINT, or when the pod network has failed, and releases the Lease
 * first. If the Lease is lost instead, it sets the exit code to 1.
 */
async function main(): Promise<void> {
  // By default Node opens its debugger on this signal.
  process.on("SIGUSR1", () => undefined);
  const stop = new AbortController();
  for (const name of ["SIGTERM", "SIGINT"] as const) {
    process.once(name, () => stop.abort(new Error(name)));
  }

  const kubeConfig = withSharedConnections(new KubeConfig(), (request) =>
    operator.metrics.apiRequests.inc({ ...request }),
  );
  kubeConfig.loadFromDefault();

  const namespace = env["WATCH_NAMESPACE"] ?? "";
  const tlsDirectory = env["TLS_DIRECTORY"] ?? "";
  const certificate =
    tlsDirectory === ""
      ? undefined
      : new CertificateFiles(tlsDirectory, { clock, problems: new Problems({ clock, logger }) });

  const pod = env["POD_NAME"];
  const election = new LeaderElection(
    {
      ...LEASE,
      name: env["LEASE_NAME"] ?? "metamaster-operator",
      namespace: env["POD_NAMESPACE"] ?? "default",
      identity: `${pod ?? hostname()}_${randomUUID()}`,
      podPrefix: pod === undefined ? undefined : `${pod}_`,
    },
    { kubeConfig, clock, logger },
  );

  const operator = new Operator(
    {
      image: requiredEnv("METAMASTER_IMAGE"),
      pullSecrets: env["IMAGE_PULL_SECRETS"]?.match(/\S+/g) ?? [],
      namespace: namespace === "" ? undefined : namespace,
      clusterWide: (env["CLUSTER_WIDE"] ?? (namespace === "" ? "true" : "false")) === "true",
      hasCertificate: certificate !== undefined,
      node: env["NODE_NAME"],
    },
    {
      kubeConfig,
      clock,
      logger,
      readReport: new StatusClient(certificate).read,
      isLeader: () => election.isLeader,
    },
  );

  const server = serveHttp(Number(env["HTTP_PORT"] ?? 8080), {
    clock,
    registry: operator.metrics.registry,
    isReady: () => !stop.signal.aborted,
  });

  try {
    await election.acquire(stop.signal);
    logger.info({}, "This operator is the leader");
    operator.metrics.leader.set(1);

    const lost = election.renew(stop.signal);
    void operator.reach.lost.then(() => {
      logger.warn(
        {},
        "This operator can't reach pods on any other node. Exiting so that another replica takes over.",
      );
      return stop.abort(CUT_OFF);
    });
    await Promise.race([operator.start(), lost]);
    await lost;

    if (!stop.signal.aborted) {
      logger.error({}, "This operator is no longer the leader. Exiting to start again.");
    }
    operator.metrics.leader.set(0);
    await operator.stop();
    if (stop.signal.aborted) await election.release();
    else process.exitCode = 1;
    // Give another replica time to take the Lease before this pod's next process can win it.
    if (stop.signal.reason === CUT_OFF) await clock.sleep(LEASE.leaseMs + 3 * LEASE.retryMs);
  } catch (error) {
    if (!stop.signal.aborted) throw error;
  } finally {
    server.close();
  }
  logger.info({}, "Stopped");
}

try {
  await main();
} finally {
  await standardOutput.flush();
}
