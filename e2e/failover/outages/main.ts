/**
 * `make outages`: the primary of two members with unmodified Kvrocks and default settings gets each
 * fault of outage-faults.ts. It needs root, because it runs in namespaces of its own.
 *
 * node main.ts [--only REGEX]
 */
import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { firstError } from "../../../api/src/problems.ts";
import type { StatusDocument } from "../../../api/src/status.ts";
import { MemberProcess } from "../../cli/member-process.ts";
import { FaultProxy } from "../../servers/fault-proxy.ts";
import { StoreServer } from "../../servers/server.ts";
import { newBucket } from "../../servers/stores.ts";
import { killTree, processTree } from "../../tools/processes.ts";
import { until } from "../../tools/wait.ts";
import { ownFileSystem } from "../tails/machine-volume.ts";
import { runInNamespaces } from "../tails/namespaces.ts";
import { rowServers, type RowClient, type RowServer } from "../tails/row-servers.ts";
import { CUT_OFF, outageFaults, type Machine } from "./outage-faults.ts";

/** Far more than the goal of 20 s, which a busy machine may miss. The times are printed. */
const RETURN_MS_MAX = 60_000;
/** How long a successor leaves a primary in place that alone lacks the bucket. */
const CUT_OFF_MS = 60_000;
/** The status must agree with a client that has had no answer for so long. */
const STATUS_MS = 15_000;
const CALL_MS_MAX = 1000;

const { values } = parseArgs({
  options: { only: { type: "string", default: "" }, root: { type: "string" } },
});

/** Asks every member, like a load balancer that finds the primary. */
class Client {
  readonly acknowledged: number[] = [];
  acknowledgedMs = performance.now();
  longestPauseMs = 0;
  isWriting = true;
  #nextRow = 1;

  async keepWriting(connect: () => RowClient): Promise<void> {
    for (; this.isWriting; await sleep(100)) {
      const client = connect();
      const row = this.#nextRow++;
      const isWritten = await Promise.race([client.write(row), sleep(CALL_MS_MAX, false)]);
      client.end();
      if (!isWritten) continue;
      this.acknowledged.push(row);
      this.longestPauseMs = Math.max(this.longestPauseMs, this.silentMs);
      this.acknowledgedMs = performance.now();
    }
  }

  get silentMs(): number {
    return performance.now() - this.acknowledgedMs;
  }
}

async function statusOf({ member }: Machine): Promise<StatusDocument | undefined> {
  const status = await Promise.race([member.status(), sleep(CALL_MS_MAX, undefined)]);
  return status as StatusDocument | undefined;
}

async function startPair(root: string, store: StoreServer, server: RowServer): Promise<Machine[]> {
  const { url } = await newBucket(store);
  const machines: Machine[] = [];
  for (const [index, name] of ["alpha", "beta"].entries()) {
    const proxy = await FaultProxy.start(store.port);
    const port = 8400 + 10 * index;
    const more = `durability: OnReply\nhealth: { tcp: "127.0.0.1:${port + 1}" }`;
    const own = { url, endpoint: proxy.endpoint };
    const member = new MemberProcess({ name, root, store: own, lease: "15s", more });
    const machine = { member, proxy, port, volume: ownFileSystem(member.data) };
    await machine.volume.replace();
    server.start(member, port);
    await member.untilRole(index === 0 ? "Primary" : "Standby");
    machines.push(machine);
  }
  return machines;
}

async function tryFault(name: string, machines: Machine[], server: RowServer): Promise<void> {
  const [alpha, beta] = machines as [Machine, Machine];
  const details = (): string => machines.map(({ member }) => member.output.slice(-4000)).join("\n");
  const wait = { timeoutMs: RETURN_MS_MAX, intervalMs: 200, details };
  const client = new Client();
  const connect = ({ member, port }: Machine): RowClient => server.connect(member, port);
  const writing = machines.map((machine) => client.keepWriting(() => connect(machine)));
  const isReady = async (): Promise<boolean> =>
    client.acknowledged.length > 10 &&
    (await statusOf(beta))?.canTakeOver === true &&
    (await statusOf(alpha))?.successor?.member === "beta";
  await until("the cluster serves", isReady, wait);
  client.longestPauseMs = 0;
  const faultMs = performance.now();
  const repair = await outageFaults[name]?.(alpha);
  const findNew = async (): Promise<Machine | undefined> => {
    for (const machine of machines) {
      const status = await statusOf(machine);
      if (status?.role !== "Primary" || firstError(status.problems) !== undefined) continue;
      if (status.epoch > 1 || status.masterRestarts > 0) {
        if (client.silentMs < 200) return machine;
      } else if (client.silentMs > STATUS_MS) {
        throw new Error(`It says fine.\n${details()}`);
      }
    }
    return undefined;
  };
  const timeoutMs = RETURN_MS_MAX + (name === CUT_OFF ? CUT_OFF_MS : 0);
  const serving = await until("another master serves", findNew, { ...wait, timeoutMs });
  const tookMs = performance.now() - faultMs;
  client.isWriting = false;
  await Promise.all(writing);
  const reader = connect(serving);
  const rows = new Set(await reader.rowsFrom(1));
  reader.end();
  const lost = client.acknowledged.filter((row) => !rows.has(row));
  if (lost.length > 0) throw new Error(`Acknowledged rows are lost: ${lost.join()}`);
  const [took, pause] = [tookMs, client.longestPauseMs].map((ms) => (ms / 1000).toFixed(1));
  console.log(`${name}: ${serving.member.name} serves after ${took} s, longest pause ${pause} s`);
  if (name === CUT_OFF && client.longestPauseMs >= CUT_OFF_MS / 2) {
    throw new Error(`The primary has not served without the bucket.\n${details()}`);
  }
  await repair?.();
  const pids = machines.flatMap(({ member }) => processTree(member.pid));
  for (const { member } of machines) killTree(member.pid);
  await until("all processes end", () => pids.every((pid) => !existsSync(`/proc/${pid}`)));
}

const names = Object.keys(outageFaults).filter((name) => new RegExp(values.only).test(name));
if (names.length === 0) throw new Error(`No fault in outage-faults.ts matches ${values.only}.`);
// Before the network is gone.
const kvrocks = await (rowServers["kvrocks"] as () => Promise<RowServer>)();
if (values.root === undefined) process.exit(runInNamespaces());
execFileSync("ip", ["link", "set", "lo", "up"]);
const minio = await StoreServer.start("minio");
for (const [index, name] of names.entries()) {
  await tryFault(name, await startPair(join(values.root, `${index}`), minio, kvrocks), kvrocks);
}
console.log(`Writes returned after ${names.length} faults, and no acknowledged row was lost.`);
process.exit(0);
