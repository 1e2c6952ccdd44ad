/**
 * `make long-outage`: three members with default settings lose the bucket for a long time. The
 * master keeps flushing and compacting, and the successor stands still now and then. Afterwards a
 * copy that is restored from the bucket must have every acknowledged row. It needs root, because it
 * runs in namespaces of its own.
 *
 * node long-outage.ts --server kvrocks --minutes 30
 */
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import type { StatusDocument } from "../../../api/src/status.ts";
import { MemberProcess } from "../../cli/member-process.ts";
import { FaultProxy } from "../../servers/fault-proxy.ts";
import { StoreServer } from "../../servers/server.ts";
import { newBucket } from "../../servers/stores.ts";
import { signalTree } from "../../tools/processes.ts";
import { until } from "../../tools/wait.ts";
import { runInNamespaces } from "../tails/namespaces.ts";
import { rowServers, type RowClient, type RowServer } from "../tails/row-servers.ts";

const ROW_PAUSE_MS = 50;
const ROUND_MS = 30_000;
/** The successor stands still for these times in turn. The second one exceeds the detection. */
const HICCUPS_MS = [2000, 0, 0, 8000, 0, 0];
/** A write that takes this much longer than the hiccup has waited for something else. */
const SLACK_MS = 10_000;

const { values } = parseArgs({
  options: {
    server: { type: "string", default: "kvrocks" },
    minutes: { type: "string", default: "30" },
    /** Set inside the namespaces. */
    root: { type: "string" },
  },
});

interface Machine {
  readonly member: MemberProcess;
  readonly port: number;
}

/** Writes rows over one connection, so it notices a master that was restarted. */
class Writer {
  readonly acknowledged: number[] = [];
  readonly #running: Promise<void>;
  #isWriting = true;
  #acknowledgedMs = performance.now();
  #longestPauseMs = 0;

  constructor(client: RowClient) {
    this.#running = this.#run(client);
  }

  /** Returns the longest time without an acknowledgement since the last call. */
  takeLongestPauseMs(): number {
    const ms = Math.max(this.#longestPauseMs, performance.now() - this.#acknowledgedMs);
    this.#longestPauseMs = 0;
    return ms;
  }

  async stop(): Promise<void> {
    this.#isWriting = false;
    await this.#running;
  }

  async #run(client: RowClient): Promise<void> {
    while (this.#isWriting) {
      const row = this.acknowledged.length + 1;
      if (!(await client.write(row))) throw new Error(`The master has not taken row ${row}.`);
      this.acknowledged.push(row);
      const nowMs = performance.now();
      this.#longestPauseMs = Math.max(this.#longestPauseMs, nowMs - this.#acknowledgedMs);
      this.#acknowledgedMs = nowMs;
      await sleep(ROW_PAUSE_MS);
    }
    client.end();
  }
}

const seconds = (ms: number): string => `${(ms / 1000).toFixed(1)} s`;

async function statusOf({ member }: Machine): Promise<StatusDocument | undefined> {
  return (await member.status()) as StatusDocument | undefined;
}

function waitFor<T>(
  what: string,
  { member }: Machine,
  probe: () => Promise<T | false | undefined>,
): Promise<T> {
  const details = (): string => member.output.slice(-4000);
  return until(what, probe, { timeoutMs: 300_000, intervalMs: 500, details });
}

/** Makes one call on a new connection. */
async function ask<T>(
  server: RowServer,
  { member, port }: Machine,
  call: (client: RowClient) => Promise<T>,
): Promise<T> {
  const client = server.connect(member, port);
  return await call(client).finally(client.end);
}

/** Returns the primary and its successor, once the master has taken a row. */
async function startCluster(
  root: string,
  server: RowServer,
  store: { readonly url: string; readonly endpoint: string },
): Promise<{ readonly primary: Machine; readonly successor: Machine }> {
  const machines: Machine[] = [];
  for (const [index, name] of ["alpha", "beta", "gamma"].entries()) {
    const port = 8400 + 10 * index;
    const more = server.settings({ directory: join(root, name) }, port);
    const machine = { member: new MemberProcess({ name, root, store, lease: "15s", more }), port };
    server.start(machine.member, port);
    const role = index === 0 ? "Primary" : "Standby";
    await waitFor(
      `${name} is ${role}`,
      machine,
      async () => (await statusOf(machine))?.role === role,
    );
    machines.push(machine);
  }

  const primary = machines[0] as Machine;
  await waitFor("the master takes a row", primary, () =>
    ask(server, primary, (client) => client.write(0)),
  );
  const successor = await waitFor("the log names two tails", primary, async () => {
    const named = (await statusOf(primary))?.successor;
    return named?.hasTails === true && machines.find(({ member }) => member.name === named.member);
  });
  return { primary, successor };
}

