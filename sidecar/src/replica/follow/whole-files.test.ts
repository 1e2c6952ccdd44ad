import { randomBytes } from "node:crypto";
import {
  appendFileSync,
  existsSync,
  mkdirSync,
  readFileSync,
  renameSync,
  writeFileSync,
} from "node:fs";
import { dirname } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import type { FileHandle, FileSystem } from "../../base/file-system.ts";
import { MIB } from "../../log/format/entry.ts";
import { CountingFileSystem } from "../testing/counting-file-system.ts";
import { World, type Member } from "../testing/replica-world.ts";

/** Calls `afterChange` whenever a file's content or name has changed. */
class ObservedFileSystem extends CountingFileSystem {
  afterChange = (): void => undefined;

  override async open(...call: Parameters<FileSystem["open"]>): Promise<FileHandle> {
    const file = await super.open(...call);
    return {
      ...file,
      write: (bytes, position) => file.write(bytes, position).then(() => this.afterChange()),
      truncate: (size) => file.truncate(size).then(() => this.afterChange()),
    };
  }

  override async rename(from: string, to: string): Promise<void> {
    await super.rename(from, to);
    this.afterChange();
  }
}

let world: World;
let primary: Member;
let standby: Member;
let fs: ObservedFileSystem;

beforeEach(async () => {
  world = await World.open();
  ({ member: primary } = await world.primary());
  writeFileSync(`${primary.directory}/journal`, randomBytes(2 * MIB));
  writeFileSync(`${primary.directory}/note`, "small");
  await primary.checkpoint();
  fs = new ObservedFileSystem();
  standby = world.member("b", { fs });
  await standby.follow();
});
afterEach(() => world.close());

const read = ({ directory }: Member, name: string) =>
  existsSync(`${directory}/${name}`) ? readFileSync(`${directory}/${name}`) : undefined;

/** Gives the primary a file in the way that a careful master does. */
function publish(name: string, bytes: Uint8Array | string): void {
  mkdirSync(dirname(`${primary.directory}/${name}`), { recursive: true });
  writeFileSync(`${world.root}/next`, bytes);
  renameSync(`${world.root}/next`, `${primary.directory}/${name}`);
}

test.each([
  ["a small file", "state", () => publish("state", randomBytes(100))],
  ["a file of one chunk", "state", () => publish("state", randomBytes(MIB))],
  ["a file of several chunks", "state", () => publish("state", randomBytes(9 * MIB))],
  ["a table", "copy/000007.sst", () => publish("copy/000007.sst", randomBytes(9 * MIB))],
  ["a large file in the place of a small one", "note", () => publish("note", randomBytes(9 * MIB))],
  ["the end of a file", "journal", () => appendFileSync(`${primary.directory}/journal`, "record")],
])("a standby's master sees %s whole, or not at all", async (_, name, write) => {
  const before = read(primary, name);
  write();
  const after = read(primary, name)!;
  const seen = new Set<string>();
  fs.afterChange = () => {
    const now = read(standby, name);
    if (now === undefined) {
      if (before !== undefined) seen.add("missing");
    } else if (before?.equals(now) !== true) {
      seen.add(now.equals(after) ? "whole" : "in part");
    }
  };

  await primary.checkpoint();
  await standby.catchUp();

  expect(seen).toEqual(new Set(["whole"]));
});

test("a checkpoint's CURRENT file appears after all its other files are whole", async () => {
  const files = new Map([
    ["copy/CURRENT", Buffer.from("MANIFEST-000005\n")],
    ["copy/000007.sst", randomBytes(5 * MIB)],
    ["copy/000008.sst", randomBytes(100)],
    ["copy/000009.log", randomBytes(5 * MIB)],
    ["copy/MANIFEST-000005", randomBytes(100)],
    ["copy/OPTIONS-000006", randomBytes(100)],
  ]);
  for (const [name, bytes] of files) publish(name, bytes);
  let lacking: string[] | undefined;
  fs.afterChange = () => {
    if (read(standby, "copy/CURRENT") === undefined) return;
    lacking ??= [...files.keys()].filter((name) => !read(standby, name)?.equals(files.get(name)!));
  };

  await primary.checkpoint();
  await standby.catchUp();

  expect(lacking).toEqual([]);
});

test("after a failed write, a standby keeps the chunks of a new file that it has already", async () => {
  publish("state", randomBytes(16 * MIB));
  await primary.checkpoint();
  fs.writtenBytes = 0;
  fs.afterChange = () => {
    if (fs.writtenBytes < 12 * MIB) return;
    fs.afterChange = () => undefined;
    throw new MetaMasterError("FileSystemFailure", "The disk has failed once.");
  };

  await standby.catchUp();

  expect(read(standby, "state")!.equals(read(primary, "state")!)).toBe(true);
  expect(fs.writtenBytes).toBeLessThan(17 * MIB);
});
