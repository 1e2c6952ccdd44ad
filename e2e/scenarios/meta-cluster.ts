import { statusHeaders } from "../../api/src/status-token.ts";
import type { Json } from "../cluster/api-reader.ts";
import { nodeNamed, type Cluster, type ClusterNode } from "../cluster/cluster.ts";
import { accessKey, secretKey, type StoreServer } from "../servers/server.ts";
import { newBucket } from "../servers/stores.ts";
import { IMAGE, MASTER_IMAGE } from "./images.ts";
import { eventually } from "../tools/wait.ts";

export const OPERATOR_NAMESPACE = "metamaster-system";
const SECRET_NAME = "meta-bucket";
/** The status is up to a few seconds old, so a state must last for this time. */
const STABLE_MS = 4000;
const CALL_MS = 5000;
/** The default of `failover.leaseDuration`. No scenario changes a setting of `failover`. */
export const LEASE_MS = 15_000;
export const SIDECAR_PORT = 8400;
export const MASTER_PORT = 8080;
/** Where the proxy of `OnReply` serves `MASTER_PORT`. */
const PROXY_PORT = 8402;

/** Installs or upgrades the operator with helm. `values` are like `replicas=1`. */
export async function installOperator(
  cluster: Cluster,
  image = IMAGE,
  values: readonly string[] = [],
): Promise<void> {
  const [repository = "", tag = ""] = image.split(/:(?=[^:]+$)/);
  const all = [
    `image.repository=${repository}`,
    `image.tag=${tag}`,
    "image.pullPolicy=Never",
    ...values,
  ];
  const sets = all.flatMap((each) => ["--set", each]);
  await cluster.helm([
    "upgrade",
    "--install",
    "metamaster",
    "charts/metamaster",
    "-n",
    OPERATOR_NAMESPACE,
    "--create-namespace",
    "--wait",
    "--timeout",
    "180s",
    ...sets,
  ]);
}

/** Returns the node of the operator's leader. */
export async function operatorNode(cluster: Cluster): Promise<string> {
  const get = (object: string, field: string): Promise<string> =>
    cluster.kubectl(["get", "-n", OPERATOR_NAMESPACE, object, `-o=jsonpath={.spec.${field}}`]);
  const [pod] = (await get("lease/metamaster-operator", "holderIdentity")).split("_");
  return await get(`pod/${pod}`, "nodeName");
}

/** Returns the metrics of the operator's leader by series, for example `name{label="value"}`. */
export async function operatorMetrics(cluster: Cluster): Promise<ReadonlyMap<string, number>> {
  const addresses = await cluster.kubectl([
    "get",
    "pods",
    "-n",
    OPERATOR_NAMESPACE,
    "-o",
    "jsonpath={.items[*].status.podIP}",
  ]);
  for (const address of addresses.split(" ")) {
    const text = await (await fetch(`http://${address}:8080/metrics`)).text();
    const lines = text.split("\n").flatMap((line) => {
      const [, name, value] = /^([a-z_]+(?:\{.*\})?) ([0-9.e+]+)$/.exec(line) ?? [];
      return name === undefined ? [] : [[name, Number(value)] as const];
    });
    const values = new Map(lines);
    if (values.get("metamaster_operator_leader") === 1) return values;
  }
  throw new Error(`No operator at ${addresses} is the leader`);
}

export interface BucketLocation {
  readonly url: string;
  readonly endpoint?: string | undefined;
}

export interface MetaClusterOptions {
  readonly replicas?: number;
  /** Additional fields of the spec. */
  readonly spec?: object;
  readonly masterImage?: string;
  /** Additional fields of the master's container. */
  readonly master?: object;
  /** Additional fields of the pod's spec. */
  readonly pod?: object;
  /** The master calls the barrier, as it must with `Async`. By default it knows nothing of it. */
  readonly callsBarrier?: boolean;
  /** A module that the master loads before it starts. */
  readonly masterModule?: string;
  /** Default: a new bucket. */
  readonly bucket?: BucketLocation;
}

/** The fields of `GET /v1/status` that the scenarios need. */
interface MemberStatus {
  readonly started: string;
  readonly roleHistory: readonly {
    readonly role: string;
    readonly reason: string;
    readonly since: string;
  }[];
  readonly successor?: { readonly member?: string; readonly isInOtherZone?: boolean };
  readonly isPassingClients?: boolean;
  readonly ship?: { readonly durableLagSeconds: number };
  readonly settings?: Readonly<Record<string, unknown>>;
}

interface Condition {
  readonly type: string;
  readonly status: string;
  readonly reason: string;
  readonly message: string;
}

