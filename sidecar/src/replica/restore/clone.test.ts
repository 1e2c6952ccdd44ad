import { mkdirSync, writeFileSync } from "node:fs";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { codeOf } from "../../base/testing/error-code.ts";
import { deadline, World } from "../testing/replica-world.ts";
import { clone, CloneFolders } from "./clone.ts";

let world: World;
beforeEach(async () => {
  world = await World.open();
});
afterEach(() => world.close());

/** Fails with `BootstrapSourceUnusable` if it wants to copy the other cluster. */
async function copy({ name, deps, logged } = world.member("b")): Promise<void> {
  await clone(
    {
      member: name,
      logger: logged,
      replica: deps.replica,
      snapshots: world.snapshots,
      source: { member: name, url: "s3://other/cluster" },
      openSource: () => Promise.reject(new Error("not now")),
    },
    deadline(),
  );
}

test("a log without files doesn't keep a member from copying the other cluster", async () => {
  const first = world.member("a");
  await first.lead();
  // The disk was full, so the first term ended before its first checkpoint. Then the disk was lost.
  const operations = [{ type: "handover", to: "", untilMs: 0 } as const];
  await first.writer!.append(
    { kind: "release", operations, sequences: [], more: false },
    deadline(),
  );
  expect(await codeOf(copy())).toBe("BootstrapSourceUnusable");
});

test("a cluster with files isn't replaced by a copy", async () => {
  await world.primary();
  await expect(copy()).resolves.toBeUndefined();
});

test.each(["whole", "cloned"] as const)(
  "a source that has changed after %s.json is refused, until the log has files",
  async (step) => {
    const member = world.member("b");
    const { folders, layout, reader } = member.deps.replica;
    const paths = new CloneFolders(folders);
    mkdirSync(paths.root, { recursive: true });
    writeFileSync(`${layout.layout.dataDirectory}/restored`, "data");
    const wanted = { url: "s3://other/cluster", slot: 7 };
    writeFileSync(paths[step], JSON.stringify({ wanted, into: reader.cluster.uid }));
    expect(await codeOf(copy(member))).toBe("AdoptionRefused");
    await world.primary();
    await copy(member);
  },
);

test("the record of an earlier recovery doesn't keep a member from the next one", async () => {
  const member = world.member("b");
  const paths = new CloneFolders(member.deps.replica.folders);
  mkdirSync(paths.root, { recursive: true });
  writeFileSync(paths.cloned, JSON.stringify({ into: "an earlier cluster" }));
  expect(await codeOf(copy(member))).toBe("BootstrapSourceUnusable");
});
