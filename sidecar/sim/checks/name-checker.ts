import { sha256Hex } from "../../src/base/sha256.ts";
import type { StoreChange } from "../environment/object-store.ts";
import { Violation } from "./violation.ts";

/** Enough to confirm a guess, and too many to match by chance. */
const DIGITS = 16;

/** Keys are the same with encryption, which doesn't hide them. */
export function checkNameHidesContent({ who, key, bytes }: StoreChange): void {
  if (key.includes(sha256Hex(bytes).slice(0, DIGITS))) {
    throw new Violation("NamesHideContents", `${who} named ${key} after its sha256`);
  }
}
