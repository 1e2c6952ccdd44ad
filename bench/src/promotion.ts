import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { open } from "../../e2e/servers/stores.ts";
import { makeBacklog } from "./backlog.ts";
import { BenchMember } from "./bench-member.ts";
import { LoadGenerator } from "./load-generator.ts";
import { median, timed, type Row } from "./rows.ts";

/** What the sidecar may add, beside one upload. */
const ADDED_MS_MAX = 200;

/**
 * A standby takes over a database with much WAL. Measures the time from the start of its master to
 * the first durable row, and the same with the database alone.
 */
export async function promotion(
  root: string,
  bucket: BucketConfig,
  walBytes: number,
): Promise<Row[]> {
  const more = ["failover:", "  leaseDuration: 3s"];
  const first = await BenchMember.create("first", root, bucket, [
    "bootstrap: { type: Adopt }",
    ...more,
  ]);
  const second = await BenchMember.create("second", root, bucket, more);
  const store = await open(bucket);
  try {
    await makeBacklog(first.database, walBytes);
    first.start("sleep", "100000");
    await first.role("Primary");
    await first.checkpoint();
    const load = await LoadGenerator.create(second.directory);
    second.start(...load.command(second.database));
    await second.role("Standby");
    const stoppedAtMs = Date.now();
    await first.stop();
    await load.write(1, 1);
    const handoverMs = load.startedAtMs - stoppedAtMs;
    const aloneMs = await firstRowAlone(first);
    const puts: number[] = [];
    for (let i = 0; i < 20; i++) {
      puts.push(await timed(() => store.putIfAbsent(`peer/${i}`, randomBytes(600), {})));
    }
    const ourMs = load.firstMs;
    const putMs = median(puts);
    return [
      {
        what: `first durable row after a promotion, with ${walBytes >> 20} MiB of WAL to replay`,
        against: `first row of the same database alone (${(aloneMs / 1000).toFixed(2)} s)`,
        measured: `+ ${((ourMs - aloneMs) / 1000).toFixed(2)} s (${(ourMs / 1000).toFixed(2)} s)`,
        bound: `+ one upload + ${ADDED_MS_MAX / 1000} s`,
        holds: ourMs <= aloneMs + putMs + ADDED_MS_MAX,
        figures: { ourMs, aloneMs, putMs },
      },
      {
        what: "from the primary's SIGTERM until the next master starts, with the check of that WAL",
        against: "-",
        measured: `${(handoverMs / 1000).toFixed(2)} s`,
        bound: "-",
        holds: undefined,
        figures: { handoverMs },
      },
    ];
  } finally {
    await store.close();
    await Promise.all([first.kill(), second.kill()]);
  }
}

/** Milliseconds until the first row is written, without a sidecar. */
export async function firstRowAlone({ directory, database }: BenchMember): Promise<number> {
  const load = await LoadGenerator.create(directory);
  const [program = "", ...flags] = load.command(database);
  const master = spawn(program, flags, { stdio: "ignore" });
  try {
    await load.write(1, 1);
    return load.firstMs;
  } finally {
    master.kill("SIGKILL");
  }
}
