import { posix } from "node:path";
import { MetaMasterError, type ErrorCode } from "../../src/base/errors.ts";
import type { DirectoryEntry, FileStat } from "../../src/base/file-system.ts";
import { FileData } from "./file-data.ts";
import type { SeededRandom } from "./seeded-random.ts";

export class FileNode {
  readonly kind = "file";
  readonly data = new FileData();
  readonly inode: bigint;
  permissions: number;
  modifiedNs: bigint;
  links = 0;

  constructor(inode: bigint, permissions: number, modifiedNs: bigint) {
    this.inode = inode;
    this.permissions = permissions;
    this.modifiedNs = modifiedNs;
  }
}

class DirectoryNode {
  readonly kind = "directory";
  readonly inode: bigint;
  readonly entries = new Map<string, Node>();
  /** The state after a power failure, without changes from the journal. */
  readonly durable = new Map<string, Node>();
  permissions: number;
  modifiedNs: bigint;

  constructor(inode: bigint, permissions: number, modifiedNs: bigint) {
    this.inode = inode;
    this.permissions = permissions;
    this.modifiedNs = modifiedNs;
  }
}

type Node = FileNode | DirectoryNode;

/** A change of directory entries that is not durable yet. A rename is atomic. */
interface NameChange {
  readonly remove?: {
    readonly directory: DirectoryNode;
    readonly name: string;
    readonly node: Node;
  };
  readonly add?: { readonly directory: DirectoryNode; readonly name: string; readonly node: Node };
}

export function fileError(code: ErrorCode, path: string, what: string): MetaMasterError {
  return new MetaMasterError(code, `${path}: ${what}`, { details: { path } });
}

/**
 * The kernel sets modification times from its last tick: two changes within a tick get the same
 * time.
 */
const tickMs = 4;

/** Simulated files have no other owner. */
const ROOT = { uid: 0, gid: 0 };

/**
 * The file system of one machine: directories, inodes with hard links, and a page cache in front of
 * a disk that can lose power or run full.
 */
export class Disk {
  readonly device: bigint;
  readonly #wallMs: () => number;
  readonly #root: DirectoryNode;
  readonly #watchers = new Map<DirectoryNode, Set<() => void>>();
  #journal: NameChange[] = [];
  #inodes = 1n;
  #usedBytes = 0;
  capacityBytes = Infinity;
  /** For the sidecar's calls. A master on such a disk stays up and writes nothing. */
  fault: "Full" | "ReadOnly" | "Failing" | "Hanging" | undefined;

  constructor(device: bigint, wallMs: () => number) {
    this.device = device;
    this.#wallMs = wallMs;
    this.#root = new DirectoryNode(this.#inodes++, 0o755, this.#stamp());
  }

  get freeBytes(): number {
    return this.fault === "Full" ? 0 : Math.max(0, this.capacityBytes - this.#usedBytes);
  }

  get usedBytes(): number {
    return this.#usedBytes;
  }

  /** The file at `path`; throws `FileNotFound`. */
  file(path: string): FileNode {
    const node = this.#find(path);
    if (node === undefined) throw fileError("FileNotFound", path, "no such file");
    if (node.kind === "directory") throw fileError("FileSystemFailure", path, "is a directory");
    return node;
  }

  exists(path: string): boolean {
    return this.#find(path) !== undefined;
  }

  stat(path: string): FileStat | undefined {
    const node = this.#find(path);
    return node === undefined ? undefined : this.statOf(node);
  }

  statOf(node: Node): FileStat {
    const { modifiedNs, inode, permissions } = node;
    const common = { modifiedNs, inode, permissions, device: this.device, owner: ROOT };
    if (node.kind === "directory") return { ...common, size: 4096, links: 2, kind: "directory" };
    return { ...common, size: node.data.size, links: node.links, kind: "file" };
  }

  list(path: string): DirectoryEntry[] {
    const directory = this.#directory(path);
    return [...directory.entries]
      .map(([name, { kind }]): DirectoryEntry => ({ name, kind }))
      .toSorted((a, b) => (a.name < b.name ? -1 : 1));
  }

  create(path: string, permissions = 0o644): FileNode {
    const { parent, name } = this.#parent(path);
    if (parent.entries.has(name)) throw fileError("FileExists", path, "exists");
    if (this.freeBytes <= 0) throw fileError("DiskFull", path, "no space left on device");
    const node = new FileNode(this.#inodes++, permissions, this.#stamp());
    this.#change({ add: { directory: parent, name, node } });
    return node;
  }

  /** On a full disk it writes the part that fits, then throws `DiskFull`. */
  write(node: FileNode, bytes: Uint8Array, position: number, path = "file"): void {
    const growth = Math.max(0, position + bytes.length - node.data.size);
    if (growth > this.freeBytes) {
      const fits = Math.max(0, bytes.length - (growth - this.freeBytes));
      if (fits > 0) this.#write(node, bytes.subarray(0, fits), position);
      throw fileError("DiskFull", path, "no space left on device");
    }
    this.#write(node, bytes, position);
  }

  append(node: FileNode, bytes: Uint8Array): void {
    this.write(node, bytes, node.data.size);
  }

  truncate(node: FileNode, size: number): void {
    this.#usedBytes += size - node.data.size;
    node.data.truncate(size);
    this.#touch(node);
  }

  link(existing: string, created: string): void {
    const node = this.file(existing);
    const { parent, name } = this.#parent(created);
    if (parent.entries.has(name)) throw fileError("FileExists", created, "exists");
    this.#change({ add: { directory: parent, name, node } });
  }

  rename(from: string, to: string): void {
    const source = this.#parent(from);
    const node = source.parent.entries.get(source.name);
    if (node === undefined) throw fileError("FileNotFound", from, "no such file");
    const target = this.#parent(to);
    const old = target.parent.entries.get(target.name);
    if (old === node) return;
    if (old?.kind === "directory" && (node.kind === "file" || old.entries.size > 0)) {
      throw fileError("FileSystemFailure", to, "is a directory that can't be replaced");
    }
    this.#change({
      remove: { directory: source.parent, name: source.name, node },
      add: { directory: target.parent, name: target.name, node },
    });
  }

