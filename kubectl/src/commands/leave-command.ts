/**
 * `leave` ends a cluster, and gives its newest data back to the plain master. It stops the members,
 * runs `metamaster leave` on a member's volume, deletes the resource, and restores what the
 * adoption has replaced. A signal starts the members again, unless the cluster is being ended
 * already. If the command is killed at any step, it can be run again.
 */
import type { V1StatefulSet } from "@kubernetes/client-node";
import { GROUP } from "../../../api/src/group.ts";
import { CLUSTER_LABEL, QUARANTINE_ANNOTATION } from "../../../api/src/labels.ts";
import {
  dataVolume,
  KIND,
  SIDECAR_CONTAINER,
  type MetaMasterCluster,
} from "../../../crds/src/index.ts";
import { hasHadPrimary } from "../../../operator/src/controller/failover.ts";
import { messageOf } from "../../../sidecar/src/base/errors.ts";
import { claimOfMember, firstClaim } from "../adoption/adopted-data.ts";
import {
  checkBeforeStop,
  endCluster,
  readNamespaceUid,
  stopMembers,
} from "../adoption/end-cluster.ts";
import { allowPruning } from "../adoption/needed-objects.ts";
import { Objects, unlessRefused } from "../adoption/objects.ts";
import {
  abandonCutover,
  isHandedOver,
  isPlain,
  leaveRelease,
  restoreOriginal,
  stopOldPods,
} from "../adoption/old-stateful-set.ts";
import {
  isInPlace,
  releaseServices,
  servesClaim,
  startPlainMaster,
  waitUntilReady,
} from "../adoption/plain-master.ts";
import {
  readRecord,
  recordName,
  setUnfinished,
  writeRecord,
  type AdoptionRecord,
  type Left,
} from "../adoption/record.ts";
import { deleteVolumeJobs, type SidecarImage } from "../adoption/volume-job.ts";
import { waitUntilDone } from "../adoption/wait.ts";
import { claimsFrom, claimTemplatesOf, podNamesOf } from "../adoption/workload.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { Failure } from "../failure.ts";
import { findCluster } from "../find-cluster.ts";

/** Keeps the deleted resource, which reports the outage, until the plain master is starting. */
const LEAVE_FINALIZER = `${GROUP}/leave`;

/** The options of `leave`. `timeout` is how many seconds each step may take without progress. */
export interface LeaveOptions {
  readonly yes?: boolean;
  readonly oldVolumes?: boolean;
  readonly timeout: number;
}

/** What exists of a cluster when the command starts. */
interface Found {
  readonly name: string;
  readonly resource: MetaMasterCluster | undefined;
  readonly record: AdoptionRecord | undefined;
  /** The StatefulSet with the cluster's name, whoever has created it. */
  readonly set: V1StatefulSet | undefined;
}

type Ended = AdoptionRecord & { readonly left: Left };

/**
 * Prints what leaving does, and with `yes` does it. Returns the exit code 0 once the plain master
 * is ready, or its volume if no StatefulSet is recorded. If the cluster can't be ended, it starts
 * the members again and throws a `Failure`.
 */
export async function leaveCommand(
  context: CommandContext,
  name: string,
  options: LeaveOptions,
): Promise<number> {
  const objects = new Objects(await context.api());
  const found = await findParts(objects, name);
  const hasStarted = await hasMemberStarted(objects, found);
  const record = hasStarted ? currentRecord(found, options, objects.api.flags) : undefined;
  if (options.yes !== true) {
    const plan = record === undefined ? cancelPlan(name) : leavePlan(record, options);
    context.printResult({ plan }, () => `${plan}\nNothing was changed. To go ahead, add --yes.`);
    return exitCodes.ok;
  }

  const outcome = await context.interruption.hold(async () => {
    if (record === undefined) return await cancelAdoption(context, objects, found, options);
    const current = await leaveRelease(objects, record);
    const left = current.left ?? (await stopAndEnd(context, objects, found, current, options));
    return await startMaster(context, objects, { ...current, left }, options);
  });
  context.printResult({ outcome }, () => outcome);
  return exitCodes.ok;
}

