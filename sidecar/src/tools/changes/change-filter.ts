import type { ChangeOp } from "./change.ts";

/**
 * Selects the changes that match every given field. `resolved` lines always pass, and only
 * `databases` applies to gaps.
 */
export interface ChangeFilter {
  /** Paths, as in `Change.database`. */
  readonly databases?: readonly string[] | undefined;
  readonly columnFamilies?: readonly string[] | undefined;
  readonly ops?: readonly ChangeOp[] | undefined;
  readonly key?: Uint8Array | undefined;
  readonly prefix?: Uint8Array | undefined;
}

/** Whether `selection` includes the value. An undefined selection includes everything. */
export function isSelected<T>(selection: readonly T[] | undefined, value: T): boolean {
  return selection === undefined || selection.includes(value);
}

/**
 * Whether the key from `start` to `end` of `bytes` matches the filter's `key` and `prefix`. It
 * takes offsets, so that a rejected row needs no allocation.
 */
export function matchesKey(
  { key, prefix }: ChangeFilter,
  bytes: Uint8Array,
  start: number,
  end: number,
): boolean {
  if (key !== undefined && (end - start !== key.length || !hasAt(bytes, start, key))) return false;
  return prefix === undefined || (end - start >= prefix.length && hasAt(bytes, start, prefix));
}

/** Whether `bytes` contains `wanted` at the offset `start`. */
function hasAt(bytes: Uint8Array, start: number, wanted: Uint8Array): boolean {
  for (let at = wanted.length - 1; at >= 0; at--) {
    if (bytes[start + at] !== wanted[at]) return false;
  }
  return true;
}

/**
 * Whether the range from `begin` up to, but not including, `end` may contain a key that matches the
 * filter. It assumes bytewise order.
 */
export function matchesRange({ key, prefix }: ChangeFilter, begin: Buffer, end: Buffer): boolean {
  if (key !== undefined && (begin.compare(key) > 0 || end.compare(key) <= 0)) return false;
  if (prefix === undefined) return true;
  return begin.subarray(0, prefix.length).compare(prefix) <= 0 && end.compare(prefix) > 0;
}
