import { checkBlobFile } from "../table/check-blob-file.ts";
import { checkTable } from "../table/check-table.ts";
import { READ_BYTES_MAX, type TableCheck, type TableSource } from "../table/table-check.ts";

/** Holds a check to the contract of `read`: each call spoils the bytes of the one before. */
export function sourceOf(file: Uint8Array): TableSource & { readonly reads: number[] } {
  const reads: number[] = [];
  let last = new Uint8Array(0);
  return {
    size: file.length,
    reads,
    read: async (offset, length) => {
      if (offset < 0 || length < 0 || length > READ_BYTES_MAX || offset + length > file.length) {
        throw new Error(`read of ${length} bytes at ${offset} in a file of ${file.length}`);
      }
      reads.push(length);
      last.fill(0xa5);
      last = new Uint8Array(file.subarray(offset, offset + length));
      return last;
    },
  };
}

export function checkBytes(
  file: Uint8Array,
  type: "table" | "blob" = "table",
): Promise<TableCheck> {
  const check = type === "table" ? checkTable : checkBlobFile;
  return check(sourceOf(file), new AbortController().signal);
}

export function flipped(file: Uint8Array, at: number, bit: number): Uint8Array {
  const copy = new Uint8Array(file);
  copy[at]! ^= 1 << bit;
  return copy;
}

/** True if the check gives `damaged` or `foreign`. */
export async function isNoticed(
  file: Uint8Array,
  type: "table" | "blob" = "table",
): Promise<boolean> {
  const { kind } = await checkBytes(file, type);
  return kind === "damaged" || kind === "foreign";
}

/** The offsets at which at least one of the eight flipped bits is not noticed. */
export async function missedFlips(
  file: Uint8Array,
  type: "table" | "blob" = "table",
): Promise<number[]> {
  const missed = new Set<number>();
  for (let at = 0; at < file.length; at++) {
    for (let bit = 0; bit < 8; bit++) {
      if (!(await isNoticed(flipped(file, at, bit), type))) missed.add(at);
    }
  }
  return [...missed];
}

/** Cuts the file at each offset, and zeroes a few ranges that end there. Returns what was missed. */
export async function missedCutsAndZeros(
  file: Uint8Array,
  type: "table" | "blob" = "table",
): Promise<string[]> {
  const missed: string[] = [];
  for (let end = 0; end <= file.length; end++) {
    if (end < file.length && !(await isNoticed(file.subarray(0, end), type))) {
      missed.push(`cut at ${end}`);
    }
    for (const length of [1, 5, 7, 10, 30, 150, end]) {
      const zeroed = Buffer.from(file).fill(0, Math.max(0, end - length), end);
      if (!zeroed.equals(file) && !(await isNoticed(zeroed, type))) {
        missed.push(`${length} zeros before ${end}`);
      }
    }
  }
  return missed;
}
