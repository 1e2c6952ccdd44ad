import { OPTIONS_BYTES_MAX, rewriteOptions } from "../../rocksdb/options-file.ts";
import { FileSetLayout } from "./files/file-set-layout.ts";
import { extendCrc } from "../../rocksdb/crc32c.ts";
import { holdsChunks } from "./chunked-files.ts";
import { slicesOf } from "./file-digests.ts";
import { createHash } from "node:crypto";
import type { FileSystem } from "../../base/file-system.ts";
import { hasCode } from "../../base/errors.ts";
import { holdsBytes } from "./local-files.ts";
import type {
  ReplicatedFile,
  AppendFile,
  ChunkedFile,
  TableFile,
  FileSet,
} from "../../log/format/file-set.ts";
import type { ReplicatedPath } from "../../log/format/entry.ts";
import type { ReplicaDeps } from "./replica-deps.ts";

/**
 * A callback after each read, with the number of bytes. It may wait to slow the reader down, or
 * throw to stop it.
 */
export type Pace = (bytes: number) => Promise<void>;

/** The result of `findFileFault` for a file that doesn't exist. */
export const MISSING = "is missing";

/**
 * Reads a file and compares it with its version in the log. Returns what is wrong as the end of a
 * sentence, such as "is missing", or undefined if it matches. A WAL, MANIFEST or chunked file may
 * have additional bytes at its end. An OPTIONS file may differ in the directories that
 * `adaptForMaster` rewrites, and a large one only has to exist. Permissions and owners are not
 * compared.
 */
export async function findFileFault(
  replica: Pick<ReplicaDeps, "fs" | "layout">,
  [path, file]: readonly [ReplicatedPath, ReplicatedFile],
  signal: AbortSignal,
  pace?: Pace,
): Promise<string | undefined> {
  const { fs, layout } = replica;
  const local = layout.toLocal(path);
  const stat = await fs.stat(local);
  if (stat === undefined) return MISSING;
  const kind = file.kind === "directory" ? "directory" : "file";
  if (stat.kind !== kind) return `is not a ${kind}`;
  if (file.kind === "directory") return undefined;

  try {
    if (file.kind === "small") {
      if (await holdsBytes(replica, { local, size: stat.size }, file)) return undefined;
      return isOptions(layout, path) && (await isAdapted(fs, local, file.bytes))
        ? undefined
        : DIFFERS;
    }
    // A large OPTIONS file is stored like a table. Its digest can't be compared, because the local
    // copy was rewritten with this member's directories.
    if (file.kind === "table" && isOptions(layout, path)) return undefined;
    if (stat.size < file.size || (file.kind === "table" && stat.size > file.size)) {
      return `has ${stat.size} bytes, but ${file.size} in the log`;
    }
    return (await hasChecksum(fs, local, file, signal, pace)) ? undefined : DIFFERS;
  } catch (error) {
    if (hasCode(error, "FileNotFound")) return MISSING;
    if (hasCode(error, "FileTooLarge")) return DIFFERS;
    if (hasCode(error, "FileSystemFailure") && error.details["errno"] === "EIO") {
      return "can't be read from the disk";
    }
    throw error;
  }
}

const DIFFERS = "has other bytes than in the log";

/**
 * Returns whether the first `file.size` bytes of the local file have the checksum that `file`
 * specifies. Throws the errors of the file system.
 */
async function hasChecksum(
  fs: FileSystem,
  local: string,
  file: AppendFile | TableFile | ChunkedFile,
  signal: AbortSignal,
  pace?: Pace,
): Promise<boolean> {
  const handle = await fs.open(local, "read");
  try {
    if (file.kind === "chunked") return await holdsChunks(handle, file, signal, pace);
    const hash = createHash("sha256");
    let crc = 0;
    for await (const slice of slicesOf(handle, { offset: 0, size: file.size }, signal)) {
      if (file.kind === "table") hash.update(slice);
      else crc = extendCrc(crc, slice);
      await pace?.(slice.length);
    }
    return file.kind === "table" ? hash.digest("hex") === file.sha256 : crc === file.crc32c;
  } finally {
    await handle.close();
  }
}

function isOptions(layout: FileSetLayout, path: ReplicatedPath): boolean {
  return layout.nameOf(path)?.type === "options";
}

/**
 * Returns whether the local OPTIONS file equals `bytes`, apart from the directories that
 * `adaptForMaster` rewrites.
 */
async function isAdapted(fs: FileSystem, local: string, bytes: Uint8Array): Promise<boolean> {
  const here = await fs.readFile(local, OPTIONS_BYTES_MAX);
  return Buffer.compare(rewriteOptions(here).bytes, rewriteOptions(bytes).bytes) === 0;
}

/**
 * Returns the paths of the WALs and MANIFESTs whose bytes on this disk match the file set, up to
 * their size in the file set.
 */
export async function findIntactAppends(
  replica: Pick<ReplicaDeps, "fs" | "layout">,
  { files }: Pick<FileSet, "files">,
  signal: AbortSignal,
): Promise<Set<ReplicatedPath>> {
  const intact = new Set<ReplicatedPath>();
  for (const [path, file] of files) {
    if (
      file.kind === "append" &&
      (await findFileFault(replica, [path, file], signal)) === undefined
    ) {
      intact.add(path);
    }
  }
  return intact;
}
