import { readdir, readFile } from "node:fs/promises";
import { join, relative, sep } from "node:path";

/** An object as a killed fake-gcs-server has left it. */
export interface StoredFile {
  readonly bucket: string;
  readonly key: string;
  readonly path: string;
}

/** Call it before the server starts again: from then on, clients put and delete objects. */
export async function storedFiles(root: string): Promise<readonly StoredFile[]> {
  const files: StoredFile[] = [];
  for (const bucket of await readdir(root, { withFileTypes: true })) {
    if (!bucket.isDirectory()) continue;
    const folder = join(root, bucket.name);
    for (const file of await readdir(folder, { recursive: true, withFileTypes: true })) {
      if (!file.isFile() || file.name.endsWith(".metadata")) continue;
      const path = join(file.parentPath, file.name);
      files.push({ bucket: bucket.name, key: relative(folder, path).split(sep).join("/"), path });
    }
  }
  return files;
}

/**
 * Completes interrupted puts of a killed fake-gcs-server. It writes the content of an object before
 * its metadata, and a file without metadata makes it answer every listing with 404, as if the
 * bucket did not exist. No real store does that.
 */
export async function completeHalfPuts(
  endpoint: string,
  files: readonly StoredFile[],
): Promise<void> {
  for (const { bucket, key, path } of files) {
    const name = encodeURIComponent(key);
    const found = await fetch(`${endpoint}/storage/v1/b/${bucket}/o/${name}`);
    await found.body?.cancel();
    if (found.status !== 404) continue;
    const body = await readFile(path).catch((error: NodeJS.ErrnoException) => {
      if (error.code !== "ENOENT") throw error;
    });
    // A client has deleted it since the start.
    if (body === undefined) continue;
    const upload = `${endpoint}/upload/storage/v1/b/${bucket}/o?uploadType=media&name=${name}`;
    const put = await fetch(upload, { method: "POST", body });
    if (!put.ok) throw new Error(`Could not complete ${path}: ${put.status} ${await put.text()}`);
    await put.body?.cancel();
  }
}
