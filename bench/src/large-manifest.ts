import { appendFileSync, readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { encodeEdit } from "../../sidecar/src/rocksdb/testing/manifest-writer.ts";
import { RecordWriter } from "../../sidecar/src/rocksdb/testing/record-writer.ts";
import { until } from "../../e2e/tools/wait.ts";
import { makeBacklog } from "./backlog.ts";
import { BenchMember } from "./bench-member.ts";
import { LoadGenerator } from "./load-generator.ts";
import { firstRowAlone } from "./promotion.ts";
import type { Row } from "./rows.ts";
import { makeTables } from "./small-tables.ts";
import { StoreLink } from "./store-link.ts";

const OURS_TO_OPENING_MAX = 0.5;
const RESIDENT_BYTES_MAX = 350e6;
/** A standby gets this long for its parsing, which a real one does long before a takeover. */
const PARSING_MS_PER_MB = 60;

interface Pair {
  /** Its master doesn't open the database, so the MANIFEST stays. */
  readonly primary: BenchMember;
  readonly standby: BenchMember;
  /** The standby's master. */
  readonly load: LoadGenerator;
}

async function withPair(
  root: string,
  bucket: BucketConfig,
  create: (database: string) => Promise<void>,
  measure: (pair: Pair) => Promise<Row[]>,
): Promise<Row[]> {
  const primary = await BenchMember.create("primary", root, bucket, ["bootstrap: { type: Adopt }"]);
  const standby = await BenchMember.create("standby", root, bucket);
  try {
    await create(primary.database);
    primary.start("sleep", "100000");
    await primary.role("Primary");
    await primary.checkpoint();
    const load = await LoadGenerator.create(standby.directory);
    standby.start(...load.command(standby.database));
    await standby.role("Standby");
    return await measure({ primary, standby, load });
  } finally {
    await Promise.all([primary.kill(), standby.kill()]);
  }
}

/** Appends edits that add tables and delete them again, as months of compactions do. */
async function growManifest(member: BenchMember, bytes: number): Promise<void> {
  const { database } = member;
  const path = join(database, readFileSync(join(database, "CURRENT"), "utf8").trim());
  const writer = new RecordWriter(0, false, statSync(path).size);
  const tables = Array.from({ length: 100 }, (_, at) => ({ level: 0, number: 1_000_000 + at }));
  const fields = { smallestSequence: 1n, largestSequence: 2n, epoch: 1 };
  const edits = [
    encodeEdit({ addedTables: tables.map((table) => ({ ...table, ...fields })) }),
    encodeEdit({ deletedTables: tables }),
  ];
  const records: Uint8Array[] = [];
  while (writer.offset < bytes) records.push(...edits.map((edit) => writer.append(edit)));
  const all = Buffer.concat(records);
  // The sidecar must not see a state with the added tables, which don't exist.
  await member.frozenDuring(async () => appendFileSync(path, all));
}

/** The MANIFEST grows while a standby follows. Then the standby takes over. */
export async function largeManifest(
  root: string,
  store: BucketConfig,
  { mb, delayMs }: { readonly mb: number; readonly delayMs: number },
): Promise<Row[]> {
  const measure = async ({ primary, standby, load }: Pair): Promise<Row[]> => {
    await growManifest(primary, mb * 1e6);
    await primary.checkpoint();
    const slot = (await primary.status())?.position?.slot ?? Infinity;
    const hasAll = async (): Promise<boolean> =>
      ((await standby.status())?.position?.slot ?? -1) >= slot;
    await until("the standby has the MANIFEST", hasAll, { timeoutMs: 120_000 });
    await sleep(mb * PARSING_MS_PER_MB);
    const stoppedAtMs = Date.now();
    await primary.stop();
    await load.write(1, 1);
    const pauseMs = load.startedAtMs + load.firstMs - stoppedAtMs;
    const aloneMs = await firstRowAlone(primary);
    const ratio = (pauseMs - aloneMs) / aloneMs;
    return [
      {
        what: `our part from the primary's SIGTERM to the next durable row, MANIFEST of ${mb} MB`,
        against: `first row of the same database alone (${(aloneMs / 1000).toFixed(2)} s)`,
        measured: `${ratio.toFixed(2)} x (${(pauseMs / 1000).toFixed(2)} s in all)`,
        bound: `<= ${OURS_TO_OPENING_MAX} x`,
        holds: ratio <= OURS_TO_OPENING_MAX,
        figures: { pauseMs, aloneMs },
      },
    ];
  };
  const link = await StoreLink.start(store);
  link.delayMs = delayMs;
  try {
    const directory = join(root, "manifest");
    return await withPair(directory, link.bucket, (path) => makeBacklog(path, 1024), measure);
  } finally {
    await link.stop();
  }
}

/** An adoption, a new member and a takeover with many small tables. */
export function manyTables(root: string, bucket: BucketConfig, count: number): Promise<Row[]> {
  const measure = async ({ primary, standby, load }: Pair): Promise<Row[]> => {
    const tables = readdirSync(primary.database).filter((name) => name.endsWith(".sst")).length;
    if (tables < count * 0.9) throw new Error(`The database has only ${tables} tables.`);
    const adopted = primary.usage();
    const before = standby.usage();
    await primary.stop();
    await load.write(1, 1);
    const cpuSeconds = standby.usage().cpuSeconds - before.cpuSeconds;
    await standby.checkpoint();
    const peaks = [adopted.peakBytes, standby.usage().peakBytes];
    const most = Math.max(...peaks);
    return [
      {
        what: `memory of the sidecar with ${tables} tables: adoption, restore and takeover`,
        against: "-",
        measured: `at most ${(most / 1e6).toFixed(0)} MB`,
        bound: `<= ${RESIDENT_BYTES_MAX / 1e6} MB`,
        holds: most <= RESIDENT_BYTES_MAX,
        figures: { peaks },
      },
      {
        what: `processor time of the sidecar for a takeover with ${tables} tables`,
        against: "-",
        measured: `${cpuSeconds.toFixed(2)} s`,
        bound: "-",
        holds: undefined,
        figures: { cpuSeconds },
      },
    ];
  };
  return withPair(join(root, "tables"), bucket, (path) => makeTables(path, count), measure);
}
