import { afterEach, beforeEach, expect, jest, test } from "@jest/globals";
import { ManifestState } from "../../rocksdb/manifest-state.ts";
import type { ModelDatabase } from "../ship/testing/model-database.ts";
import { deadline, World, type Member } from "../testing/replica-world.ts";

const applied = jest.spyOn(ManifestState.prototype, "apply");
let world: World;
let primary: Member;
let database: ModelDatabase;

beforeEach(async () => {
  world = await World.open();
  ({ member: primary, database } = await world.primary());
});
afterEach(() => world.close());

async function growManifest(): Promise<void> {
  await database.put(5);
  await database.flush();
  await primary.checkpoint();
}

test("a standby that has followed parses no edit of the MANIFEST after its claim", async () => {
  const standby = world.member("b");
  const follower = await standby.follow();
  await standby.replica.manifests.parseGrown(deadline());
  await growManifest();
  await standby.catchUp();
  await standby.replica.manifests.parseGrown(deadline());
  await primary.die();
  const { position } = await standby.claim(follower.seen, 2);
  applied.mockClear();
  await follower.prepareForOpen(position, 2, deadline());
  expect(applied.mock.calls).toHaveLength(0);
});

test("a primary parses no edit again before its master restarts, or when it leads again", async () => {
  await growManifest();
  await primary.replica.manifests.parseGrown(deadline());
  applied.mockClear();
  await primary.localReplica.checkBeforeRestart(primary.shipper!.fileSet, true, deadline());
  await primary.die();
  await primary.lead();
  expect(applied.mock.calls).toHaveLength(0);
});
