import { setTimeout as sleep } from "node:timers/promises";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { Writer } from "../../examples/demo/writer.ts";
import { until } from "../../e2e/tools/wait.ts";
import { BenchMember, metamaster, residentBytes } from "./bench-member.ts";
import { median, memoryRow, type Row } from "./rows.ts";

const LEASE_MS = 3000;

async function primaryOf(
  members: readonly BenchMember[],
  epoch: number,
): Promise<{ readonly member: BenchMember; readonly epoch: number }> {
  return until("a primary", async () => {
    for (const member of members) {
      const status = await member.status();
      if (status?.role === "Primary" && status.epoch > epoch) {
        return { member, epoch: status.epoch };
      }
    }
    return undefined;
  });
}

/** Returns the longest time without an acknowledged row during `event`. */
async function pause(writer: Writer, event: () => Promise<unknown>): Promise<number> {
  writer.takeGapMs();
  await event();
  const wanted = writer.acknowledged.size + 200;
  await until("the client writes again", () => writer.acknowledged.size >= wanted);
  return writer.takeGapMs();
}

const seconds = (times: readonly number[]): string =>
  times.map((ms) => (ms / 1000).toFixed(2)).join(", ");

export async function failover(root: string, rounds: number): Promise<Row[]> {
  const bucket = join(root, "failover-bucket");
  mkdirSync(bucket, { recursive: true });
  const members: BenchMember[] = [];
  const more = ["failover:", `  leaseDuration: ${LEASE_MS}ms`];
  for (const name of ["alpha", "beta", "gamma"]) {
    members.push(await BenchMember.create(name, root, { url: `file://${bucket}` }, more));
  }
  const writer = new Writer(() => members.map(({ masterUrl }) => masterUrl));
  const kills: number[] = [];
  const switches: number[] = [];
  const memory: number[] = [];
  const undos: number[] = [];
  try {
    for (const member of members) member.startKeyValueMaster();
    let { member: primary, epoch } = await primaryOf(members, 0);
    writer.start();
    for (let round = 0; round < rounds; round++) {
      await Promise.all(
        members.filter((member) => member !== primary).map((member) => member.role("Standby")),
      );
      await sleep(3000);
      for (const member of members) memory.push(residentBytes((await member.status())?.pid ?? 0));
      const old = primary;
      kills.push(
        await pause(writer, async () => {
          await old.kill();
          ({ member: primary, epoch } = await primaryOf(
            members.filter((member) => member !== old),
            epoch,
          ));
        }),
      );
      old.startKeyValueMaster();
      await old.role("Standby");
      await sleep(2000);
      const from = primary;
      switches.push(
        await pause(writer, async () => {
          await metamaster(
            ["switchover", "--config", from.config, "--to", old.name],
            from.directory,
          );
          ({ member: primary, epoch } = await primaryOf(members, epoch));
        }),
      );
      await from.role("Standby");
      const time = new Date().toISOString();
      await sleep(2000);
      undos.push(
        await pause(writer, async () => {
          const args = ["restore", "--in-place", "--time", time, "--yes"];
          await metamaster([...args, "--config", old.config], old.directory);
          ({ member: primary, epoch } = await primaryOf(members, epoch));
        }),
      );
    }
  } finally {
    await writer.stop();
    await Promise.all(members.map((member) => member.stop()));
  }
  return [
    ...pauseRows(kills, switches, undos),
    memoryRow("three members with small writes", memory),
  ];
}

function pauseRows(kills: number[], switches: number[], undos: number[]): Row[] {
  const killed = median(kills);
  const switched = median(switches);
  const undone = median(undos);
  return [
    {
      what: "writes interrupted by a killed primary, lease 3 s",
      against: "lease",
      measured: `${(killed / 1000).toFixed(2)} s (${seconds(kills)})`,
      bound: "<= lease + 1 s",
      holds: killed <= LEASE_MS + 1000,
      figures: { kills },
    },
    {
      what: "writes interrupted by a switchover",
      against: "-",
      measured: `${(switched / 1000).toFixed(2)} s (${seconds(switches)})`,
      bound: "<= 1 s",
      holds: switched <= 1000,
      figures: { switches },
    },
    {
      what: "writes interrupted by an undo, small database",
      against: "a switchover",
      measured: `${(undone / switched).toFixed(2)} (${seconds(undos)} s)`,
      bound: "<= 1.5",
      holds: undone <= 1.5 * switched,
      figures: { undos },
    },
  ];
}
