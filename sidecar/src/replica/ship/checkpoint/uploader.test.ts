import { mkdtemp, rm, utimes, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../../base/system/node-file-system.ts";
import { SystemClock } from "../../../base/system/system-clock.ts";
import { SystemRandom } from "../../../base/system/system-random.ts";
import { MemoryBucket } from "../../../bucket/testing/memory-bucket.ts";
import { EMPTY_IMAGE } from "../../../formats/image-state.ts";
import { FileDigests } from "../../disk/file-digests.ts";
import { ShippedImage } from "../source/shipped-image.ts";
import { silent } from "../../../base/testing/silent-logger.ts";
import { TestEpochWriter } from "../testing/test-epoch-writer.ts";
import { Uploader } from "./uploader.ts";

test.each([
  ["", true, 2],
  [", even if its modification time stays the same", false, 1],
  [", even if a slow write had begun before it was settled", true, 1],
])(
  "a file that changes between its digest and its upload is not accepted%s",
  async (_, isSettled, changedAt) => {
    const directory = await mkdtemp(`${tmpdir()}/upload-`);
    const local = `${directory}/NOTE`;
    const fs = new NodeFileSystem();
    const bucket = new MemoryBucket();
    const put = bucket.put.bind(bucket);
    bucket.put = async (key, source, call) => {
      await writeFile(local, "b".repeat(300_000));
      await utimes(local, changedAt, changedAt);
      await put(key, source, call);
    };
    try {
      await writeFile(local, "a".repeat(300_000));
      await utimes(local, 1, 1);
      const stat = await fs.stat(local);
      if (stat === undefined) throw new Error("the file is gone");
      const deps = {
        fs,
        bucket,
        clock: new SystemClock(),
        random: new SystemRandom(),
        writer: new TestEpochWriter(1, { slot: 0, chain: "claim" }),
        logger: silent,
        progress: { report: () => undefined },
        metrics: { tableUploaded: () => undefined, checkpointed: () => undefined },
      };
      const uploader = new Uploader(deps, new FileDigests(fs), new ShippedImage(EMPTY_IMAGE), 1);
      const upload = { folder: "_extra", file: "NOTE", local, stat, mutable: { isSettled } };
      const uploading = uploader.all([upload], AbortSignal.timeout(10_000), () => undefined);
      await expect(uploading).rejects.toMatchObject({ code: "FileChanged" });
      expect(uploader.pinnedKeys()).toEqual([]);
    } finally {
      await rm(directory, { recursive: true, force: true });
    }
  },
);
