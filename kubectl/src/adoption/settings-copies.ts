/**
 * The master of a group must be configured as a group of one. If that setting is in a ConfigMap,
 * the members need a copy of their own. The old pods must keep the original, because they are
 * started again if the cutover fails, and each of them would then lead a group by itself.
 */
import type { V1ConfigMap, V1PodSpec } from "@kubernetes/client-node";
import { isDeepStrictEqual } from "node:util";
import { nameOf } from "../../../operator/src/base/object.ts";
import { allContainers } from "../../../operator/src/objects/user-pod.ts";
import type { Objects } from "./objects.ts";
import { refusal, type Workload } from "./workload.ts";

/** Returns the copies of the ConfigMaps of a group. A single pod's ConfigMaps are not copied. */
export function configMapCopies(workload: Workload): V1ConfigMap[] {
  return copied(workload).map((original) => ({
    apiVersion: "v1",
    kind: "ConfigMap",
    metadata: {
      name: copyName(workload, nameOf(original)),
      namespace: original.metadata?.namespace ?? "",
    },
    ...(original.data && { data: original.data }),
    ...(original.binaryData && { binaryData: original.binaryData }),
  }));
}

/**
 * Throws a `Failure` if the members' copies still name another pod of the group, and nobody has
 * edited any of them. The master would then wait for votes, after the old group is gone.
 */
export async function refuseUneditedCopies(
  objects: Pick<Objects, "find">,
  workload: Workload,
): Promise<void> {
  const printed = configMapCopies(workload);
  for (const copy of printed) {
    const applied = await objects.find("ConfigMap", nameOf(copy));
    if (!isDeepStrictEqual(applied?.data, copy.data)) return;
  }

  for (const copy of printed) {
    const texts = Object.values(copy.data ?? {});
    const peer = workload.podNames.find(
      (name) => name !== workload.podName && texts.some((text) => text.includes(name)),
    );
    if (peer === undefined) continue;
    throw refusal(
      workload,
      `The ConfigMap ${nameOf(copy)} still has the settings of the whole group, which include ${peer}. The master will run alone, and would wait for the others.`,
      "Make it a group of one in the file that `adopt` printed, and apply that file again. If these settings are right as they are, add a comment to them.",
    );
  }
}

/** Changes `pod` so that it refers to the copies from `configMapCopies`. */
export function referToCopies(pod: V1PodSpec, workload: Workload): void {
  const { volumes = [] } = pod;
  const containers = allContainers(pod);
  const references = [
    ...containers.flatMap(({ env = [] }) => env.map(({ valueFrom }) => valueFrom?.configMapKeyRef)),
    ...containers.flatMap(({ envFrom = [] }) => envFrom.map(({ configMapRef }) => configMapRef)),
    ...volumes.map(({ configMap }) => configMap),
    ...volumes.flatMap(({ projected }) => projected?.sources?.map(({ configMap }) => configMap)),
  ];
  const names = copied(workload).map(nameOf);
  for (const reference of references) {
    if (reference?.name !== undefined && names.includes(reference.name)) {
      reference.name = copyName(workload, reference.name);
    }
  }
}

function copied({ podNames, configMaps }: Workload): V1ConfigMap[] {
  // Kubernetes keeps its own certificate up to date.
  return podNames.length > 1
    ? configMaps.filter((each) => nameOf(each) !== "kube-root-ca.crt")
    : [];
}

function copyName({ podName }: Workload, name: string): string {
  return `${podName}-${name}`;
}
