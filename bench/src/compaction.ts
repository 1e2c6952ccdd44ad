import { mkdtempSync } from "node:fs";
import { join } from "node:path";
import { messageOf } from "../../sidecar/src/base/errors.ts";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { compare, rowKey, rowValue, Writer } from "../../examples/demo/writer.ts";
import { until } from "../../e2e/tools/wait.ts";
import { metamaster } from "./bench-member.ts";
import { LinkedMember, type LinkedSizes } from "./linked-member.ts";
import { table, type Row } from "./rows.ts";

/** The longest pause, as a share of the time that the rewritten tables need on the link. */
const PAUSE_MAX = 0.2;
/** About ten writes a second. */
const WRITE_INTERVAL_MS = 75;
const PATIENT = { timeoutMs: 300_000 };
/** The client begins with row 1. */
const INGESTED_ROW = 0;

export interface CompactionSizes extends LinkedSizes {
  readonly detectionMs: number;
}

interface Scene {
  readonly primary: LinkedMember;
  readonly standby: LinkedMember;
  readonly writer: Writer;
}

interface CompactionEvent {
  readonly what: string;
  /** The compaction's rate. Without it, only the links are scaled down, and not the master. */
  readonly linkShare?: number;
  readonly isWithoutStandby?: boolean;
  /** `failover.detection` is subtracted from the pause. */
  readonly needsDetection?: boolean;
  readonly run: (scene: Scene) => Promise<void>;
}

async function ingest({ primary, writer }: Scene): Promise<void> {
  await primary.request("PUT", `/ingest/${rowKey(INGESTED_ROW)}`, rowValue(INGESTED_ROW));
  writer.acknowledged.add(INGESTED_ROW);
}

export function switchOver({ primary: { member }, standby }: Scene): Promise<void> {
  const words = ["switchover", "--config", member.config, "--to", standby.member.name];
  return metamaster(words, member.directory);
}

/** In an order that needs few starts of members. */
const EVENTS: Readonly<Record<string, CompactionEvent>> = {
  ingest: { what: "the master ingests one row", run: ingest },
  pacedIngest: {
    what: "the master ingests one row, and the compaction was as fast as 0.8 links",
    linkShare: 0.8,
    run: ingest,
  },
  switchover: { what: "a switchover", run: switchOver },
  kill: {
    what: "the primary is killed just after a checkpoint, without detection",
    needsDetection: true,
    run: async ({ primary: { member } }) => {
      await member.checkpoint();
      await member.kill();
    },
  },
  sigterm: { what: "the primary gets SIGTERM", run: ({ primary }) => primary.member.stop() },
  restart: {
    what: "the primary's sidecar is killed and restarts, without a standby",
    isWithoutStandby: true,
    run: async ({ primary }) => {
      await primary.member.kill();
      primary.start();
    },
  },
};

/**
 * Each event comes just after a compaction has rewritten the whole database. Measures the longest
 * pause of one client, from the compaction until the new tables are in the bucket. Throws if an
 * event fails or an acknowledged row is lost.
 */
export async function compaction(
  root: string,
  bucket: BucketConfig,
  sizes: CompactionSizes,
  names: readonly string[] = Object.keys(EVENTS),
): Promise<Row[]> {
  const events = names.map((name) => {
    const event = EVENTS[name];
    if (event === undefined) throw new Error(`--events takes ${Object.keys(EVENTS).join(", ")}.`);
    return event;
  });
  const folder = mkdtempSync(join(root, "compaction-"));
  const [first, second] = await createMembers(folder, bucket, sizes);
  const writer = new Writer(() => [first.masterUrl, second.masterUrl], WRITE_INTERVAL_MS);
  const rows: Row[] = [];
  const failures: string[] = [];
  try {
    await first.fill(sizes);
    first.start();
    writer.start();
    let scene = await untilWritten({ primary: first, standby: second, writer });
    for (const event of events) {
      await prepare(scene, event);
      const { row, failure } = await measure(scene, event, sizes);
      rows.push(row);
      console.log(`  ${row.what}: ${row.measured}`);
      if (failure !== undefined) failures.push(`${event.what}: ${failure}`);
      scene = await untilWritten(scene);
      const { missing, wrong } = await compare(
        scene.primary.masterUrl,
        new Set(writer.acknowledged),
      );
      const lost = [...missing, ...wrong];
      if (lost.length > 0) {
        failures.push(`${event.what}: ${lost.length} rows are lost: ${lost.slice(0, 20).join()}`);
      }
    }
  } finally {
    await Promise.all([writer.stop(), first.end(), second.end()]);
  }
  if (failures.length > 0) throw new Error([...failures, table(rows)].join("\n"));
  return rows;
}

