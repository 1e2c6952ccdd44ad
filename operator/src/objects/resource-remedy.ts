import type { V1Container, V1PodSpec } from "@kubernetes/client-node";
import { KEEPER_PREFIX } from "../../../api/src/image-keepers.ts";
import { SIDECAR_CONTAINER, WATCHDOG_CONTAINER } from "../../../crds/src/index.ts";
import { parseQuantity } from "../base/quantity.ts";
import { allContainers } from "./user-pod.ts";

const STORAGE = "spec.volumeClaimTemplate.spec.resources.requests.storage";
const RESOURCE = "(cpu|memory|ephemeral-storage)";
/**
 * Matches a quota's error about a missing request or limit. Only this error has container names.
 */
const MISSING = new RegExp(`(?:(limits|requests)\\.)?${RESOURCE} for: ([a-z0-9,-]+)`, "g");
/** Matches the error about a value outside the minimum or maximum of a LimitRange. */
const RANGE = new RegExp(
  `(max|min)imum ${RESOURCE} usage per (Container|Pod) is (\\w+(?:\\.\\w+)?)`,
  "g",
);
/** Matches the error about a ratio of limit to request that a LimitRange forbids. */
const RATIO = new RegExp(
  `${RESOURCE} max limit to request ratio per (Container|Pod) is ([\\w.]*\\w)`,
  "g",
);
/** Matches the error that results if the default limit of a LimitRange is below the request. */
const BELOW_REQUEST = new RegExp(
  `spec\\.(initContainers|containers)\\[(\\d+)\\]\\.resources\\.requests: [^:]+: "[^"]+": must be less than or equal to ${RESOURCE} limit`,
  "g",
);
/** Matches each requested resource in the error about an exceeded quota. */
const EXCEEDED = new RegExp(`(?:(limits|requests)\\.)?${RESOURCE}=`, "g");

/**
 * Returns a sentence that says which fields of the spec to change, after a ResourceQuota or
 * LimitRange has refused a pod or its PersistentVolumeClaim. Returns undefined if `refusal`, the
 * API server's message, is about something else.
 */
export function resourceRemedy(refusal: string, pod: V1PodSpec | undefined): string | undefined {
  const requested = /exceeded quota: \S+ requested: (\S+)/.exec(refusal)?.[1] ?? "";
  if (
    /storage usage per PersistentVolumeClaim/.test(refusal) ||
    /requests\.storage=/.test(requested)
  ) {
    return `Change ${STORAGE}, or the namespace's limit.`;
  }

  if (pod === undefined) return undefined;
  const all = allContainers(pod);
  const lower = [...requested.matchAll(EXCEEDED)].flatMap(([, kind = "requests", resource]) =>
    all.map((each) => fieldOf(each, kind, resource)),
  );
  if (lower.length > 0) return `Raise the quota, or lower ${lower.join(", ")}.`;

  const fields = new Set([...missingFields(refusal, all), ...outOfRangeFields(refusal, all)]);
  for (const [, list, index, resource] of refusal.matchAll(BELOW_REQUEST)) {
    const containers = list === "containers" ? pod.containers : pod.initContainers;
    const container = containers?.[Number(index)];
    if (container !== undefined) fields.add(fieldOf(container, "limits", resource));
  }
  return fields.size === 0 ? undefined : `Set ${[...fields].join(", ")}.`;
}

/** Returns the spec fields of the requests and limits that `refusal` reports as missing. */
function missingFields(refusal: string, all: readonly V1Container[]): string[] {
  return [...refusal.matchAll(MISSING)].flatMap(([, kind = "requests", resource, names = ""]) =>
    all
      .filter(({ name }) => names.split(",").includes(name))
      .map((each) => fieldOf(each, kind, resource)),
  );
}

/**
 * Returns the spec fields that violate the minimum, maximum or ratio of a LimitRange in `refusal`.
 * For a bound on the whole pod, it returns the field of every container.
 */
function outOfRangeFields(refusal: string, all: readonly V1Container[]): string[] {
  const ranges = [...refusal.matchAll(RANGE)].flatMap(([, end, resource = "", per, bound = ""]) => {
    const kind = end === "max" ? "limits" : "requests";
    const violatesBound = (each: V1Container): boolean => {
      const value = amount(each, kind, resource);
      return end === "max" ? value > parseQuantity(bound) : value < parseQuantity(bound);
    };
    return all
      .filter((each) => per === "Pod" || violatesBound(each))
      .map((each) => fieldOf(each, kind, resource));
  });

  const ratios = [...refusal.matchAll(RATIO)].flatMap(([, resource = "", per, bound = ""]) => {
    const ratioOf = (each: V1Container): number =>
      amount(each, "limits", resource) / amount(each, "requests", resource);
    // The comparison is negated so that it includes NaN, which means that a value is missing.
    return all
      .filter((each) => per === "Pod" || !(ratioOf(each) <= parseQuantity(bound)))
      .map((each) => fieldOf(each, "limits", resource));
  });

  return [...ranges, ...ratios];
}

/**
 * Returns a container's limit or request for the resource `name` as a number, or NaN if it is
 * unset.
 */
function amount({ resources }: V1Container, kind: "limits" | "requests", name: string): number {
  return parseQuantity(resources?.[kind]?.[name] ?? "");
}

/** Says where in the spec a container's request or limit for a resource is set. */
function fieldOf({ name }: V1Container, kind: string, resource = ""): string {
  if (name === SIDECAR_CONTAINER) return `spec.sidecar.resources.${kind}.${resource}`;
  if (name === WATCHDOG_CONTAINER || name.startsWith(KEEPER_PREFIX)) {
    return `spec.sidecar.watchdogResources.${kind}.${resource}`;
  }
  return `resources.${kind}.${resource} of container ${name} in spec.template`;
}
