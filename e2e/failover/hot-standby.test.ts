/** examples/hot-standby: a journal, a derived database, checkpoints and a slow start. */
import { beforeAll, describe, expect } from "@jest/globals";
import { TestCluster } from "../cli/test-cluster.ts";
import { buildHotStandby } from "../rocksdb/build-program.ts";
import { requireRocksdbTools } from "../rocksdb/rocksdb-tools.ts";
import { podTest as test } from "../tools/pod-test.ts";
import { hotStandby, RoleAwareMember } from "./role-aware-member.ts";
import { RowWriter } from "./row-writer.ts";

const tools = await requireRocksdbTools("hot standbys");
const FREQUENT_CHECKPOINTS = ["--checkpoint-entries=40", "--keep-entries=20"];
/** A restore that outlasts the test, which shows if a master starts cold. */
const ENDLESS_RESTORE = ["--restore-seconds=600"];

(tools === undefined ? describe.skip : describe)("a master with a journal", () => {
  const cluster = new TestCluster();
  let program: string;

  beforeAll(async () => {
    if (tools !== undefined) program = await buildHotStandby(tools);
  }, 600_000);

  const create = (name: string): Promise<RoleAwareMember> =>
    RoleAwareMember.create(cluster, hotStandby(program), name);

  test("loads a checkpoint on a standby, and takes over with every row and no restore", async () => {
    const old = await create("alpha");
    const pod = await create("beta");
    old.flags = FREQUENT_CHECKPOINTS;
    old.run();
    const writer = cluster.endsWithTest(new RowWriter([old, pod]));
    await old.member.untilLogs("Trimmed the journal");
    pod.runAsPod();
    await pod.member.untilLogs(/Restoring the state at entry [1-9]/);
    await pod.untilIneligible(undefined);
    await writer.untilMore(50);

    // A sidecar that restarts learns that the master has loaded.
    await pod.member.stop();
    pod.member.startSidecar();
    await pod.untilIneligible(undefined);

    old.flags = pod.flags = ENDLESS_RESTORE;
    await old.member.end();
    await pod.untilPrimary();
    await writer.untilMore(5);
    expect(await writer.missingOn(pod)).toEqual([]);

    old.run();
    await old.untilIneligible("MasterLoading");
    await old.untilReads("probe", 503);
    expect(await old.member.status()).toMatchObject({ canTakeOver: false });
    await old.member.untilNoError();
  });
});
