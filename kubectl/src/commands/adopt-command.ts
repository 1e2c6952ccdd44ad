import type * as k8s from "@kubernetes/client-node";
import { stringify } from "yaml";
import { CLUSTER_LABEL, SERVING_LABEL } from "../../../api/src/labels.ts";
import { KIND, type MetaMasterCluster } from "../../../crds/src/index.ts";
import { nameOf } from "../../../operator/src/base/object.ts";
import * as userServices from "../../../operator/src/controller/conditions/user-services.ts";
import { hasLabels } from "../../../operator/src/controller/placement/node-filter.ts";
import { specError } from "../../../operator/src/controller/validate.ts";
import { kinds, pathOf, type Watched } from "../../../operator/src/kube/kinds.ts";
import { clusterObjects, render } from "../../../operator/src/objects/cluster-objects.ts";
import { holdError } from "../../../operator/src/objects/held-master.ts";
import { portsThroughProxy } from "../../../operator/src/objects/reply-proxy.ts";
import { servedPorts } from "../../../operator/src/objects/served-ports.ts";
import { sidecarSecurity } from "../../../operator/src/objects/security-context.ts";
import { masterContainerOf, userPodSpec } from "../../../operator/src/objects/user-pod.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { Failure } from "../failure.ts";
import { ApiError, type KubeApi } from "../kube-api.ts";
import { adoptedSpec, type Workload } from "./adopted-spec.ts";

type Flag = "bucket" | "durability" | "secret" | "region" | "endpoint" | "container";
export type AdoptOptions = Readonly<Partial<Record<Flag, string>>>;

const DURABILITY =
  "Add --durability OnSync if the master syncs its WAL before it replies, as MariaDB does. Otherwise add --durability OnReply, as for Kvrocks. Async can lose the last writes with a node.";

/**
 * Prints the objects that replace a StatefulSet, and the steps. The old master stops before the
 * operator sees the resource, so this checks beforehand what the operator would refuse.
 */
