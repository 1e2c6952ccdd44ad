import { parseFileName } from "../../src/rocksdb/file-names.ts";
import type { Layout } from "../../src/replica/disk/files/layout.ts";
import type { Disk } from "../environment/disk.ts";
import { bytesOf, type ReplicatedFiles } from "./reference-file-set.ts";
import { Violation } from "./violation.ts";

/** Compares a member's disk with the reference file set, byte by byte. */
export interface DiskCheck {
  readonly disk: Disk;
  readonly layout: Layout;
  readonly who: string;
  /** The reference file set at `slot`. */
  readonly files: ReplicatedFiles;
  readonly slot: number;
  /**
   * `Exact`: the disk equals the file set. `Followed`: files that later entries removed may still
   * exist until the follower saves its state. `Ahead`: a master has written since; files that only
   * grow start with the file set's content.
   */
  readonly how: "Exact" | "Followed" | "Ahead";
}

export function localPath(layout: Layout, file: string): string {
  const slash = file.indexOf("/");
  const root = file.slice(0, slash);
  const rest = file.slice(slash + 1);
  const name = root.split("@wal:").at(-1) ?? "";
  const path = root === "@extra" || name === "%2E" ? [] : name.split(":");
  const directory = [layout.dataDirectory, ...path].join("/");
  return rest === "" ? directory : `${directory}/${rest}`;
}

/** The master may put a new shard in the place of one that the file set still has. */
function isOfReplacedShard({ disk, layout, files }: DiskCheck, file: string): boolean {
  const name = file.replace(/\/.*/, "/IDENTITY");
  const identity = files.get(name);
  const path = localPath(layout, name);
  if (!file.startsWith("shards:") || identity === undefined || !disk.exists(path)) return false;
  return Buffer.compare(disk.file(path).data.view(), bytesOf(identity)) !== 0;
}

export function checkDisk(check: DiskCheck): void {
  const { disk, layout, who, files, slot, how } = check;
  const bad = (what: string): Violation =>
    new Violation("DiskMatchesLog", `${who} at slot ${slot}: ${what}`);
  const expected = new Set<string>();
  for (const [name, file] of files) {
    const path = localPath(layout, name);
    expected.add(path);
    const stat = disk.stat(path);
    const mayDiffer = stat === undefined || file.kind !== "bytes";
    if (how === "Ahead" && (mayDiffer || isOfReplacedShard(check, name))) continue;
    if (stat === undefined) throw bad(`${path} is missing`);
    if (file.kind === "directory") continue;
    const have = disk.file(path).data.view();
    const want = bytesOf(file);
    const growing = how === "Ahead" && file.kind === "bytes";
    if (growing ? have.length < want.length : have.length !== want.length) {
      throw bad(`${path} has ${have.length} bytes, the file set ${want.length}`);
    }
    if (Buffer.compare(have.subarray(0, want.length), want) === 0) continue;
    const at = want.findIndex((byte, index) => have[index] !== byte);
    throw bad(`${path} differs at byte ${at} of ${want.length}`);
  }
  if (how !== "Exact") return;
  // An array visits what is added on the way.
  const directories = disk.exists(layout.dataDirectory) ? [layout.dataDirectory] : [];
  for (const directory of directories) {
    for (const { name, kind } of disk.list(directory)) {
      const path = `${directory}/${name}`;
      const type = parseFileName(name)?.type;
      if (name === ".metamaster" || type === "lock" || type === "infoLog" || type === "temporary") {
        continue;
      }
      if (kind === "directory") directories.push(path);
      else if (!expected.has(path)) throw bad(`${path} is not in the file set`);
    }
  }
}
