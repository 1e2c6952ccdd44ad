import { chmod, chown, mkdir, writeFile } from "node:fs/promises";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import type { FileStat, FileSystem } from "../../../base/file-system.ts";
import { NodeFileSystem } from "../../../base/system/node-file-system.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import { FileAccess } from "./file-access.ts";
import { World, type Member } from "../../testing/replica-world.ts";

let world: World;
const umask = process.umask();
beforeEach(async () => {
  world = await World.open();
  process.umask(0o027);
});
afterEach(async () => {
  process.umask(umask);
  await world.close();
});

const fs = new NodeFileSystem();
const quiet = (): void => undefined;

/** Permissions and owner of all files and directories, without MetaMaster's own. */
async function accessBelow(directory: string, path = ""): Promise<Map<string, string>> {
  const found = new Map<string, string>();
  for (const { name, kind } of await fs.list(`${directory}${path}`)) {
    if (name === ".metamaster" || name === "LOCK") continue;
    const below = `${path}/${name}`;
    found.set(below, describe(await fs.stat(`${directory}${below}`)));
    if (kind === "directory") {
      for (const [each, access] of await accessBelow(directory, below)) found.set(each, access);
    }
  }
  return found;
}

function describe(stat: FileStat | undefined): string {
  return `${stat?.permissions.toString(8)} ${stat?.owner.uid}:${stat?.owner.gid}`;
}

/** Tables and WALs keep the owner that they had when they were shipped. */
async function giveAway(directory: string): Promise<void> {
  for (const { name, kind } of await fs.list(directory)) {
    if (/\.metamaster|\.sst$|\.log$/.test(name)) continue;
    await chown(`${directory}/${name}`, 1234, 4321);
    if (kind === "directory") await giveAway(`${directory}/${name}`);
  }
}

/** A primary whose files only their group may read. */
async function protectedPrimary(): Promise<Member> {
  const primary = world.member("a", { separateWal: true });
  await primary.lead();
  const database = await primary.create();
  await mkdir(`${primary.directory}/meta/ck/1`, { recursive: true });
  await writeFile(`${primary.directory}/meta/ck/1/x`, "x".repeat(300_000));
  await writeFile(`${primary.directory}/KEY`, "secret");
  await database.put(3);
  await database.flush();
  await database.put(3);
  await giveAway(primary.directory);
  await chmod(`${primary.directory}/KEY`, 0o600);
  await primary.checkpoint();
  return primary;
}

/** Fails as soon as any file or directory is open to others. */
function watched(root: string): FileSystem {
  const isOpen = async (directory: string): Promise<void> => {
    if ((await fs.stat(directory)) === undefined) return;
    for (const { name, kind } of await fs.list(directory)) {
      const path = `${directory}/${name}`;
      const own = /\/\.metamaster(\/(?!incoming|staging)|$)/.test(path) && !path.endsWith(".json");
      const permissions = (await fs.stat(path))?.permissions ?? 0;
      if (kind === "file" && !own && (permissions & 0o007) !== 0) {
        throw new Error(`${path} is open to others: ${permissions.toString(8)}`);
      }
      if (kind === "directory") await isOpen(path);
    }
  };
  return new Proxy(fs, {
    get: (target, name) => {
      const value: unknown = Reflect.get(target, name);
      if (typeof value !== "function") return value;
      const call = (value as (...given: unknown[]) => unknown).bind(target);
      if (name !== "open" && name !== "rename" && name !== "setAccess") return call;
      return async (...given: unknown[]) => {
        const result = await call(...given);
        await isOpen(root);
        return result;
      };
    },
  });
}

test("a standby and a restored member have the primary's permissions and owners", async () => {
  const early = world.member("b", { separateWal: true });
  await early.follow();
  const primary = await protectedPrimary();
  const expected = await accessBelow(primary.directory);
  expect(expected.get("/db")).toMatch(/^750 1234:4321$/);
  expect(expected.get("/meta")).toMatch(/^750/);
  await early.catchUp();
  await early.follower?.save();
  expect(await accessBelow(early.directory)).toEqual(expected);
  const late = world.member("c", { separateWal: true });
  await late.follow();
  expect(await accessBelow(late.directory)).toEqual(expected);
});

test("no file is open to others at any moment", async () => {
  await protectedPrimary();
  const fresh = world.member("c", {
    separateWal: true,
    fs: watched(`${world.root}/c`),
  });
  await fresh.follow();
  expect((await fs.stat(`${fresh.directory}/db/CURRENT`))?.permissions).toBe(0o640);
});

test("a change of permissions alone reaches the standbys", async () => {
  const primary = await protectedPrimary();
  const standby = world.member("b", { separateWal: true });
  await standby.follow();
  await chmod(`${primary.directory}/db`, 0o700);
  await chmod(`${primary.directory}/meta/ck`, 0o700);
  await chmod(`${primary.directory}/KEY`, 0o400);
  await primary.checkpoint();
  await standby.catchUp();
  expect(await accessBelow(standby.directory)).toEqual(await accessBelow(primary.directory));
});

test("the group gets the owner's rights if the owner can't be set", async () => {
  const path = `${world.root}/wal`;
  await writeFile(path, "wal", { mode: 0o600 });
  const denied = Object.assign(Object.create(fs) as NodeFileSystem, {
    setAccess: async (file: string, permissions: number, owner?: object) => {
      if (owner !== undefined) throw new MetaMasterError("FileDenied", "not root");
      await fs.setAccess(file, permissions);
    },
  });
  const access = new FileAccess(denied, { debug: quiet, info: quiet, warn: quiet, error: quiet });
  const gid = (await fs.stat(path))?.owner.gid ?? 0;
  const wanted = { permissions: 0o644, owner: { uid: 1234, gid } };
  await access.apply(path, wanted);
  const stat = await fs.stat(path);
  expect(stat?.permissions).toBe(0o664);
  expect(stat !== undefined && access.matches(stat, wanted)).toBe(true);
});
