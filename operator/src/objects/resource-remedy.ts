import type { V1Container, V1PodSpec } from "@kubernetes/client-node";
import { SIDECAR_CONTAINER, WATCHDOG_CONTAINER } from "../../../crds/src/index.ts";
import { amountOf } from "../base/quantity.ts";

const STORAGE = "spec.volumeClaimTemplate.spec.resources.requests.storage";
const RESOURCE = "(cpu|memory|ephemeral-storage)";
/** The API server names containers only here. */
const MISSING = new RegExp(`(?:(limits|requests)\\.)?${RESOURCE} for: ([a-z0-9,-]+)`, "g");
const RANGE = new RegExp(
  `(max|min)imum ${RESOURCE} usage per (Container|Pod) is (\\w+(?:\\.\\w+)?)`,
  "g",
);
const RATIO = new RegExp(
  `${RESOURCE} max limit to request ratio per (Container|Pod) is ([\\w.]*\\w)`,
  "g",
);
/** The default limit of a LimitRange is below the request. */
const BELOW_REQUEST = new RegExp(
  `spec\\.(initContainers|containers)\\[(\\d+)\\]\\.resources\\.requests: [^:]+: "[^"]+": must be less than or equal to ${RESOURCE} limit`,
  "g",
);
const EXCEEDED = new RegExp(`(?:(limits|requests)\\.)?${RESOURCE}=`, "g");

/**
 * The fields of the spec to set if a ResourceQuota or LimitRange has refused a pod or its claim, as
 * a sentence. Undefined: `refusal` is about something else.
 */
export function resourceRemedy(refusal: string, pod: V1PodSpec | undefined): string | undefined {
  const requested = /exceeded quota: \S+ requested: (\S+)/.exec(refusal)?.[1] ?? "";
  if (
    /storage usage per PersistentVolumeClaim/.test(refusal) ||
    /requests\.storage=/.test(requested)
  )
    return `Change ${STORAGE}, or the namespace's limit.`;
  if (pod === undefined) return undefined;
  const all = [...(pod.initContainers ?? []), ...pod.containers];
  const lower = [...requested.matchAll(EXCEEDED)].flatMap(([, kind = "requests", resource]) =>
    all.map((each) => fieldOf(each, kind, resource)),
  );
  if (lower.length > 0) return `Raise the quota, or lower ${lower.join(", ")}.`;
  const fields = new Set([...missing(refusal, all), ...outOfRange(refusal, all)]);
  for (const [, list, index, resource] of refusal.matchAll(BELOW_REQUEST)) {
    const container = (list === "containers" ? pod.containers : pod.initContainers)?.[
      Number(index)
    ];
    if (container !== undefined) fields.add(fieldOf(container, "limits", resource));
  }
  return fields.size === 0 ? undefined : `Set ${[...fields].join(", ")}.`;
}

function missing(refusal: string, all: readonly V1Container[]): string[] {
  return [...refusal.matchAll(MISSING)].flatMap(([, kind = "requests", resource, names = ""]) =>
    all
      .filter(({ name }) => names.split(",").includes(name))
      .map((each) => fieldOf(each, kind, resource)),
  );
}

function outOfRange(refusal: string, all: readonly V1Container[]): string[] {
  const ranges = [...refusal.matchAll(RANGE)].flatMap(([, end, resource = "", per, bound = ""]) => {
    const [kind, sign] = end === "max" ? (["limits", 1] as const) : (["requests", -1] as const);
    return all
      .filter(
        (each) => per === "Pod" || sign * amount(each, kind, resource) > sign * amountOf(bound),
      )
      .map((each) => fieldOf(each, kind, resource));
  });
  const ratios = [...refusal.matchAll(RATIO)].flatMap(([, resource = "", per, bound = ""]) => {
    const ratioOf = (each: V1Container): number =>
      amount(each, "limits", resource) / amount(each, "requests", resource);
    // NaN: a value is missing.
    return all
      .filter((each) => per === "Pod" || !(ratioOf(each) <= amountOf(bound)))
      .map((each) => fieldOf(each, "limits", resource));
  });
  return [...ranges, ...ratios];
}

function amount({ resources }: V1Container, kind: "limits" | "requests", name: string): number {
  return amountOf(resources?.[kind]?.[name] ?? "");
}

function fieldOf({ name }: V1Container, kind: string, resource = ""): string {
  if (name === SIDECAR_CONTAINER) return `spec.sidecar.resources.${kind}.${resource}`;
  if (name === WATCHDOG_CONTAINER) return `spec.sidecar.watchdogResources.${kind}.${resource}`;
  return `resources.${kind}.${resource} of container ${name} in spec.template`;
}
