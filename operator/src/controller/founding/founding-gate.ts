import type { V1Lease } from "@kubernetes/client-node";
import { foundingPermit, MAY_FOUND_ANNOTATION, MAY_NOT_FOUND } from "../../../../api/src/labels.ts";
import type { FoundingStatus, MetaMasterCluster } from "../../../../crds/src/index.ts";
import { messageOf } from "../../../../sidecar/src/base/errors.ts";
import { apiMessage, statusCodeOf } from "../../kube/api-errors.ts";
import type { ApiLookup } from "../../kube/api-lookup.ts";
import type { ObjectStore } from "../../kube/object-store.ts";
import type { Writer } from "../../kube/writer.ts";
import {
  awaitsFounding,
  findsLeftovers,
  hasJoined,
  isPrefixEmpty,
} from "../../members/empty-prefix.ts";
import { hasSnapshot, type Member } from "../../members/member.ts";
import { tailsOf } from "../../members/tails.ts";
import { isBound } from "../../objects/claim-template.ts";
import { foundingLease, permitOf, wasUsed } from "../../objects/founding-lease.ts";
import { namespaceOf } from "../../objects/metadata.ts";
import { inputsDigestOf, offeredRevision, storedRendering } from "../../objects/rendering.ts";
import { runOf } from "../../objects/stores/cron-jobs.ts";
import { sourceStore, startsFromOwnBackups } from "../../objects/stores/store-access.ts";
import { withPullSecrets } from "../../objects/user-pod.ts";
import { hasHadPrimary } from "../failover.ts";
import { podNameOf } from "../volumes.ts";
import { BackupCheck, type BackupCheckDeps, type CheckResult } from "./backup-check.ts";
import { foundingVerdict, needsBackupCheck, type FoundingFacts } from "./founding-verdict.ts";

export type FoundingGateDeps = BackupCheckDeps & {
  readonly store: Pick<ObjectStore, "listOf">;
  readonly writer: Pick<Writer, "patch">;
  readonly lookup: Pick<ApiLookup, "lease">;
};

interface Observed {
  readonly cluster: MetaMasterCluster;
  readonly members: readonly Member[];
}

/**
 * Tells the members whether they may initialize a cluster in an empty prefix. The answer, called
 * the permit, is an annotation on their Lease. An empty prefix may also mean that the data was
 * lost, and a new, empty cluster would hide that loss.
 */
export class FoundingGate {
  readonly #deps: FoundingGateDeps;
  readonly #check: BackupCheck;
  readonly #pullSecrets: readonly string[];

  /** `image` is the sidecar's image, unless the spec sets one. */
  constructor(image: string, deps: FoundingGateDeps, pullSecrets: readonly string[] = []) {
    this.#pullSecrets = pullSecrets;
    this.#deps = deps;
    this.#check = new BackupCheck(image, deps);
  }

  /**
   * Writes the initial permit to the Lease, and must be called before the spec is applied. A new
   * resource without `spec.backup` may initialize a cluster at once. With `spec.backup` that is
   * forbidden until the check has passed, and again after each change of the spec, because a permit
   * holds only for the spec that it was given for. An existing Lease is changed only to forbid it
   * after such a change.
   */
  async writeInitialPermit({ cluster, members }: Observed): Promise<void> {
    const { spec, status, metadata } = cluster;
    const waits = waitsForPermit({ cluster, members });
    const set = this.#deps.store.get("StatefulSet", metadata.name, namespaceOf(cluster));
    const isNew = set === undefined && !needsBackupCheck(spec) && !hasHadPrimary(status);
    if (!waits && !isNew) return;

    const lease = await this.#readLease(cluster);
    const permit = waits ? MAY_NOT_FOUND : foundingPermit(sourceStore(spec));
    if (lease === undefined) {
      await this.#deps.writer.create(foundingLease(cluster, permit));
    } else if (waits && status?.observedGeneration !== metadata.generation) {
      await this.#writePermit(lease, permit);
    }
  }

  /**
   * Returns how many members may run: `wanted`, or at most one while existing data is being
   * adopted. The limit doesn't apply once there is a snapshot, if several members or volumes
   * already exist, or if the cluster waits for tails.
   *
   * The member with the adopted volume runs alone until the bucket has its data. On a new volume,
   * one file from an init container would also count as data to adopt.
   */
  allowedReplicas({ cluster, members }: Observed, wanted: number): number {
    const { spec, status } = cluster;
    if (spec.bootstrap.type !== "Adopt" || status?.lastSnapshot !== undefined) return wanted;
    if (members.length > 1 || hasSnapshot(members) || tailsOf(members).waitsFor) return wanted;
    const claims = this.#deps.store.listOf("PersistentVolumeClaim", cluster);
    return claims.length > 1 ? wanted : Math.min(wanted, 1);
  }

  /**
   * Decides whether the members may initialize a cluster, and writes the permit to the Lease, but
   * only while they report an empty prefix. It also starts and deletes the Job that checks for
   * backups. Returns the new `status.founding`, which is undefined once the bucket has the
   * cluster's data, or if no decision has been needed. While the cluster is being deleted, it only
   * returns the previous value. Never throws.
   */
  async reconcile(observed: Observed): Promise<FoundingStatus | undefined> {
    const { cluster, members } = observed;
    const before = cluster.status?.founding;
    if (cluster.metadata.deletionTimestamp !== undefined) return before;

    try {
      if (isPrefixEmpty(members)) return await this.#decide(observed);
      if (members.some(hasJoined)) await this.#check.end(cluster);
    } catch (error) {
      // An object has changed since it was read.
      if (statusCodeOf(error) === 409) return before;
      const message = `The operator can't decide whether the members may initialize a cluster, retrying: ${apiMessage(error) ?? messageOf(error)}`;
      if (isPrefixEmpty(members)) return { state: "CheckFailed", message: message.slice(0, 1024) };
    }

    if (hasSnapshot(members)) return undefined;
    if (before?.state === "Allowed") return before;
    const isNew = waitsForPermit(observed) && !hasHadPrimary(cluster.status);
    return before !== undefined || isNew ? { state: "Pending" } : undefined;
  }

