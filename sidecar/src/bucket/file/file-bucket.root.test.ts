import { chmod, chown, mkdir, mkdtemp, rm, stat } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { SystemRandom } from "../../base/system/system-random.ts";
import { bytesSource } from "../byte-source.ts";
import { transferDefaults } from "../transfer.ts";
import { FileBucket } from "./file-bucket.ts";

const deps = { clock: new SystemClock(), random: new SystemRandom() };
const call = { signal: new AbortController().signal };
let root: string;

beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), "mm-file-bucket-"));
});
afterEach(() => rm(root, { recursive: true }));

function open(): Promise<FileBucket> {
  const config = { ...transferDefaults, root, prefix: "", temporaryMaxAgeMs: 3_600_000 };
  return FileBucket.open(config, deps);
}

/** Returns the owner, the group and the octal mode of a path in the bucket. */
async function accessOf(path: string): Promise<string> {
  const { uid, gid, mode } = await stat(join(root, path));
  return `${uid}:${gid} ${(mode & 0o7777).toString(8)}`;
}

test.each([
  [0, "755", "0:0 700", "0:0 600"],
  [1234, "700", "1234:0 700", "1234:0 600"],
  [1234, "755", "1234:0 700", "1234:0 600"],
  [1234, "750", "1234:4321 750", "1234:4321 640"],
  [1234, "775", "1234:4321 770", "1234:4321 640"],
  [0, "2770", "0:4321 2770", "0:4321 640"],
  [0, "777", "0:4321 777", "0:4321 644"],
  [0, "1777", "0:4321 1777", "0:4321 644"],
])(
  "in a folder of user %i with mode %s, root creates folders as %s and files as %s",
  async (uid, mode, folders, files) => {
    await chown(root, uid, 4321);
    await chmod(root, mode);
    const bucket = await open();
    await bucket.putIfAbsent("a/b/created", Buffer.from("x"), call);
    await bucket.put("replaced", bytesSource(Buffer.from("x")), call);
    for (const path of ["~tmp", "a", "a/b"]) expect(await accessOf(path)).toBe(folders);
    for (const path of ["a/b/created", "replaced"]) expect(await accessOf(path)).toBe(files);
  },
);

test("a write closes the existing subfolders on its path, and so the objects in them", async () => {
  await mkdir(join(root, "a/b"), { recursive: true });
  for (const path of ["", "a", "a/b"]) await chmod(join(root, path), 0o755);
  await (await open()).putIfAbsent("a/b/c", Buffer.from("x"), call);
  expect(await Promise.all(["", "a", "a/b"].map(accessOf))).toEqual([
    "0:0 755",
    "0:0 700",
    "0:0 700",
  ]);
});
