/** Checks the adopted pod's data while its master serves, and copies it once that has stopped. */
import { posix } from "node:path";
import { dataVolume, type MetaMasterCluster } from "../../../crds/src/index.ts";
import { claimTemplate } from "../../../operator/src/objects/claim-template.ts";
import { fieldsOf } from "../../../sidecar/src/base/text/json.ts";
import { firstUploadText } from "../../../sidecar/src/tools/cli/first-upload-text.ts";
import type { CommandContext } from "../command-context.ts";
import type { Objects } from "./objects.ts";
import type { Cutover, Original } from "./record.ts";
import { runVolumeJob, type ClaimMount } from "./volume-job.ts";
import { sourceClaim } from "./volume-layout.ts";

const SOURCE = "/source";
const TARGET = "/target";

/** Returns the name of the first member's PersistentVolumeClaim. */
export function firstClaim(cluster: MetaMasterCluster): string {
  return claimOfMember(cluster, `${cluster.metadata.name}-0`);
}

/** Returns the name of a member's PersistentVolumeClaim. */
export function claimOfMember({ spec }: MetaMasterCluster, member: string): string {
  return `${dataVolume(spec)}-${member}`;
}

/** Creates the first member's claim as its StatefulSet would, unless it exists. */
export async function ensureFirstClaim(
  objects: Objects,
  cluster: MetaMasterCluster,
): Promise<void> {
  const name = firstClaim(cluster);
  if ((await objects.find("PersistentVolumeClaim", name)) !== undefined) return;
  const { metadata, spec } = claimTemplate(cluster);
  await objects.create("PersistentVolumeClaim", { metadata: { ...metadata, name }, spec });
}

/**
 * Runs a Job beside the adopted pod, which checks that the sidecar can read the data, that it has a
 * RocksDB database that `durability` can protect, and that a copy would fit. The Job also shows
 * that the pod's node has room for a sidecar, and pulls its image there. Throws a `Failure` if a
 * check fails.
 */
export async function checkData(
  context: CommandContext,
  objects: Objects,
  cutover: Cutover,
  timeout: number,
): Promise<void> {
  const { cluster, sidecar, original } = cutover;
  const { durability } = cluster.spec;
  const sources = sourceMounts(original);
  if (original.isCopy) await ensureFirstClaim(objects, cluster);

  const claims = await Promise.all(
    sources.map(({ claim }) => objects.find("PersistentVolumeClaim", claim)),
  );
  if (claims.some((claim) => claim?.spec?.accessModes?.includes("ReadWriteOncePod"))) {
    context.printNote(
      "warning: The data can't be checked beforehand, because its volume is ReadWriteOncePod.",
    );
    return;
  }

  context.printNote(`Checking the data of ${original.pod}.`);
  const result = await runVolumeJob(context, objects, {
    cluster,
    sidecar,
    name: `${cluster.metadata.name}-check`,
    command: [
      ...copyCommand(original),
      "--check",
      ...(durability === "OnReply" ? ["--on-reply"] : []),
      ...cluster.spec.exclude.map((glob) => `--exclude=${glob}`),
    ],
    mounts: [...sources, ...targetMounts(cutover)],
    node: (await objects.find("Pod", original.pod))?.spec?.nodeName,
    timeout,
  });
  const { bytes } = fieldsOf(result);
  if (typeof bytes === "number") context.printNote(firstUploadText(durability, bytes));
}

/**
 * Copies the adopted pod's data to the first member's volume. `generation` is that of the stopped
 * StatefulSet. A copy that an interrupted cutover has started is awaited, but only if it has the
 * same generation, which shows that the old master has not run since.
 */
export async function copyData(
  context: CommandContext,
  objects: Objects,
  cutover: Cutover,
  { timeout, generation }: { readonly timeout: number; readonly generation: number },
): Promise<void> {
  const { cluster, sidecar, original } = cutover;
  context.printNote(`Copying the data of ${original.pod} to the claim ${firstClaim(cluster)}.`);
  await runVolumeJob(context, objects, {
    cluster,
    sidecar,
    name: `${cluster.metadata.name}-copy-${generation}`,
    command: copyCommand(original),
    mounts: [...sourceMounts(original), ...targetMounts(cutover)],
    timeout,
  });
}

function copyCommand({ isCopy }: Original): [string, ...string[]] {
  return ["copy-volumes", `--source=${SOURCE}`, ...(isCopy ? [`--to=${TARGET}`] : [])];
}

function sourceMounts({ sources, pod }: Original): ClaimMount[] {
  return sources.map((source) => ({
    claim: sourceClaim(source, pod),
    mountPath: posix.join(SOURCE, source.folder),
    subPath: source.subPath,
    readOnly: true,
  }));
}

function targetMounts({ cluster, original }: Cutover): ClaimMount[] {
  return original.isCopy ? [{ claim: firstClaim(cluster), mountPath: TARGET }] : [];
}
