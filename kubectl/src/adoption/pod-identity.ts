/**
 * To an adopted master, a failover must look like a restart of the same pod. So wherever the pod
 * template asks Kubernetes for the pod's name, all members get the adopted pod's name instead.
 */
import type * as k8s from "@kubernetes/client-node";
import { nameOf } from "../../../operator/src/base/object.ts";
import { selects } from "../../../operator/src/controller/conditions/user-services.ts";
import { allContainers } from "../../../operator/src/objects/user-pod.ts";
import { ordinalOf, type Workload } from "./workload.ts";

/** The labels that Kubernetes gives each pod of a StatefulSet, with its name and its ordinal. */
const POD_NAME_LABEL = "statefulset.kubernetes.io/pod-name";
const POD_INDEX_LABEL = "apps.kubernetes.io/pod-index";
/** A file of the downward API can't have a fixed content, so it shows one of these annotations. */
const NAME_ANNOTATION = "adopted.metamaster.io/pod-name";
const INDEX_ANNOTATION = "adopted.metamaster.io/pod-index";

/** The annotation that replaces each field that differs between the pods of a StatefulSet. */
const REPLACEMENTS: ReadonlyMap<string | undefined, string> = new Map([
  ["metadata.name", NAME_ANNOTATION],
  [`metadata.labels['${POD_NAME_LABEL}']`, NAME_ANNOTATION],
  [`metadata.labels['${POD_INDEX_LABEL}']`, INDEX_ANNOTATION],
]);

