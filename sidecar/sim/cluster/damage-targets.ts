import type { Machine } from "./machine.ts";
import { objectsOf, oldestSlotNeeded } from "../../src/log/format/mutable-file-set.ts";
import { SNAPSHOT_PREFIX, logKey } from "../../src/log/format/entry.ts";
import { recover } from "../master/recovery.ts";
import { localPath } from "../checks/disk-checker.ts";
import { type ReplicatedFiles, bytesOf } from "../checks/reference-file-set.ts";
import { writeWhole, names } from "../master/model-files.ts";
import { SeededRandom } from "../environment/seeded-random.ts";
import { Cluster } from "./cluster.ts";
import { Disk } from "../environment/disk.ts";
import { type Cell, damaged, isSilent } from "../damage-table.ts";

const patterns: Readonly<Record<Exclude<Cell["file"], "OwnState">, RegExp>> = {
  Wal: /\.log$/,
  Manifest: /\/MANIFEST-\d+$/,
  Current: /\/CURRENT$/,
  Options: /\/OPTIONS-\d+$/,
  Table: /\.sst$/,
  Blob: /\.blob$/,
  ExtraFile: /^@extra\//,
};

/** The bytes of all files of a disk, or of all objects, at an earlier time. */
export type Earlier = ReadonlyMap<string, Uint8Array>;

export function filesOf(disk: Disk, directory: string): [string, Uint8Array][] {
  return disk.list(directory).flatMap(({ name, kind }): [string, Uint8Array][] => {
    const path = `${directory}/${name}`;
    return kind === "file" ? [[path, disk.file(path).data.view().slice()]] : filesOf(disk, path);
  });
}

interface Target {
  readonly path: string;
  /** The bytes that the sidecar has read. Later ones may look like a write in progress. */
  readonly within?: number;
}

/** Damages a file of the machine. Returns its path, or undefined if there is no such file now. */
export function damageFile(
  machine: Machine,
  { logChecker }: Cluster,
  { file, fault, place }: Cell,
  { earlier, random }: { readonly earlier: Earlier; readonly random: SeededRandom },
): string | undefined {
  const { disk } = machine;
  const all = targetsOf(machine, logChecker.filesAt(logChecker.lastSlot), file);
  // A master finds out by itself only what concerns its newest WAL.
  const targets = place === "Opening" ? all.slice(-1) : all;
  if (targets.length === 0) return undefined;
  const { path, ...rest } = random.pick(targets);
  const node = disk.file(path);
  const bytes = node.data.view();
  const older = olderCopy(path, bytes.subarray(0, rest.within), earlier);
  const after = damaged(bytes, fault, { ...rest, older, share: random.float() });
  if (after !== undefined && Buffer.compare(after, bytes) === 0) return undefined;
  if (after !== undefined && isSilent(fault) && (file === "ExtraFile" || random.chance(0.5))) {
    bytes.set(after);
  } else if (after !== undefined && random.chance(0.7)) {
    disk.write(node, after, 0);
    disk.truncate(node, after.length);
  } else {
    disk.unlink(path);
    if (after !== undefined) writeWhole(disk, path, after);
  }
  return path;
}

function targetsOf(
  { disk, layout, databases }: Machine,
  fileSet: ReplicatedFiles,
  file: Cell["file"],
): readonly Target[] {
  if (file === "OwnState") {
    const own = ["state.json", "state.json", "member.json", "verified.json"];
    const paths = own.map((name) => `${layout.dataDirectory}/.metamaster/${name}`);
    return paths.filter((path) => disk.exists(path)).map((path) => ({ path }));
  }
  const shipped = [...fileSet]
    .filter(([name, { kind }]) => kind !== "directory" && patterns[file].test(name))
    .map(([name, each]) => ({ path: localPath(layout, name), within: bytesOf(each).length }))
    .filter(({ path }) => disk.exists(path) && disk.file(path).data.size > 0);
  if (file !== "Table" && file !== "Blob") return shipped;
  // Also those that only the next checkpoint uploads.
  return databases.flatMap(({ path, walPath }) => {
    if (!disk.exists(`${path}/CURRENT`)) return [];
    const { families } = recover({ disk, path, walPath, twoPhase: false, who: "damage" });
    return [...families.values()]
      .flatMap(({ tables }) => [...tables.values()])
      .map(({ number, blob = 0 }) => (file === "Table" ? names.table(number) : names.blob(blob)))
      .map((name) => ({ path: `${path}/${name}` }));
  });
}

const withoutNumbers = (path: string): string => path.replaceAll(/[0-9a-f]{6,}|\d+/g, "");

/** A file that never changes has none. Then it is the file before it, under a wrong name. */
function olderCopy(name: string, bytes: Uint8Array, earlier: Earlier): Uint8Array {
  const own = earlier.get(name);
  if (
    own !== undefined &&
    (own.length < bytes.length || Buffer.compare(own.subarray(0, bytes.length), bytes) !== 0)
  ) {
    return own;
  }

  const other = [...earlier].findLast(
    ([each]) => each < name && withoutNumbers(each) === withoutNumbers(name),
  );
  const isImmutable = /\.(sst|blob)$|^(log|snapshots|tables)\//.test(name);
  // A new table under the name of another one has valid checksums, but it has another size.
  return isImmutable && other !== undefined && other[1].length !== bytes.length
    ? other[1]
    : bytes.slice(0, bytes.length >>> 1);
}

/**
 * Damages an object that a restore needs for such a file. Every member has read the entries that it
 * chooses from: the next ones exist nowhere else once the primary is gone.
 */
export function damageObject(
  { store, logChecker, machines }: Cluster,
  { file, fault }: Cell,
  random: SeededRandom,
): string | undefined {
  const objects = new Map(store.entries());
  const snapshotKey = [...objects.keys()].findLast((key) => key.startsWith(SNAPSHOT_PREFIX));
  const snapshot = logChecker.snapshots.get(snapshotKey ?? "");
  if (snapshotKey === undefined || snapshot === undefined) return undefined;
  const matches = (name: string): boolean => file !== "OwnState" && patterns[file].test(name);
  const read = Math.min(...machines.map(({ member }) => member?.status.position?.slot ?? -1));
  if (snapshot.position.slot > read) return undefined;
  const keys = [...snapshot.files].flatMap(([name, each]) => {
    if (!matches(name)) return [];
    if (each.kind === "small") return [snapshotKey];
    return objectsOf(each).map(({ key }) => key);
  });
  for (let slot = oldestSlotNeeded(snapshot); slot < read; slot++) {
    const { operations = [] } = logChecker.slot(slot)?.entry ?? {};
    if (operations.some((each) => "file" in each && matches(each.file))) keys.push(logKey(slot));
  }
  if (file === "OwnState") keys.push(snapshotKey, logKey(logChecker.lastClaim));
  const key = keys.length === 0 ? undefined : random.pick(keys);
  const bytes = objects.get(key ?? "");
  if (key === undefined || bytes === undefined) return undefined;
  const older = olderCopy(key, bytes, objects);
  const after = damaged(bytes, fault, { older, share: random.float() });
  if (after !== undefined && Buffer.compare(after, bytes) === 0) return undefined;
  if (after === undefined) objects.delete(key);
  else objects.set(key, after);
  store.revertTo([...objects]);
  return key;
}
