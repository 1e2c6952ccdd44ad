import type { Entry, Operation } from "./format/entry.ts";
import type { ImageState } from "./format/image-state.ts";
import { readUnlessDamaged } from "./log-positions.ts";
import type { LogReader } from "./log-types.ts";

/** A restore in place that has taken effect. */
export interface Undo extends Omit<Extract<Operation, { type: "undo" }>, "type"> {
  /** The slot at which it took effect. */
  readonly at: number;
  readonly epoch: number;
  readonly wallTimeMs: number;
}

export function undoIn({ header, operations }: Entry): Undo | undefined {
  const last = operations.at(-1);
  if (last?.type !== "undo" || header.more) return undefined;
  const { slot: at, epoch, wallTimeMs } = header;
  return { slot: last.slot, replaced: last.replaced, at, epoch, wallTimeMs };
}

/**
 * The undos after a slot, the newest first. Only a release follows an undo in its epoch, so this
 * reads at most two entries for each epoch.
 */
export async function* undosAfter(
  reader: LogReader,
  { claims, position }: Pick<ImageState, "claims" | "position">,
  after: number,
  signal: AbortSignal,
): AsyncGenerator<Undo> {
  const ends = [...claims.map((claim) => claim - 1), position.slot];
  for (const end of ends.filter((slot) => slot > after).toReversed()) {
    let entry = await readUnlessDamaged(reader, end, signal);
    if (typeof entry === "object" && entry.header.kind === "release")
      entry = await readUnlessDamaged(reader, end - 1, signal);
    const undo = typeof entry === "object" ? undoIn(entry) : undefined;
    if (undo !== undefined && undo.at > after) yield undo;
  }
}
