/**
 * A member has one data volume. The only pod of a StatefulSet keeps its volume if it has just one,
 * from a claim template, and mounts all of it. In every other case, one pod's data is copied to a
 * new volume, where each container finds it under the same paths as before.
 */
import type { V1Container, V1VolumeMount } from "@kubernetes/client-node";
import { posix } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { dataVolume, type Spec } from "../../../crds/src/index.ts";
import { allContainers, masterContainerOf } from "../../../operator/src/objects/user-pod.ts";
import { claimsFrom, dataVolumesOf, existingClaimsOf, refusal, type Workload } from "./workload.ts";

/** The name of the new volume. It differs from the old names, so that the old claims stay. */
const COPY_VOLUME = "replicated";
/** Where the whole new volume is mounted, if the master mounts only parts of it. */
const COPY_DIRECTORY = "/metamaster/data";

/** A directory of an old volume, and its place on the members' volume. */
export interface Source {
  /** The name of the pod's volume, which is that of its claim template if it has one. */
  readonly template: string;
  /** The name of the claim, if it is not from a template. */
  readonly claim?: string | undefined;
  /** The directory on the old volume, or "" for all of it. */
  readonly subPath: string;
  /** The directory on the members' volume, or "" for its root. */
  readonly folder: string;
}

/** Where the members keep the data of the old volumes. */
export interface VolumeLayout {
  /** The name of the members' volume. */
  readonly volume: string;
  readonly dataDirectory: string;
  /** Whether the members' first volume is a copy. If not, it is the adopted pod's own volume. */
  readonly isCopy: boolean;
  readonly sources: readonly Source[];
}

/**
 * Returns the container that runs the master: the one named `wanted`, or else the only one that
 * mounts a claim. Throws a `Failure` if there is none, or if there are several.
 */
export function findMaster(workload: Workload, wanted: string | undefined): V1Container {
  const templates = dataVolumesOf(workload);
  const candidates = workload.template.containers.filter(
    (container) => claimMounts(container, templates).length > 0,
  );
  if (candidates.length === 0) {
    throw refusal(
      workload,
      "None of its containers mounts a claim of its own.",
      "If the data is on another kind of volume, follow the steps by hand in docs/guides/your-master.md#start-from-existing-data.",
    );
  }

  const [master, other] = candidates.filter(({ name }) => name === (wanted ?? name));
  if (master !== undefined && other === undefined) return master;
  const names = candidates.map(({ name }) => name).join(", ");
  throw refusal(
    workload,
    `These containers mount its data: ${names}.`,
    "Pass the one that runs the master with --container.",
  );
}

/**
 * Decides where the members keep the data, and whether it must be copied. If the master mounts
 * several directories, the new volume is mounted at `directory`. Throws a `Failure` if the user has
 * chosen a directory that doesn't fit the master's claims.
 */
export function volumeLayout(
  workload: Workload,
  master: V1Container,
  directory = COPY_DIRECTORY,
): VolumeLayout {
  const templates = dataVolumesOf(workload);
  const existing = existingClaimsOf(workload);
  const own = claimMounts(master, templates);
  const all = allContainers(workload.template).flatMap((each) => claimMounts(each, templates));
  const outermost = withoutContained([...own, ...all]);
  // The value of an expression is unknown, so such a mount counts as one of the whole volume.
  const isMastersPath = (mount: V1VolumeMount): boolean =>
    own.includes(mount) && mount.subPathExpr === undefined;

  const [root, second] = outermost;
  if (root === undefined || second !== undefined || !isMastersPath(root)) {
    const isChosen = directory !== COPY_DIRECTORY;
    if (isChosen) checkDirectory(workload, master, outermost.filter(isMastersPath), directory);

    // The sidecar finds the `wal_dir` of a database only in a folder that is named after its path.
    const sources = outermost.map((mount) => {
      const part = partOf(mount);
      const path = isMastersPath(mount)
        ? posix.relative(isChosen ? directory : "/", mount.mountPath)
        : `volumes/${part.template}/${part.subPath}`;
      return {
        ...part,
        claim: existing.get(mount.name),
        folder: posix.resolve("/", path).slice(1),
      };
    });
    return { volume: copyVolume(workload), dataDirectory: directory, isCopy: true, sources };
  }

  const isOnlyPod = workload.podNames.length === 1 && workload.podName === `${workload.name}-0`;
  const isCopy = !isOnlyPod || templates.length > 1 || existing.size > 0 || subPathOf(root) !== "";
  return {
    volume: isCopy ? copyVolume(workload) : root.name,
    dataDirectory: root.mountPath.replace(/\/+$/, ""),
    isCopy,
    sources: [{ ...partOf(root), claim: existing.get(root.name), folder: "" }],
  };
}