async function findParts(objects: Objects, name: string): Promise<Found> {
  const record = await readRecord(objects, name);
  const resource =
    record === undefined ? await findCluster(objects.api, name) : await objects.find(KIND, name);
  // A cluster that has moved to another prefix has a new resource, but the same kind of volumes.
  const isOtherCluster =
    record !== undefined &&
    resource !== undefined &&
    record.cluster.spec.bucket.url !== resource.spec.bucket.url &&
    (record.left !== undefined || dataVolume(record.cluster.spec) !== dataVolume(resource.spec));
  if (isOtherCluster) {
    throw new Failure(
      `The ConfigMap ${recordName(name)} is about an earlier cluster, in ${record.cluster.spec.bucket.url}.`,
      "Delete that ConfigMap, and run this command again.",
    );
  }
  return { name, resource, record, set: await objects.find("StatefulSet", name) };
}

/** Whether a member may have used a volume. If not, the old StatefulSet has the only data. */
async function hasMemberStarted(
  objects: Objects,
  { resource, record, set }: Found,
): Promise<boolean> {
  if (hasHadPrimary(resource?.status)) return true;
  if (record !== undefined) {
    const { original, left } = record;
    if (original === undefined || left !== undefined) return true;
    // Only the resource of the cutover knows whether members have run since.
    if (!isSameResource(record, resource)) return set?.metadata?.uid !== original.uid;
    return await isHandedOver(objects, { ...record, original });
  }

  // Without a record, a plain StatefulSet either waits for its cutover, or was applied by hand
  // after the cluster's resource was deleted. Only the label on the first claim shows the latter.
  if (resource === undefined || !isPlain(set)) return true;
  // A master that is ready has opened its databases, so no member has locked them.
  if ((set.status?.readyReplicas ?? 0) > 0) return false;
  const claim = await objects.find("PersistentVolumeClaim", firstClaim(resource));
  return claim?.metadata?.labels?.[CLUSTER_LABEL] !== undefined;
}

/** Whether the resource exists, and has never been deleted since the record was first written. */
function isSameResource(record: AdoptionRecord, resource: MetaMasterCluster | undefined): boolean {
  if (resource === undefined || record.isRecreated === true) return false;
  return resource.metadata.uid === record.cluster.metadata.uid;
}

/**
 * Brings the record up to date with the resource, or builds one for a cluster without a record.
 * Throws a `Failure` if the resource is deleted, because the record may have an older image of the
 * master than the one that has written the data.
 */
function currentRecord(
  { name, resource, record, set }: Found,
  options: LeaveOptions,
  flags: string,
): AdoptionRecord {
  if (options.oldVolumes === true && record?.original?.isCopy !== true) {
    throw new Failure(
      `${name} has no old volumes, because its data was not copied.`,
      "Leave out --old-volumes.",
    );
  }
  if (record?.left !== undefined) return record;

  if (resource === undefined) {
    throw new Failure(
      `The MetaMasterCluster ${name} is deleted, and only it says which image and settings the master had last.`,
      "Nothing was changed. Apply its manifest again, with the master's image that ran last, and run this command again.",
    );
  }
  const sidecar = sidecarOf(set, resource) ?? record?.sidecar;
  if (sidecar === undefined) {
    throw new Failure(
      `The operator has not reported which image the sidecar of ${name} has.`,
      resource.metadata.finalizers?.includes(LEAVE_FINALIZER) === true
        ? `The record of an earlier \`leave\` is gone, for example because the namespace is being deleted. To let the resource go, remove its finalizer ${LEAVE_FINALIZER}: kubectl edit mmc ${name} ${flags}`
        : `See: kubectl metamaster status ${name} ${flags}`,
    );
  }
  // An interrupted run has set the replicas to 0. After a failure, the earlier number is restored.
  const replicas = resource.spec.replicas || (record?.cluster.spec.replicas ?? 0);
  return {
    ...record,
    cluster: { ...resource, spec: { ...resource.spec, replicas } },
    sidecar,
    original: record?.original,
    isRecreated: record !== undefined && !isSameResource(record, resource),
  };
}

