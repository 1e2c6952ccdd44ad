import type { Entry } from "../../src/log/format/entry.ts";
import type { ReplicatedFiles } from "./reference-file-set.ts";

export interface Slot {
  readonly chain: string;
  readonly entry: Entry;
  /** The files after this slot. An open group does not change them. */
  readonly files: ReplicatedFiles;
  /** Virtual time at which the entry was written. */
  readonly atMs: number;
}
