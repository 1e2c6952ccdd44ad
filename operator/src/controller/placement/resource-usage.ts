import type { V1Container, V1PersistentVolumeClaim, V1Pod } from "@kubernetes/client-node";
import { parseQuantity } from "../../base/quantity.ts";

/** The tolerance for comparisons, because sums of fractions such as `100m` aren't exact. */
const ROUNDING = 1e-6;

/** Whether an amount of a resource is above its limit by more than a rounding error. */
export function exceeds(amount: number, limit: number): boolean {
  return amount > limit + ROUNDING;
}

/**
 * Returns a pod's effective request or limit for a resource, as the scheduler and quotas count it.
 * Ordinary init containers run before the others, so only their peak counts.
 */
export function podAmount({ spec }: V1Pod, kind: "requests" | "limits", resource: string): number {
  const of = ({ resources }: Pick<V1Container, "resources">): number =>
    parseQuantity(resources?.[kind]?.[resource] ?? resources?.limits?.[resource] ?? 0);
  let running = 0;
  let peak = 0;
  for (const container of spec?.initContainers ?? []) {
    if (container.restartPolicy === "Always") running += of(container);
    else peak = Math.max(peak, running + of(container));
  }
  for (const container of spec?.containers ?? []) running += of(container);
  return Math.max(running, peak, of(spec ?? {})) + parseQuantity(spec?.overhead?.[resource] ?? 0);
}

/** Returns how much a pod uses of the ResourceQuota entry `name`, such as `limits.cpu`. */
export function podUsage(pod: V1Pod, name: string): number {
  if (name === "pods" || name === "count/pods") return 1;
  const kind = name.startsWith("limits.") ? "limits" : "requests";
  return podAmount(pod, kind, name.replace(/^(limits|requests)\./, ""));
}

/**
 * Returns how much a volume claim uses of the ResourceQuota entry `name`, such as
 * `requests.storage`, in bytes or as a count.
 */
export function claimUsage({ spec }: V1PersistentVolumeClaim, name: string): number {
  const [, storageClass] = /^(.*)\.storageclass\.storage\.k8s\.io\//.exec(name) ?? [];
  if (storageClass !== undefined && storageClass !== spec?.storageClassName) return 0;
  return name.endsWith("storage") ? parseQuantity(spec?.resources?.requests?.["storage"] ?? 0) : 1;
}

/**
 * Returns whether a dry run has failed only because a quota still counts the object that is to be
 * replaced. Quotas are checked last, so everything else has accepted the new object. `freed`
 * returns how much of a quota entry the old object uses.
 */
export function fitsAfterDeletion(refusal: string, freed: (name: string) => number): boolean {
  const match = /exceeded quota: \S+, requested: (\S+), used: (\S+), limited: (\S+)/.exec(refusal);
  if (match === null) return false;
  const [requested, used, limited] = match.slice(1).map(amountsOf);
  return [...(requested ?? [])].every(
    ([name, amount]) =>
      !exceeds((used?.get(name) ?? 0) - freed(name) + amount, limited?.get(name) ?? 0),
  );
}

/** Parses `limits.cpu=1,pods=3`. */
function amountsOf(list: string): ReadonlyMap<string, number> {
  const entries = list.split(",").map((entry) => entry.split("="));
  return new Map(entries.map(([name = "", quantity = ""]) => [name, parseQuantity(quantity)]));
}