/** Returns the image of the members' sidecar, or else the one that the operator has checked. */
function sidecarOf(
  set: V1StatefulSet | undefined,
  resource: MetaMasterCluster,
): SidecarImage | undefined {
  const { initContainers = [], imagePullSecrets = [] } = set?.spec?.template.spec ?? {};
  const image = initContainers.find(({ name }) => name === SIDECAR_CONTAINER)?.image;
  const pullSecrets = imagePullSecrets.map(({ name = "" }) => name);
  if (image !== undefined) return { image, pullSecrets };

  const checked = resource.status?.preflight;
  return checked && { image: checked.image, pullSecrets: checked.imagePullSecrets ?? [] };
}

function cancelPlan(name: string): string {
  return `No member of ${name} has started. Leaving deletes the MetaMasterCluster, and the StatefulSet ${name} runs as it did before.`;
}

function leavePlan({ cluster, original, left }: AdoptionRecord, options: LeaveOptions): string {
  const { metadata, spec } = cluster;
  const end =
    left === undefined
      ? `Leaving stops the master of ${metadata.name}, and ends the cluster in ${spec.bucket.url}, so that no member can serve it again. Backups stay restorable. It deletes the MetaMasterCluster with the Service ${metadata.name}-primary, but no volume.`
      : `An earlier run has ended the cluster ${metadata.name}, and this one continues it.`;
  if (options.oldVolumes === true || left?.usesOldVolumes === true) {
    return `${end}\nThe old StatefulSet then starts on its old volumes, WITHOUT THE WRITES SINCE THE CUTOVER.`;
  }

  const member = left?.member ?? `${metadata.name}-0`;
  const claim = `The claim ${claimOfMember(cluster, member)} (or the last primary's, if that has failed) gets the newest data`;
  if (original === undefined) return `${end}\n${claim}, for a master that you then start yourself.`;
  const plain = `${end}\n${claim}, and a StatefulSet with the one pod ${original.pod} serves it.`;
  if (!original.isCopy) return plain;
  return `${plain}\nIf the master has never worked since the cutover, add --old-volumes to start the old StatefulSet instead.`;
}

/** Deletes a resource whose members have never started, and restores the old StatefulSet. */
async function cancelAdoption(
  context: CommandContext,
  objects: Objects,
  { name, record }: Found,
  { timeout }: LeaveOptions,
): Promise<string> {
  if (record?.original !== undefined) {
    await abandonCutover(context, objects, { ...record, original: record.original });
  }
  await deleteResource(context, objects, name, timeout);
  await waitUntilReady(context, objects, name, timeout);
  return `The adoption is cancelled. The StatefulSet ${name} runs as it did before.`;
}

/**
 * Stops whatever uses the members' volumes, ends the cluster, and saves that in the record. After a
 * failure it starts again what it has stopped.
 */
async function stopAndEnd(
  context: CommandContext,
  objects: Objects,
  { name, set }: Found,
  record: AdoptionRecord,
  { oldVolumes = false, timeout }: LeaveOptions,
): Promise<Left> {
  const { cluster } = record;
  if (!oldVolumes) refuseOutdatedSet(set, firstClaim(cluster), record);
  const options = { namespaceUid: await readNamespaceUid(objects), timeout };
  await context.interruption.abortable(() => checkBeforeStop(context, objects, record, timeout));
  await writeRecord(objects, record);

  // A StatefulSet that was applied by hand can't open the locked databases, but keeps trying.
  const handApplied = isPlain(set) && !oldVolumes ? set : undefined;
  try {
    await context.interruption.abortable(async () => {
      if (handApplied !== undefined) {
        await stopOldPods(context, objects, { set: handApplied, pod: `${name}-0` });
      }
      await stopMembers(context, objects, cluster, timeout);
    });
    // A signal doesn't abort this Job, because no member can start once it has ended the cluster.
    const member = await endCluster(context, objects, record, options).catch((error: unknown) => {
      // The old volumes don't depend on the copy, which may be the very thing that is lost.
      if (!oldVolumes) throw error;
      context.printNote(
        `warning: The cluster was not ended, so never use ${cluster.spec.bucket.url} again. ${messageOf(error)}`,
      );
      return `${name}-0`;
    });
    const left = { member, usesOldVolumes: oldVolumes };
    await writeRecord(objects, { ...record, left });
    return left;
  } catch (error) {
    // The lock of the data directory keeps a member out for as long as a Job still runs.
    await deleteVolumeJobs(context, objects, name).catch((second: unknown) =>
      context.printNote(`warning: ${messageOf(second)}`),
    );
    if ((handApplied?.status?.readyReplicas ?? 0) > 0) {
      await objects.patch("StatefulSet", name, { spec: { replicas: 1 } });
    }
    await setUnfinished(objects, name, null, { replicas: cluster.spec.replicas });
    const hint = `The members are starting again. If they halt with ClusterEnded, the cluster has already ended. In both cases, remove the cause and run this command again. See: kubectl metamaster status ${name} ${objects.api.flags}`;
    throw new Failure(messageOf(error), hint, error);
  }
}