/** The first one adopts its database. */
export async function createMembers(
  folder: string,
  bucket: BucketConfig,
  sizes: CompactionSizes,
): Promise<[LinkedMember, LinkedMember]> {
  const create = (name: string, bootstrap: string): Promise<LinkedMember> =>
    LinkedMember.create(name, folder, bucket, sizes, [
      `bootstrap: { type: ${bootstrap} }`,
      `failover: { detection: ${sizes.detectionMs}ms }`,
      `peer: { address: "127.0.0.1:0", node: ${name} }`,
    ]);
  return [await create("first", "Adopt"), await create("second", "New")];
}

/** Waits for a write that begins from now on. Returns the members in their new roles. */
export async function untilWritten({ primary, standby, writer }: Scene): Promise<Scene> {
  const wanted = writer.acknowledged.size + 2;
  await until("the client writes", () => writer.acknowledged.size >= wanted, PATIENT);
  const probe = async (): Promise<Scene | undefined> => {
    if ((await primary.member.status())?.role === "Primary") return { primary, standby, writer };
    if ((await standby.member.status())?.role !== "Primary") return undefined;
    return { primary: standby, standby: primary, writer };
  };
  return await until("a member is primary", probe, PATIENT);
}

/** Afterwards no byte is left to move. */
export async function prepare(
  { primary, standby }: Scene,
  event: Pick<CompactionEvent, "isWithoutStandby">,
): Promise<void> {
  for (const { link } of [primary, standby]) link.bytesPerSecond = Infinity;
  if (event.isWithoutStandby === true) await standby.member.stop();
  await primary.member.checkpoint();
  const slot = (await primary.member.role("Primary")).position?.slot ?? 0;
  if (event.isWithoutStandby !== true && !standby.member.isRunning) standby.start();
  const isSettled = async (): Promise<boolean> => {
    const successor = (await primary.member.status())?.successor?.member;
    if (event.isWithoutStandby === true) return successor === undefined;
    const status = await standby.member.status();
    const follows = status?.role === "Standby" && (status.position?.slot ?? 0) >= slot;
    return follows && successor === standby.member.name;
  };
  await until("the members have settled", isSettled, PATIENT);
}

async function measure(
  scene: Scene,
  event: CompactionEvent,
  { bytesPerSecond, detectionMs }: CompactionSizes,
): Promise<{ readonly row: Row; readonly failure: string | undefined }> {
  const { primary, standby, writer } = scene;
  for (const { link } of [primary, standby]) link.bytesPerSecond = bytesPerSecond;
  const before = primary.tables();
  const { linkShare } = event;
  const rate = linkShare === undefined ? "" : String(Math.round(linkShare * bytesPerSecond));
  writer.takeGapMs();
  await primary.request("POST", "/compact", rate);
  const rewritten = [...primary.tables()].filter(([name]) => !before.has(name));
  const failure = await event.run(scene).then(() => undefined, messageOf);
  // The pause may also come after the first writes.
  await (await untilWritten(scene)).primary.member.checkpoint();
  await untilWritten(scene);
  const pauseMs = writer.takeGapMs() - (event.needsDetection === true ? detectionMs : 0);
  const backlogBytes = rewritten.reduce((sum, [, bytes]) => sum + bytes, 0);
  const linkMs = (1000 * backlogBytes) / bytesPerSecond;
  const result = `${(pauseMs / linkMs).toFixed(2)} (${(pauseMs / 1000).toFixed(2)} s)`;
  const row = {
    what: `longest pause after a compaction: ${event.what}`,
    against: `its ${(backlogBytes / 1e6).toFixed(0)} MB on the link (${(linkMs / 1000).toFixed(1)} s)`,
    measured: failure === undefined ? result : `${result}, failed`,
    bound: `<= ${PAUSE_MAX}`,
    holds: failure === undefined && pauseMs <= PAUSE_MAX * linkMs,
    figures: { pauseMs, linkMs, backlogBytes },
  };
  return { row, failure };
}
