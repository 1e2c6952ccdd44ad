import { expect } from "@jest/globals";
import { downtimeMs } from "../../api/src/takeover.ts";
import type { Status } from "../../crds/src/index.ts";
import { eventually } from "../tools/wait.ts";
import {
  interruptionsOf,
  longestDisagreement,
  type Interruption,
  type Write,
} from "./client-timeline.ts";
import { IMAGE } from "./images.ts";
import { recordMeasurement } from "./measurements.ts";
import { MASTER_PORT, type MetaCluster } from "./meta-cluster.ts";
import { missingRows } from "./read-rows.ts";
import { watchClaims } from "./status-claims.ts";

const CALL_MS = 1000;
const PAUSE_MS = 50;
const LOOK_MS = 200;
const RESULTS_PORT = 8000;
const RESULTS_MS_MAX = 20_000;
const PREFIX = "service";
const GOAL_MS = 10_000;
/** The operator asks the members every 5 s, and a member needs some seconds to notice a hang. */
const DISAGREEMENT_MS_MAX = 15_000;

/**
 * Opens a connection for each row, because an open connection would stay with the old primary. It
 * serves its results itself, because scenarios stop kubelets and the API server.
 */
const PROGRAM = `
const { createServer, request } = require("node:http");
const [, url, callMs] = process.argv;
const prefix = "${PREFIX}" + Date.now();
const writes = [];
createServer(({ url }, answer) => answer.end(JSON.stringify(writes.slice(Number(url.slice(1))))))
  .listen(${RESULTS_PORT});
const put = (key) => new Promise((resolve) => {
  const sent = request(url + key, { method: "PUT", agent: false, timeout: Number(callMs) }, (answer) => {
    answer.resume();
    answer.on("end", () => resolve(answer.statusCode === 200));
    answer.on("error", () => resolve(false));
  });
  sent.on("timeout", () => sent.destroy(new Error("no answer")));
  sent.on("error", () => resolve(false));
  sent.end(key);
});
(async () => {
  for (let row = 0; ; row++) {
    const key = prefix + String(row).padStart(9, "0");
    writes.push({ key, isAcknowledged: await put(key), atMs: Date.now() });
    await new Promise((resolve) => setTimeout(resolve, ${PAUSE_MS}));
  }
})();
`;

type KeyWrite = Write & { readonly key: string };

/** A pod that writes rows and knows only the Service of the primary. */
export class ServiceClient {
  readonly #meta: MetaCluster;
  readonly #name: string;
  readonly #address: string;
  readonly #writes: KeyWrite[] = [];

  private constructor(meta: MetaCluster, name: string, address: string) {
    this.#meta = meta;
    this.#name = name;
    this.#address = address;
  }

