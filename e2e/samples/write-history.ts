import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { SEGMENT_SLOTS } from "../../sidecar/src/log/segments.ts";
import { until } from "../tools/wait.ts";
import type { SampleCluster } from "./sample-cluster.ts";
import type { Content, History } from "./sample-set.ts";
import { entriesIn } from "./stored-objects.ts";

const KIB = 1024;

/**
 * Makes the members write every kind of entry and operation. They run afterwards. Encrypted objects
 * don't compress, so only a plain bucket gets a chunk's object and a segment.
 */
export async function writeHistory(cluster: SampleCluster, isPlain: boolean): Promise<History> {
  const { alpha, beta } = cluster;
  await writeTrim(cluster);
  await writeUpload(cluster);
  // Snapshots include it, so they are compressed from here on.
  await cluster.writeFile("small", Buffer.alloc(60 * KIB, "small"));
  await cluster.writeFile("sparse", Buffer.alloc(300 * KIB).fill("start", 0, 100));
  await cluster.put("in-the-backup");
  const backup = await cluster.content();
  await cluster.cli("backup", "create", "--name", "kept");
  if (isPlain) await cluster.writeFile("large", Buffer.alloc(257 * KIB, "large"));
  await cluster.writeFile(isPlain ? "large" : "sparse", Buffer.from("patched"));

  cluster.start(beta);
  await cluster.untilTails();
  await cluster.put("through-the-tails");
  await cluster.cli("switchover", "--to", "beta");
  await cluster.untilLogHas("entry running");
  await cluster.untilTails();
  await cluster.cli("switchover", "--to", "alpha");
  await cluster.untilLogHas("entry healthy");
  await writeUndo(cluster);

  await cluster.untilTails();
  await cluster.send("fail").catch(() => undefined);
  await cluster.untilLogHas("operation failure");
  await Promise.all([alpha.stop(), beta.stop()]);

  cluster.start(alpha);
  const cursor = await cursorOf(cluster);
  const afterCursor = ["after-the-cursor", "last"];
  await cluster.put("after-the-cursor");
  // Without a successor each barrier is an entry, and a segment has no claim.
  const end = isPlain ? (Math.ceil(cluster.entries / SEGMENT_SLOTS) + 1) * SEGMENT_SLOTS : 0;
  while (cluster.entries < end) await cluster.delete("never-written");
  await cluster.put("last");
  return { end: await cluster.content(), backup, cursor, afterCursor };
}

/** It comes first, and is never executed. So the log keeps every other entry. */
async function writeTrim(cluster: SampleCluster): Promise<void> {
  const retention = ["retention.window=0s", "retention.snapshots=1", "retention.gracePeriod=30d"];
  cluster.start(cluster.alpha, "bootstrap.type=New", ...retention);
  for (const key of ["first", "second", "deleted"]) {
    await cluster.put(key);
    await cluster.send("flush");
    await cluster.cli("checkpoint");
  }
  await cluster.delete("deleted");
  await cluster.untilLogHas("entry trim");
  await cluster.alpha.stop();
  cluster.start(cluster.alpha);
}

/** Only megabytes of tables are worth an entry. No file uses them, so their objects may be lost. */
async function writeUpload(cluster: SampleCluster): Promise<void> {
  // A checkpoint that is due after the start would add the table to the log.
  await cluster.put("after-a-restart");
  await cluster.send("flush");
  await cluster.cli("checkpoint");
  await cluster.put("large", "x".repeat(5 * KIB * KIB));
  await cluster.send("flush");
  await cluster.untilLogHas("operation upload");
  await cluster.delete("large");
  await cluster.send("compact");
  await cluster.untilLogHas("operation discard");
  for (const { operations } of await entriesIn(cluster.root)) {
    for (const each of operations) {
      if (each.type === "discard") rmSync(join(cluster.root, "bucket", each.key));
    }
  }
}

async function writeUndo(cluster: SampleCluster): Promise<void> {
  await cluster.untilTails();
  await cluster.put("before-the-mistake");
  const slot = Number.parseInt(await cursorOf(cluster), 10);
  await cluster.send("put/mistake");
  await cluster.cli("restore", "--in-place", "--slot", String(slot), "--yes");
}

/** The end of the log, with all rows so far. */
async function cursorOf(cluster: SampleCluster): Promise<string> {
  await cluster.cli("checkpoint");
  const to = join(cluster.root, "restored");
  const { cursor } = JSON.parse(await cluster.cli("restore", "--to", to, "-o", "json")) as History;
  rmSync(to, { recursive: true });
  return cursor;
}

const isFrozen = (pid: number): boolean =>
  readFileSync(`/proc/${pid}/stat`, "utf8").includes(") T ");

/** Kills both members while an acknowledged row is only in their tails. */
export async function crashWithTails(cluster: SampleCluster): Promise<Content> {
  const members = [cluster.alpha, cluster.beta];
  for (let attempt = 0; ; attempt++) {
    await cluster.untilTails();
    const before = cluster.entries;
    const content = await cluster.content();
    await cluster.put(`only-in-tails-${attempt}`);
    for (const member of members) member.signal("SIGSTOP");
    await until("both members are frozen", () => members.every(({ pid }) => isFrozen(pid)));
    // Any entry would have the row.
    if (cluster.entries === before) {
      await cluster.end();
      return { ...content, rows: cluster.rows };
    }
    for (const member of members) member.signal("SIGCONT");
  }
}
