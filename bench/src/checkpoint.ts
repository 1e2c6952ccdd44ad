import { existsSync, readdirSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { open } from "../../e2e/servers/stores.ts";
import { until } from "../../e2e/tools/wait.ts";
import { BenchMember } from "./bench-member.ts";
import { listAll } from "./objects.ts";
import type { Row } from "./rows.ts";

const VALUE_BYTES = 1000;

function tables(database: string): Map<string, number> {
  const names = readdirSync(database).filter((name) => name.endsWith(".sst"));
  return new Map(names.map((name) => [name, statSync(join(database, name)).size]));
}

/** Returns the total size of the new entries. */
function sizeOfNew(now: ReadonlyMap<string, number>, before: ReadonlyMap<string, number>): number {
  return [...now].reduce((total, [name, size]) => total + (before.has(name) ? 0 : size), 0);
}

/**
 * Changes one percent of a database and creates a checkpoint. Compares the uploaded bytes, without
 * the WAL, with the size of the new tables.
 */
export async function checkpoint(
  root: string,
  bucket: BucketConfig,
  bytes: number,
): Promise<Row[]> {
  const member = await BenchMember.create("checkpoint", root, bucket);
  const store = await open(bucket);
  const rows = Math.ceil(bytes / VALUE_BYTES);
  const mark = (name: string): string => join(member.directory, name);
  const options = `--db=${member.database} --num=${rows} --value_size=${VALUE_BYTES}`;
  const script = [
    `db_bench ${options} --benchmarks=fillseq,compact`,
    `touch ${mark("filled")}; until [ -e ${mark("go")} ]; do sleep 0.05; done`,
    `db_bench ${options} --benchmarks=overwrite,flush --use_existing_db=1 --writes=${Math.ceil(rows / 100)}`,
    `touch ${mark("changed")}; exec sleep 100000`,
  ];
  const stored = async (): Promise<Map<string, number>> =>
    new Map(
      (await Promise.all([listAll(store, "tables/"), listAll(store, "snapshots/")]))
        .flat()
        .map(({ key, size }) => [key, size]),
    );
  try {
    member.start("sh", "-c", `(${script.join("\n")}) > out 2>&1`);
    await until("the database is filled", () => existsSync(mark("filled")), { timeoutMs: 600_000 });
    await member.checkpoint();
    const tablesBefore = tables(member.database);
    const storedBefore = await stored();
    writeFileSync(mark("go"), "");
    await until("one percent is changed", () => existsSync(mark("changed")), {
      timeoutMs: 600_000,
    });
    await member.checkpoint();
    const uploaded = sizeOfNew(await stored(), storedBefore);
    const fresh = sizeOfNew(tables(member.database), tablesBefore);
    return [
      {
        what: `checkpoint of ${Math.round(bytes / (1 << 20))} MiB after 1 % changed: uploaded bytes without the WAL`,
        against: `bytes of new tables (${(fresh / 1e6).toFixed(1)} MB)`,
        measured: (uploaded / fresh).toFixed(3),
        bound: "<= 1.05",
        holds: uploaded / fresh <= 1.05,
        figures: { uploaded, fresh },
      },
    ];
  } finally {
    await store.close();
    await member.kill();
  }
}
