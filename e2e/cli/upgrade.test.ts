import { expect, test } from "@jest/globals";
import { describeStore } from "../servers/describe-store.ts";
import { buildOldVersion } from "../tools/old-version.ts";
import { until } from "../tools/wait.ts";
import { TestCluster } from "./test-cluster.ts";
import type { Terminal } from "./tutorial/tutorial-machine.ts";
import { Tutorial } from "./tutorial/tutorial.ts";

// Sets up three machines with the tutorial of 0.3.0, and upgrades them as the manual says.

const STOP = "systemctl stop metamaster";
const START = "systemctl start metamaster";
const KILL = "systemctl kill -s KILL metamaster";
/** The changelog asks for the second command, because the old tutorial exposed the master. */
const INSTALL = `ln -sf /opt/clone/dist/bin/metamaster /opt/metamaster/bin/
  sed -i 's/--bind 0.0.0.0/--bind 127.0.0.1/' /etc/metamaster/environment`;
const PRINT_PROGRAM = "readlink /proc/$(cat /run/metamaster.service.main)/exe";
/** Prints each row that is acknowledged. */
const WRITE_ROWS = `for row in $(seq -f row%g 100000); do
    [ "$(timeout 2 redis-cli -p 6666 set $row 1 2>&1)" = OK ] && echo $row
    sleep 0.01
  done`;
const ROWS_PER_STEP = 50;

const cluster = new TestCluster();
let tutorial: Tutorial;
let client: Terminal;

const acknowledged = (): string[] => client.output.match(/^row\d+(?=\n)/gm) ?? [];

/** Runs commands on a machine, and checks that the client writes again and has lost no row. */
async function step(machine: string, ...commands: string[]): Promise<void> {
  await tutorial.run([`# On ${machine}`, ...commands].join("\n"));
  const wanted = acknowledged().length + ROWS_PER_STEP;
  await until(`the client writes after ${commands.at(-1)}`, () => acknowledged().length > wanted, {
    details: () => tutorial.journal(),
  });

  const rows = acknowledged();
  const found = new Set((await tutorial.run("# On lb\nredis-cli -p 6666 keys 'row*'")).split("\n"));
  expect(rows.filter((row) => !found.has(row))).toEqual([]);
}

async function untilStatus(machine: string, wanted: RegExp): Promise<void> {
  await tutorial.repeat(`# On ${machine}\nmetamaster status`, wanted);
}

describeStore("versitygw", "three machines with 0.3.0", () => {
  (process.getuid?.() === 0 ? test : test.skip)(
    "lose no row in an upgrade, during which a primary of each version is killed",
    async () => {
      tutorial = new Tutorial(cluster, await buildOldVersion());
      await tutorial.setUp();
      client = (await tutorial.start(`# On lb\n${WRITE_ROWS}`))[0]!;
      await step("m3", tutorial.blocks.backUp);

      await step("m2", STOP, INSTALL, START);
      await untilStatus("m1", /m2 +Standby, can take over/);
      await step("m3", STOP, INSTALL);

      // While m3 is stopped, only the other version can replace a primary.
      await untilStatus("m1", /^successor +m2/m);
      await step("m1", KILL);
      await step("m1", START);
      await untilStatus("m2", /^successor +m1/m);
      await step("m2", KILL);
      await step("m2 and m3", START);
      await untilStatus("m1", /m2 +Standby, can take over.*\n +m3 +Standby, can take over/);

      await step("m1", "metamaster switchover");
      await step("m1", STOP, INSTALL, START);
      await untilStatus("m1", /Standby, can take over/);
      await step("m3", "systemctl start metamaster-backup", "metamaster verify --deep");

      const programs = await tutorial.run(`# On m1, m2 and m3\n${PRINT_PROGRAM}`);
      expect(programs).toBe("/opt/clone/node_modules/node/bin/node\n".repeat(3));
    },
    900_000,
  );
});
