import { execFile } from "node:child_process";
import { once } from "node:events";
import { existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, jest, test } from "@jest/globals";
import { put } from "./key-value.ts";
import { TestCluster } from "./test-cluster.ts";

jest.setTimeout(180_000);

const cluster = new TestCluster();

/** Lets real programs write their dumps into `directory`, and returns the names of the dumps. */
async function crashIn(directory: string): Promise<string[]> {
  const source = join(cluster.root, "Crash.java");
  writeFileSync(
    source,
    "class Crash { public static void main(String[] a) { a = new String[1 << 28]; } }",
  );
  const java = "java -Xmx32m -XX:+HeapDumpOnOutOfMemoryError -XX:-CreateCoredumpOnCrash";
  const commands = [
    `${java} -XX:+CrashOnOutOfMemoryError ${source}`,
    `${java} -XX:HeapDumpGzipLevel=1 ${source}`,
    `${process.execPath} -e "v8.writeHeapSnapshot(); process.report.writeReport()"`,
  ];

  const before = readdirSync(directory);
  for (const command of commands) {
    await once(execFile("sh", ["-c", command], { cwd: directory }), "close");
  }
  return readdirSync(directory).filter((name) => !before.includes(name));
}

test("real crash dumps stay on their member, and data with such a name is replicated", async () => {
  const alpha = cluster.member("alpha", { lease: "10s" });
  const beta = cluster.member("beta", { lease: "10s" });
  alpha.startKeyValueMaster();
  await put(await alpha.masterUrl(), "first", "1");
  beta.startKeyValueMaster();
  await beta.untilRole("Standby");

  writeFileSync(join(alpha.data, "core.1"), "rows");
  const dumps = await crashIn(alpha.data);
  expect(dumps).toHaveLength(5);
  await put(await alpha.masterUrl(), "second", "2");
  expect(await alpha.cli("status")).toMatchObject({
    code: 0,
    out: expect.stringMatching(/^caution +Crash dumps .*\.hprof/ms),
  });

  expect(await alpha.cli("switchover", "--to", "beta")).toMatchObject({ code: 0 });
  await alpha.untilRole("Standby");
  expect(readFileSync(join(beta.data, "core.1"), "utf8")).toBe("rows");
  expect(dumps.filter((name) => existsSync(join(beta.data, name)))).toEqual([]);
  expect(dumps.filter((name) => existsSync(join(alpha.data, name)))).toEqual(dumps);
  expect(existsSync(join(alpha.data, ".metamaster/quarantine"))).toBe(false);
});