/** The ways in which a shell script reads the host name from the kernel. `-i` prints an address. */
const HOSTNAME_COMMANDS = [
  /(\$\(|`)\s*(\/\S*\/)?hostname(?![\w-])(?!\s+(-[iI]|--ip))/,
  /(^|[;&|]|\n)\s*hostname(\s+-\w+)?\s*[|>]/,
  /\buname\s+(-n|--nodename)\b/,
  /\/etc\/hostname\b/,
  /\/proc\/sys\/kernel\/hostname\b/,
];

/**
 * Returns a copy of a pod template in which the pod's name and ordinal are those of the adopted
 * pod: in variables, in `$HOSTNAME` and in files of the downward API. The pod's own DNS names lead
 * to loopback, because a master may use them before it serves.
 */
export function withPodIdentity(
  original: k8s.V1PodTemplateSpec,
  workload: Workload,
): k8s.V1PodTemplateSpec {
  const { podName } = workload;
  const values: Readonly<Record<string, string>> = {
    [NAME_ANNOTATION]: podName,
    [INDEX_ANNOTATION]: `${ordinalOf(podName)}`,
  };
  const { metadata = {}, spec = { containers: [] } } = structuredClone(original);

  for (const container of allContainers(spec)) {
    const env = (container.env ?? []).map((variable) => {
      const value = values[REPLACEMENTS.get(variable.valueFrom?.fieldRef?.fieldPath) ?? ""];
      return value === undefined ? variable : { name: variable.name, value };
    });
    const hasHostname = env.some(({ name }) => name === "HOSTNAME");
    container.env = hasHostname ? env : [...env, { name: "HOSTNAME", value: podName }];
  }

  for (const { fieldRef } of downwardFiles(spec)) {
    const annotation = REPLACEMENTS.get(fieldRef?.fieldPath);
    if (fieldRef === undefined || annotation === undefined) continue;
    fieldRef.fieldPath = `metadata.annotations['${annotation}']`;
    metadata.annotations = { ...metadata.annotations, ...values };
  }

  const own = { ip: "127.0.0.1", hostnames: ownDnsNames(workload) };
  return { metadata, spec: { ...spec, hostAliases: [...(spec.hostAliases ?? []), own] } };
}

/**
 * Returns a copy of a template from `withPodIdentity` that asks Kubernetes for the pod's name again
 * wherever `original` did. Kubernetes would otherwise reject the user's own manifest, because a
 * variable can't have both a value and a source.
 */
export function withoutPodIdentity(
  pinned: k8s.V1PodSpec,
  original: k8s.V1PodSpec,
  podName: string,
): k8s.V1PodSpec {
  const spec = structuredClone(pinned);
  for (const container of allContainers(spec)) {
    const before = allContainers(original).find(({ name }) => name === container.name)?.env ?? [];
    container.env = (container.env ?? []).flatMap((variable) => {
      const source = before.find(({ name }) => name === variable.name);
      if (REPLACEMENTS.has(source?.valueFrom?.fieldRef?.fieldPath)) return source ?? [];
      return source === undefined && variable.name === "HOSTNAME" ? [] : variable;
    });
  }
  const hostAliases = (spec.hostAliases ?? []).filter(
    ({ hostnames }) => hostnames?.[0] !== podName,
  );
  return { ...spec, hostAliases };
}

/** Whether a label has a value of its own on each pod of a StatefulSet. */
export function isPodLabel(key: string): boolean {
  return key === POD_NAME_LABEL || key === POD_INDEX_LABEL;
}

/**
 * Finds a command or a ConfigMap that reads the host name from the kernel, which can't be set in a
 * StatefulSet's pod. Returns where it is, and the matching text.
 */
export function findHostnameUse({
  template,
  configMaps,
}: Workload): { readonly place: string; readonly text: string } | undefined {
  const scripts = [
    ...allContainers(template).map(({ name, command = [], args = [], env = [] }) => ({
      place: `The container ${name}`,
      text: [...command, ...args, ...env.map(({ value }) => value ?? "")].join("\n"),
    })),
    ...configMaps.map((each) => ({
      place: `The ConfigMap ${nameOf(each)}`,
      text: Object.values(each.data ?? {}).join("\n"),
    })),
  ];

  for (const { place, text } of scripts) {
    const lines = text.split("\n").filter((line) => !line.trimStart().startsWith("#"));
    const found = lines.find((line) => HOSTNAME_COMMANDS.some((pattern) => pattern.test(line)));
    if (found !== undefined) return { place, text: found.trim().slice(0, 120) };
  }
  return undefined;
}

function downwardFiles({ volumes = [] }: k8s.V1PodSpec): k8s.V1DownwardAPIVolumeFile[] {
  const sources = [...volumes, ...volumes.flatMap(({ projected }) => projected?.sources ?? [])];
  return sources.flatMap(({ downwardAPI }) => downwardAPI?.items ?? []);
}

/** Lists all spellings of the adopted pod's DNS name, because /etc/hosts has no search path. */
function ownDnsNames(workload: Workload): string[] {
  const { podName, pod = {}, set, services } = workload;
  const { serviceName = "" } = set.spec ?? {};
  // Some charts give each pod a Service of its own.
  const ownServices = services.filter(
    (service) =>
      selects(service, pod) && Object.keys(service.spec?.selector ?? {}).some(isPodLabel),
  );
  const names = [
    ...(serviceName === "" ? [] : [`${podName}.${serviceName}`]),
    ...ownServices.map(nameOf),
  ];

  const inNamespace = `.${set.metadata?.namespace}`;
  const suffixes = [
    "",
    inNamespace,
    `${inNamespace}.svc`,
    `${inNamespace}.svc.${clusterDomain(workload)}`,
  ];
  const spellings = names.flatMap((name) => suffixes.map((suffix) => name + suffix));
  return [...new Set([podName, ...spellings])];
}

/**
 * Returns the DNS domain of the Kubernetes cluster, as far as the workload's own settings show it.
 * The API server doesn't know it.
 */
function clusterDomain({ template, configMaps }: Workload): string {
  const settings = JSON.stringify([template, configMaps.map(({ data }) => data)]);
  return /\.svc\.([a-z0-9-]+(\.[a-z0-9-]+)+)/.exec(settings)?.[1] ?? "cluster.local";
}