interface Resource {
  readonly metadata: { readonly generation: number };
  readonly status?: {
    readonly successor?: { readonly member?: string };
    readonly lastFailover?: { readonly to: string; readonly cause: string };
    readonly switchover?: { readonly error?: string };
    readonly primary?: string;
    readonly readyReplicas?: number;
    readonly replicas?: number;
    readonly observedGeneration?: number;
    readonly conditions?: readonly Condition[];
  };
}

interface ContainerStatus {
  readonly name: string;
  readonly restartCount: number;
}

interface Pod {
  readonly metadata: {
    readonly name: string;
    readonly uid: string;
    readonly labels: Readonly<Record<string, string>>;
  };
  readonly spec: { readonly nodeName?: string };
  readonly status: {
    readonly podIP?: string;
    readonly containerStatuses?: readonly ContainerStatus[];
    readonly initContainerStatuses?: readonly ContainerStatus[];
  };
}

export interface PrimaryPod {
  readonly name: string;
  readonly address: string;
  readonly node: ClusterNode;
}

interface Member {
  readonly uid: string;
  readonly node: string;
  readonly restarts: number;
}

/** A MetaMasterCluster with the example master. */
export class MetaCluster {
  readonly cluster: Cluster;
  readonly name: string;
  #options: MetaClusterOptions & { readonly bucket: BucketLocation };

  private constructor(
    cluster: Cluster,
    name: string,
    options: MetaClusterOptions & { readonly bucket: BucketLocation },
  ) {
    this.cluster = cluster;
    this.name = name;
    this.#options = options;
  }

  /** The resource does not exist before `apply`. */
  static async create(
    cluster: Cluster,
    store: StoreServer,
    name: string,
    options: MetaClusterOptions = {},
  ): Promise<MetaCluster> {
    const found = await cluster.kubectl([
      "get",
      "secret",
      SECRET_NAME,
      "--ignore-not-found",
      "-o",
      "name",
    ]);
    if (found.trim() === "") await applySecret(cluster, secretKey);
    return new MetaCluster(cluster, name, {
      ...options,
      bucket: options.bucket ?? (await newBucket(store)),
    });
  }

  get bucket(): BucketLocation {
    return this.#options.bucket;
  }

