import { dirname } from "node:path";
import { parseFileName } from "../../formats/rocksdb/file-names.ts";
import type { ImagePath } from "../../formats/entry.ts";
import type { ImageFile } from "../../formats/image-state.ts";
import { databaseFileKind } from "./files/image-layout.ts";
import { EXTRA_FILES, ExtraFileFinder } from "./files/extra-files.ts";
import { Listings } from "./files/listing.ts";
import type { ReplicaDeps } from "./replica-deps.ts";

/** A file or directory that may be part of an image. */
export interface LocalFile {
  readonly path: ImagePath;
  readonly local: string;
  readonly size: number;
  readonly kind: "file" | "directory";
}

/** Lists the databases' files and the extra files on this disk. */
export async function listLocalFiles(
  replica: Pick<ReplicaDeps, "fs" | "clock" | "layout">,
): Promise<LocalFile[]> {
  const { fs, clock, layout } = replica;
  const found: LocalFile[] = [];
  for (const { root, directory, walOnly } of layout.roots) {
    for (const name of await databaseNames(replica, directory)) {
      if (databaseFileKind(name) === undefined || (walOnly && parseFileName(name)?.type !== "wal"))
        continue;
      const stat = await fs.stat(`${directory}/${name}`);
      if (stat?.kind === "file")
        found.push({
          path: `${root}/${name}`,
          local: `${directory}/${name}`,
          size: stat.size,
          kind: "file",
        });
    }
  }
  const finder = new ExtraFileFinder(
    fs,
    new Listings(fs, clock),
    layout.layout,
    (name) => parseFileName(name) !== undefined,
  );
  for (const { path, local, stat } of await finder.list()) {
    if (stat.kind === "other") continue;
    found.push({ path: `${EXTRA_FILES}/${path}`, local, size: stat.size, kind: stat.kind });
  }
  return found;
}

/** Names in a database's directory. Files in `archive/` have that prefix. */
async function databaseNames(
  { fs }: Pick<ReplicaDeps, "fs">,
  directory: string,
): Promise<string[]> {
  if ((await fs.stat(directory))?.kind !== "directory") return [];
  const names: string[] = [];
  for (const { name, kind } of await fs.list(directory)) {
    if (kind === "file") names.push(name);
    else if (kind === "directory" && name === "archive") {
      for (const archived of await fs.list(`${directory}/archive`))
        names.push(`archive/${archived.name}`);
    }
  }
  return names;
}

/**
 * Removes files that are not in `keep`, the deepest first. Returns the directories whose content
 * changed.
 */
export async function removeUnknownFiles(
  replica: Pick<ReplicaDeps, "fs" | "clock" | "layout" | "logger">,
  keep: { has(path: ImagePath): boolean },
): Promise<readonly string[]> {
  const { fs, logger } = replica;
  const unknown = (await listLocalFiles(replica)).filter(({ path }) => !keep.has(path));
  const changed = new Set<string>();
  for (const { local, kind } of unknown.toSorted((left, right) =>
    left.local < right.local ? 1 : -1,
  )) {
    if (kind === "file") await fs.unlink(local);
    else if ((await fs.list(local)).length === 0) await fs.removeTree(local);
    else continue;
    changed.add(dirname(local));
  }
  if (unknown.length > 0) {
    const files = unknown.slice(0, 20).map(({ path }) => path);
    logger.info(
      { count: unknown.length, files },
      `removed ${unknown.length} files that the primary does not have`,
    );
  }
  return [...changed];
}

/** True if the file at `local` has exactly these bytes and permissions. */
export async function holdsSmallFile(
  { fs }: Pick<ReplicaDeps, "fs">,
  local: string,
  file: Extract<ImageFile, { kind: "small" }>,
): Promise<boolean> {
  const stat = await fs.stat(local);
  return (
    stat?.kind === "file" &&
    stat.permissions === (file.permissions & 0o777) &&
    (await holdsBytes({ fs }, { local, size: stat.size }, file))
  );
}

/** Like `holdsSmallFile`, whatever the permissions are: a kubelet changes them for `fsGroup`. */
export async function holdsBytes(
  { fs }: Pick<ReplicaDeps, "fs">,
  { local, size }: Pick<LocalFile, "local" | "size">,
  { bytes }: { readonly bytes: Uint8Array },
): Promise<boolean> {
  return (
    size === bytes.length && Buffer.compare(await fs.readFile(local, bytes.length), bytes) === 0
  );
}
