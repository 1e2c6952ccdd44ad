import { link, readFile } from "node:fs/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import type { Operation } from "../../log/format/entry.ts";
import { EMPTY_FILE_SET } from "../../log/format/file-set.ts";
import { deadline, differences, rowCount, World } from "../testing/replica-world.ts";

let world: World;
beforeEach(async () => {
  world = await World.open();
});
afterEach(() => world.close());

describe("a follower", () => {
  test("saves a state before its first file, so that a crash leaves no files without one", async () => {
    const standby = world.member("b");
    await standby.reconcile();
    standby.follower = standby.localReplica.makeFollower(EMPTY_FILE_SET);
    await world.primary();
    await standby.catchUp();
    expect(await standby.deps.store.read()).toMatchObject({ found: "state" });
  });

  test("has the same bytes as the file set after flushes, compactions and new MANIFESTs", async () => {
    const primary = world.member("a");
    await primary.lead();
    const database = await primary.create();
    await primary.checkpoint();
    const standby = world.member("b");
    await standby.follow();
    for (let round = 0; round < 6; round++) {
      await database.put(20);
      await primary.barrier();
      await standby.catchUp();
      expect(differences(await standby.disk(), await world.files())).toEqual([]);
      if (round % 2 === 0) await database.flush();
      if (round === 3) await database.compact();
      if (round === 4) await database.rollManifest();
      await primary.checkpoint();
      await standby.catchUp();
      await standby.follower?.save();
      expect(differences(await standby.disk(), await world.files())).toEqual([]);
    }
    expect(rowCount(await standby.disk())).toBe(120n);
  });

  test("has a new generation when a MANIFEST changes or a WAL gets a new inode", async () => {
    const primary = world.member("a");
    await primary.lead();
    const database = await primary.create();
    await database.put(1);
    await primary.checkpoint();
    const standby = world.member("b");
    await standby.follow();
    const generationAfter = async (change: () => Promise<unknown>): Promise<unknown> => {
      await change();
      await primary.barrier();
      await standby.catchUp();
      return standby.follower?.generation;
    };
    const first = Number(await generationAfter(async () => undefined));
    expect(await generationAfter(() => database.put(1))).toBe(first);
    await database.flush();
    expect(await generationAfter(() => primary.checkpoint())).toBe(first + 1);
    await generationAfter(() => database.put(1));

    await standby.follower?.save();
    await standby.die();
    await standby.follow();
    const before = Number(await generationAfter(async () => undefined));
    const wal = [...(await world.files()).keys()].findLast((path) => path.endsWith(".log"));
    await link(`${standby.directory}/${wal}`, `${standby.directory}/backup`);
    expect(await generationAfter(() => database.put(1))).toBe(before + 1);
  });

  test("saves the state after a file was replaced by another one with the same name", async () => {
    const primary = world.member("a");
    await primary.lead();
    await primary.create();
    await primary.checkpoint();
    await primary.die();
    const standby = world.member("b");
    await standby.follow();
    const writer = await standby.claim(standby.follower!.seen, 2);
    const signal = new AbortController().signal;
    const file = "db/archive/000900.log";
    const send = async (operations: readonly Operation[]): Promise<void> => {
      await writer.append({ kind: "checkpoint", operations, sequences: [], more: false }, signal);
      await standby.catchUp();
    };
    await send([{ type: "append", file, offset: 0, bytes: Buffer.from("old content") }]);
    await standby.follower!.save();
    const saved = standby.follower!.fileSet.position.slot;
    await send([
      { type: "remove", file },
      { type: "append", file, offset: 0, bytes: Buffer.from("new and longer content") },
    ]);
    expect(differences(await standby.disk(), await world.files())).toEqual([]);
    // The state was saved because a file was displaced.
    const state = `${standby.directory}/.metamaster/state.json`;
    const after = await readFile(state, "utf8");
    expect(JSON.parse(after)).toMatchObject({ image: { position: { slot: saved + 1 } } });
  });

  test.each(["succeed", "fail"])(
    "knows its first files after a crash if saves %s",
    async (saves) => {
      const fs = new NodeFileSystem();
      const write = fs.writeFileAtomic.bind(fs);
      if (saves === "fail") fs.writeFileAtomic = () => Promise.reject(new Error("EIO"));
      const standby = world.member("b", { fs });
      const follower = await standby.follow();
      const writer = await world.member("a").claim(follower.seen, 1);
      const send = (...operations: Operation[]): Promise<unknown> =>
        writer.append({ kind: "checkpoint", operations, sequences: [], more: false }, deadline());
      const content = { type: "append", offset: 0, bytes: Buffer.from("content") } as const;
      await send({ ...content, file: "@extra/first" });
      expect(
        await standby.catchUp().then(
          () => "succeed",
          () => "fail",
        ),
      ).toBe(saves);
      fs.writeFileAtomic = write;
      await standby.restart();
      await send({ type: "remove", file: "@extra/first" }, { ...content, file: "@extra/second" });
      expect(await standby.reconcile()).toMatchObject({ state: "Following" });
    },
  );

  test("applies a trim inside a group that its own claim discards", async () => {
    const primary = world.member("a");
    await primary.lead();
    await primary.create();
    await primary.checkpoint();
    await primary.die();
    const standby = world.member("b");
    await standby.follow();
    const writer = await standby.claim(standby.follower!.seen, 2);
    const signal = new AbortController().signal;
    const directory: Operation = { type: "directory", file: "@extra/d", permissions: 0o755 };
    await writer.append(
      { kind: "checkpoint", operations: [directory], sequences: [], more: true },
      signal,
    );
    const keys = ["tables/1/db/unused"];
    const trim: Operation = {
      type: "trim",
      fromSlot: 0,
      throughSlot: -1,
      keys,
      executedThrough: -1,
    };
    const { position } = await writer.append(
      { kind: "trim", operations: [trim], sequences: [], more: false },
      signal,
    );
    await standby.catchUp();
    const claim = (await standby.claim(standby.follower!.seen, 3)).position;
    const fileSet = await standby.follower!.prepareForOpen(claim, 3, new AbortController().signal);
    expect(fileSet.trims).toEqual([{ slot: position.slot, throughSlot: -1, keys }]);
    expect(fileSet.files.has("@extra/d")).toBe(false);
    expect(fileSet).toMatchObject({
      position: claim,
      epoch: 3,
      claims: [0, writer.position.slot - 2, claim.slot],
    });
  });

  test("keeps a displaced file until the next state is saved", async () => {
    const primary = world.member("a");
    await primary.lead();
    await primary.create();
    await primary.checkpoint();
    await primary.die();
    let frozen = false;
    const real = new NodeFileSystem();
    const fs = new Proxy(real, {
      get: (target, name) => {
        if (name === "writeFileAtomic" && frozen) return () => Promise.reject(new Error("killed"));
        const value: unknown = Reflect.get(target, name);
        return typeof value === "function"
          ? (value as (...given: unknown[]) => unknown).bind(target)
          : value;
      },
    });
    const standby = world.member("b", { fs });
    await standby.follow();
    const writer = await standby.claim(standby.follower!.seen, 2);
    const signal = new AbortController().signal;
    const file = "db/archive/000900.log";
    const append = { type: "append" as const, file, offset: 0 };
    await writer.append(
      {
        kind: "checkpoint",
        operations: [{ ...append, bytes: Buffer.from("old content") }],
        sequences: [],
        more: false,
      },
      signal,
    );
    await standby.catchUp();
    await standby.follower!.save();
    const saved = standby.follower!.fileSet.position.slot;
    const operations: Operation[] = [
      { type: "remove", file },
      { ...append, bytes: Buffer.from("new and longer content") },
    ];
    await writer.append({ kind: "checkpoint", operations, sequences: [], more: false }, signal);
    frozen = true;
    await standby.catchUp().catch(() => undefined);
    expect(Buffer.from((await standby.disk()).get(file)!).toString()).toBe(
      "new and longer content",
    );
    frozen = false;
    await standby.restart();
    const reconciled = await standby.reconcile();
    if (reconciled.state !== "Following") throw new Error(reconciled.state);
    expect(reconciled.fileSet.position.slot).toBeGreaterThanOrEqual(saved);
    expect(
      differences(await standby.disk(), await world.files(reconciled.fileSet.position.slot)),
    ).toEqual([]);
  });
});
