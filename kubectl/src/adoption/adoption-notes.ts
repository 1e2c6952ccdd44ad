/** What `adopt` tells the user about a StatefulSet that it accepts. */
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import { nameOf } from "../../../operator/src/base/object.ts";
import { parseQuantity } from "../../../operator/src/base/quantity.ts";
import { hasLabels } from "../../../operator/src/controller/placement/node-filter.ts";
import { isTarget, proxiedPorts, targetOf } from "../../../operator/src/objects/reply-proxy.ts";
import { sidecarSecurity } from "../../../operator/src/objects/security-context.ts";
import { allContainers, userPodSpec } from "../../../operator/src/objects/user-pod.ts";
import { isHeadless } from "../../../operator/src/objects/aliases.ts";
import { firstUploadText } from "../../../sidecar/src/tools/cli/first-upload-text.ts";
import { masterPorts, whyHoldStart } from "./cluster-spec.ts";
import { findRelease, laterHooks, type HelmRelease } from "./helm-release.ts";
import { textOf } from "./needed-objects.ts";
import type { Objects } from "./objects.ts";
import type { Candidate } from "./obstacles.ts";
import { masterServices } from "./services.ts";
import { sourceClaims } from "./volume-layout.ts";
import { referencesOf, type Workload } from "./workload.ts";

/**
 * Returns the notes to print, each with its prefix. A `warning` asks the user to act before the
 * cutover, and a `note` says what will happen. Throws if Helm's records of the release are
 * unusable.
 */
export async function adoptionNotes(
  objects: Objects,
  candidate: Candidate,
  cluster: MetaMasterCluster,
): Promise<string[]> {
  const { workload } = candidate;
  const release = await findRelease(objects, workload, cluster.spec);
  const hooks = release === undefined ? [] : await laterHooks(objects, release);

  const notes = [
    ...copyNotes(candidate),
    ...gateNotes(candidate),
    ...durabilityNotes(cluster),
    ...(release === undefined ? [manifestNote(candidate)] : [releaseNote(release)]),
    ...policyNotes(workload),
  ];
  const warnings = [
    ...groupWarnings(workload),
    ...exporterWarnings(candidate, cluster),
    ...headlessWarnings(candidate),
    ...volumeWarnings(cluster),
    ...userWarnings(cluster),
    ...sharedBudgets(workload).map(
      (name) =>
        `The PodDisruptionBudget ${name} also counts other pods, so it stays. Change its selector, because Kubernetes can't evict a member that has two budgets.`,
    ),
    ...hooks.map(
      (name) =>
        `Helm will still run the hook ${name}. If it touches the master or its volumes, pass --no-hooks to Helm.`,
    ),
  ];
  return [...notes.map((text) => `note: ${text}`), ...warnings.map((text) => `warning: ${text}`)];
}

/** Returns the names of the workload's PodDisruptionBudgets that also count other pods. */
export function sharedBudgets({ budgets, otherPods }: Workload): string[] {
  return budgets
    .filter(({ spec }) =>
      otherPods.some(({ metadata }) => hasLabels(spec?.selector ?? {}, metadata?.labels)),
    )
    .map(nameOf);
}

/** Says what to do with a Helm release once the cutover has taken the master out of it. */
export function releaseAdvice({ name }: HelmRelease): string {
  return `The chart of the Helm release ${name} no longer manages the master, and \`helm upgrade\` refuses to run while the chart renders it. If the release has only the master, uninstall it, which leaves what the members need. Otherwise use the chart's setting for an external database, or if it has none, change the release's other objects with kubectl.`;
}

function copyNotes({ workload, layout }: Candidate): string[] {
  if (!layout.isCopy) return [];
  const claims = sourceClaims(layout, workload.podName);
  const copy = `The cutover copies the data of ${claims.join(" and ")} to a new volume. The master is stopped during the copy, and the old volumes stay untouched.`;
  if (layout.sources.length === 1) return [copy];
  const folders = layout.sources.map(({ folder }) => folder).join(", ");
  return [
    `${copy} The new volume is mounted at ${layout.dataDirectory}, where it hides any files of the image. It has the folders ${folders}. If one holds only text logs, list it in spec.exclude.`,
  ];
}

function gateNotes(candidate: Candidate): string[] {
  const reason = whyHoldStart(candidate);
  if (reason === undefined) return [];
  return [
    `The resource has gate: HoldStart, because ${reason}. The pods of standbys therefore stay in Init, and start your containers only when they take over.`,
  ];
}

function durabilityNotes({ spec }: MetaMasterCluster): string[] {
  if (spec.durability !== "Async") {
    const bytes = parseQuantity(spec.volumeClaimTemplate.spec.resources.requests.storage);
    const upload = firstUploadText(spec.durability, bytes);
    return [`${upload} That size is the whole volume. The cutover measures the data.`];
  }
  if (spec.barrier.waitFor === "Standby") return [];
  return [
    "If the primary's node fails, up to half a second of writes is lost. With --wait-for Standby, it is about 20 ms.",
  ];
}

