/** The first half of `leave`: it stops the members, and ends the cluster in its bucket. */
import { CLUSTER_LABEL } from "../../../api/src/labels.ts";
import { findCondition, type MetaMasterCluster } from "../../../crds/src/index.ts";
import { secondsOf } from "../../../operator/src/base/duration.ts";
import { nameOf } from "../../../operator/src/base/object.ts";
import { hasHadPrimary } from "../../../operator/src/controller/failover.ts";
import { isObject } from "../../../sidecar/src/base/text/json.ts";
import type { CommandContext } from "../command-context.ts";
import { Failure } from "../failure.ts";
import { findCluster } from "../find-cluster.ts";
import { claimOfMember, ensureFirstClaim } from "./adopted-data.ts";
import { unlessRefused, type Objects } from "./objects.ts";
import { setUnfinished, type AdoptionRecord } from "./record.ts";
import { CommandFailure, deleteVolumeJobs, isOverdue, runVolumeJob } from "./volume-job.ts";
import { waitUntilDone } from "./wait.ts";

/** The errors with which `metamaster preflight` shows that it has read a cluster in the bucket. */
const PREFIX_IS_USED: ReadonlySet<string | undefined> = new Set(["ClusterExists", "ClusterEnded"]);

/**
 * Checks that a cluster which serves could be ended, so that its master isn't stopped in vain.
 * Throws a `Failure` if not, or if the members only follow a cluster that belongs elsewhere.
 */
export async function checkBeforeStop(
  context: CommandContext,
  objects: Objects,
  { cluster, sidecar, original }: AdoptionRecord,
  timeout: number,
): Promise<void> {
  const { metadata, status } = cluster;
  const ready = findCondition(status, "Ready");
  if (ready?.reason === "LedElsewhere") {
    throw new Failure(
      `The members of ${metadata.name} follow a primary elsewhere, whose cluster must not be ended from here.`,
      `To remove them, run: kubectl delete mmc ${metadata.name} ${objects.api.flags}`,
    );
  }
  if (ready?.status !== "True") return;

  // The plain master needs the first member's volume, and the name of the adopted pod.
  for (const member of new Set([`${metadata.name}-0`, original?.pod])) {
    if (member !== undefined) await waitForMember(context, objects, cluster, member, timeout);
  }

  context.printNote("Checking that a Job can reach the bucket, while the master serves.");
  const job = { cluster, sidecar, name: `${metadata.name}-check`, mounts: [], timeout };
  await deleteVolumeJobs(context, objects, metadata.name);
  try {
    await runVolumeJob(context, objects, { ...job, command: ["preflight"] });
  } catch (error) {
    if (!(error instanceof CommandFailure)) throw error;
    if (PREFIX_IS_USED.has(error.code)) return;
    throw new Failure(error.message, "Nothing was changed.", error);
  } finally {
    await deleteVolumeJobs(context, objects, metadata.name);
  }
}

/**
 * Waits until the operator can reach a member, whose pod may only be starting. Throws a
 * `TimeoutFailure` after `seconds`. Returns at once if the cluster has no such member.
 */
async function waitForMember(
  context: CommandContext,
  objects: Objects,
  { metadata }: MetaMasterCluster,
  member: string,
  seconds: number,
): Promise<void> {
  const hint = `Nothing was changed. Repair its node, or give the member a new, empty volume on another node: kubectl annotate pod ${member} metamaster.io/new-volume=true ${objects.api.flags}`;
  await waitUntilDone(context, { seconds, hint }, async () => {
    const { status } = await findCluster(objects.api, metadata.name);
    const role = status?.members?.find(({ name }) => name === member)?.role;
    if (role !== "Unknown") return undefined;
    return {
      text: `The member ${member} doesn't answer, but the plain master will use its volume or its pod name.`,
    };
  });
}

