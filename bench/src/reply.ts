import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { Agent } from "node:http";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { open } from "../../e2e/servers/stores.ts";
import { freePort } from "../../e2e/tools/free-port.ts";
import { until } from "../../e2e/tools/wait.ts";
import { BenchMember, KV_MASTER } from "./bench-member.ts";
import { benchProgram } from "./bench-program.ts";
import { isAcknowledged, type WriteRequest } from "./http-load.ts";
import { median, timed, type Row } from "./rows.ts";

const ROUNDS = 10;
const VALUE = randomBytes(300).toString("hex");

/** `durability: OnReply`: what a client of the proxy waits for. */
export async function reply(root: string, bucket: BucketConfig, total: number): Promise<Row[]> {
  const listen = `127.0.0.1:${await freePort()}`;
  const port = await freePort();
  const proxy = ["proxy:", `  - listen: ${listen}`, `    master: 127.0.0.1:${port}`];
  const member = await BenchMember.create("reply", root, bucket, ["durability: OnReply", ...proxy]);
  const store = await open(bucket);
  const agent = new Agent({ keepAlive: true });
  const call = async (server: string, request: WriteRequest): Promise<void> => {
    if (!(await isAcknowledged(agent, server, request))) {
      throw new Error(`${server} refused a request`);
    }
  };
  const write = { method: "PUT", path: "/kv/row", body: VALUE } as const;
  const read = { method: "GET", path: "/kv/row", body: "" } as const;
  const direct = `http://127.0.0.1:${port}`;
  const proxied = `http://${listen}`;
  const times: Record<"puts" | "writes" | "directWrites" | "direct" | "reads" | "bare", number[]> =
    {
      puts: [],
      writes: [],
      directWrites: [],
      direct: [],
      reads: [],
      bare: [],
    };
  const barePort = await freePort();
  const program = await benchProgram("bare-proxy", "bare-proxy");
  const bareProxy = spawn(program, [`${barePort}`, `${port}`], {
    stdio: ["ignore", "ignore", "inherit"],
  });
  try {
    const master = [process.execPath, KV_MASTER, "--db", member.database, "--port", `${port}`];
    member.start("env", "-u", "METAMASTER_URL", ...master);
    await until("the proxy answers", () => isAcknowledged(agent, proxied, write));
    for (let round = 0; round < ROUNDS; round++) {
      const repeat = async (
        list: number[],
        work: (i: number) => Promise<unknown>,
      ): Promise<void> => {
        for (let i = 0; i < total / ROUNDS; i++) list.push(await timed(() => work(i)));
      };
      const bytes = Buffer.from(VALUE);
      await repeat(times.puts, (i) => store.putIfAbsent(`peer/${round}-${i}`, bytes, {}));
      await repeat(times.writes, () => call(proxied, write));
      await repeat(times.directWrites, () => call(direct, write));
      await repeat(times.direct, () => call(direct, read));
      await repeat(times.reads, () => call(proxied, read));
      await repeat(times.bare, () => call(`http://127.0.0.1:${barePort}`, read));
    }
  } finally {
    agent.destroy();
    bareProxy.kill();
    await store.close();
    await member.stop();
  }
  const { puts, writes, directWrites, direct: directly, reads, bare } = times;
  // Both are needed in any case, one after the other.
  const least = directWrites.map((ms) => ms + median(puts));
  return [
    row("reply to a write with OnReply", "one upload of the same size", writes, puts, 1.2),
    row("the same", "the same without the proxy, and one upload", writes, least),
    row("reply to a read with OnReply", "the same without the proxy", reads, directly, 1.3),
    row(
      "reply to a read through a proxy in C++ that only passes bytes on",
      "the same without the proxy",
      bare,
      directly,
    ),
  ];
}

/** Compares the medians. */
function row(
  what: string,
  against: string,
  times: readonly number[],
  baseline: readonly number[],
  bound?: number,
): Row {
  const ours = median(times);
  const base = median(baseline);
  return {
    what: `${what}, p50`,
    against: `${against} (${base.toFixed(2)} ms)`,
    measured: `${(ours / base).toFixed(2)} (${ours.toFixed(2)} ms)`,
    bound: bound === undefined ? "-" : `<= ${bound}`,
    holds: bound === undefined ? undefined : ours / base <= bound,
    figures: { ours, base },
  };
}
