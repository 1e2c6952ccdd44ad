/**
 * Measures what a protected write costs with many tables, databases or extra files. Each shape runs
 * in turns with a plain cluster, which has 100 tables in one database.
 */
import { randomBytes } from "node:crypto";
import { mkdtempSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { benchProgram } from "./bench-program.ts";
import { KvrocksCluster } from "./kvrocks/kvrocks-cluster.ts";
import { ratePerSecond, write } from "./kvrocks/kvrocks-load.ts";
import { startMembers } from "./kvrocks/replicated-kvrocks.ts";
import { inTurns, medianRatio, type Turns } from "./kvrocks/turns.ts";
import { median, type Row } from "./rows.ts";
import { makeTables } from "./small-tables.ts";

interface Shape {
  /** In the first database. Each other one has a single table. */
  readonly tables: number;
  readonly databases: number;
  /** Extra files of 1 KiB that never change. */
  readonly files: number;
}

const PLAIN: Shape = { tables: 100, databases: 1, files: 0 };
/** How many times as long a write may take, if this part of the shape is large. */
const GOALS: Shape = { tables: 1.2, databases: 2, files: 1.5 };

/** Makes one part of the shape after the other as large as it is in `large`. */
export async function shapes(
  root: string,
  newBucket: () => Promise<BucketConfig>,
  large: Shape,
  { turns, turnMs }: Turns,
): Promise<Row[]> {
  const rate = (port: number, clients: number, ms = turnMs): Promise<number> =>
    ratePerSecond(port, { request: write, clients, ms });

  async function withCluster(shape: Shape, work: (port: number) => Promise<void>): Promise<void> {
    const cluster = await createCluster(root, await newBucket(), shape);
    try {
      const { port } = await startMembers(cluster);
      // Until V8 has compiled the path of a write.
      await rate(port, 2, 10 * turnMs);
      await work(port);
    } finally {
      await cluster.end();
    }
  }

  const rows: Row[] = [];
  async function compare(part: keyof Shape, plainPort: number, port: number): Promise<void> {
    for (const clients of [1, 50]) {
      const rates = await inTurns(turns, {
        plain: () => rate(plainPort, clients),
        shaped: () => rate(port, clients),
      });
      const ratio = medianRatio(rates.plain, rates.shaped);
      rows.push({
        what: `time of a protected write with ${large[part]} ${part}, clients: ${clients}`,
        against: `100 tables in one database (${median(rates.plain).toFixed(0)} per second)`,
        measured: ratio.toFixed(2),
        bound: `<= ${GOALS[part]}`,
        holds: ratio <= GOALS[part],
        figures: rates,
      });
    }
  }

  await withCluster(PLAIN, async (plainPort) => {
    for (const part of ["tables", "databases", "files"] as const) {
      await withCluster({ ...PLAIN, [part]: large[part] }, (port) =>
        compare(part, plainPort, port),
      );
    }
  });
  return rows;
}

/** Returns three machines with the default settings, of which the first has data of this shape. */
async function createCluster(
  root: string,
  bucket: BucketConfig,
  { tables, databases, files }: Shape,
): Promise<KvrocksCluster> {
  const cluster = await KvrocksCluster.create({
    root: mkdtempSync(join(root, "shape-")),
    bucket,
    program: await benchProgram("shaped", "shaped-master"),
    timeoutMs: 600_000,
    durability: "OnReply",
    settings: ["bootstrap: { type: Adopt }"],
  });
  const { dataDirectory } = cluster.machines[0];
  for (let index = 0; index < databases; index++) {
    await makeTables(join(dataDirectory, `db${index}`), index === 0 ? tables : 1);
  }
  for (let index = 0; index < files; index++) {
    writeFileSync(join(dataDirectory, `page.${index}`), randomBytes(1024));
  }
  return cluster;
}
