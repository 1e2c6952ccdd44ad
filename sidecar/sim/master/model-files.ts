import type { TableMetadata } from "./encode-edit.ts";
import type { Disk, FileNode } from "../environment/disk.ts";

export type Step = Generator<void, void, void>;

export const names = {
  wal: (number: number): string => `${String(number).padStart(6, "0")}.log`,
  table: (number: number): string => `${String(number).padStart(6, "0")}.sst`,
  blob: (number: number): string => `${String(number).padStart(6, "0")}.blob`,
  manifest: (number: number): string => `MANIFEST-${String(number).padStart(6, "0")}`,
  options: (number: number): string => `OPTIONS-${String(number).padStart(6, "0")}`,
};

const numbered = /^(?:MANIFEST-|OPTIONS-)?(\d{6,})(?:\.log|\.sst|\.blob|\.dbtmp)?$/;

/** The file number in a name, if it has one. */
export function numberOf(name: string): number | undefined {
  const match = numbered.exec(name);
  return match === null ? undefined : Number(match[1]);
}

/** Writes in two steps, so that others may see half of the write. */
export function* writeInPieces(
  disk: Disk,
  file: FileNode,
  position: number,
  bytes: Uint8Array,
  split: number,
): Step {
  const at = Math.floor(bytes.length * split);
  if (at > 0 && at < bytes.length) {
    disk.write(file, bytes.subarray(0, at), position);
    yield;
    disk.write(file, bytes.subarray(at), position + at);
  } else {
    disk.write(file, bytes, position);
  }
}

export function writeWhole(disk: Disk, path: string, bytes: Uint8Array): FileNode {
  disk.unlink(path);
  const file = disk.create(path);
  disk.append(file, bytes);
  file.data.sync();
  return file;
}

interface NeededFiles {
  readonly tables: readonly TableMetadata[];
  readonly oldestWal: number;
  readonly manifest: number | undefined;
  /** 0: this run has written no OPTIONS yet. */
  readonly options: number;
}

export function isObsolete(
  name: string,
  { tables, oldestWal, manifest, options }: NeededFiles,
): boolean {
  const number = numberOf(name);
  if (number === undefined) return false;
  if (name.endsWith(".sst")) return !tables.some((table) => table.number === number);
  if (name.endsWith(".blob")) return !tables.some(({ blob }) => blob === number);
  if (name.endsWith(".log")) return number < oldestWal;
  if (name.startsWith("MANIFEST-")) return number !== manifest;
  return name.startsWith("OPTIONS-") && number !== options && options !== 0;
}
