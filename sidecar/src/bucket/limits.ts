import type { GetOptions, ListOptions } from "./bucket.ts";
import { MetaMasterError } from "../base/errors.ts";

/** The largest page of a listing that every store supports. */
const listLimitMax = 1000;

/** Builds the `BucketCallInvalid` error for a call with invalid options. */
function badCall(message: string): MetaMasterError {
  return new MetaMasterError("BucketCallInvalid", message);
}

/**
 * Returns a listing's page size, by default 1000. Throws `BucketCallInvalid` unless it is 1 to 1000.
 */
export function listLimit(call: ListOptions): number {
  const limit = call.limit ?? listLimitMax;
  if (!Number.isInteger(limit) || limit < 1 || limit > listLimitMax) {
    throw badCall(`A listing's limit must be 1 to ${listLimitMax}, not ${limit}.`);
  }
  return limit;
}

/**
 * Throws `BucketCallInvalid` unless `maxBytes` and `range` of a read are valid numbers of bytes.
 */
export function checkGet(call: GetOptions): void {
  const { maxBytes, range } = call;
  if (!Number.isSafeInteger(maxBytes) || maxBytes < 0) {
    throw badCall(`maxBytes must be a whole number, not ${maxBytes}.`);
  }
  if (range === undefined) return;
  if (
    !Number.isSafeInteger(range.offset) ||
    range.offset < 0 ||
    !Number.isSafeInteger(range.length) ||
    range.length < 1
  ) {
    throw badCall(
      `A range needs an offset of at least 0 and a length of at least 1, not ${range.offset} and ${range.length}.`,
    );
  }
}
