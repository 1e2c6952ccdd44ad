import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { EncryptionKeys } from "../../sidecar/src/bucket/encryption/encryption-keys.ts";
import { keyIdOf, ObjectCipher } from "../../sidecar/src/bucket/encryption/object-cipher.ts";
import { decodeEntry, type DecodedEntry } from "../../sidecar/src/log/format/entry-codec.ts";
import { LOG_PREFIX } from "../../sidecar/src/log/format/entry.ts";
import { openSystem } from "../../sidecar/src/runtime/app/system.ts";

export interface StoredObject {
  readonly key: string;
  readonly stored: Buffer;
  readonly content: Uint8Array;
  /** If it is encrypted. */
  readonly cipher?: ObjectCipher;
}

export const { compression } = openSystem();

/** The objects of the folder bucket `store` in `root`, which also has the folder `keys`. */
export async function objectsIn(root: string, store: string, prefix = ""): Promise<StoredObject[]> {
  const folder = join(root, store);
  const keys = readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => join(parentPath, name).slice(folder.length + 1))
    // A running member has temporary files.
    .filter((key) => key.startsWith(prefix) && !/(^|\/)\./.test(key));
  const objects: StoredObject[] = [];
  let secrets: EncryptionKeys | undefined;
  for (const key of keys.toSorted()) {
    const stored = readFileSync(join(folder, key));
    const id = keyIdOf(stored, key);
    if (id === undefined) {
      objects.push({ key, stored, content: stored });
      continue;
    }
    secrets ??= await EncryptionKeys.open(join(root, "keys"));
    const cipher = ObjectCipher.of(stored, await secrets.find(id, key), key);
    const content = cipher.open(stored);
    if (content === undefined) throw new Error(`Can't decrypt ${key} in ${folder}`);
    objects.push({ key, stored, content, cipher });
  }
  return objects;
}

export async function entriesIn(root: string): Promise<DecodedEntry[]> {
  const objects = await objectsIn(root, "bucket", LOG_PREFIX);
  return await Promise.all(
    objects.map(({ content, key }) => decodeEntry(content, key, compression)),
  );
}

/** Such as "entry claim" and "operation append". */
export function namesIn(entries: readonly DecodedEntry[]): Set<string> {
  return new Set(
    entries.flatMap(({ header, operations }) => [
      `entry ${header.kind}`,
      ...operations.map(({ type }) => `operation ${type}`),
    ]),
  );
}