export async function adoptCommand(
  context: CommandContext,
  target: string,
  options: AdoptOptions,
): Promise<number> {
  const api = await context.api();
  const name = target.replace(/^(statefulsets?(\.apps)?|sts)\//i, "");
  if (name.includes("/")) throw new Failure(`Can't adopt ${target}. Name a statefulset/NAME.`);
  const workload = await readWorkload(api, name);
  const taken = adoptedSpec(workload, options.container);
  const { bucket: url, region, endpoint, secret, durability } = options;
  if (durability === undefined) throw new Failure("How should writes be protected?", DURABILITY);
  if (secret !== undefined) await api.kubectl(["get", "secret", secret, "-o", "name"]);
  const bucket = { url, region, endpoint, credentials: secret && { secretRef: { name: secret } } };
  const spec = { replicas: 3, bootstrap: { type: "Adopt" }, bucket, durability, ...taken };
  const metadata = { name, namespace: api.namespace };
  const resource = { apiVersion: kinds[KIND].apiVersion, kind: KIND, metadata, spec };
  const cluster = await dryRun(api, resource);
  if (holdError(cluster.spec) !== undefined) {
    for (const each of [spec, cluster.spec]) Object.assign(each, { gate: "HoldStart" });
  }
  const invalid = specError(cluster, false) ?? (await takenName(api, cluster));
  if (invalid !== undefined) throw new Failure(`Can't adopt ${name}. ${invalid}`);
  const services = workload.services.filter((it) => userServices.hasMasterPort(it, cluster.spec));
  const items = [resource, ...services.map((each) => toPrimary(each, cluster))];
  for await (const text of warnings(api, cluster, services)) context.printNote(`warning: ${text}`);
  const yaml = items.map((each) => stringify(each, { version: "1.1" })).join("---\n");
  context.printResult({ apiVersion: "v1", kind: "List", items }, () => yaml.trimEnd());
  const settings = Object.entries({ url, region, endpoint }).filter(([, value]) => value);
  context.printNote(`Nothing was changed. The master needs a working bucket. Try its keys first:
  metamaster probe -c /dev/null --set cluster=${name} --set dataDirectory=data ${settings.map((each) => `--set bucket.${each.join("=")}`).join(" ")}
Keep Helm or GitOps from restoring the StatefulSet and its Services. With the output in
${name}-cluster.yaml, run these steps in order. The second one stops the master.
  kubectl label pvc ${nameOf(workload.claim ?? {})} ${CLUSTER_LABEL}=${name} ${api.flags}
  kubectl delete statefulset ${name} --cascade=foreground ${api.flags}
  kubectl apply -f ${name}-cluster.yaml ${api.flags}`);
  return exitCodes.ok;
}

async function readWorkload(api: KubeApi, name: string): Promise<Workload> {
  const set: k8s.V1StatefulSet = JSON.parse(await api.kubectl(["get", `sts/${name}`, "-o=json"]));
  const volume = set.spec?.volumeClaimTemplates?.[0]?.metadata?.name;
  const pod = await find(api, "Pod", `${name}-0`);
  const claims = await list(api, "PersistentVolumeClaim");
  const claim = claims.find((each) => nameOf(each) === `${volume}-${name}-0`);
  const leftovers = claims
    .map(nameOf)
    .filter((each) => each.match(`^${volume}-${name}-[1-9]\\d*$`));
  const services = (await list(api, "Service")).filter(
    (it) => pod && userServices.selects(it, pod),
  );
  return { set, pod, claim, leftovers, services };
}

async function list<K extends keyof Watched>(api: KubeApi, kind: K): Promise<Watched[K][]> {
  return await api.list<Watched[K]>(pathOf(kinds[kind], api.namespace));
}

/** Undefined also for a Role that the user may not read, as with the ClusterRole `edit`. */
async function find<K extends keyof Watched>(api: KubeApi, kind: K, name: string) {
  const absent = kind.startsWith("Role") ? [403, 404] : [404];
  const path = `${pathOf(kinds[kind], api.namespace)}/${name}`;
  return await api.get<Watched[K]>(path).catch((error: unknown) => {
    if (error instanceof ApiError && absent.includes(error.status)) return undefined;
    throw error;
  });
}

async function dryRun(api: KubeApi, resource: object): Promise<MetaMasterCluster> {
  const path = `${pathOf(kinds[KIND], api.namespace)}?dryRun=All`;
  return await api.create<MetaMasterCluster>(path, resource).catch((error: unknown) => {
    if (!(error instanceof ApiError)) throw error;
    throw new Failure(error.status === 404 ? "Install MetaMaster's chart first." : error.message);
  });
}

async function takenName(api: KubeApi, cluster: MetaMasterCluster): Promise<string | undefined> {
  const config = { image: "", replicas: 3, served: servedPorts({}), clusterWide: false };
  for (const { kind, metadata } of clusterObjects(cluster, config)) {
    if (kind !== "StatefulSet" && (await find(api, kind as keyof Watched, metadata.name))) {
      return `The operator needs the name of the ${kind} ${metadata.name}. Delete or rename that.`;
    }
  }
  return undefined;
}

/** The user's Service, with the route of `<name>-primary`. It keeps its address and node ports. */
function toPrimary({ metadata = {}, spec = {} }: k8s.V1Service, cluster: MetaMasterCluster) {
  const { name, namespace, labels, annotations } = metadata;
  delete annotations?.["kubectl.kubernetes.io/last-applied-configuration"];
  const served = servedPorts(render(cluster, "").template);
  const ports = spec.ports && portsThroughProxy(spec.ports, cluster.spec, served);
  const route = spec.clusterIP === "None" ? {} : { clusterIP: undefined, ports };
  const selector = { ...spec.selector, [CLUSTER_LABEL]: nameOf(cluster), [SERVING_LABEL]: "true" };
  return {
    apiVersion: "v1",
    kind: "Service",
    metadata: { name, namespace, labels, annotations },
    spec: { ...spec, ...route, clusterIPs: undefined, selector, publishNotReadyAddresses: true },
  };
}

async function* warnings(api: KubeApi, cluster: MetaMasterCluster, services: k8s.V1Service[]) {
  const name = nameOf(cluster);
  for (const service of services.filter(({ spec }) => spec?.clusterIP === "None")) {
    yield `The name ${name}-0.${nameOf(service)} ends${cluster.spec.durability === "OnReply" ? ", and OnReply can't protect the clients of a headless Service" : ""}. Such clients need ${name}-primary.`;
  }
  type Policy = k8s.V1NetworkPolicy & k8s.V1PodDisruptionBudget;
  const found: { items: Policy[] } = JSON.parse(
    await api.kubectl(["get", "netpol,pdb", "-o=json"]),
  );
  const { labels } = cluster.spec.template.metadata ?? {};
  for (const { kind, metadata, spec } of found.items) {
    // A PodDisruptionBudget without a selector selects no pods.
    const selector = spec?.podSelector ?? spec?.selector;
    if (selector === undefined || !hasLabels(selector, labels)) continue;
    yield `The ${kind} ${metadata?.name} ${spec?.podSelector ? "must allow the bucket, the API server and the ports 8399 to 8411" : "blocks drains together with the operator's. Delete it"}.`;
  }
  const pod = userPodSpec(cluster.spec);
  const { command, livenessProbe } = masterContainerOf(cluster.spec) ?? {};
  const { runAsUser, runAsGroup } = sidecarSecurity(cluster.spec);
  if (runAsUser === 0 || runAsGroup === undefined) {
    yield "Set the master's runAsUser and runAsGroup. Otherwise the sidecar needs root with SYS_PTRACE, which Pod Security refuses, or can't inspect the master.";
  }
  if (command === undefined) {
    yield "If the image's entry point is statically linked, repeat it as the container's command.";
  }
  if (!livenessProbe?.tcpSocket && !livenessProbe?.httpGet) {
    yield `spec.health is a guess. Check that the master listens on ${cluster.spec.health?.tcp}.`;
  }
  if (pod.initContainers !== undefined) {
    yield "Init containers run on standbys too. If one changes the data, set gate: HoldStart.";
  }
  if (pod.volumes?.some((each) => each.persistentVolumeClaim)) {
    yield "All members will mount the claims in the template's volumes, and none replicates them.";
  }
  if (/"hostPath":|"(privileged|hostIPC)":true|"add":\[/.test(JSON.stringify(pod))) {
    yield "Privileges, most capabilities and hostPath need the label metamaster.io/host-access=true on the namespace.";
  }
}
