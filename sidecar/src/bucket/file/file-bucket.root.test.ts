import { chmod, chown, mkdtemp, rm, stat } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { SystemRandom } from "../../base/system/system-random.ts";
import { transferDefaults } from "../transfer.ts";
import { FileBucket } from "./file-bucket.ts";

const deps = { clock: new SystemClock(), random: new SystemRandom() };

test.each([
  ["of another user", { uid: 1234, gid: 1234, mode: 0o40700 }],
  ["of a group", { uid: 0, gid: 1234, mode: 0o42770 }],
  ["of all users", { uid: 0, gid: 0, mode: 0o40777 }],
])("folders that root creates in a bucket %s are like the bucket's", async (_whose, access) => {
  const root = await mkdtemp(join(tmpdir(), "mm-file-bucket-"));
  try {
    await chown(root, access.uid, access.gid);
    await chmod(root, access.mode & 0o7777);
    const bucket = await FileBucket.open(
      { ...transferDefaults, root, prefix: "", temporaryMaxAgeMs: 3_600_000 },
      deps,
    );
    await bucket.putIfAbsent("a/b/c", Buffer.from("x"), { signal: new AbortController().signal });
    for (const folder of ["~tmp", "a", "a/b"]) {
      expect(await stat(join(root, folder))).toMatchObject(access);
    }
  } finally {
    await rm(root, { recursive: true });
  }
});