/**
 * Returns the name of the new volume. After `leave`, a master runs on a member's claim, and a
 * second adoption needs other names for its claims.
 */
function copyVolume(workload: Workload): string {
  const used = [...existingClaimsOf(workload).values()];
  const isTaken = claimsFrom(workload.claims, COPY_VOLUME, workload.name).some((claim) =>
    used.includes(claim),
  );
  return isTaken ? `${COPY_VOLUME}-again` : COPY_VOLUME;
}

/**
 * Throws a `Failure` unless the whole new volume can be mounted at `directory`. That mount hides
 * the image's files there, so `directory` must be the nearest common parent of the `claims`.
 */
function checkDirectory(
  workload: Workload,
  master: V1Container,
  claims: readonly V1VolumeMount[],
  directory: string,
): void {
  const paths = claims.map(({ mountPath }) => mountPath);
  const parent = commonParent(paths);
  const leaveOut = "Leave out --data-directory.";
  if (parent === "/") {
    throw refusal(workload, "The master's claims have no parent directory in common.", leaveOut);
  }
  if (directory !== parent) {
    throw refusal(
      workload,
      `The master mounts its claims at ${paths.join(" and ")}, so their directory is ${parent}, and not ${directory}.`,
      `If the master needs no other files in it, pass --data-directory ${parent}. Otherwise leave that option out.`,
    );
  }

  const other = master.volumeMounts?.find(({ mountPath }) => posix.resolve(mountPath) === parent);
  if (other !== undefined) {
    throw refusal(workload, `The master mounts the volume ${other.name} at ${parent}.`, leaveOut);
  }
  const [program = ""] = master.command ?? [];
  const isMounted = master.volumeMounts?.some(({ mountPath }) => isWithin(program, mountPath));
  if (isWithin(program, parent) && isMounted !== true) {
    throw refusal(workload, `A volume at ${parent} would hide the program ${program}.`, leaveOut);
  }
}

/** Returns the deepest directory above all these absolute paths, or "/" if there are no paths. */
function commonParent(paths: readonly string[]): string {
  const parents = paths.map((path) => posix.dirname(posix.resolve(path)));
  let parent = parents[0] ?? "/";
  for (const each of parents) {
    while (!isWithin(each, parent)) parent = posix.dirname(parent);
  }
  return parent;
}

/** Whether `path` is absolute, and is `directory` or lies below it. */
function isWithin(path: string, directory: string): boolean {
  return posix.isAbsolute(path) && posix.relative(directory, path).split("/")[0] !== "..";
}

/**
 * Returns the master's mounts on a member. A member always mounts the whole volume at
 * `dataDirectory`. If a folder already appears at its old path through that mount, it gets no mount
 * of its own.
 */
export function masterMounts(layout: VolumeLayout, master: V1Container): V1VolumeMount[] {
  const { volume, dataDirectory } = layout;
  const moved = (master.volumeMounts ?? []).map((mount) => movedMount(layout, mount));
  const inside = moved.filter(({ mountPath }) => isWithin(mountPath, dataDirectory));
  const showsVolume = (mount: V1VolumeMount): boolean =>
    mount.name === volume &&
    mount.readOnly !== true &&
    mount.subPathExpr === undefined &&
    subPathOf(mount) === posix.relative(dataDirectory, mount.mountPath);
  // A mount inside `dataDirectory` that shows other files hides that part of the volume. So a
  // folder below such a mount still needs its own.
  const isNeedless = (mount: V1VolumeMount): boolean =>
    inside.includes(mount) &&
    mount.subPath !== undefined &&
    inside.filter(({ mountPath }) => isWithin(mount.mountPath, mountPath)).every(showsVolume);

  const kept = moved.filter((mount) => !isNeedless(mount));
  if (kept.length === moved.length) return moved;
  const hasWholeVolume = kept.some(({ mountPath }) => posix.resolve(mountPath) === dataDirectory);
  return hasWholeVolume ? kept : [{ name: volume, mountPath: dataDirectory }, ...kept];
}

