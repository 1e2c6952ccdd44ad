import { messageOf } from "../../base/errors.ts";
import type { ImagePath, StoredPart } from "../../log/format/entry.ts";
import { partsOf } from "../../log/format/image.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import { isUnusableObject } from "../../log/strays.ts";
import type { EarlierFile, PartStore } from "./append-parts.ts";
import type { BackupObjects } from "./backup-objects.ts";

/** Each run adds a part to a file that grows. So many short ones are joined. */
const JOINED_PARTS_MIN = 8;

export interface EarlierDeps {
  readonly objects: BackupObjects;
  readonly store: PartStore;
  readonly partBytes: number;
}

/**
 * What the newest backup has of the image's WALs and MANIFESTs. `mayHaveGrown`: assume that a
 * longer file begins with the same bytes. Its checksum shows in the end whether it does.
 */
export async function earlierAppends(
  deps: EarlierDeps,
  { image, newest }: { readonly image: ImageState; readonly newest: ImageState | undefined },
  mayHaveGrown: boolean,
): Promise<Map<ImagePath, EarlierFile>> {
  const earlier = new Map<ImagePath, EarlierFile>();
  for (const [path, file] of image.files) {
    const old = newest?.files.get(path);
    if (file.kind !== "append" || old?.kind !== "append") continue;
    const hasGrown = mayHaveGrown && old.size < file.size;
    const isSame = old.size === file.size && old.crc32c === file.crc32c;
    const parts = hasGrown ? await joined(deps, partsOf(old)) : partsOf(old);
    const isIntact = !parts.some((part) => deps.objects.isDamaged(part));
    earlier.set(path, { parts, crc32c: isIntact && (hasGrown || isSame) ? old.crc32c : undefined });
  }
  return earlier;
}

/** A part is copied again only when that doubles its size. */
async function joined(
  { objects, store, partBytes }: EarlierDeps,
  parts: readonly StoredPart[],
): Promise<readonly StoredPart[]> {
  let from = parts.length;
  for (let at = parts.length - 1, bytes = 0; at >= 0; at--) {
    const { size } = parts[at]!;
    if (bytes + size > partBytes) break;
    if (size <= bytes) from = at;
    bytes += size;
  }
  const short = parts.slice(from);
  if (short.length < JOINED_PARTS_MIN || parts.some((part) => objects.isDamaged(part)))
    return parts;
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
