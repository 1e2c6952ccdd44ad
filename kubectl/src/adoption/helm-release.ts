/**
 * Helm deletes or restores what its stored manifests list, whatever the live objects say. So the
 * objects that the members need are removed from the manifests of all revisions, and lose the
 * annotation by which Helm recognizes them. `helm uninstall` and `helm rollback` then pass them by.
 * `helm upgrade` refuses, before it changes anything, while the chart still renders one of them.
 *
 * Deleting Helm's records instead would not work for a subchart, whose release has other objects
 * too.
 */
import type { KubernetesObject, V1Secret } from "@kubernetes/client-node";
import { gunzipSync, gzipSync } from "node:zlib";
import { parseDocument } from "yaml";
import * as z from "zod";
import type { Spec } from "../../../crds/src/index.ts";
import { nameOf } from "../../../operator/src/base/object.ts";
import { isObject } from "../../../sidecar/src/base/text/json.ts";
import { Failure } from "../failure.ts";
import { findKept, indirectNeeds, type Named, type Needed } from "./needed-objects.ts";
import { unlessRefused, type Objects, type Reference } from "./objects.ts";
import type { Workload } from "./workload.ts";

const RELEASE_ANNOTATION = "meta.helm.sh/release-name";
const NAMESPACE_ANNOTATION = "meta.helm.sh/release-namespace";
/** Matches those of the needed kinds that have no namespace. */
const CLUSTER_SCOPED = /^Cluster|^Namespace$|Class$/;

/** The part of Helm's stored release that this file reads (docs/private-apis.md). */
const storedRelease = z.looseObject({
  manifest: z.string().default(""),
  hooks: z
    .array(z.looseObject({ name: z.string(), events: z.array(z.string()).nullish() }))
    .nullish(),
});

/** A Helm release, and those of its objects that the members need or replace. */
export interface HelmRelease {
  readonly name: string;
  readonly namespace: string;
  readonly objects: readonly Reference[];
  /** Further objects that leave the revisions if they are in them. An upgrade takes them back. */
  readonly spared?: readonly Named[];
}

/**
 * Returns the release that the StatefulSet belongs to, with the objects that must leave it. Returns
 * undefined if Helm doesn't manage the StatefulSet.
 */
export async function findRelease(
  objects: Objects,
  workload: Workload,
  spec: Spec,
): Promise<HelmRelease | undefined> {
  const { annotations = {} } = workload.set.metadata ?? {};
  const name = annotations[RELEASE_ANNOTATION];
  const namespace = annotations[NAMESPACE_ANNOTATION] ?? objects.namespace;
  if (name === undefined) return undefined;

  const needed = await findKept(objects, workload, spec);
  const candidates: Needed[] = [
    { kind: "StatefulSet", name: workload.name, live: workload.set },
    ...workload.budgets.map((live): Needed => ({
      kind: "PodDisruptionBudget",
      name: nameOf(live),
      live,
    })),
    ...needed,
  ];
  const own = candidates.filter(({ live }) => {
    const owner = live?.metadata?.annotations ?? {};
    return owner[RELEASE_ANNOTATION] === name && owner[NAMESPACE_ANNOTATION] === namespace;
  });
  return {
    name,
    namespace,
    objects: own.map((each) => ({ kind: each.kind, name: each.name })),
    spared: indirectNeeds(needed, spec, objects.namespace),
  };
}

/**
 * Fetches the Secrets in which Helm stores the revisions of a release. Throws a `Failure` if Helm
 * is changing the release.
 */
async function readRevisions(objects: Objects, release: HelmRelease): Promise<V1Secret[]> {
  const selector = `owner=helm,name=${release.name}`;
  const revisions = await objects.list("Secret", selector);
  const [newest] = revisions.toSorted((a, b) => versionOf(b) - versionOf(a));
  const status = newest?.metadata?.labels?.["status"] ?? "";
  if (status.startsWith("pending") || status === "uninstalling") {
    throw new Failure(
      `The Helm release ${release.name} has the status ${status}.`,
      "Wait until Helm has finished, or roll the release back.",
    );
  }
  return revisions;
}

/** Like `readRevisions`, but also throws a `Failure` if there are none. */
export async function requireRevisions(
  objects: Objects,
  release: HelmRelease,
): Promise<V1Secret[]> {
  const revisions = await readRevisions(objects.inNamespace(release.namespace), release);
  if (revisions.length > 0) return revisions;
  throw new Failure(
    `The StatefulSet belongs to the Helm release ${release.name}, but the namespace ${release.namespace} has no Secrets of that release.`,
    `Only Helm's default storage is supported. If the release is gone, remove the annotation ${RELEASE_ANNOTATION} from the StatefulSet.`,
  );
}

