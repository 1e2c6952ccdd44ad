import { MetaMasterError } from "../../base/errors.ts";
import type { Position } from "../../log/format/entry.ts";

const CHAIN_DIGITS = 8;

/** A slot and the start of its chain digest, like `717-8af2c1d0`. */
export function cursorOf({ slot, chain }: Position): string {
  return `${slot}-${chain.slice(0, CHAIN_DIGITS)}`;
}

export function isCursor(text: string): boolean {
  return /^(0|[1-9]\d{0,14})-[0-9a-f]{8}$/.test(text);
}

/** Throws `CursorInvalid`. */
export function slotOfCursor(cursor: string): number {
  if (isCursor(cursor)) return Number.parseInt(cursor, 10);
  throw new MetaMasterError(
    "CursorInvalid",
    `${JSON.stringify(cursor.slice(0, 40))} is not a cursor like 717-8af2c1d0.`,
  );
}

/** Throws `CursorInvalid` unless the cursor is that of the position. */
export function checkCursor(cursor: string, position: Position): void {
  if (cursor !== cursorOf(position))
    throw ofAnotherLog(cursor, `has ${cursorOf(position)} in that slot`);
}

export function ofAnotherLog(cursor: string, difference: string): MetaMasterError {
  return new MetaMasterError(
    "CursorInvalid",
    `The cursor ${cursor} belongs to another log: this one ${difference}.`,
    { details: { cursor } },
  );
}