function manifestNote({ workload, master }: Candidate): string {
  const services = masterServices(workload, master).map((each) => `Service/${nameOf(each)}`);
  const changed = [`StatefulSet/${workload.name}`, ...services].join(", ");
  return `The cutover replaces or changes ${changed}. If a tool such as Argo CD applies their manifests, pause it until the cutover has ended. Then give it the output of \`kubectl metamaster manifests ${workload.name}\` instead.`;
}

function releaseNote(release: HelmRelease): string {
  const objects = release.objects.map(textOf).join(", ");
  return `The cutover takes these objects out of their Helm release, because the members need or replace them: ${objects}. This holds from then on: ${releaseAdvice(release)}`;
}

function policyNotes({ name, policies }: Workload): string[] {
  if (policies.length === 0) return [];
  return [
    `The NetworkPolicy ${policies.map(nameOf).join(", ")} would block the sidecar. The output therefore has the NetworkPolicy ${name}-members, which opens only the ports that the members need. Please review it.`,
  ];
}

function groupWarnings({ name, set, podName, podNames }: Workload): string[] {
  if (podNames.length === 1) return [];
  const alone = `The master will run alone, as ${podName}. Configure it as a group of one in ${name}-cluster.yaml, which also has copies of its ConfigMaps. Don't change the originals or a Secret of the old pods, because those pods start again if the cutover fails. The DNS names of all ${podNames.length} pods will lead to the master.`;
  const hasProbe = set.spec?.template.spec?.containers.some(({ readinessProbe }) => readinessProbe);
  if (set.spec?.podManagementPolicy === "Parallel" || hasProbe !== true) return [alone];
  return [
    alone,
    `Kubernetes starts the old pods one after the other. If a pod is ready only with a quorum, the group can't start again after a failed cutover. In that case, delete the StatefulSet with --cascade=orphan, create it again with podManagementPolicy: Parallel, and run this command again.`,
  ];
}

/**
 * Warns of each other container that may stay connected to the master. With `OnReply`, a connection
 * to the master's own port counts as an unprotected client.
 */
function exporterWarnings({ workload, master }: Candidate, { spec }: MetaMasterCluster): string[] {
  const ports = proxiedPorts(spec).map(({ port, proxyPort }) => `${proxyPort} instead of ${port}`);
  if (ports.length === 0) return [];
  const { containers, initContainers = [] } = workload.template;
  return [
    ...containers,
    ...initContainers.filter(({ restartPolicy }) => restartPolicy === "Always"),
  ]
    .filter(({ name }) => name !== master.name)
    .map(
      ({ name }) =>
        `If the container ${name} stays connected to the master, as an exporter does, the status will be WritesUnprotected. To cure that, let it connect to the sidecar's proxy in the printed template: port ${ports.join(", and ")}.`,
    );
}

/**
 * Warns of other containers' ports in a headless Service. That Service will lead to
 * `<name>-primary`, which has only the master's ports.
 */
function headlessWarnings(candidate: Candidate): string[] {
  const { workload, master } = candidate;
  const own = masterPorts(candidate);
  const listed = allContainers(workload.template).flatMap(({ ports = [] }) => ports);
  return masterServices(workload, master)
    .filter(isHeadless)
    .flatMap((service) => {
      const lost = (service.spec?.ports ?? []).filter((port) => {
        const target = listed.find((each) => isTarget(each, targetOf(port)));
        return target !== undefined && !own.includes(target);
      });
      return lost.map(
        ({ port }) =>
          `The Service ${nameOf(service)} will lead only to the master, and no longer to port ${port} of another container. Give that port a Service of its own.`,
      );
    });
}

/** Returns a warning for each volume of the members that holds data, but is not replicated. */
export function volumeWarnings({ spec }: MetaMasterCluster): string[] {
  const template = userPodSpec(spec);
  const claims = referencesOf(template).filter(({ kind }) => kind === "PersistentVolumeClaim");
  const hostPaths = (template.volumes ?? []).filter(({ hostPath }) => hostPath !== undefined);
  return [
    ...claims.map(
      ({ name }) => `All members will mount the claim ${name}, which is not replicated.`,
    ),
    ...hostPaths.map(
      ({ name }) =>
        `The volume ${name} is a hostPath, which is not replicated, and has other files on each node. The namespace needs the label metamaster.io/host-access=true.`,
    ),
  ];
}

function userWarnings({ spec }: MetaMasterCluster): string[] {
  const { runAsUser, runAsGroup } = sidecarSecurity(spec);
  if (runAsUser !== 0 && runAsGroup !== undefined) return [];
  return [
    "The template doesn't set both runAsUser and runAsGroup to the master's user. Without them, the sidecar runs as root, or can't inspect the master's open files.",
  ];
}