/** Scales the cluster to zero, so that the primary uploads its last writes and ends its epoch. */
export async function stopMembers(
  context: CommandContext,
  objects: Objects,
  { metadata: { name }, spec }: MetaMasterCluster,
  timeout: number,
): Promise<void> {
  context.printNote("Stopping the members.");
  await setUnfinished(objects, name, "leave", { replicas: 0 });

  // A pod on a lost node never disappears. The Job checks in the log that it doesn't matter.
  const seconds = timeout + secondsOf(spec.stop.grace) + secondsOf(spec.stop.shipTimeout);
  await waitUntilDone(context, { seconds }, async () => {
    const [set] = await objects.list("StatefulSet", `${CLUSTER_LABEL}=${name}`);
    if ((set?.spec?.replicas ?? 0) > 0) {
      return {
        text: `The operator has not stopped the members. See: kubectl metamaster status ${name}`,
      };
    }
    const pods = await objects.list("Pod", `${CLUSTER_LABEL}=${name}`);
    const running = pods.filter((pod) => !isOverdue(pod, context)).map(nameOf);
    return running.length === 0
      ? undefined
      : { text: `Waiting for ${running.join(", ")} to stop.` };
  });
}

/** What the Job of `metamaster leave` needs besides the record. `timeout` is in seconds. */
interface EndOptions {
  readonly namespaceUid: string;
  readonly timeout: number;
}

/**
 * Runs `metamaster leave` on the first member's volume, or on the last primary's if only that one
 * has the newest data. Returns the member whose volume is then ready for the plain master. Throws a
 * `Failure` if the command refuses.
 */
export async function endCluster(
  context: CommandContext,
  objects: Objects,
  record: AdoptionRecord,
  options: EndOptions,
): Promise<string> {
  const { cluster } = record;
  const first = `${cluster.metadata.name}-0`;
  await ensureFirstClaim(objects, cluster);
  try {
    await leaveOn(first, context, objects, record, options);
    return first;
  } catch (error) {
    const other = error instanceof CommandFailure ? error.details["member"] : undefined;
    if (typeof other !== "string" || other === first) throw error;
    const claim = await objects.find("PersistentVolumeClaim", claimOfMember(cluster, other));
    if (claim === undefined) throw error;

    context.printNote(`Trying the volume of ${other} instead, which was used last.`);
    await leaveOn(other, context, objects, record, options);
    return other;
  }
}

/** Runs `metamaster leave` as `member`. Throws unless its volume then has the newest data. */
async function leaveOn(
  member: string,
  context: CommandContext,
  objects: Objects,
  { cluster, sidecar }: AdoptionRecord,
  { namespaceUid, timeout }: EndOptions,
): Promise<void> {
  const { metadata, spec, status } = cluster;
  const claim = claimOfMember(cluster, member);
  context.printNote(`Ending the cluster, and bringing the claim ${claim} up to date.`);
  await deleteVolumeJobs(context, objects, metadata.name);
  const result = await runVolumeJob(context, objects, {
    cluster,
    sidecar,
    name: `${member}-leave`,
    command: ["leave", "--yes", `--set=member=${member}`, `--namespace-uid=${namespaceUid}`],
    mounts: [{ claim, mountPath: spec.dataDirectory }],
    timeout,
  });

  const { outcome, quarantines } = isObject(result) ? result : {};
  if (outcome === undefined) throw new Failure("The Job has succeeded, but its log has no result.");
  if (outcome !== "Left") {
    const claims = await objects.list("PersistentVolumeClaim", `${CLUSTER_LABEL}=${metadata.name}`);
    if (hasHadPrimary(status) || claims.length > 1) {
      throw new Failure(
        `The Job could not confirm that the claim ${claim} belongs to the cluster, so its data may be outdated.`,
      );
    }
    context.printNote("No member has joined a cluster, so the bucket is unchanged.");
  }
  if (Array.isArray(quarantines) && quarantines.length > 0) {
    context.printNote(
      `warning: The claim ${claim} keeps writes in quarantine, which the master doesn't have: ${quarantines.join(", ")}`,
    );
  }
}

/**
 * Fetches the UID of the namespace, which shows `metamaster leave` that this is not a copy of the
 * cluster's namespace. Throws a `Failure` if the user may not read it.
 */
export async function readNamespaceUid({ api, namespace }: Objects): Promise<string> {
  const path = `/api/v1/namespaces/${namespace}`;
  const found = await unlessRefused(403, api.get<{ metadata: { uid: string } }>(path));
  if (found !== undefined) return found.metadata.uid;
  throw new Failure(
    `You may not read the namespace ${namespace}, so this command can't show that the cluster in the bucket belongs to it.`,
    "Nothing was changed. Ask for the permission to get that namespace, and run this command again.",
  );
}
