import { mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "@jest/globals";
import { fencesOf } from "../../docs/documents.ts";
import { installKvrocks } from "../../failover/kvrocks.ts";
import { binaryPath } from "../../servers/catalog.ts";
import { describeStore } from "../../servers/describe-store.ts";
import { until } from "../../tools/wait.ts";
import { TestCluster } from "../test-cluster.ts";
import { TutorialMachine, type Terminal } from "./tutorial-machine.ts";

// Runs each code block of the tutorial unchanged, on the machines that its first line names. Only
// `systemctl` and `scp` are stand-ins, and two variables lead to the test's store.

const cluster = new TestCluster();
const machines = new Map<string, TutorialMachine>();
const [prepare, variables, init, write, copy, enable, status, balance, read, backUp, ...others] =
  fencesOf("docs/guides/without-kubernetes.md").map(({ text }) => text);

async function bootMachines(): Promise<void> {
  const kvrocks = join(await installKvrocks(), "../..");
  for (const name of ["m1", "m2", "m3", "lb"]) {
    machines.set(name, cluster.endsWithTest(new TutorialMachine(name, cluster.root, kvrocks)));
  }
  const lb = machines.get("lb")!;
  await lb.run("ip link add lan up type bridge");
  for (const [index, each] of [...machines.values()].entries()) await each.connect(lb, index + 1);
  const store = join(cluster.root, "store");
  for (const name of ["my-bucket", "my-backups"]) mkdirSync(join(store, name), { recursive: true });
  const options = "--quiet --keep-alive --port :9000 --access YOUR_KEY --secret YOUR_SECRET";
  await lb.start(`${binaryPath("versitygw")} ${options} posix ${store}`);
}

async function start(block = ""): Promise<Terminal[]> {
  const names = /^# On (.*)/.exec(block)![1]!.split(/, | and /);
  const script = (name: string): string =>
    name === "lb" || block === prepare ? block : `${variables}\n${block}`;
  return await Promise.all(names.map((name) => machines.get(name)!.start(script(name))));
}

async function run(block?: string): Promise<string> {
  return (await Promise.all((await start(block)).map((each) => each.result()))).join("");
}

/** Repeats a block until it succeeds and prints `wanted`. */
async function repeat(block: string | undefined, wanted: RegExp): Promise<void> {
  let last = "";
  const failed = (error: unknown): string => ((last = String(error)), "");
  const prints = async (): Promise<boolean> =>
    wanted.test(await run(block).then((output) => (last = output), failed));
  const details = (): string => last + readFileSync(join(cluster.root, "journal"), "utf8");
  await until(String(wanted), prints, { timeoutMs: 120_000, intervalMs: 2000, details });
}

describeStore("versitygw", "the tutorial with three machines", () => {
  (process.getuid?.() === 0 ? test : test.skip)(
    "keeps its rows when a machine is lost, and in a backup",
    async () => {
      expect(others).toEqual([]);
      await bootMachines();
      await run(prepare);
      const first = (await start(init))[0]!;
      await first.untilShows("listens on");
      await run(write);
      first.child.stdin.write("\n");
      expect(await first.result()).toMatch(
        /^durability +OnReply[^]*^After a write, .* standby's disk[^]*^Writes will be protected/m,
      );
      await run(copy);
      await run(enable);
      await repeat(
        status,
        /m2 +Standby, can take over.*\n +m3 +Standby, can take over[^]*^successor +m/m,
      );
      expect(await run(balance)).toBe("OK\n");

      await run("# On lb\nip link set port1 down");
      await machines.get("m1")!.end();
      await repeat(read, /^hello\n$/);
      expect(await run("# On lb\nredis-cli -p 6666 incr counter")).toBe("51\n");

      await run(backUp);
      await start("# On m3\nkvrocks --dir /var/lib/metamaster/restored --port 7777");
      await repeat("# On m3\nredis-cli -p 7777 mget greeting counter", /^hello\n51\n$/);
    },
    480_000,
  );
});
