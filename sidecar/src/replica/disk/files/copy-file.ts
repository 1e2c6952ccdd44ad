import type { FileSystem } from "../../../base/file-system.ts";

const SLICE_BYTES = 1024 * 1024;

/** Copies to a new file with the same permissions, and syncs it. The caller syncs its directory. */
export async function copyFile(fs: FileSystem, from: string, to: string): Promise<void> {
  const source = await fs.open(from, "read");
  try {
    const { permissions } = await source.stat();
    const target = await fs.open(to, "createExclusive", permissions & 0o777);
    try {
      const slice = new Uint8Array(SLICE_BYTES);
      for (let offset = 0; ;) {
        const got = await source.read(slice, offset);
        if (got === 0) break;
        await target.write(slice.subarray(0, got), offset);
        offset += got;
      }
      await target.sync();
    } finally {
      await target.close();
    }
  } finally {
    await source.close();
  }
}

/** Makes a file durable that another process may have written without a sync. */
export async function syncFile(fs: FileSystem, path: string): Promise<void> {
  const file = await fs.open(path, "read");
  try {
    await file.sync();
  } finally {
    await file.close();
  }
}