function versionOf({ metadata }: V1Secret): number {
  return Number(metadata?.labels?.["version"]);
}

/**
 * Returns the names of the hooks that Helm runs for this release after its installation. They can
 * do anything, such as delete volumes. Throws like `requireRevisions` if the release is unusable.
 */
export async function laterHooks(objects: Objects, release: HelmRelease): Promise<string[]> {
  const revisions = await requireRevisions(objects, release);
  const hooks = revisions.flatMap((secret) => decode(secret).hooks ?? []);
  const later = hooks.filter(({ events }) =>
    events?.some((event) => /-(delete|rollback|upgrade)$/.test(event)),
  );
  return [...new Set(later.map(({ name }) => name))];
}

/**
 * Takes `release.objects` out of all revisions of the release, and removes Helm's annotation from
 * them. It can be repeated. Throws a `Failure` if Helm is changing the release.
 */
export async function takeFromRelease(objects: Objects, release: HelmRelease): Promise<void> {
  const storage = objects.inNamespace(release.namespace);
  for (const secret of await readRevisions(storage, release)) {
    const stored = decode(secret);
    const manifest = withoutObjects(stored.manifest, release, objects.namespace);
    if (manifest === stored.manifest) continue;
    const { resourceVersion } = secret.metadata ?? {};
    const data = { release: encode({ ...stored, manifest }) };
    await storage.patch("Secret", nameOf(secret), { metadata: { resourceVersion }, data });
  }
  await annotate(objects, release, { [RELEASE_ANNOTATION]: null });
}

/**
 * Annotates the objects that still exist, so that the next `helm upgrade` takes them back. The
 * earlier revisions lack them, so a rollback must be told not to delete them.
 */
export async function returnToRelease(objects: Objects, release: HelmRelease): Promise<void> {
  const annotations = { [RELEASE_ANNOTATION]: release.name, "helm.sh/resource-policy": "keep" };
  await annotate(objects, release, annotations);
}

async function annotate(
  objects: Objects,
  release: HelmRelease,
  annotations: object,
): Promise<void> {
  const metadata = { annotations };
  for (const { kind, name } of release.objects) {
    await unlessRefused(404, objects.patch(kind, name, { metadata }));
  }
}

/** Returns the annotations for a StatefulSet that Helm must not take back. */
export function withoutRelease(annotations: Record<string, string> = {}): Record<string, string> {
  const { [RELEASE_ANNOTATION]: _owner, ...others } = annotations;
  return others;
}

/**
 * Removes the objects of `release`, which are in `namespace`, from a stream of YAML documents.
 * Documents without such an object stay as they are.
 */
export function withoutObjects(manifest: string, release: HelmRelease, namespace: string): string {
  const taken = [...release.objects, ...(release.spared ?? [])];
  const isTaken = (object: unknown): boolean => {
    const { kind, metadata }: KubernetesObject = isObject(object) ? object : {};
    const isHere =
      CLUSTER_SCOPED.test(kind ?? "") || (metadata?.namespace || release.namespace) === namespace;
    return isHere && taken.some((each) => each.kind === kind && each.name === metadata?.name);
  };

  const documents = manifest.split(/^(?=---(?:\s|$))/m).map((text) => {
    const object: unknown = parseDocument(text, { uniqueKeys: false }).toJS();
    if (isTaken(object)) return "";
    const items: unknown = isObject(object) ? object["items"] : undefined;
    if (!Array.isArray(items) || !items.some(isTaken)) return text;
    const rest = { ...Object(object), items: items.filter((item) => !isTaken(item)) };
    return `---\n${JSON.stringify(rest)}\n`;
  });
  return documents.join("");
}

/** Helm stores a release as gzipped JSON in base64, which the Secret encodes once more. */
function decode(secret: V1Secret): z.output<typeof storedRelease> {
  try {
    const inner = Buffer.from(secret.data?.["release"] ?? "", "base64").toString();
    return storedRelease.parse(JSON.parse(gunzipSync(Buffer.from(inner, "base64")).toString()));
  } catch (error) {
    const message = `The Secret ${nameOf(secret)} doesn't hold a Helm release in a known format.`;
    throw new Failure(message, "Check the release with: helm history", error);
  }
}

function encode(stored: object): string {
  return Buffer.from(gzipSync(JSON.stringify(stored)).toString("base64")).toString("base64");
}
