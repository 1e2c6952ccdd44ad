import { MetaMasterError } from "../../base/errors.ts";
import { parseFileName } from "../../formats/rocksdb/file-names.ts";
import type { ImageLayout } from "../disk/files/image-layout.ts";
import { parseGlob } from "../disk/files/glob.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";

/** Names that file systems and MetaMaster create. They don't count as data. */
const harmless: ReadonlySet<string> = new Set([".metamaster", "lost+found", ".snapshot"]);
const NAMES_SHOWN = 5;

/**
 * Checks the configured directories before anything else uses them. Returns true if they contain
 * database files. A missing directory counts as empty. Throws `NotRocksDb`, `PathBlocked` and
 * `CrossDevice` (invalid).
 */
export async function preflight(
  replica: Pick<ReplicaDeps, "fs" | "layout" | "folders">,
): Promise<boolean> {
  const { fs, layout, folders } = replica;
  await fs.makeDirectory(folders.root);
  const own = await fs.stat(folders.root);
  let hasData = false;
  for (const { directory, database, walOnly } of layout.roots) {
    const stat = await fs.stat(directory);
    if (stat === undefined) continue;
    if (stat.kind !== "directory") throw blocked(directory, database.name);
    if (own !== undefined && stat.device !== own.device) throw crossDevice(directory, folders.root);
    const entries = await fs.list(directory);
    const ours = entries.filter(({ name }) => isData(name));
    hasData ||= ours.length > 0;
    if (ours.length > 0) continue;
    const foreign = entries
      .filter(({ name }) => !isExpected(layout, directory, name))
      .map(({ name }) => name);
    if (foreign.length > 0 && !walOnly) throw notRocksDb(directory, database.name, foreign);
  }
  return hasData;
}

function isData(name: string): boolean {
  const type = parseFileName(name)?.type;
  return (
    type === "wal" ||
    type === "manifest" ||
    type === "current" ||
    type === "table" ||
    type === "blob"
  );
}

/**
 * True for names that may exist in the directory of an empty database: RocksDB's own names, extra
 * files, and directories that lead to other configured paths.
 */
function isExpected({ layout, roots }: ImageLayout, directory: string, name: string): boolean {
  if (parseFileName(name) !== undefined || name === "archive" || harmless.has(name)) return true;
  const path = `${directory}/${name}`;
  if (roots.some((other) => other.directory === path || other.directory.startsWith(`${path}/`)))
    return true;
  if (layout.dataDirectory === path || layout.dataDirectory.startsWith(`${path}/`)) return true;
  if (!path.startsWith(`${layout.dataDirectory}/`)) return false;
  const segments = path.slice(layout.dataDirectory.length + 1).split("/");
  return layout.extraFiles
    .map(parseGlob)
    .some((glob) => glob.matches(segments) || glob.mayMatchBelow(segments));
}

function notRocksDb(directory: string, name: string, foreign: readonly string[]): MetaMasterError {
  const shown = foreign.slice(0, NAMES_SHOWN).join(", ");
  return new MetaMasterError(
    "NotRocksDb",
    `${directory} contains other files, but no RocksDB database: ${shown}.`,
    { details: { path: directory, database: name, files: foreign.length } },
  );
}

function blocked(directory: string, name: string): MetaMasterError {
  return new MetaMasterError(
    "PathBlocked",
    `${directory}, the directory of the database ${name}, is a link, a file or a device.`,
    { details: { path: directory, database: name } },
  );
}

function crossDevice(path: string, root: string): MetaMasterError {
  return new MetaMasterError(
    "CrossDevice",
    `${path} and ${root} are on different file systems, so hard links between them are impossible.`,
    { details: { path, links: root } },
  );
}