  /** No error if absent. */
  unlink(path: string): void {
    if (this.#find(posix.dirname(path)) === undefined) return;
    const { parent, name } = this.#parent(path);
    const node = parent.entries.get(name);
    if (node === undefined) return;
    if (node.kind === "directory") throw fileError("FileSystemFailure", path, "is a directory");
    this.#change({ remove: { directory: parent, name, node } });
  }

  setPermissions(path: string, permissions: number): void {
    const node = this.#find(path);
    if (node === undefined) throw fileError("FileNotFound", path, "no such file");
    node.permissions = permissions & 0o777;
  }

  makeDirectory(path: string, permissions = 0o755): void {
    let directory = this.#root;
    for (const name of segments(path)) {
      let next = directory.entries.get(name);
      if (next === undefined) {
        next = new DirectoryNode(this.#inodes++, permissions, this.#stamp());
        this.#change({ add: { directory, name, node: next } });
      }
      if (next.kind === "file") throw fileError("FileExists", path, `${name} is a file`);
      directory = next;
    }
  }

  removeTree(path: string): void {
    const node = this.#find(path);
    if (node === undefined) return;
    const { parent, name } = this.#parent(path);
    if (node.kind === "directory") {
      for (const child of node.entries.keys()) this.removeTree(`${path}/${child}`);
    }
    this.#change({ remove: { directory: parent, name, node } });
  }

  syncDirectory(path: string): void {
    const directory = this.#directory(path);
    const touches = (change: NameChange): boolean =>
      change.add?.directory === directory || change.remove?.directory === directory;
    for (const change of this.#journal) if (touches(change)) applyDurably(change);
    this.#journal = this.#journal.filter((change) => !touches(change));
  }

  /** Makes everything durable. */
  syncAll(): void {
    for (const change of this.#journal) applyDurably(change);
    this.#journal = [];
    const sync = (directory: DirectoryNode): void => {
      for (const node of directory.entries.values()) {
        if (node.kind === "directory") sync(node);
        else node.data.sync();
      }
    };
    sync(this.#root);
  }

  /** Copies everything below `path` from another disk, with new modification times. */
  copyFrom(other: Disk, path: string): void {
    this.makeDirectory(path);
    for (const { name, kind } of other.list(path)) {
      const each = `${path}/${name}`;
      if (kind === "directory") this.copyFrom(other, each);
      else this.append(this.create(each), other.file(each).data.view());
    }
  }

  /** Like a volume from a snapshot: it has the same inodes and times, but is another device. */
  cloneFrom(other: Disk): void {
    const files = new Map<FileNode, FileNode>();
    const cloneFile = (from: FileNode): FileNode => {
      const file = files.get(from) ?? new FileNode(from.inode, from.permissions, 0n);
      if (!files.has(from)) this.append(file, from.data.view());
      files.set(from, file);
      file.modifiedNs = from.modifiedNs;
      file.links += 1;
      return file;
    };
    const cloneEntries = (from: DirectoryNode, to: DirectoryNode): DirectoryNode => {
      for (const [name, node] of from.entries) {
        const { inode, permissions, modifiedNs } = node;
        const clone =
          node.kind === "file"
            ? cloneFile(node)
            : cloneEntries(node, new DirectoryNode(inode, permissions, modifiedNs));
        to.entries.set(name, clone);
        to.durable.set(name, clone);
      }
      return to;
    };
    cloneEntries(other.#root, this.#root);
    this.#inodes = other.#inodes;
    this.syncAll();
  }

  /**
   * Calls `onChange` on every change directly in `path`. Returns undefined if there is no such
   * directory.
   */
  watch(path: string, onChange: () => void): (() => void) | undefined {
    const directory = this.#find(path);
    if (directory?.kind !== "directory") return undefined;
    const watchers = this.#watchers.get(directory) ?? new Set();
    this.#watchers.set(directory, watchers.add(onChange));
    return () => watchers.delete(onChange);
  }

  /** Loses a random part of all names and bytes that are not synced, and all open files. */
  powerFailure(random: SeededRandom): void {
    const journal = this.#journal;
    const prefix = random.chance(0.6) ? random.between(0, journal.length) : undefined;
    for (const [index, change] of journal.entries()) {
      if (prefix === undefined ? random.chance(0.5) : index < prefix) applyDurably(change);
    }
    this.#journal = [];
    this.#watchers.clear();
    const files = new Map<FileNode, number>();
    this.#restore(this.#root, files);
    this.#usedBytes = 0;
    for (const [file, links] of files) {
      file.links = links;
      file.data.loseUnsynced(random);
      this.#usedBytes += file.data.size;
    }
  }

  /** Replaces the disk by an empty one. */
  wipe(): void {
    this.#root.entries.clear();
    this.#root.durable.clear();
    this.#journal = [];
    this.#watchers.clear();
    this.#usedBytes = 0;
  }

  #restore(directory: DirectoryNode, files: Map<FileNode, number>): void {
    directory.entries.clear();
    for (const [name, node] of directory.durable) {
      directory.entries.set(name, node);
      if (node.kind === "directory") this.#restore(node, files);
      else files.set(node, (files.get(node) ?? 0) + 1);
    }
  }

  #write(node: FileNode, bytes: Uint8Array, position: number): void {
    const before = node.data.size;
    node.data.write(bytes, position);
    this.#usedBytes += node.data.size - before;
    this.#touch(node);
  }

  #touch(node: FileNode): void {
    node.modifiedNs = this.#stamp();
    // inotify reports a write under the path that was used to open the file. Here every directory
    // with a link to the file reports it.
    for (const [directory, watchers] of this.#watchers) {
      if (watchers.size > 0 && holds(directory, node)) for (const onChange of watchers) onChange();
    }
  }

  #change(change: NameChange): void {
    const { remove, add } = change;
    this.#journal.push(change);
    if (remove !== undefined) {
      remove.directory.entries.delete(remove.name);
      if (add === undefined) this.#loseTail(remove.node);
      this.#changed(remove.directory);
    }
    if (add !== undefined) {
      const old = add.directory.entries.get(add.name);
      if (old !== undefined) this.#loseTail(old);
      add.directory.entries.set(add.name, add.node);
      if (remove === undefined && add.node.kind === "file") add.node.links++;
      this.#changed(add.directory);
    }
  }

  #loseTail(node: Node): void {
    if (node.kind === "directory") return;
    node.links--;
    if (node.links === 0) this.#usedBytes -= node.data.size;
  }

  #changed(directory: DirectoryNode): void {
    directory.modifiedNs = this.#stamp();
    for (const onChange of this.#watchers.get(directory) ?? []) onChange();
  }

  #stamp(): bigint {
    return BigInt(Math.floor(this.#wallMs() / tickMs) * tickMs) * 1_000_000n;
  }

  #find(path: string): Node | undefined {
    let node: Node = this.#root;
    for (const name of segments(path)) {
      if (node.kind === "file") return undefined;
      const next = node.entries.get(name);
      if (next === undefined) return undefined;
      node = next;
    }
    return node;
  }

  #directory(path: string): DirectoryNode {
    const node = this.#find(path);
    if (node === undefined) throw fileError("FileNotFound", path, "no such directory");
    if (node.kind === "file") throw fileError("FileSystemFailure", path, "is not a directory");
    return node;
  }

  #parent(path: string): { parent: DirectoryNode; name: string } {
    const name = posix.basename(path);
    if (name === "") throw fileError("FileSystemFailure", path, "is the root");
    return { parent: this.#directory(posix.dirname(path)), name };
  }
}

/** Paths repeat. Splitting them each time took a tenth of the simulation's time. */
const split = new Map<string, readonly string[]>();
const splitMax = 20_000;

function segments(path: string): readonly string[] {
  const known = split.get(path);
  if (known !== undefined) return known;
  const parts = posix
    .normalize(path)
    .split("/")
    .filter((segment) => segment !== "" && segment !== ".");
  if (split.size >= splitMax) split.clear();
  split.set(path, parts);
  return parts;
}

function holds(directory: DirectoryNode, node: FileNode): boolean {
  for (const entry of directory.entries.values()) if (entry === node) return true;
  return false;
}

function applyDurably({ remove, add }: NameChange): void {
  if (remove !== undefined && remove.directory.durable.get(remove.name) === remove.node) {
    remove.directory.durable.delete(remove.name);
  }
  if (add !== undefined) add.directory.durable.set(add.name, add.node);
}
