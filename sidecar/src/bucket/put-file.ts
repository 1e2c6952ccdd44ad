import type { FileSystem } from "../base/file-system.ts";
import type { Bucket, ByteSource } from "./bucket.ts";

interface FileUpload {
  readonly key: string;
  readonly path: string;
  readonly size: number;
  /** Called with the offset up to which the upload has read the file. A retry starts over. */
  readonly onRead?: (end: number) => void;
  /** Called with the size of each part before it is read and sent. The part waits for the result. */
  readonly beforePart?: (bytes: number) => Promise<void>;
}

/**
 * Uploads the first `size` bytes of a local file, replacing any object at `key`. Throws the errors
 * of `FileSystem` and `Bucket.put`, such as `SourceChanged` if the file is shorter.
 */
export async function putFile(
  { fs, bucket }: { readonly fs: FileSystem; readonly bucket: Pick<Bucket, "put"> },
  { key, path, size, onRead, beforePart }: FileUpload,
  signal: AbortSignal,
): Promise<void> {
  const file = await fs.open(path, "read");
  const read: ByteSource["read"] = async (offset, length, buffer) => {
    await beforePart?.(length);
    const bytes = buffer?.subarray(0, length) ?? new Uint8Array(length);
    const got = await file.read(bytes, offset);
    onRead?.(offset + got);
    return bytes.subarray(0, got);
  };
  try {
    await bucket.put(key, { size, read }, { signal });
  } finally {
    await file.close();
  }
}
