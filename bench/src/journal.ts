import { readFileSync } from "node:fs";
import { join } from "node:path";
import { freePort } from "../../e2e/tools/free-port.ts";
import { until } from "../../e2e/tools/wait.ts";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { BenchMember, KV_MASTER } from "./bench-member.ts";
import { median, timed, type Row } from "./rows.ts";
import { StoreLink } from "./store-link.ts";

const MIB = 1 << 20;
const WRITE_BYTES = 1000;

export interface JournalSizes {
  readonly bytes: number;
  /** So many of them are data, and the rest is a hole. */
  readonly dataBytes: number;
  readonly writes: number;
}

/** What the primary's sidecar reads for small synced writes to a large file beside the database. */
export async function journal(
  root: string,
  bucket: BucketConfig,
  { bytes, dataBytes, writes }: JournalSizes,
): Promise<Row[]> {
  const link = await StoreLink.start(bucket);
  const member = await BenchMember.create("journal", root, link.bucket, ["durability: OnSync"]);
  const file = join(member.directory, "data/journal");
  const port = await freePort();
  const write = (offset: number): Promise<Response> => fetch(`http://127.0.0.1:${port}/${offset}`);
  const measure = async (what: string, offsetOf: (index: number) => number): Promise<Row> => {
    const read = readBytesOf(member);
    const { upBytes } = link.traffic();
    const times = [];
    for (let index = 0; index < writes; index++) {
      times.push(await timed(() => write(offsetOf(index))));
    }
    const each = (readBytesOf(member) - read) / writes;
    const uploaded = (link.traffic().upBytes - upBytes) / writes;
    const state = await stateOf(member, () => write(offsetOf(writes - 1)));
    return {
      what: `bytes read for a synced write of 1 KB, ${what} a journal of ${bytes / MIB} MiB`,
      against: "-",
      measured: `${kib(each)}, ${state} (${kib(uploaded)} uploaded, ${median(times).toFixed(0)} ms)`,
      bound: "<= 1 MiB, Protected",
      holds: each <= MIB && state === "Protected",
      figures: { each, uploaded, times },
    };
  };
  try {
    const create = `head -c ${dataBytes} /dev/urandom >new && truncate -s ${bytes} new`;
    const writer = new URL("journal-writer.js", import.meta.url);
    writer.search = new URLSearchParams({ file, port: String(port) }).toString();
    const options = ["--db", member.database, "--port", new URL(member.masterUrl).port];
    const master = [process.execPath, "--import", writer.href, KV_MASTER, ...options];
    member.start("sh", "-c", `${create} && mv new "$0" && exec "$@"`, file, ...master);
    const isServing = (): Promise<boolean> => fetch(member.masterUrl).then(Boolean, () => false);
    await until("the master serves", isServing, { timeoutMs: 1_200_000 });
    await member.barrier();
    // The first listed write to a new file costs one comparison of all of it.
    await write(0);
    const stride = Math.floor(bytes / writes);
    return [
      await measure("appended to", (index) => bytes + index * WRITE_BYTES),
      await measure("one after the other in", (index) => bytes / 2 + index * WRITE_BYTES),
      await measure("scattered over", (index) => index * stride),
    ];
  } finally {
    await member.stop();
    await link.stop();
  }
}

/** From all files and sockets. */
function readBytesOf({ pid }: BenchMember): number {
  return Number(/rchar: (\d+)/.exec(readFileSync(`/proc/${pid}/io`, "utf8"))?.[1]);
}

/**
 * The proof needs a second with synced writes and no other change. The measured writes may all fall
 * into the second in which the master has written its `SESSION_ID` without a sync.
 */
function stateOf(member: BenchMember, write: () => Promise<unknown>): Promise<string> {
  return until("the status says whether writes are protected", async () => {
    await write();
    const state = (await member.status())?.acknowledgedWrites?.state;
    return state === "Protected" || state === "Unprotected" ? state : undefined;
  });
}

function kib(bytes: number): string {
  return `${(bytes / 1024).toFixed(0)} KiB`;
}
