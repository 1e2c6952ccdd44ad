import { MetaMasterError } from "../../base/errors.ts";
import { checkVersion } from "../../base/format-versions.ts";
import type { Position } from "../../log/format/entry.ts";

const CHAIN_DIGITS = 8;
const CURSOR = /^(0|[1-9]\d{0,14})-[0-9a-f]{8}$/;
const LATER_CURSOR = /^v(\d{1,4})-[\x21-\x7e]{1,200}$/;

/**
 * Formats a position as a cursor of the change stream: the slot and the start of its entry's
 * digest, like `717-8af2c1d0`.
 */
export function cursorOf({ slot, chain }: Position): string {
  return `${slot}-${chain.slice(0, CHAIN_DIGITS)}`;
}

/**
 * Whether the text has the form of a cursor, including that of a later version, such as `v2-...`.
 */
export function isCursor(text: string): boolean {
  return CURSOR.test(text) || LATER_CURSOR.test(text);
}

/**
 * Parses the slot from a cursor. Throws `CursorInvalid` if it is malformed, and `FormatTooNew` if
 * it is from a later version.
 */
export function slotOfCursor(cursor: string): number {
  if (CURSOR.test(cursor)) return Number.parseInt(cursor, 10);
  checkVersion("cursor", Number(LATER_CURSOR.exec(cursor)?.[1] ?? 0), `The cursor ${cursor}`);
  throw new MetaMasterError(
    "CursorInvalid",
    `${JSON.stringify(cursor.slice(0, 40))} is not a cursor like 717-8af2c1d0.`,
  );
}

/** Throws `CursorInvalid` unless the cursor is that of the position. */
export function checkCursor(cursor: string, position: Position): void {
  if (cursor !== cursorOf(position)) {
    throw foreignCursorError(cursor, `has ${cursorOf(position)} in that slot`);
  }
}

/**
 * Builds the error `CursorInvalid` for a cursor of another log. `difference` says how this log
 * differs, like "ends at slot 7".
 */
export function foreignCursorError(cursor: string, difference: string): MetaMasterError {
  return new MetaMasterError(
    "CursorInvalid",
    `The cursor ${cursor} belongs to another log: this one ${difference}.`,
    { details: { cursor } },
  );
}
