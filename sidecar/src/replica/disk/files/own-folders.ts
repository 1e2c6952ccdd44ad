/**
 * Cleans up the folders in `.metamaster/`. A person may put anything there, so only files with
 * names that MetaMaster uses are removed (scripts/removals.md).
 */
import { basename } from "node:path";
import { hasCode } from "../../../base/errors.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import { LocalFolders } from "./local-folders.ts";

/**
 * Recursively removes the files below `directory` that `isOwn` selects, and all directories that
 * are then empty, including `directory` itself, unless they are in `kept`. Skips directories that
 * it may not read.
 */
export async function removeOwn(
  fs: FileSystem,
  directory: string,
  isOwn: (path: string) => boolean,
  kept?: ReadonlySet<string>,
): Promise<void> {
  if ((await fs.stat(directory))?.kind !== "directory") return;
  const entries = await fs.list(directory).catch((error: unknown) => {
    // An unreadable directory is someone else's, because MetaMaster can read those that it creates.
    if (hasCode(error, "FileDenied")) return undefined;
    throw error;
  });
  if (entries === undefined) return;

  for (const { name, kind } of entries) {
    const path = `${directory}/${name}`;
    if (kind === "directory") await removeOwn(fs, path, isOwn, kept);
    else if (kind === "file" && isOwn(path)) await fs.unlink(path);
  }
  if (kept?.has(directory) === true) return;
  if ((await fs.list(directory)).length === 0) await fs.removeTree(directory);
}

/**
 * Removes the entries of a directory whose names match, with everything below them. Only in
 * `staging/` are such entries directories. Does nothing if `directory` is missing.
 */
export async function removeNamed(
  fs: FileSystem,
  directory: string,
  names: Pick<RegExp, "test">,
): Promise<void> {
  if ((await fs.stat(directory))?.kind !== "directory") return;
  for (const { name } of await fs.list(directory)) {
    if (names.test(name)) await fs.removeTree(`${directory}/${name}`);
  }
}

/** The names that MetaMaster uses in `staging/`. */
export const STAGED_NAME = /^staged-\d+$/;
/** The names of complete and partial downloads in `incoming/`. */
export const DOWNLOAD_NAME = /^[0-9a-f]{64}(\.part)?$/;

/**
 * The free disk space that a member needs to start. It writes a few small files before it can
 * compare its disk with the log.
 */
const START_BYTES = 1 << 20;

/**
 * Deletes downloads until the disk has `START_BYTES` free, or none is left. They may have filled
 * the disk, so that the member could not start.
 */
export async function freeSpaceToStart(fs: FileSystem, { incoming }: LocalFolders): Promise<void> {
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

/**
 * Removes what a restore has put into `.metamaster/`: staged files, downloads, the state and the
 * journal. Downloads with a digest in `kept` stay. Then it removes the folders that are empty,
 * including `.metamaster/` itself.
 */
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

/** The names that a member uses directly in `.metamaster/`, for files that nothing needs later. */
const MEMBER_NAMES: ReadonlySet<string> = new Set([
  "000000.dbtmp",
  "clone",
  "cloned.json",
  "covered",
  "disk-check",
  "excluded",
  "founder",
  "halted.json",
  "http.json",
  "incoming",
  "links",
  "locks",
  "member.json",
  "naming.json",
  "own-files",
  "staging",
  "sync.sock",
  "undo",
  "verified.json",
  "writes",
]);

/**
 * Durably removes a member's files from `.metamaster/`, when the directory leaves its cluster. The
 * quarantine, the lock in `alive/` and entries with unknown names stay, and with `keepsTail` the
 * tail stays too. The local state goes last, so that an interrupted removal can be recognized.
 */
export async function removeMemberFiles(
  fs: FileSystem,
  { root, tail, version1Tail, state }: LocalFolders,
  { keepsTail }: { readonly keepsTail: boolean },
): Promise<void> {
  const lastNames = (keepsTail ? [state] : [tail, version1Tail, state]).map((path) =>
    basename(path),
  );
  const isTemporary = (name: string): boolean =>
    name.endsWith(".tmp") &&
    [...MEMBER_NAMES, ...lastNames].some((own) => name.startsWith(`${own}.`));
  await removeNamed(fs, root, { test: (name) => MEMBER_NAMES.has(name) || isTemporary(name) });

  for (const last of lastNames) {
    await fs.syncDirectory(root);
    await removeNamed(fs, root, { test: (name) => name === last });
  }
  await fs.syncDirectory(root);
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
