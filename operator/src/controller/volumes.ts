import type { V1PersistentVolumeClaim } from "@kubernetes/client-node";
import { CLUSTER_LABEL } from "../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import { nameOf } from "../base/object.ts";
import { parseQuantity } from "../base/quantity.ts";
import { apiMessage, statusCodeOf } from "../kube/api-errors.ts";
import type { Writer } from "../kube/writer.ts";

const RETRY_MS = 10 * 60_000;
const RESIZE_FAILED = /^(Controller|Node)Resize(Infeasible|Failed|Error)$/;

type VolumeClaimTemplate = MetaMasterCluster["spec"]["volumeClaimTemplate"];

/** The messages about volume expansion that the status shows. */
export interface ResizeState {
  /** Volumes that can't grow, and why. */
  readonly error: string | undefined;
  /** Volumes that are growing, and what they wait for. */
  readonly progress: string | undefined;
}

/** A difference between a claim and the spec's template. */
interface Change {
  readonly patch: { readonly metadata: object } | { readonly spec: object };
  /** Completes "The volume can't ..." if the API server rejects the patch. */
  readonly text: string;
}

interface Attempt extends Pick<Change, "text"> {
  readonly claim: string;
  readonly isGrowth: boolean;
  readonly error: string | undefined;
  readonly atMs: number;
}

export interface VolumeUpdaterDeps {
  readonly writer: Pick<Writer, "patch">;
  readonly clock: Pick<Clock, "monotonicMs">;
}

/**
 * Applies a changed `spec.volumeClaimTemplate` to the existing claims, because a StatefulSet
 * doesn't. Kubernetes and the storage driver then let the volumes grow.
 */
export class VolumeUpdater {
  readonly #deps: VolumeUpdaterDeps;
  /** The last attempt at each change, by claim and patch. */
  readonly #attempts = new Map<string, Attempt>();

  constructor(deps: VolumeUpdaterDeps) {
    this.#deps = deps;
  }

  /**
   * Patches the claims that lack the size, labels or annotations of the template. A rejected patch
   * shows in `error`, and is repeated every ten minutes, because someone may have changed the
   * StorageClass.
   */
  async update(
    claims: readonly V1PersistentVolumeClaim[],
    template: VolumeClaimTemplate,
  ): Promise<void> {
    const changes = new Map<string, { claim: V1PersistentVolumeClaim; change: Change }>();
    for (const claim of claims) {
      for (const change of changesOf(claim, template)) {
        changes.set(`${claim.metadata?.uid ?? nameOf(claim)} ${JSON.stringify(change.patch)}`, {
          claim,
          change,
        });
      }
    }

    for (const key of this.#attempts.keys()) if (!changes.has(key)) this.#attempts.delete(key);
    for (const [key, { claim, change }] of changes) {
      const last = this.#attempts.get(key);
      const atMs = this.#deps.clock.monotonicMs();
      if (last !== undefined && atMs - last.atMs < RETRY_MS) continue;
      const error = await this.#request(claim, change);
      const isGrowth = "spec" in change.patch;
      this.#attempts.set(key, { claim: nameOf(claim), isGrowth, text: change.text, error, atMs });
    }
  }

  /**
   * Patches a claim. Returns the API server's message if it rejects the patch, or else undefined.
   */
  async #request(claim: V1PersistentVolumeClaim, { patch }: Change): Promise<string | undefined> {
    try {
      await this.#deps.writer.patch(claim, patch);
      return undefined;
    } catch (error) {
      if (statusCodeOf(error) !== 403 && statusCodeOf(error) !== 422) throw error;
      return apiMessage(error) ?? "The API server rejects the change without a reason.";
    }
  }

  /** Returns whether the API server has rejected the last request to expand this claim. */
  cannotGrow(claim: V1PersistentVolumeClaim): boolean {
    return [...this.#attempts.values()].some(
      (each) => each.claim === nameOf(claim) && each.isGrowth && each.error !== undefined,
    );
  }