/** Restores the newest state, and returns the rows that a master finds in it. */
async function restoredRows(
  root: string,
  server: RowServer,
  source: MemberProcess,
): Promise<readonly number[]> {
  const port = 8430;
  const settings = server.settings({ directory: join(root, "copy") }, port);
  const more = `${settings}\nbootstrap: { type: Adopt }`;
  const copy = { member: new MemberProcess({ name: "copy", root, lease: "15s", more }), port };
  const { code, err } = await source.cli("restore", "--to", copy.member.data);
  if (code !== 0) throw new Error(`The restore has failed:\n${err}`);

  server.start(copy.member, port);
  return await waitFor("the copy lists its rows", copy, () =>
    ask(server, copy, (client) => client.rowsFrom(1)),
  );
}

async function runOutage(root: string, server: RowServer): Promise<void> {
  execFileSync("ip", ["link", "set", "lo", "up"]);
  const minio = await StoreServer.start("minio");
  const proxy = await FaultProxy.start(minio.port);
  const store = { url: (await newBucket(minio)).url, endpoint: proxy.endpoint };
  const { primary, successor } = await startCluster(root, server, store);
  const writer = new Writer(server.connect(primary.member, primary.port));
  await sleep(ROUND_MS);

  await proxy.set({ kind: "reset" });
  const rounds = (Number(values.minutes) * 60_000) / ROUND_MS;
  for (let round = 1; round <= rounds; round++) {
    const roundEnd = sleep(ROUND_MS);
    const hiccupMs = HICCUPS_MS[round % HICCUPS_MS.length] ?? 0;
    if (hiccupMs > 0) {
      signalTree(successor.member.pid, "SIGSTOP");
      await sleep(hiccupMs);
      signalTree(successor.member.pid, "SIGCONT");
    }
    const rewritten = ask(server, primary, (client) => client.rewriteTables());
    await roundEnd;

    const pauseMs = writer.takeLongestPauseMs();
    const bytes = (await statusOf(primary))?.successor?.backlog?.bytes;
    const pause = `hiccup ${seconds(hiccupMs)}, longest pause ${seconds(pauseMs)}`;
    console.log(`after ${(round * ROUND_MS) / 60_000} minutes: ${pause}, backlog ${bytes} bytes`);
    if (pauseMs > hiccupMs + SLACK_MS) throw new Error("Writes have stopped.");
    if (!(await rewritten)) throw new Error("The master has failed to flush or to compact.");
  }

  await proxy.set({ kind: "none" });
  const returnMs = performance.now();
  await waitFor("the backlog is uploaded", primary, async () => {
    const named = (await statusOf(primary))?.successor;
    return named !== undefined && named.backlog === undefined;
  });
  const upload = seconds(performance.now() - returnMs);
  await writer.stop();
  console.log(`uploaded after ${upload}, longest pause ${seconds(writer.takeLongestPauseMs())}`);

  const rows = new Set(await restoredRows(root, server, primary.member));
  const lost = writer.acknowledged.filter((row) => !rows.has(row));
  if (lost.length > 0) throw new Error(`The copy lacks these rows: ${lost.slice(0, 50).join()}`);
  console.log(`The copy of ${values.server} has all ${writer.acknowledged.length} rows.`);
}

const install = rowServers[values.server];
if (install === undefined) throw new Error(`--server takes ${Object.keys(rowServers).join(", ")}.`);
if (!/^[1-9]\d*$/.test(values.minutes)) throw new Error("--minutes takes a whole number above 0.");
// Before the network is gone.
const installed = await install();
if (values.root === undefined) process.exit(runInNamespaces());
await runOutage(values.root, installed);
process.exit(0);
