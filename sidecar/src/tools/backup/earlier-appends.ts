import { messageOf } from "../../base/errors.ts";
import type { ReplicatedPath, StoredPart } from "../../log/format/entry.ts";
import { partsOf } from "../../log/format/mutable-file-set.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import { isUnusableObject } from "../../log/strays.ts";
import type { EarlierFile, PartStore } from "./append-parts.ts";
import type { BackupObjects } from "./backup-objects.ts";

/** The fewest short parts that are joined into one. Each backup adds a part to a growing file. */
const JOINED_PARTS_MIN = 8;

/** What `prepareReusableParts` needs to check and join the parts in the backup store. */
export interface EarlierDeps {
  readonly objects: BackupObjects;
  readonly store: PartStore;
  readonly partBytes: number;
}

/**
 * Returns the parts that the `newest` backup has of each WAL and MANIFEST in `fileSet`, with their
 * checksum if the new backup can build on them. If a grown file has many short parts, it uploads
 * them as one.
 *
 * With `mayHaveGrown`, a file that has become longer is assumed to begin with the same bytes. Its
 * checksum shows at the end of the copy whether it does.
 */
export async function prepareReusableParts(
  deps: EarlierDeps,
  { fileSet, newest }: { readonly fileSet: FileSet; readonly newest: FileSet | undefined },
  mayHaveGrown: boolean,
): Promise<Map<ReplicatedPath, EarlierFile>> {
  const earlier = new Map<ReplicatedPath, EarlierFile>();
  for (const [path, file] of fileSet.files) {
    const old = newest?.files.get(path);
    if (file.kind !== "append" || old?.kind !== "append") continue;
    const hasGrown = mayHaveGrown && old.size < file.size;
    const isSame = old.size === file.size && old.crc32c === file.crc32c;
    const parts = hasGrown ? await joinShortParts(deps, partsOf(old)) : partsOf(old);
    const isIntact = !parts.some((part) => deps.objects.isDamaged(part));
    earlier.set(path, { parts, crc32c: isIntact && (hasGrown || isSame) ? old.crc32c : undefined });
  }
  return earlier;
}

/**
 * Joins eight or more short parts at the end of a file into one new object in the backup store, and
 * returns the new list of parts. Returns `parts` unchanged if there are too few or one is damaged.
 * A part that can't be read is marked as damaged.
 */
async function joinShortParts(
  { objects, store, partBytes }: EarlierDeps,
  parts: readonly StoredPart[],
): Promise<readonly StoredPart[]> {
  // Find the first part to join. A part is copied again only if that at least doubles its size.
  let from = parts.length;
  for (let at = parts.length - 1, bytes = 0; at >= 0; at--) {
    const { size } = parts[at]!;
    if (bytes + size > partBytes) break;
    if (size <= bytes) from = at;
    bytes += size;
  }
  const short = parts.slice(from);
  if (short.length < JOINED_PARTS_MIN || parts.some((part) => objects.isDamaged(part))) {
    return parts;
  }

  const contents: Uint8Array[] = [];
  for (const part of short) {
    try {
      contents.push(await store.load(part));
    } catch (error) {
      if (!isUnusableObject(error)) throw error;
      objects.setDamaged(part, `can't be read (${messageOf(error)})`);
      return parts;
    }
  }
  return [...parts.slice(0, from), await store.store(Buffer.concat(contents))];
}