  /**
   * Advances the check for backups, and decides whether the members may initialize a cluster.
   * Writes the matching permit to the Lease, and returns the verdict. When it first allows the
   * initialization, it also clears the Lease's holder.
   */
  async #decide(observed: Observed): Promise<FoundingStatus> {
    const { cluster } = observed;
    const lease = await this.#readLease(cluster);
    const hasHadCluster = wasUsed(lease) || hasHadPrimary(cluster.status);
    const verdict = foundingVerdict({
      cluster,
      hasHadCluster,
      check: startsFromOwnBackups(cluster.spec) ? undefined : await this.#checkBackups(cluster),
      ...this.#volumes(observed),
      hasLeftovers: observed.members.some(findsLeftovers),
      isUpToDate: this.#isUpToDate(observed),
      nowMs: this.#deps.clock.wallMs(),
    });

    const isAllowed = verdict.state === "Allowed";
    const permit = isAllowed ? foundingPermit(sourceStore(cluster.spec)) : MAY_NOT_FOUND;
    // Free the Lease, because its holder was the primary of the lost cluster. Waiting for that
    // holder would look like a failover.
    const isFreed = isAllowed && cluster.status?.founding?.state !== "Allowed";
    if (lease !== undefined) await this.#writePermit(lease, permit, isFreed);
    else if (isAllowed) await this.#deps.writer.create(foundingLease(cluster, permit));
    return verdict;
  }

  /**
   * Advances the Job that looks for backups, and returns its result. Returns undefined if the spec
   * has no backups, or there is no result yet. If the backup settings are invalid, it returns their
   * error without starting a Job.
   */
  async #checkBackups(cluster: MetaMasterCluster): Promise<CheckResult | undefined> {
    const run = runOf(cluster, "backup");
    const { state, message = "" } = (run && cluster.status?.backup) ?? {};
    if (state === "Invalid") return { type: "Error", message };
    // The Job needs the ServiceAccount, which is applied with the CronJob.
    if (run === undefined || state === undefined) return undefined;
    return await this.#check.advanceCheck(withPullSecrets(cluster, this.#pullSecrets), run);
  }

  /**
   * Lists the members that report data on their volume, and those whose volume is unaccounted for.
   */
  #volumes({ cluster, members }: Observed): Pick<FoundingFacts, "withData" | "silent"> {
    const withData = members
      .filter((member) => !findsLeftovers(member))
      .filter(({ report }) => (report?.halt ?? report?.clusterUid) !== undefined)
      .map(({ name }) => name);
    const empty = members.filter(awaitsFounding).map(({ name }) => name);
    // A pod that can't be scheduled has no volume yet, and must not stop a recovery. A volume beyond
    // `replicas` may be that of the last primary.
    const claims = this.#deps.store.listOf("PersistentVolumeClaim", cluster).filter(isBound);
    const silent = claims.map(podNameOf).filter((name) => ![...empty, ...withData].includes(name));
    return { withData, silent: silent.toSorted() };
  }

  /**
   * Returns whether the StatefulSet and all pods have the template of the current spec. A pod with
   * an earlier template could restore another backup, or lack the source to restore from.
   */
  #isUpToDate({ cluster, members }: Observed): boolean {
    const set = this.#deps.store.get("StatefulSet", cluster.metadata.name, namespaceOf(cluster));
    const stored = storedRendering(set);
    if (set === undefined || stored?.inputs !== inputsDigestOf(cluster)) return false;
    const revisions = [offeredRevision(set), ...members.map(({ revision }) => revision)];
    return revisions.every((revision) => revision === stored.revision);
  }

  /** Reads the cluster's Lease from the API server. Returns undefined if it doesn't exist. */
  async #readLease(cluster: MetaMasterCluster): Promise<V1Lease | undefined> {
    return await this.#deps.lookup.lease(cluster.metadata.name, namespaceOf(cluster));
  }

  /**
   * Writes the permit to the Lease if it differs, and with `isFreed` also clears the holder. Fails
   * with status 409 if a member has written the Lease since it was read.
   */
  async #writePermit(lease: V1Lease, permit: string, isFreed = false): Promise<void> {
    if ((permitOf(lease) ?? MAY_NOT_FOUND) === permit) return;
    const { resourceVersion } = lease.metadata ?? {};
    const annotations = { [MAY_FOUND_ANNOTATION]: permit };
    await this.#deps.writer.patch(lease, {
      metadata: { resourceVersion, annotations },
      ...(isFreed ? { spec: { holderIdentity: "" } } : {}),
    });
  }
}

/**
 * Returns whether the members must wait for the check for backups: the spec has backups and
 * replicas, and no member has joined a cluster.
 */
function waitsForPermit({ cluster: { spec }, members }: Observed): boolean {
  return needsBackupCheck(spec) && spec.replicas > 0 && !members.some(hasJoined);
}