  /** Returns a message about the first rejected change and the claims it affects, if any. */
  get error(): string | undefined {
    const rejected = [...this.#attempts.values()].filter(({ error }) => error !== undefined);
    const [first] = rejected;
    if (first === undefined) return undefined;
    const names = rejected.filter(({ text }) => text === first.text).map(({ claim }) => claim);
    return `${names.join(", ")} can't ${first.text}: ${first.error ?? ""}`;
  }
}

/** Lists the patches that a claim needs to match the template: a larger size, and metadata. */
function changesOf(claim: V1PersistentVolumeClaim, template: VolumeClaimTemplate): Change[] {
  const changes: Change[] = [];
  const { storage } = template.spec.resources.requests;
  const requested = requestedStorage(claim);
  if (requested !== undefined && parseQuantity(requested) < parseQuantity(storage)) {
    changes.push({
      patch: { spec: { resources: { requests: { storage } } } },
      text: `grow to ${storage}`,
    });
  }

  const { labels, annotations } = template.metadata ?? {};
  const metadata = {
    labels: missingFrom(claim.metadata?.labels, labels),
    annotations: missingFrom(claim.metadata?.annotations, annotations),
  };
  if (Object.keys({ ...metadata.labels, ...metadata.annotations }).length > 0) {
    changes.push({ patch: { metadata }, text: "get the labels and annotations of the spec" });
  }
  return changes;
}

/** Returns the entries of `wanted` that `present` lacks or has with another value. */
function missingFrom(
  present: Readonly<Record<string, string>> = {},
  wanted: Readonly<Record<string, string>> = {},
): Record<string, string> {
  return Object.fromEntries(
    Object.entries(wanted).filter(([key, value]) => present[key] !== value),
  );
}

/**
 * Describes the progress and the errors of accepted requests to grow volumes, as Kubernetes reports
 * them on the claims. Volumes that no pod uses are left out: their file system can only grow once a
 * pod uses them.
 */
export function resizeStateOf(
  claims: readonly V1PersistentVolumeClaim[],
  podNames: readonly string[],
): ResizeState {
  const growing = claims.filter((claim) => podNames.includes(podNameOf(claim)) && isGrowing(claim));
  const failed = growing.filter((claim) => resizeError(claim) !== undefined);
  const waiting = growing.filter((claim) => !failed.includes(claim));
  return {
    error: describeClaims(failed, (claim) => `${sizesOf(claim)}: ${resizeError(claim) ?? ""}`),
    progress: describeClaims(waiting, (claim) => `${sizesOf(claim)}${nextStepOf(claim)}`),
  };
}

/** Joins the descriptions of the claims with spaces. Returns undefined if there are no claims. */
function describeClaims(
  claims: readonly V1PersistentVolumeClaim[],
  describe: (claim: V1PersistentVolumeClaim) => string,
): string | undefined {
  return claims.length === 0 ? undefined : claims.map(describe).join(" ");
}

/**
 * Returns whether the expansion of a volume is unfinished. That includes its file system, because
 * Kubernetes may report the new size before the file system has grown.
 */
function isGrowing(claim: V1PersistentVolumeClaim): boolean {
  const requested = requestedStorage(claim);
  const capacity = capacityOf(claim);
  if (requested === undefined || capacity === undefined) return false;
  return parseQuantity(capacity) < parseQuantity(requested) || waitsForFileSystem(claim);
}

function requestedStorage({ spec }: V1PersistentVolumeClaim): string | undefined {
  return spec?.resources?.requests?.["storage"];
}

function capacityOf({ status }: V1PersistentVolumeClaim): string | undefined {
  return status?.capacity?.["storage"];
}

/** Returns whether the volume has grown, but its file system has not been resized yet. */
function waitsForFileSystem({ status }: V1PersistentVolumeClaim): boolean {
  return (status?.conditions ?? []).some(
    (each) => each.type === "FileSystemResizePending" && each.status === "True",
  );
}

/** Returns why the expansion of a volume has failed, if the claim's status reports a failure. */
function resizeError({ status }: V1PersistentVolumeClaim): string | undefined {
  const failed = status?.conditions?.find(
    (each) => RESIZE_FAILED.test(each.type) && each.status === "True",
  );
  const state = status?.allocatedResourceStatuses?.["storage"] ?? "";
  return failed?.message ?? failed?.type ?? (RESIZE_FAILED.test(state) ? state : undefined);
}

/** Returns the name of the pod that the claim belongs to, whether or not that pod exists. */
export function podNameOf(claim: V1PersistentVolumeClaim): string {
  return `${claim.metadata?.labels?.[CLUSTER_LABEL]}-${nameOf(claim).split("-").at(-1)}`;
}

/** Describes a claim's actual and requested size, such as "data-db-0 has 1Gi of 2Gi". */
function sizesOf(claim: V1PersistentVolumeClaim): string {
  return `${nameOf(claim)} has ${capacityOf(claim) ?? "?"} of ${requestedStorage(claim) ?? "?"}`;
}

/** Returns advice on what to do if the expansion stalls, as text to append to `sizesOf`. */
function nextStepOf(claim: V1PersistentVolumeClaim): string {
  return waitsForFileSystem(claim)
    ? `: its file system is about to grow. If that doesn't happen, the storage driver needs a new pod: kubectl delete pod ${podNameOf(claim)} (the primary last).`
    : `. If that doesn't change, see: kubectl describe pvc ${nameOf(claim)}.`;
}