  /** `nodeName`: a node that the scenario leaves alone. Default: any. */
  static async start(
    meta: MetaCluster,
    nodeName?: string,
    callMs = CALL_MS,
  ): Promise<ServiceClient> {
    const name = `${meta.name}-client`;
    const pod = {
      apiVersion: "v1",
      kind: "Pod",
      metadata: { name },
      spec: {
        nodeName,
        restartPolicy: "Never",
        terminationGracePeriodSeconds: 0,
        automountServiceAccountToken: false,
        securityContext: {
          runAsNonRoot: true,
          runAsUser: 65532,
          seccompProfile: { type: "RuntimeDefault" },
        },
        containers: [
          {
            name: "client",
            image: IMAGE,
            imagePullPolicy: "Never",
            command: [
              "/bin/node",
              "-e",
              PROGRAM,
              "--",
              `http://${meta.name}-primary:${MASTER_PORT}/kv/`,
              `${callMs}`,
            ],
            // Without it, a busy node stops the client for seconds, which looks like an outage.
            resources: { requests: { cpu: "200m" } },
            securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ["ALL"] } },
          },
        ],
      },
    };
    await meta.cluster.kubectl(["apply", "-f", "-"], JSON.stringify(pod));
    return await eventually(`${name} is running`, async () => {
      const { status } = (await meta.cluster.api.get("pod", name)) as {
        status: { podIP?: string };
      };
      if (status.podIP === undefined) return undefined;
      const client = new ServiceClient(meta, name, status.podIP);
      await client.writes();
      return client;
    });
  }

  /** Returns all writes so far. */
  async writes(): Promise<readonly KeyWrite[]> {
    const known = this.#writes.length;
    const signal = AbortSignal.timeout(RESULTS_MS_MAX);
    const answer = await fetch(`http://${this.#address}:${RESULTS_PORT}/${known}`, { signal });
    const added = (await answer.json()) as KeyWrite[];
    for (const write of added.slice(this.#writes.length - known)) this.#writes.push(write);
    return [...this.#writes];
  }

  /** Returns the keys of the acknowledged rows so far. */
  async acknowledged(): Promise<readonly string[]> {
    return (await this.writes()).flatMap(({ key, isAcknowledged }) => (isAcknowledged ? key : []));
  }

  /** Waits for this number of further acknowledged rows. */
  async untilAcknowledged(count = 20): Promise<void> {
    const before = await this.acknowledged();
    const more = async (): Promise<boolean> =>
      (await this.acknowledged()).length >= before.length + count;
    await eventually("rows are acknowledged through the Service", more, {
      timeoutMs: 120_000,
      intervalMs: LOOK_MS,
    });
  }

  async stop(): Promise<void> {
    await this.#meta.cluster.kubectl(["delete", "pod", this.#name, "--timeout=60s"]);
  }
}

export interface ServingOptions {
  /** The longest interruption that meets the goal. A miss is printed, and is no failure. */
  readonly goalMs?: number;
  /** For a failure that the members notice later than others. */
  readonly disagreementMsMax?: number;
  /** The node of the client. Default: one without the primary. */
  readonly clientNode?: string;
  /** The scenario stops the operator, which leaves the status as it was. */
  readonly withoutOperator?: boolean;
  /** How long the client waits for an answer. */
  readonly callMs?: number;
  /** The last takeover must report the outage that the client has seen before it. */
  readonly checksOutage?: boolean;
  /** For a master that can't list its rows. */
  readonly missingRows?: typeof missingRows;
}

/**
 * Writes rows through the Service while `body` runs. Checks that no acknowledged row is lost and
 * that the status agrees with the client. Records the interruptions.
 */
export async function whileServing(
  meta: MetaCluster,
  name: string,
  body: (client: ServiceClient) => Promise<void>,
  options: ServingOptions = {},
): Promise<void> {
  const { goalMs = GOAL_MS, clientNode, withoutOperator = false } = options;
  const findMissing = options.missingRows ?? missingRows;
  const client = await ServiceClient.start(
    meta,
    clientNode ?? (await nodeWithoutPrimary(meta)),
    options.callMs,
  );
  const over = new AbortController();
  try {
    await client.untilAcknowledged(5);
    const fromMs = (await client.writes()).findLast((write) => write.isAcknowledged)?.atMs ?? 0;
    const claims = watchClaims(meta, withoutOperator, over.signal);
    await body(client);
    await client.untilAcknowledged();
    over.abort();
    const writes = (await client.writes()).filter(({ atMs }) => atMs >= fromMs);
    const interruptions = interruptionsOf(writes);
    const [disagreement] = (await claims)
      .flatMap((each) => longestDisagreement(each, interruptions) ?? [])
      .toSorted((a, b) => b.ms - a.ms);
    await recordMeasurement(`client: ${name}`, { goalMs, interruptions, disagreement });
    expect(await findMissing(meta, await client.acknowledged())).toEqual([]);
    if (options.checksOutage === true) await checkReportedOutage(meta, name, interruptions);
    if (disagreement && disagreement.ms > (options.disagreementMsMax ?? DISAGREEMENT_MS_MAX)) {
      const during = writes.filter(
        ({ atMs }) => atMs >= disagreement.atMs && atMs <= disagreement.atMs + disagreement.ms,
      );
      const failed = during.filter(({ isAcknowledged }) => !isAcknowledged).length;
      throw new Error(
        `The status disagreed with the client, while ${failed} of ${during.length} writes failed: ${JSON.stringify(disagreement)}`,
      );
    }
  } finally {
    over.abort();
    await client.stop();
  }
}

/** Checks that the last takeover's figure is at most 2 s below the interruption that it has ended. */
async function checkReportedOutage(
  meta: MetaCluster,
  name: string,
  interruptions: readonly Interruption[],
): Promise<void> {
  const { time, milliseconds } = await eventually("the status has the whole takeover", async () => {
    const { epoch, lastFailover } = (await meta.get())["status"] as Status;
    const phases = lastFailover?.milliseconds ?? {};
    const isWhole = lastFailover?.epoch === epoch && "service" in phases && "firstReply" in phases;
    return isWhole ? lastFailover : undefined;
  });
  const healthyMs = Date.parse(time);
  const ended = interruptions.find(
    ({ atMs, ms }) => atMs < healthyMs && healthyMs < atMs + ms + 2000,
  );
  const figures = { reportedMs: downtimeMs(milliseconds), clientMs: ended?.ms ?? 0, milliseconds };
  await recordMeasurement(`outage: ${name}`, figures);
  expect(figures.reportedMs).toBeGreaterThan(figures.clientMs - 2000);
}

/** Writes some rows through the Service. Returns their keys. */
export async function writeRows(meta: MetaCluster): Promise<readonly string[]> {
  const client = await ServiceClient.start(meta);
  try {
    await client.untilAcknowledged();
    return await client.acknowledged();
  } finally {
    await client.stop();
  }
}

async function nodeWithoutPrimary(meta: MetaCluster): Promise<string | undefined> {
  const { node } = await meta.primaryAndNode();
  const nodes = (await meta.cluster.api.list("node")) as { metadata: { name: string } }[];
  return nodes.findLast(({ metadata }) => metadata.name !== node.name)?.metadata.name;
}
