import type { Entry, Operation, PatchOperation } from "../../src/log/format/entry.ts";
import { Violation } from "./violation.ts";
import { WalOrder } from "./wal-order.ts";

/** One file. A growing file shares the bytes of its earlier versions. */
export type ReplicatedFile =
  | {
      readonly kind: "bytes";
      readonly size: number;
      readonly before: ReplicatedFile | undefined;
      readonly added: Uint8Array;
    }
  | {
      readonly kind: "object";
      readonly size: number;
      readonly key: string;
      readonly bytes: Uint8Array;
    }
  | {
      readonly kind: "chunked";
      readonly bytes: Uint8Array;
      /** By chunk. */
      readonly objects: ReadonlyMap<number, { readonly key: string; readonly bytes: Uint8Array }>;
    }
  | { readonly kind: "small"; readonly bytes: Uint8Array }
  | { readonly kind: "directory" };

export type ReplicatedFiles = ReadonlyMap<string, ReplicatedFile>;

const NEW_FILE: ReplicatedFile = { kind: "chunked", bytes: new Uint8Array(0), objects: new Map() };

/** The objects that a restore of the file reads, without bases. */
export function storedObjectsOf(
  file: ReplicatedFile,
): readonly { readonly key: string; readonly bytes: Uint8Array }[] {
  if (file.kind === "chunked") return [...file.objects.values()];
  return file.kind === "object" ? [file] : [];
}

const joined = new WeakMap<ReplicatedFile, Uint8Array>();

export function bytesOf(file: ReplicatedFile): Uint8Array {
  if (file.kind === "directory") return new Uint8Array(0);
  if (file.kind !== "bytes") return file.bytes;
  const parts: Uint8Array[] = [];
  for (let at: ReplicatedFile | undefined = file; at?.kind === "bytes"; at = at.before) {
    const known = joined.get(at);
    parts.push(known ?? at.added);
    if (known !== undefined) break;
  }
  const bytes =
    parts.length === 1 ? (parts[0] ?? new Uint8Array(0)) : Buffer.concat(parts.toReversed());
  joined.set(file, bytes);
  return bytes;
}

/**
 * Builds the files of all databases from the log. The entries of a group take effect together, with
 * its last one. This is a simple second implementation, independent of the product's code.
 */
export class ReferenceFileSet {
  readonly #objectOf: (key: string) => Uint8Array | undefined;
  #files = new Map<string, ReplicatedFile>();
  #open: Entry[] = [];
  readonly #order = new WalOrder();

  constructor(objectOf: (key: string) => Uint8Array | undefined) {
    this.#objectOf = objectOf;
  }

  get files(): ReplicatedFiles {
    return this.#files;
  }

  push(entry: Entry): void {
    const { kind, more } = entry.header;
    if (kind === "claim") {
      this.#open = [];
    } else if (kind === "wal" || kind === "checkpoint") {
      this.#open.push(entry);
      if (more) return;
      const group = this.#open;
      this.#open = [];
      this.#order.push(group);
      this.#files = new Map(this.#files);
      for (const each of group) {
        for (const operation of each.operations) this.#apply(operation, each.header.slot);
      }
    }
  }

  /** The files after operations that have not taken effect in the log. */
  static after(
    files: ReplicatedFiles,
    operations: readonly Operation[],
    objectOf: (key: string) => Uint8Array | undefined,
  ): ReplicatedFiles {
    const fileSet = new ReferenceFileSet(objectOf);
    fileSet.#files = new Map(files);
    for (const operation of operations) fileSet.#apply(operation, Infinity);
    return fileSet.#files;
  }

  #apply(operation: Operation, slot: number): void {
    const bad = (what: string): Violation => new Violation("LogReplays", `slot ${slot}: ${what}`);
    switch (operation.type) {
      case "append": {
        const before = this.#files.get(operation.file);
        const size = before?.kind === "bytes" ? before.size : 0;
        if ((before !== undefined && before.kind !== "bytes") || size !== operation.offset) {
          throw bad(`appends to ${operation.file} at ${operation.offset}, which has ${size} bytes`);
        }
        this.#files.set(operation.file, {
          kind: "bytes",
          size: size + operation.bytes.length,
          before,
          added: operation.bytes.slice(),
        });
        return;
      }
      case "write":
        this.#files.set(operation.file, { kind: "small", bytes: operation.bytes.slice() });
        return;
      case "table": {
        const bytes = this.#objectOf(operation.key);
        if (bytes?.length !== operation.size) {
          throw bad(
            `refers to ${operation.key} of ${operation.size} bytes; the store has ${String(bytes?.length)}`,
          );
        }
        this.#files.set(operation.file, {
          kind: "object",
          size: operation.size,
          key: operation.key,
          bytes,
        });
        return;
      }
      case "patch":
        this.#files.set(operation.file, this.#patched(operation, bad));
        return;
      case "directory":
        this.#files.set(operation.file, { kind: "directory" });
        return;
      case "remove":
        if (!this.#files.delete(operation.file)) {
          throw bad(`removes ${operation.file}, which does not exist`);
        }
        return;
      case "handover":
      case "failure":
      case "undo":
      case "upload":
      case "discard":
      case "trim":
    }
  }

  #patched(operation: PatchOperation, bad: (what: string) => Violation): ReplicatedFile {
    const { file, size, chunkBytes } = operation;
    const before = operation.creates ? NEW_FILE : this.#files.get(file);
    if (before?.kind !== "chunked") throw bad(`patches ${file}, which has no chunks`);
    const bytes = new Uint8Array(size);
    bytes.set(before.bytes.subarray(0, size));
    const objects = new Map([...before.objects].filter(([index]) => index * chunkBytes < size));
    for (const { index, replaces, object, patches } of operation.changes) {
      const chunk = bytes.subarray(index * chunkBytes, (index + 1) * chunkBytes);
      if (replaces) {
        chunk.fill(0);
        objects.delete(index);
      }
      if (object !== undefined) {
        const stored = this.#objectOf(object.key);
        if (stored?.length !== object.size) throw bad(`the store lacks ${object.key}`);
        chunk.set(stored);
        objects.set(index, { key: object.key, bytes: stored });
      }
      for (const patch of patches) chunk.set(patch.bytes, patch.offset);
    }
    return { kind: "chunked", bytes, objects };
  }
}
