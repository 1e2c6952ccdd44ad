import { copyFileSync, existsSync, globSync, mkdirSync, readdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, jest, test } from "@jest/globals";
import { until } from "../tools/wait.ts";
import { slowTest } from "../tools/slow-test.ts";
import { put } from "./key-value.ts";
import { MemberProcess } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";

jest.setTimeout(180_000);

const cluster = new TestCluster();

function quarantines(member: MemberProcess): string[] {
  const folder = join(member.data, ".metamaster/quarantine");
  return existsSync(folder) ? readdirSync(folder) : [];
}

async function writeTo(member: MemberProcess, row: string): Promise<void> {
  await put(await member.masterUrl(), row, "1");
}

slowTest("a switchover or a kill without unshipped writes quarantines no files", async () => {
  const alpha = cluster.member("alpha");
  const beta = cluster.member("beta");
  alpha.startKeyValueMaster();
  await writeTo(alpha, "first");
  beta.startKeyValueMaster();
  await beta.untilRole("Standby");
  expect(await alpha.cli("switchover", "--to", "bete")).toMatchObject({
    code: 1,
    err: expect.stringContaining("These standbys could take over: beta"),
  });
  expect(await alpha.untilRole("Primary")).toMatchObject({ epoch: 1 });
  expect(await alpha.cli("switchover", "--to", "beta")).toMatchObject({ code: 0 });
  await writeTo(beta, "second");
  await alpha.untilRole("Standby");
  expect(await beta.cli("switchover", "--to", "alpha")).toMatchObject({ code: 0 });
  await writeTo(alpha, "third");
  await beta.untilRole("Standby");
  // Until then only this disk has the MANIFEST that the master began when it opened the database.
  expect(await alpha.cli("checkpoint")).toMatchObject({ code: 0 });
  alpha.signal("SIGKILL");
  await alpha.ended;
  await writeTo(beta, "fourth");
  alpha.startKeyValueMaster();
  await alpha.untilRole("Standby");
  expect([quarantines(alpha), quarantines(beta)]).toEqual([[], []]);
  for (const { output } of [alpha, beta]) expect(output).not.toMatch(/to quarantine/);
});

const place = (path: string): string => {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, "mine");
  return path;
};

test("a person's files survive on a former primary, on a standby and in a restore", async () => {
  const alpha = cluster.member("alpha");
  const beta = cluster.member("beta");
  alpha.startKeyValueMaster();
  await writeTo(alpha, "first");
  beta.startKeyValueMaster();
  await beta.untilRole("Standby");
  const own = ["quarantine", "alive", "staging", "incoming", "links", "undo"].flatMap((folder) =>
    ["rows.txt", "rescued/rows.txt"].map((name) =>
      place(join(alpha.data, ".metamaster", folder, name)),
    ),
  );
  alpha.signal("SIGKILL");
  await alpha.ended;
  await writeTo(beta, "second");
  place(join(alpha.data, "unshipped.txt"));
  alpha.startKeyValueMaster();
  await alpha.untilRole("Standby");
  alpha.signal("SIGKILL");
  await alpha.ended;
  place(join(alpha.data, "notes.txt"));
  alpha.startKeyValueMaster();
  await alpha.untilRole("Standby");
  expect(own.filter((path) => !existsSync(path))).toEqual([]);
  const kept = globSync("*/files/**/*.txt", { cwd: join(alpha.data, ".metamaster/quarantine") });
  expect(kept.map((path) => path.replace(/^\w+-/, "")).toSorted()).toEqual([
    "epoch1/files/unshipped.txt",
    "found/files/notes.txt",
  ]);
  await until("the status shows them", async () =>
    /-found and 3 more/.test((await alpha.cli("status")).out),
  );

  // A restore that has failed may be continued.
  const target = join(dirname(alpha.data), "restored");
  expect(await alpha.cli("restore", "--to", target, "--slot", "99999")).not.toMatchObject({
    code: 0,
  });
  place(join(target, "notes.txt"));
  expect(await alpha.cli("restore", "--to", target)).toMatchObject({ code: 0 });
  expect(readdirSync(join(target, ".metamaster"))).toEqual(["quarantine"]);
  expect(globSync(".metamaster/quarantine/*/files/notes.txt", { cwd: target })).toHaveLength(1);
});

test("a command in a copy of the data directory can't change the original", async () => {
  const alpha = cluster.member("alpha");
  const copy = cluster.member("copy");
  alpha.startKeyValueMaster();
  await writeTo(alpha, "first");
  const file = ".metamaster/http.json";
  copyFileSync(join(alpha.data, file), place(join(copy.data, file)));
  expect(await copy.cli("checkpoint")).not.toMatchObject({ code: 0 });
  expect(await alpha.cli("checkpoint")).toMatchObject({ code: 0 });
});