/** Throws a `Failure` if someone has created a StatefulSet that doesn't serve `claim`. */
function refuseOutdatedSet(
  set: V1StatefulSet | undefined,
  claim: string,
  { cluster, original }: AdoptionRecord,
): void {
  if (!isPlain(set) || servesClaim(set, claim)) return;
  const keep =
    original?.isCopy === true ? " To keep it, and give up those writes, add --old-volumes." : "";
  throw new Failure(
    `The StatefulSet ${cluster.metadata.name} doesn't serve the claim ${claim}, so it may lack the newest writes.`,
    `Delete that StatefulSet, and run this command again.${keep}`,
  );
}

/** Deletes the resource of an ended cluster, and starts the plain master. Returns the summary. */
async function startMaster(
  context: CommandContext,
  objects: Objects,
  saved: Ended,
  { oldVolumes = false, timeout }: LeaveOptions,
): Promise<string> {
  const { cluster, original } = saved;
  const { name } = cluster.metadata;
  const left = { ...saved.left, usesOldVolumes: saved.left.usesOldVolumes || oldVolumes };
  const record = { ...saved, left };
  const claim = claimOfMember(cluster, left.member);
  await writeRecord(objects, record);
  await deleteVolumeJobs(context, objects, name);
  await setLeaveFinalizer(context, objects, name, true);
  await deleteResource(context, objects, name, timeout);
  const labels = { [CLUSTER_LABEL]: null };
  await unlessRefused(404, objects.patch("PersistentVolumeClaim", claim, { metadata: { labels } }));

  const set = await objects.find("StatefulSet", name);
  if (original !== undefined && left.usesOldVolumes) {
    // An earlier run may have started a master on the copy.
    if (set !== undefined && servesClaim(set, claim)) {
      await removeStatefulSet(context, objects, set);
    }
    await restoreOriginal(objects, original, cluster);
  } else {
    refuseOutdatedSet(set, claim, record);
    if (original !== undefined) {
      await startPlainMaster(objects, { ...record, original }, left.member);
    } else if (set !== undefined) {
      await objects.patch("StatefulSet", name, { spec: { replicas: 1 } });
    }
  }
  await releaseServices(objects, cluster);
  await allowPruning(objects, original?.kept ?? []);
  await setLeaveFinalizer(context, objects, name, false);

  const hasMaster = original !== undefined || set !== undefined;
  const startSeconds = cluster.status?.masterStart?.lastSeconds ?? 0;
  if (hasMaster) await waitUntilReady(context, objects, name, timeout + 2 * startSeconds);
  await objects.delete("ConfigMap", recordName(name));
  return await summary(objects, record, hasMaster);
}

