import { basename, dirname } from "node:path";
import { hasCode, messageOf } from "../../base/errors.ts";
import type { FileHandle, FileSystem } from "../../base/file-system.ts";
import type { Logger } from "../../base/logger.ts";
import {
  joinSequenceRanges,
  MIB,
  type EntryHeader,
  type SequenceRange,
} from "../../log/format/entry.ts";
import { QuarantineFolder } from "../../replica/disk/files/quarantine-folder.ts";
import { decodePiece, mergePieces } from "./piece.ts";
import type { Head } from "./tail-journal.ts";
import { hasRoomFor } from "./tail-overflow.ts";
import type { TailContent } from "./tail.ts";

/** How many bytes of pieces are in memory at once. */
const PART_BYTES = MIB;

/** The claim that followed an epoch. */
export type Claim = Pick<EntryHeader, "slot" | "wallTimeMs" | "acceptedLoss">;

/** Returns the claim that followed `epoch`, or undefined if there is no such claim. */
export type ClaimAfter = (epoch: number) => Promise<Claim | undefined>;

/** A tail on the disk that has pieces, in either version of the format. */
export interface StoredTail {
  /** Its folder or file. */
  readonly path: string;
  /** The newest readable head. */
  readonly head: Pick<Head, "connection" | "epoch" | "last" | "logged">;
  /** Does what `Tail.read` describes, for the head's connection. */
  readonly read: (after: number, bytesMax: number) => Promise<TailContent>;
}

interface QuarantineDeps {
  readonly fs: FileSystem;
  readonly logger: Logger;
}

/** What report.json says about the lost pieces, apart from their changes. */
interface Summary {
  /** The number of lost pieces. With `damage`, there may be more. */
  pieces: number;
  sequences: SequenceRange[];
  /** Why the changes end early: a piece is unreadable, or the disk has no room for a copy. */
  damage?: string;
}

/**
 * Returns the number of the piece after which an accepted loss has left this tail's writes out of
 * the log, or undefined if it has left out none. A damaged tail may always have such writes.
 *
 * If the other tail's owner released the epoch, nothing is lost, because pieces beyond the log were
 * never acknowledged.
 */
export async function lostAfter(
  { head, read }: StoredTail,
  { acceptedLoss }: Claim,
): Promise<number | undefined> {
  if (acceptedLoss === undefined) return undefined;
  const { connection = head.connection, logged = head.logged } = acceptedLoss;
  if (connection !== head.connection) return undefined;

  try {
    // Read even if `head` shows no later piece, because a newer head may be damaged.
    return (await read(logged, 0)).pieces.length === 0 ? undefined : logged;
  } catch (error) {
    if (hasCode(error, "TailDamaged")) return logged;
    throw error;
  }
}

/**
 * Saves the writes of the pieces above `after` and a report.json in a directory of the folder
 * `quarantine`, logs an error, and returns the directory. Call `moveTail` next. The tail moves
 * last, so after a crash everything is repeated in the same directory.
 */
export async function saveLostWrites(
  tail: StoredTail,
  { claim, after, quarantine }: { claim: Claim; after: number; quarantine: string },
  { fs, logger }: QuarantineDeps,
): Promise<string> {
  const { epoch } = tail.head;
  const folder = new QuarantineFolder(fs, quarantine);
  const directory = folder.pathOf(`epoch${epoch}-tail`, claim.wallTimeMs);
  await folder.create(directory);

  const { pieces, sequences } = await withOutput(fs, `${directory}/report.json`, async (report) => {
    await report.add(`{\n${fieldsOf({ directory, epoch, claim: claim.slot })},\n  "changes": [`);
    const summary = await withOutput(fs, `${directory}/writes.bin`, (writes) =>
      saveChanges(tail, after, { report, writes }, (bytes) => hasRoomFor(fs, directory, bytes)),
    );
    await report.add(`\n  ],\n${fieldsOf(summary)}\n}\n`);
    return summary;
  });
  await fs.syncDirectory(directory);

  logger.error(
    { directory, epoch, pieces, sequences },
    `This member's tail has writes of epoch ${epoch} that \`accept-loss\` may have given up. They may have been acknowledged, and are now in ${directory}. See its report.json`,
  );
  return directory;
}

/** Durably moves all of a tail's files into its quarantine directory, with one rename. */
export async function moveTail(fs: FileSystem, path: string, directory: string): Promise<void> {
  await fs.rename(path, `${directory}/${basename(path)}`);
  await fs.syncDirectory(directory);
  await fs.syncDirectory(dirname(path));
}

/**
 * Adds the changes of the pieces above `after` to the report, and their bytes to `writes`, one part
 * at a time. It stops early at damage, or if the copy would fill the disk.
 */
async function saveChanges(
  { head, read }: StoredTail,
  after: number,
  { report, writes }: { readonly report: Output; readonly writes: Output },
  hasRoom: (bytes: number) => Promise<boolean>,
): Promise<Summary> {
  const ranges = new Map<string, SequenceRange>();
  const summary = (): Summary => ({
    pieces: Math.max(0, head.last - after),
    sequences: [...ranges.values()],
  });

  let separator = "\n    ";
  try {
    for (let saved = after; ;) {
      const { pieces } = await read(saved, PART_BYTES);
      if (pieces.length === 0) return summary();
      // The first part is saved on any disk, because most losses are small.
      if (saved > after && !(await hasRoom(PART_BYTES))) {
        const damage = `The disk had no room for a copy of the pieces after piece ${saved}. They are only in the tail's files.`;
        return { ...summary(), damage };
      }

      const { operations, sequences } = mergePieces(pieces.map(({ bytes }) => decodePiece(bytes)));
      for (const range of sequences) {
        ranges.set(range.database, joinSequenceRanges(ranges.get(range.database), range));
      }

      const parts: Uint8Array[] = [];
      let at = writes.length;
      let text = "";
      for (const operation of operations) {
        if (!("file" in operation)) continue;
        const { type, file } = operation;
        const offset = "offset" in operation ? operation.offset : undefined;
        const bytes = "bytes" in operation ? operation.bytes : undefined;
        const range = bytes && { at, length: bytes.length };
        text += separator + JSON.stringify({ type, file, offset, bytes: range });
        separator = ",\n    ";
        if (bytes !== undefined) parts.push(bytes);
        at += bytes?.length ?? 0;
      }
      await writes.add(Buffer.concat(parts));
      await report.add(text);
      saved += pieces.length;
    }
  } catch (error) {
    if (!hasCode(error, "TailDamaged")) throw error;
    return { ...summary(), damage: messageOf(error) };
  }
}

/** Returns the lines of an object's JSON without its braces. */
function fieldsOf(value: object): string {
  return JSON.stringify(value, undefined, 2).slice(2, -2);
}

/** A file that is written from its start to its end. */
class Output {
  readonly #handle: FileHandle;
  length = 0;

  constructor(handle: FileHandle) {
    this.#handle = handle;
  }

  async add(content: string | Uint8Array): Promise<void> {
    const bytes = typeof content === "string" ? Buffer.from(content) : content;
    await this.#handle.write(bytes, this.length);
    this.length += bytes.length;
  }
}

/** Creates a file in place of that of an interrupted attempt, lets `fill` write it, and syncs it. */
async function withOutput<T>(
  fs: FileSystem,
  path: string,
  fill: (output: Output) => Promise<T>,
): Promise<T> {
  await fs.unlink(path);
  const handle = await fs.open(path, "createExclusive", path.endsWith(".json") ? 0o644 : 0o600);
  try {
    const result = await fill(new Output(handle));
    await handle.sync();
    return result;
  } finally {
    await handle.close();
  }
}