  /** Returns the URL at which clients reach the master in the pod with this address. */
  clientUrl(address: string): string {
    const { durability = "OnReply" } = { ...this.#options.spec } as { durability?: string };
    return `http://${address}:${durability === "OnReply" ? PROXY_PORT : MASTER_PORT}`;
  }

  /** Changes the options for every later `apply`. */
  change(options: MetaClusterOptions): void {
    this.#options = { ...this.#options, ...options };
  }

  manifest(changes: object = {}): object {
    const { replicas = 3, spec = {}, masterImage = MASTER_IMAGE } = this.#options;
    const { callsBarrier, masterModule } = this.#options;
    const module = `data:text/javascript,${encodeURIComponent(masterModule ?? "")}`;
    const security = {
      runAsUser: 65532,
      runAsGroup: 65532,
      runAsNonRoot: true,
      fsGroup: 65532,
      seccompProfile: { type: "RuntimeDefault" },
    };
    const master = {
      name: "master",
      image: masterImage,
      imagePullPolicy: "Never",
      args: ["--db", "/data/meta", "--port", `${MASTER_PORT}`, "--host", "0.0.0.0"],
      ports: [{ name: "http", containerPort: MASTER_PORT }],
      resources: { requests: { cpu: "100m" } },
      env: [
        ...(callsBarrier === true ? [] : [{ name: "METAMASTER_URL", value: "" }]),
        ...(masterModule === undefined
          ? []
          : [{ name: "NODE_OPTIONS", value: `--import=${module}` }]),
      ],
      securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ["ALL"] } },
      ...this.#options.master,
    };
    return {
      apiVersion: "metamaster.io/v1alpha1",
      kind: "MetaMasterCluster",
      metadata: { name: this.name },
      spec: {
        replicas,
        bucket: {
          ...this.#options.bucket,
          region: "us-east-1",
          credentials: { secretRef: { name: SECRET_NAME } },
        },
        template: {
          spec: {
            securityContext: security,
            containers: [master],
            ...this.#options.pod,
          },
        },
        volumeClaimTemplate: { spec: { resources: { requests: { storage: "1Gi" } } } },
        sidecar: { imagePullPolicy: "Never" },
        // A canary that hangs fails sooner than by default.
        update: { minReady: "2s", startTimeout: "60s" },
        ...spec,
        ...changes,
      },
    };
  }

  /** `changes` to the spec last until the next `apply`. */
  async apply(changes: object = {}): Promise<void> {
    await this.cluster.kubectl(["apply", "-f", "-"], JSON.stringify(this.manifest(changes)));
  }

  async get(): Promise<Json> {
    return await this.cluster.api.get("mmc", this.name);
  }

  /** Returns the status and the reason of a condition, for example `True AsExpected`. */
  async condition(type: string): Promise<string> {
    const found = await this.#condition(type);
    return `${found?.status ?? ""} ${found?.reason ?? ""}`;
  }

  /** Returns the message of a condition. */
  async message(type: string): Promise<string> {
    return (await this.#condition(type))?.message ?? "";
  }

  /** Waits until a condition has this status and reason, and this detail. Returns its message. */
  async untilCondition(type: string, expected: string, detail = /^/): Promise<string> {
    const found = await eventually(`${type} of ${this.name} is ${expected}`, async () => {
      const { status, reason, message = "" } = (await this.#condition(type)) ?? {};
      if (`${status} ${reason}` !== expected || !detail.test(message)) {
        throw new Error(`${status} ${reason}: ${message}`);
      }
      return { message };
    });
    return found.message;
  }

  async #condition(type: string): Promise<Condition | undefined> {
    return conditionOf(await this.#resource(), type);
  }

  async #resource(): Promise<Resource> {
    return (await this.get()) as unknown as Resource;
  }

  /** Returns the pod of the primary according to the status of the resource. */
  async primary(): Promise<string> {
    return (await this.#resource()).status?.primary ?? "";
  }

  /** Says why a requested switchover has not happened, for the message of a failed test. */
  async describeSwitchover(): Promise<string> {
    const resource = await this.#resource();
    const { switchover, lastFailover } = resource.status ?? {};
    const why = switchover?.error ?? conditionOf(resource, "Progressing")?.message;
    return `${why} Last failover: ${JSON.stringify(lastFailover)}`;
  }

  /** Waits until the status names a primary. It names none while that answers too slowly. */
  async untilPrimary(): Promise<string> {
    return await eventually(
      `the status of ${this.name} names a primary`,
      async () => (await this.#resource()).status?.primary,
    );
  }

  /** Waits until the condition SuccessorReady is True. Returns the successor. */
  async untilSuccessor(): Promise<string> {
    return await eventually(`${this.name} has a successor`, async () => {
      const resource = await this.#resource();
      const { status, message } = conditionOf(resource, "SuccessorReady") ?? {};
      if (status !== "True") throw new Error(message);
      return resource.status?.successor?.member;
    });
  }

  /** Waits until the status has the failover to this pod. Returns its cause. */
  async untilFailoverTo(name: string): Promise<string> {
    return await eventually(`the status has the failover to ${name}`, async () => {
      const { to, cause } = (await this.#resource()).status?.lastFailover ?? {};
      return to === name ? cause : undefined;
    });
  }

  /** Returns the pods that are labelled as primary. The sidecars set the label, not the operator. */
  async labelledPrimaries(): Promise<
    readonly { readonly name: string; readonly address: string }[]
  > {
    return primariesOf(await this.#pods());
  }

  /** Waits until a scheduled pod is labelled as primary. Needs no operator. */
  async primaryAndNode(): Promise<PrimaryPod> {
    return await eventually(`${this.name} has a primary`, async () => {
      const [primary] = await this.labelledPrimaries();
      if (primary === undefined) return undefined;
      const node = (await this.pods()).get(primary.name)?.node ?? "";
      return node === "" ? undefined : { ...primary, node: nodeNamed(this.cluster, node) };
    });
  }

  /** Waits until all members are ready and nothing changes any more. Returns the primary. */
  async untilStable(replicas: number): Promise<string> {
    let before = "";
    let sinceMs = 0;
    return await eventually(`${this.name} has ${replicas} ready members`, async () => {
      const pods = await this.#pods();
      const primary = stablePrimary(await this.#resource(), pods, replicas);
      const now = primary === undefined ? "" : JSON.stringify([primary, ...membersOf(pods)]);
      if (now !== before) sinceMs = performance.now();
      before = now;
      return primary !== undefined && performance.now() - sinceMs > STABLE_MS ? primary : undefined;
    });
  }

  /** Does what a user must do before volumes go: failovers may have left writes in quarantine. */
  async discardQuarantines(): Promise<void> {
    const program = `require("node:fs").rmSync("/data/.metamaster/quarantine", { recursive: true, force: true })`;
    const command = ["-c", "metamaster", "--", "/bin/node", "-e", program];
    const pods = [...(await this.pods()).keys()];
    for (const pod of pods) await this.cluster.kubectl(["exec", pod, ...command]);
    await eventually(`no claim of ${this.name} names a quarantine`, async () => {
      const claims = pods.map((pod) => `data-${pod}`);
      const text = await this.cluster.kubectl(["get", "pvc", ...claims, "-o", "json"]);
      return !text.includes("metamaster.io/quarantine");
    });
  }

  /** Waits until another pod is labelled as primary. Returns its name. */
  async untilOtherPrimary(name: string): Promise<string> {
    return await eventually(`another member than ${name} is primary`, async () => {
      const found = await this.labelledPrimaries();
      return found.find((each) => each.name !== name)?.name;
    });
  }

  /** Returns the members by the names of their pods. */
  async pods(): Promise<ReadonlyMap<string, Member>> {
    return membersOf(await this.#pods());
  }

  /** Returns the addresses of all pods. */
  async addresses(): Promise<readonly string[]> {
    return (await this.#pods()).flatMap(({ status }) => status.podIP ?? []);
  }

  async #pods(): Promise<readonly Pod[]> {
    return (await this.cluster.api.list(
      "pod",
      `metamaster.io/cluster=${this.name}`,
    )) as unknown as Pod[];
  }

  /** Returns the restarts of the sidecar or the watchdog. */
  async restarts(pod: string, container: string): Promise<number> {
    const { status } = (await this.cluster.api.get("pod", pod)) as unknown as Pod;
    return status.initContainerStatuses?.find(({ name }) => name === container)?.restartCount ?? 0;
  }

  /** Asks the sidecar of a pod for its status. */
  async memberStatus(pod: string): Promise<MemberStatus> {
    const found = (await this.cluster.api.get("pod", pod)) as unknown as Pod;
    const answer = await fetch(`http://${found.status.podIP ?? ""}:${SIDECAR_PORT}/v1/status`, {
      headers: statusHeaders(found),
      signal: AbortSignal.timeout(CALL_MS),
    });
    return (await answer.json()) as MemberStatus;
  }

  /** Deletes the resource and waits for the end of its pods. Also deletes the volumes by default. */
  async delete(volumes = true): Promise<void> {
    await this.cluster.kubectl([
      "delete",
      "mmc",
      this.name,
      "--ignore-not-found",
      "--timeout=180s",
    ]);
    await eventually(
      `the pods of ${this.name} are deleted`,
      async () => (await this.pods()).size === 0,
    );
    if (volumes) {
      await this.cluster.kubectl([
        "delete",
        "pvc",
        "-l",
        `metamaster.io/cluster=${this.name}`,
        "--timeout=120s",
      ]);
    }
  }
}

function conditionOf({ status }: Resource, type: string): Condition | undefined {
  return status?.conditions?.find((each) => each.type === type);
}

function primariesOf(pods: readonly Pod[]): { readonly name: string; readonly address: string }[] {
  return pods
    .filter(({ metadata }) => metadata.labels["metamaster.io/role"] === "primary")
    .flatMap(({ metadata, status }) =>
      status.podIP === undefined ? [] : [{ name: metadata.name, address: status.podIP }],
    );
}

function membersOf(pods: readonly Pod[]): Map<string, Member> {
  return new Map(
    pods.map(({ metadata, spec, status }) => {
      const all = [...(status.containerStatuses ?? []), ...(status.initContainerStatuses ?? [])];
      const restarts = all.reduce((sum, { restartCount }) => sum + restartCount, 0);
      return [metadata.name, { uid: metadata.uid, node: spec.nodeName ?? "", restarts }];
    }),
  );
}

/** Returns the primary if all members are ready and the operator changes nothing. */
function stablePrimary(
  resource: Resource,
  pods: readonly Pod[],
  replicas: number,
): string | undefined {
  const { status, metadata } = resource;
  const all = status?.readyReplicas === replicas && status.replicas === replicas;
  const { status: progressing, reason } = conditionOf(resource, "Progressing") ?? {};
  const stable = progressing === "False" && reason === "AsExpected";
  if (!all || !stable || status.observedGeneration !== metadata.generation) return undefined;
  if (replicas === 0) return status.primary ?? "none";
  // The status may be outdated, so the labels of the pods must agree with it.
  const labelled = primariesOf(pods);
  return labelled.length === 1 && labelled[0]?.name === status.primary ? status.primary : undefined;
}

export async function applySecret(
  cluster: Cluster,
  secret: string,
  name = SECRET_NAME,
): Promise<void> {
  const stringData = { AWS_ACCESS_KEY_ID: accessKey, AWS_SECRET_ACCESS_KEY: secret };
  const manifest = {
    apiVersion: "v1",
    kind: "Secret",
    metadata: { name },
    stringData,
  };
  await cluster.kubectl(["apply", "-f", "-"], JSON.stringify(manifest));
}
