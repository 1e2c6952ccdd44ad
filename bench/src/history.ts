import { mkdirSync, renameSync } from "node:fs";
import { join } from "node:path";
import { put, tryPut } from "../../e2e/cli/key-value.ts";
import { StoreServer } from "../../e2e/servers/server.ts";
import { newBucket } from "../../e2e/servers/stores.ts";
import { until } from "../../e2e/tools/wait.ts";
import { BenchMember, metamaster } from "./bench-member.ts";
import { timed, type Row } from "./rows.ts";
import { StoreLink } from "./store-link.ts";

export interface HistorySizes {
  /** Entries that are read without segments. The time for all is extrapolated from them. */
  readonly sample: number;
  /** Entries before the newest snapshot, including the sample. */
  readonly old: number;
  /** Entries after it. */
  readonly recent: number;
}

interface Cluster {
  readonly primary: BenchMember;
  /** The cluster's prefix on this machine's disk. */
  readonly folder: string;
  /** A member that is 20 ms away from the store. */
  readonly distant: (name: string) => Promise<BenchMember>;
}

/**
 * A long log with one row in each entry. To write it in a minute, the primary uses the store's
 * folder directly. All readers use S3.
 */
export async function history(root: string, sizes: HistorySizes): Promise<Row[]> {
  const server = await StoreServer.start("versitygw");
  const members: BenchMember[] = [];
  const link = await StoreLink.start(await newBucket(server));
  try {
    const folder = join(server.folder, "root", link.bucket.url.replace("s3://", ""));
    mkdirSync(folder, { recursive: true });
    const primary = await BenchMember.create("history", root, { url: `file://${folder}` });
    members.push(primary);
    const distant = async (name: string): Promise<BenchMember> => {
      members.push(await BenchMember.create(`history-${name}`, root, link.bucket));
      return members.at(-1)!;
    };
    return await measure({ primary, folder, distant }, sizes);
  } finally {
    await Promise.all(members.map((member) => member.kill()));
    await link.stop();
    await server.stop();
  }
}

async function measure(cluster: Cluster, { sample, old, recent }: HistorySizes): Promise<Row[]> {
  const { primary, folder, distant } = cluster;
  let rows = 0;
  const writeUpTo = async (count: number): Promise<void> => {
    while (rows < count) await put(primary.masterUrl, `row-${rows++}`, "value");
  };
  const away = await distant("away");
  const command = (...args: string[]): Promise<number> =>
    timed(() => metamaster([...args, "--config", away.config], away.directory));
  const search = (): Promise<number> => command("changes", "--since", "1h", "--key", "row-1");
  primary.startKeyValueMaster();
  await primary.role("Primary");
  await until("the master answers", async () => (await tryPut(primary.masterUrl, "a", "")) === 200);
  await catchUp(away, primary);
  const startMs = await search();
  await writeUpTo(sample);
  mkdirSync(join(folder, "segments"), { recursive: true });
  renameSync(join(folder, "segments"), join(folder, "..", "segments"));
  const oneByOneMs = startMs + (((await search()) - startMs) * (old + recent)) / sample;
  renameSync(join(folder, "..", "segments"), join(folder, "segments"));
  await writeUpTo(old);
  await primary.checkpoint();
  const newMs = await catchUp(await distant("new"), primary);
  await writeUpTo(old + recent);
  const time = new Date().toISOString();
  const aNewMember = ["a new member just after a snapshot", newMs] as const;
  const oneByOne = [`one by one, extrapolated from ${sample}`, oneByOneMs] as const;
  const since = `${recent} of them after the newest snapshot`;
  // In a shorter log, the start and the slots without a segment take most of the time.
  const goal = rows >= 72_000 ? 0.05 : undefined;
  return [
    row(`catching up after ${rows} entries, ${since}`, await catchUp(away, primary), aNewMember, 2),
    row(`\`changes --key\` over ${rows} entries`, await search(), oneByOne, goal),
    row("`changes` at the end of that log", await command("changes", "--since", time), aNewMember),
    row("the plan of an undo", await command("restore", "--in-place", "--time", time), aNewMember),
  ];
}

/** The milliseconds from the member's start until it has all entries. Then it is stopped. */
async function catchUp(member: BenchMember, primary: BenchMember): Promise<number> {
  const end = (await primary.role("Primary")).position?.slot ?? 0;
  const ms = await timed(async () => {
    member.startKeyValueMaster();
    const hasAll = async (): Promise<boolean> =>
      ((await member.role("Standby")).position?.slot ?? -1) >= end;
    await until(`${member.name} has caught up`, hasAll, { timeoutMs: 600_000 });
  });
  await member.stop();
  return ms;
}

function row(what: string, ms: number, baseline: readonly [string, number], goal?: number): Row {
  const [against, baselineMs] = baseline;
  return {
    what,
    against: `${against} (${(baselineMs / 1000).toFixed(2)} s)`,
    measured: `${(ms / baselineMs).toFixed(3)} (${(ms / 1000).toFixed(2)} s)`,
    bound: goal === undefined ? "-" : `<= ${goal}`,
    holds: goal === undefined ? undefined : ms / baselineMs <= goal,
    figures: { ms, baselineMs },
  };
}
