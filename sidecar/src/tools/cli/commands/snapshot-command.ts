import { MetaMasterError } from "../../../base/errors.ts";
import type { ReplicatedFile } from "../../../log/format/file-set.ts";
import type { Snapshot } from "../../../log/format/snapshot.ts";
import { isUnusableObject } from "../../../log/strays.ts";
import { openHistory } from "../../../runtime/app/open-history.ts";
import { approximateSize } from "../../../runtime/config/units.ts";
import { table } from "../text-table.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";

/** Runs `metamaster snapshot list`: reads and lists all snapshots, and marks the damaged ones. */
export async function snapshotListCommand(context: CommandContext): Promise<number> {
  const { config } = await context.config();
  const history = await openHistory(config, context.system, context.logger, context.signal);
  try {
    const found: object[] = [];
    const rows: string[][] = [["slot", "epoch", "written", "files", "size"]];
    for (const slot of await history.snapshots.list(context.signal)) {
      try {
        const snapshot = await history.snapshots.read(slot, context.signal);
        if (snapshot === undefined) continue;
        const { epoch, wallTimeMs, files } = snapshot;
        const written = new Date(wallTimeMs).toISOString();
        const bytes = sizeOf(snapshot);
        found.push({ slot, epoch, written, files: files.size, bytes });
        rows.push([
          String(slot),
          String(epoch),
          written,
          String(files.size),
          approximateSize(bytes),
        ]);
      } catch (error) {
        if (!isUnusableObject(error)) throw error;
        found.push({ slot, damaged: error.message });
        rows.push([String(slot), "-", `DAMAGED: ${error.message}`, "-", "-"]);
      }
    }

    context.console.result(found, () => (found.length === 0 ? "no snapshots yet" : table(rows)));
    return exitCodes.ok.code;
  } finally {
    await history.store.once.close();
  }
}

/**
 * Runs `metamaster snapshot show`: prints the files of the snapshot at `slot`. Throws
 * `HistoryMissing` if there is no such snapshot.
 */
export async function snapshotShowCommand(context: CommandContext, slot: number): Promise<number> {
  const { config } = await context.config();
  const history = await openHistory(config, context.system, context.logger, context.signal);
  try {
    const snapshot = await history.snapshots.read(slot, context.signal);
    if (snapshot === undefined) {
      throw new MetaMasterError("HistoryMissing", `There is no snapshot at slot ${slot}.`, {
        details: { slot },
      });
    }

    const { position, epoch, wallTimeMs, sequences, files } = snapshot;
    const shown = {
      position,
      epoch,
      written: new Date(wallTimeMs).toISOString(),
      sequences,
      files: Object.fromEntries([...files].map(([path, file]) => [path, fileJson(file)])),
    };
    context.console.result(shown, () =>
      [
        `slot ${position.slot}, epoch ${epoch}, written ${shown.written}, ${approximateSize(sizeOf(snapshot))}`,
        ...[...sequences].map(([database, last]) => `${database} up to sequence ${last}`),
        table([
          ["file", "kind", "size", "where"],
          ...[...files].map(([path, file]) => [
            path,
            file.kind,
            approximateSize(fileSize(file)),
            whereText(file),
          ]),
        ]),
      ].join("\n"),
    );
    return exitCodes.ok.code;
  } finally {
    await history.store.once.close();
  }
}

/** Returns the total size of the files that a snapshot lists, in bytes. */
function sizeOf({ files }: Snapshot): number {
  let bytes = 0;
  for (const file of files.values()) bytes += fileSize(file);
  return bytes;
}

/** Returns the size of a snapshot's file in bytes, or 0 for a directory. */
function fileSize(file: ReplicatedFile): number {
  if (file.kind === "small") return file.bytes.length;
  return file.kind === "directory" ? 0 : file.size;
}

/** Converts a snapshot's file for JSON output, with counts in place of its bytes or chunks. */
function fileJson(file: ReplicatedFile): object {
  if (file.kind === "chunked") return { ...file, chunks: file.chunks.size };
  return file.kind === "small" ? { ...file, bytes: file.bytes.length } : file;
}

/**
 * Describes where a file's content is stored: in an object, in chunks, in the log or the snapshot.
 */
function whereText(file: ReplicatedFile): string {
  if (file.kind === "table") return file.key;
  if (file.kind === "chunked") return `${file.chunks.size} chunks`;
  return file.kind === "append" ? `log from slot ${file.firstSlot}` : "in the snapshot";
}
