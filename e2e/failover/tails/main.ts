/**
 * `make faults`: an unmodified server with `barrier.waitFor: Standby` loses no acknowledged row in
 * the faults of fault-table.ts. It needs root, because it runs in namespaces of its own.
 *
 * node main.ts --server kvrocks --faults 200 [--only REGEX]
 */
import { execFileSync } from "node:child_process";
import { randomInt } from "node:crypto";
import { parseArgs } from "node:util";
import { FaultProxy } from "../../servers/fault-proxy.ts";
import { StoreServer } from "../../servers/server.ts";
import { newBucket, open } from "../../servers/stores.ts";
import { cutsPower, machineFaults, type MachineFault } from "./fault-table.ts";
import { FaultyMachine } from "./faulty-machine.ts";
import { ownFileSystem, plainFolder } from "./machine-volume.ts";
import { runInNamespaces } from "./namespaces.ts";
import { Rests } from "./rests.ts";
import { rowServers, type RowServer } from "./row-servers.ts";
import { WrittenCluster } from "./written-cluster.ts";

/** A short run continues for so many faults if no tail has saved a row yet. */
const EXTRA_FAULTS_MAX = 6;

const { values } = parseArgs({
  options: {
    server: { type: "string", default: "kvrocks" },
    faults: { type: "string", default: "200" },
    only: { type: "string", default: "" },
    /** Set inside the namespaces. */
    root: { type: "string" },
  },
});

/** All of them in a random order, again and again. */
function* shuffled(faults: readonly MachineFault[]): Generator<MachineFault, never> {
  for (;;) {
    for (const left = [...faults]; left.length > 0;) yield* left.splice(randomInt(left.length), 1);
  }
}

async function runFaults(
  root: string,
  server: RowServer,
  faults: readonly MachineFault[],
): Promise<void> {
  execFileSync("ip", ["link", "set", "lo", "up"]);
  const store = await StoreServer.start("minio");
  const bucket = await newBucket(store);
  const volume = faults.some(cutsPower) ? ownFileSystem : plainFolder;
  const machines: FaultyMachine[] = [];
  const cluster = new WrittenCluster(machines);
  for (const [index, name] of ["alpha", "beta", "gamma"].entries()) {
    const proxy = await FaultProxy.start(store.port);
    await proxy.set({ kind: "latePuts", delayMs: () => cluster.putDelayMs() });
    const own = { url: bucket.url, endpoint: proxy.endpoint };
    const port = 8400 + 10 * index;
    machines.push(new FaultyMachine({ name, root, port, store: own, server, volume }));
  }
  const { acknowledged } = cluster;
  const rests = new Rests(await open(bucket));
  const check = async (from: number): Promise<void> => {
    const missing = await cluster.missingRows(from);
    if (missing.length > 0) {
      throw new Error(
        `${missing.length} acknowledged rows are lost: ${missing.slice(0, 50).join()}`,
      );
    }
  };
  await cluster.start();
  const wanted = Number(values.faults);
  let done = 0;
  let checked = 0;
  let saved = 0;
  for (const fault of shuffled(faults)) {
    if (done >= wanted + (saved === 0 ? EXTRA_FAULTS_MAX : 0)) break;
    const puts = saved === 0 || randomInt(2) === 0 ? "Stalled" : "Slow";
    console.log(`${new Date().toISOString()} ${values.server} ${++done}, ${puts}: ${fault.name}`);
    await cluster.suffer(fault, puts);
    const from = checked;
    checked = acknowledged.length;
    await check(from);
    await rests.readOn();
    saved = acknowledged.filter((row) => rests.rows.has(row)).length;
    const counts = `${rests.claims - 1} takeovers, ${rests.count} rests with ${saved} of them`;
    console.log(`  so far: ${checked} acknowledged rows, ${counts}`);
  }
  await check(0);
  if (saved === 0) throw new Error("No row was only in the tails, so this run proves nothing.");
  console.log(`${values.server} lost none of ${checked} acknowledged rows in ${done} faults.`);
}

const install = rowServers[values.server];
if (install === undefined) throw new Error(`--server takes ${Object.keys(rowServers).join(", ")}.`);
const selected = machineFaults.filter(({ name }) => new RegExp(values.only).test(name));
if (selected.length === 0) throw new Error(`No fault in fault-table.ts matches ${values.only}.`);
// Before the network is gone.
const installed = await install();
if (values.root === undefined) process.exit(runInNamespaces());
await runFaults(values.root, installed, selected);
process.exit(0);
