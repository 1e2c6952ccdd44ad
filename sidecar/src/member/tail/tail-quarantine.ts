import { dirname } from "node:path";
import { hasCode, messageOf } from "../../base/errors.ts";
import type { FileSystem } from "../../base/file-system.ts";
import type { Logger } from "../../base/logger.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import { QuarantineFolder } from "../../replica/disk/files/quarantine-folder.ts";
import { decodePiece, mergePieces, type PieceContent } from "./piece.ts";
import type { Head } from "./tail-ring.ts";
import type { Tail } from "./tail.ts";

/** The paths of the tail file and of the quarantine folder. */
export interface TailPaths {
  readonly tail: string;
  readonly quarantine: string;
}

/** Returns the claim that followed `epoch`, or undefined if there is no such claim. */
export type ClaimAfter = (
  epoch: number,
) => Promise<Pick<EntryHeader, "slot" | "wallTimeMs" | "acceptedLoss"> | undefined>;

/** The writes in a tail that `accept-loss` gave up. */
export interface LostPieces extends Pick<PieceContent, "operations" | "sequences"> {
  readonly epoch: number;
  readonly claim: { readonly slot: number; readonly wallTimeMs: number };
  /** The number of lost pieces. With `damage`, there may be more. */
  readonly count: number;
  /** Why the pieces could not be read. The content is empty then. */
  readonly damage?: string;
}

/**
 * Returns the writes in this tail that an accepted loss has left out of the log, or undefined if
 * there are none. If the tail is damaged, the result has `damage` and no content.
 *
 * If the other tail's owner released the epoch, nothing is lost, because pieces beyond the log were
 * never acknowledged.
 */
export async function lostPieces(
  tail: Pick<Tail, "read">,
  head: Head,
  claimAfter: ClaimAfter,
): Promise<LostPieces | undefined> {
  const { epoch } = head;
  const claim = head.last === 0 ? undefined : await claimAfter(epoch);
  if (claim?.acceptedLoss === undefined) return undefined;
  const { connection = head.connection, logged = head.logged } = claim.acceptedLoss;
  if (connection !== head.connection) return undefined;

  try {
    // Read even if `head` shows no later piece, because a newer head may be damaged.
    const { pieces } = await tail.read(connection, logged, Infinity);
    if (pieces.length === 0) return undefined;
    const { operations, sequences } = mergePieces(pieces.map(({ bytes }) => decodePiece(bytes)));
    return { epoch, claim, count: pieces.length, operations, sequences };
  } catch (error) {
    if (!hasCode(error, "TailDamaged")) throw error;
    const count = Math.max(0, head.last - logged);
    return { epoch, claim, count, operations: [], sequences: [], damage: messageOf(error) };
  }
}

/**
 * Saves the lost writes and a report.json in a quarantine directory, logs an error, and moves the
 * tail file there. Returns the directory. The tail moves last, so after a crash everything is
 * repeated in the same directory.
 */
export async function moveToQuarantine(
  { epoch, claim, count, operations, sequences, damage }: LostPieces,
  paths: TailPaths,
  { fs, logger }: { readonly fs: FileSystem; readonly logger: Logger },
): Promise<string> {
  const folder = new QuarantineFolder(fs, paths.quarantine);
  const directory = folder.pathOf(`epoch${epoch}-tail`, claim.wallTimeMs);
  await folder.create(directory);

  const changes = [];
  for (const [index, operation] of operations.entries()) {
    if (!("file" in operation)) continue;
    const { type, file } = operation;
    const name = "bytes" in operation ? `${index}.bin` : undefined;
    if ("bytes" in operation) {
      await fs.writeFileAtomic(`${directory}/${name}`, operation.bytes, 0o600);
    }
    const offset = "offset" in operation ? operation.offset : undefined;
    changes.push({ type, file, offset, bytes: name });
  }

  const report = { directory, epoch, claim: claim.slot, pieces: count, sequences, damage, changes };
  const text = `${JSON.stringify(report, undefined, 2)}\n`;
  await fs.writeFileAtomic(`${directory}/report.json`, Buffer.from(text));
  logger.error(
    { directory, epoch, pieces: count, sequences },
    `This member's tail has writes of epoch ${epoch} that \`accept-loss\` may have given up. They may have been acknowledged, and are now in ${directory}. See its report.json`,
  );

  await fs.rename(paths.tail, `${directory}/tail`);
  await fs.syncDirectory(directory);
  await fs.syncDirectory(dirname(paths.tail));
  return directory;
}