/** Adds or removes `LEAVE_FINALIZER`. A resource that is being deleted already can't get it. */
async function setLeaveFinalizer(
  context: CommandContext,
  objects: Objects,
  name: string,
  isWanted: boolean,
): Promise<void> {
  await waitUntilDone(context, { seconds: 60 }, async () => {
    const { metadata } = (await objects.find(KIND, name)) ?? {};
    const { finalizers: all = [], resourceVersion, deletionTimestamp } = metadata ?? {};
    if (metadata === undefined || all.includes(LEAVE_FINALIZER) === isWanted) return undefined;
    if (isWanted && deletionTimestamp !== undefined) return undefined;

    const others = all.filter((each) => each !== LEAVE_FINALIZER);
    const finalizers = isWanted ? [...others, LEAVE_FINALIZER] : others;
    // The patch replaces the whole list, which the operator also changes.
    const change = { metadata: { finalizers, resourceVersion } };
    await unlessRefused(409, objects.patch(KIND, name, change));
    return { text: `Changing the finalizers of ${name}.` };
  });
}

async function removeStatefulSet(
  context: CommandContext,
  objects: Objects,
  set: V1StatefulSet,
): Promise<void> {
  const name = set.metadata?.name ?? "";
  await stopOldPods(context, objects, { set, pod: podNamesOf(set)[0] ?? `${name}-0` });
  await objects.delete("StatefulSet", name);
}

/** Deletes the resource, and waits until the name of the operator's StatefulSet is free. */
async function deleteResource(
  context: CommandContext,
  objects: Objects,
  name: string,
  timeout: number,
): Promise<void> {
  await unlessRefused(404, objects.patch(KIND, name, { spec: { deletionPolicy: "Retain" } }));
  await objects.delete(KIND, name);
  const hint = "Check that the operator runs, and run this command again.";
  await waitUntilDone(context, { seconds: timeout, hint }, async () => {
    const selector = `${CLUSTER_LABEL}=${name}`;
    const sets = await objects.list("StatefulSet", selector);
    // A pod on a lost node keeps the resource, but need not keep the master from starting.
    const hasLostPods = (await objects.list("Pod", selector)).length > 0;
    const { finalizers = [] } = (await objects.find(KIND, name))?.metadata ?? {};
    const isReleased = finalizers.every((each) => each === LEAVE_FINALIZER);
    if (sets.length === 0 && (hasLostPods || isReleased)) return undefined;
    return { text: "Waiting for the operator to delete the resource." };
  });
}

/** Says where the data is now, and which volumes are outdated. */
async function summary(
  objects: Objects,
  { cluster, original, left }: Ended,
  hasMaster: boolean,
): Promise<string> {
  const { name } = cluster.metadata;
  const claim = claimOfMember(cluster, left.member);
  const all = await objects.list("PersistentVolumeClaim");
  // A quarantine may have the only copy of some writes, so such a claim is not offered for deletion.
  const spare = all.filter(({ metadata }) => !metadata?.annotations?.[QUARANTINE_ANNOTATION]);
  const ofMembers = claimsFrom(spare, dataVolume(cluster.spec), name);
  const oldTemplates = original?.isCopy === true ? claimTemplatesOf(original.set) : [];
  const old = [
    ...oldTemplates.flatMap((template) => claimsFrom(all, template, name)),
    ...new Set(original?.sources.flatMap((source) => source.claim ?? [])),
  ];
  const outdated = left.usesOldVolumes
    ? ofMembers
    : [...ofMembers, ...old].filter((each) => each !== claim);

  const place = left.usesOldVolumes ? "its old volumes" : `the claim ${claim}`;
  const lines = [
    hasMaster
      ? `${name} has left MetaMaster. The StatefulSet ${name} serves the data on ${place}.`
      : `${name} has left MetaMaster. Start your master on ${place}, which has the newest data.`,
  ];
  if (original?.release !== undefined) {
    const release = original.release.name;
    lines.push(
      left.usesOldVolumes || isInPlace(original, left.member)
        ? `The next \`helm upgrade\` of ${release} takes its objects back. It applies the chart's values, so first give those the image and the settings that the master has now.`
        : `The objects stay outside of the Helm release ${release}, whose chart would serve other volumes.`,
    );
  }
  if (outdated.length > 0) {
    lines.push(
      `No master may start on the other volumes. Once you have checked the data, run: kubectl delete pvc ${outdated.join(" ")} ${objects.api.flags}`,
    );
  }
  return lines.join("\n");
}
