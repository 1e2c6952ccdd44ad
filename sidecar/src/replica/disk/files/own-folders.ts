import { basename } from "node:path";
import { hasCode } from "../../../base/errors.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import { LocalFolders } from "./local-folders.ts";

// A person may put anything into `.metamaster/`, so its folders are emptied by name
// (docs/reference/removals.md).

/** Removes the files below `directory` that `isOwn` selects, and the directories that are empty. */
export async function removeOwn(
  fs: FileSystem,
  directory: string,
  isOwn: (path: string) => boolean,
): Promise<void> {
  if ((await fs.stat(directory))?.kind !== "directory") return;
  const entries = await fs.list(directory).catch((error: unknown) => {
    // MetaMaster can read the directories that it has made.
    if (hasCode(error, "FileDenied")) return undefined;
    throw error;
  });
  if (entries === undefined) return;
  for (const { name, kind } of entries) {
    const path = `${directory}/${name}`;
    if (kind === "directory") await removeOwn(fs, path, isOwn);
    else if (kind === "file" && isOwn(path)) await fs.unlink(path);
  }
  if ((await fs.list(directory)).length === 0) await fs.removeTree(directory);
}

/**
 * Removes a directory's entries with a matching name. Only in `staging/` can they be directories.
 */
export async function removeNamed(
  fs: FileSystem,
  directory: string,
  names: Pick<RegExp, "test">,
): Promise<void> {
  if ((await fs.stat(directory))?.kind !== "directory") return;
  for (const { name } of await fs.list(directory))
    if (names.test(name)) await fs.removeTree(`${directory}/${name}`);
}

export const STAGED_NAME = /^staged-\d+$/;
export const DOWNLOAD_NAME = /^[0-9a-f]{64}(\.part)?$/;

/** A member writes a few small files before it can compare its disk with the log. */
const START_BYTES = 1 << 20;

/** Removes downloads until a member can start. They may have taken the disk's last byte. */
export async function makeRoomToStart(fs: FileSystem, { incoming }: LocalFolders): Promise<void> {
  if ((await fs.stat(incoming))?.kind !== "directory") return;
  for (const { name } of await fs.list(incoming)) {
    if ((await fs.space(incoming)).freeBytes >= START_BYTES) return;
    if (DOWNLOAD_NAME.test(name)) await fs.unlink(`${incoming}/${name}`);
  }
}

/** True for the names that the shipper gives to the files in `links/<folder>/`. */
export function isLinkName(folder: string, name: string): boolean {
  if (folder === "@extra") return /^(\d+|clock)$/.test(name);
  if (folder === "@instances") return /\.(IDENTITY|LOCK)\.\d+$/.test(name);
  return parseFileName(name) !== undefined;
}

/** Removes the files that the shipper has put into `.metamaster/links/`, and leaves any others. */
export function removeLinks(fs: FileSystem, { links }: LocalFolders): Promise<void> {
  return removeOwn(fs, links, (path) => {
    const [folder = "", name = "", deeper] = path.slice(links.length + 1).split("/");
    return deeper === undefined && isLinkName(folder, name);
  });
}

/** Removes what a restore has put into `.metamaster/`, and that folder if nothing else is there. */
export async function removeRestoreFiles(
  fs: FileSystem,
  folders: LocalFolders,
  kept?: ReadonlySet<string>,
): Promise<void> {
  await removeNamed(fs, folders.staging, STAGED_NAME);
  await removeNamed(fs, folders.incoming, {
    test: (name) => DOWNLOAD_NAME.test(name) && kept?.has(basename(name, ".part")) !== true,
  });
  await removeNamed(fs, folders.root, /^(state\.json|own-files)(\..+\.tmp)?$/);
  await removeOwn(fs, folders.root, () => false);
}

/**
 * Removes the downloads of an undo from the disk. An undo downloads WALs, MANIFESTs and tables. The
 * tables with a digest in `kept` stay.
 */
export async function removeUndoFiles(
  fs: FileSystem,
  { undo }: LocalFolders,
  kept?: ReadonlySet<string>,
): Promise<void> {
  if ((await fs.stat(undo))?.kind !== "directory") return;
  await removeRestoreFiles(fs, new LocalFolders(undo), kept);
  await removeOwn(fs, undo, (path) => {
    const type = parseFileName(basename(path))?.type;
    return type === "wal" || type === "manifest";
  });
}
