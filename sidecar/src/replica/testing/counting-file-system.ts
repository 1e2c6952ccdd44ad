import type { FileHandle, FileSystem } from "../../base/file-system.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { HookedFileSystem } from "../ship/testing/hooked-file-system.ts";

/** The real file system, which counts the bytes that go through it. */
export class CountingFileSystem extends HookedFileSystem {
  readBytes = 0;
  writtenBytes = 0;
  readonly syncedInodes = new Set<bigint>();

  constructor() {
    super(new NodeFileSystem());
  }

  override async open(...call: Parameters<FileSystem["open"]>): Promise<FileHandle> {
    const file = await super.open(...call);
    return {
      read: async (target, position) => {
        const got = await file.read(target, position);
        this.readBytes += got;
        return got;
      },
      readNow: (target, position) => {
        const got = file.readNow(target, position);
        this.readBytes += got;
        return got;
      },
      write: (bytes, position) => {
        this.writtenBytes += bytes.length;
        return file.write(bytes, position);
      },
      // No test with it loses power, and thousands of syncs take long.
      sync: async () => void this.syncedInodes.add((await file.stat()).inode),
      truncate: (size) => file.truncate(size),
      stat: () => file.stat(),
      close: () => file.close(),
    };
  }

  override async readFile(path: string, maxBytes: number): Promise<Uint8Array> {
    const bytes = await super.readFile(path, maxBytes);
    this.readBytes += bytes.length;
    return bytes;
  }

  override writeFileAtomic(path: string, bytes: Uint8Array, permissions?: number): Promise<void> {
    this.writtenBytes += bytes.length;
    return super.writeFileAtomic(path, bytes, permissions);
  }
}
