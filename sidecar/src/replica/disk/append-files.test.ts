import { randomBytes } from "node:crypto";
import { link, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import type { FileHandle } from "../../base/file-system.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import { CHUNK_BLOCKS, NO_BLOCKS } from "../../log/format/chunks.ts";
import { deadline, RecordingLogger } from "../testing/replica-world.ts";
import { AppendFiles } from "./append-files.ts";
import { placeChunks, type LocalChunks } from "./chunked-files.ts";
import { Directories } from "./files/directories.ts";
import { FileAccess } from "./files/file-access.ts";
import { LocalFolders } from "./files/local-folders.ts";
import { Staging } from "./staging.ts";
import { TableFetcher } from "./table-fetch.ts";

const CHUNK_BYTES = 4096;

let root: string;
beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), "metamaster-chunks-"));
});
afterEach(() => rm(root, { recursive: true, force: true }));

/** The real file system. It counts its open files, and can refuse to write those of a stranger. */
class CountingFileSystem extends NodeFileSystem {
  readonly openFiles = new Set<FileHandle>();
  /** Until they are replaced, these files behave like another user's, even for root. */
  readonly foreignFiles = new Set<string>();

  override async rename(from: string, to: string): Promise<void> {
    await super.rename(from, to);
    this.foreignFiles.delete(to);
  }

  override async open(...given: Parameters<NodeFileSystem["open"]>): Promise<FileHandle> {
    const [path, mode] = given;
    if (mode !== "read" && this.foreignFiles.has(path)) {
      throw new MetaMasterError("FileDenied", `${path} belongs to another user.`, {
        details: { errno: "EACCES" },
      });
    }

    const file = await super.open(...given);
    const close = file.close.bind(file);
    this.openFiles.add(file);
    file.close = () => {
      this.openFiles.delete(file);
      return close();
    };
    return file;
  }
}

/** Describes `content` as the chunks that `placeChunks` must write to `local`. */
function chunksOf(local: string, content: Buffer): LocalChunks {
  const chunks = Array.from({ length: content.length / CHUNK_BYTES }, (_, index) => {
    const bytes = content.subarray(index * CHUNK_BYTES, (index + 1) * CHUNK_BYTES);
    const { digest } = NO_BLOCKS.with(bytes, CHUNK_BYTES / CHUNK_BLOCKS);
    return [index, { digest, patches: [{ offset: 0, bytes }] }] as const;
  });
  return { local, size: content.length, chunkBytes: CHUNK_BYTES, chunks };
}

const states = [
  { state: "is missing", copies: 0 },
  { state: "has the right size already", copies: 0 },
  { state: "has a second hard link", copies: 1 },
  { state: "belongs to another user", copies: 1 },
] as const;
const shapes = [
  { files: 1, chunks: 16 },
  { files: 8, chunks: 1 },
  { files: 70, chunks: 2 },
];

test.each(states.flatMap((state) => shapes.map((shape) => ({ ...state, ...shape }))))(
  "a file that $state gets its content and is closed (files: $files, chunks: $chunks)",
  async ({ state, copies, files, chunks }) => {
    const fs = new CountingFileSystem();
    const logger = new RecordingLogger();
    const folders = new LocalFolders(root);
    const access = new FileAccess(fs, logger);
    const staging = new Staging(fs, folders, access);
    const appends = new AppendFiles(fs, new Directories(fs, [root]), staging, access);
    const fetcher = new TableFetcher({ fs, folders, logger, bucket: new MemoryBucket() });

    const wanted = Array.from({ length: files }, (_, index) => ({
      local: join(root, `journal-${index}`),
      content: randomBytes(chunks * CHUNK_BYTES),
    }));
    for (const { local, content } of state === "is missing" ? [] : wanted) {
      await writeFile(local, Buffer.alloc(content.length, 1));
      if (state === "has a second hard link") await link(local, `${local}.link`);
      if (state === "belongs to another user") fs.foreignFiles.add(local);
    }

    const placed = wanted.map(({ local, content }) => chunksOf(local, content));
    await placeChunks({ appends, fetcher }, placed, deadline());
    await appends.close();

    for (const { local, content } of wanted) {
      expect((await readFile(local)).equals(content)).toBe(true);
    }
    expect(appends.copies).toBe(copies * files);
    expect(fs.openFiles.size).toBe(0);
  },
);