/**
 * Whether a resource still mounts its volume as `layout` requires. If someone has edited one of
 * these paths, the master would find an empty folder instead of its data.
 */
export function hasLayout(spec: Spec, layout: VolumeLayout, master: V1Container): boolean {
  const pathsOf = (mounts: readonly V1VolumeMount[] = []): string[] =>
    mounts
      .filter(({ name }) => name === layout.volume)
      .map((mount) => `${mount.subPathExpr ?? subPathOf(mount)}:${mount.mountPath}`)
      .toSorted();
  return (
    dataVolume(spec) === layout.volume &&
    spec.dataDirectory === layout.dataDirectory &&
    isDeepStrictEqual(
      pathsOf(masterContainerOf(spec)?.volumeMounts),
      pathsOf(masterMounts(layout, master)),
    )
  );
}

/** Returns the mount that shows the same files on the members' volume. Other mounts stay. */
export function movedMount({ volume, sources }: VolumeLayout, mount: V1VolumeMount): V1VolumeMount {
  const source = sources.find((each) => contains(each, partOf(mount)));
  if (source === undefined) return mount;

  const { subPath: _subPath, subPathExpr, ...rest } = mount;
  const below = posix.relative(`/${source.subPath}`, `/${subPathExpr ?? subPathOf(mount)}`);
  const path = posix.join(source.folder, below);
  if (path === ".") return { ...rest, name: volume };
  return { ...rest, name: volume, [subPathExpr === undefined ? "subPath" : "subPathExpr"]: path };
}

/** Returns the name of the claim that has a source's data in the pod `pod`. */
export function sourceClaim({ template, claim }: Source, pod: string): string {
  return claim ?? `${template}-${pod}`;
}

/** Returns the names of the claims whose data the members get from the pod `pod`, each once. */
export function sourceClaims({ sources }: Pick<VolumeLayout, "sources">, pod: string): string[] {
  return [...new Set(sources.map((source) => sourceClaim(source, pod)))];
}

/** Returns the names of the pod's volumes whose data the members get. */
export function sourceTemplates({ sources }: Pick<VolumeLayout, "sources">): string[] {
  return [...new Set(sources.map(({ template }) => template))];
}

function claimMounts({ volumeMounts = [] }: V1Container, templates: string[]): V1VolumeMount[] {
  return volumeMounts.filter(({ name }) => templates.includes(name));
}

/** Leaves out each mount whose files another one shows too. Of two equal mounts, the first stays. */
function withoutContained(mounts: readonly V1VolumeMount[]): V1VolumeMount[] {
  let kept: V1VolumeMount[] = [];
  for (const mount of mounts) {
    if (kept.some((each) => contains(partOf(each), partOf(mount)))) continue;
    kept = [...kept.filter((each) => !contains(partOf(mount), partOf(each))), mount];
  }
  return kept;
}

type Part = Omit<Source, "folder">;

function partOf(mount: V1VolumeMount): Part {
  return { template: mount.name, subPath: subPathOf(mount) };
}

function contains(outer: Part, inner: Part): boolean {
  if (outer.template !== inner.template) return false;
  return outer.subPath === "" || `${inner.subPath}/`.startsWith(`${outer.subPath}/`);
}

/** Returns a mount's `subPath` without dots and extra slashes, or "" if it has none. */
function subPathOf({ subPath = "" }: V1VolumeMount): string {
  return posix.resolve("/", subPath).slice(1);
}
