/**
 * `make soak` looks for needless failovers, with real members and the default detection time.
 * bench/README.md has its scenarios.
 */

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { buildTestMaster } from "../../../e2e/rocksdb/build-program.ts";
import { rocksdbTools } from "../../../e2e/rocksdb/rocksdb-tools.ts";
import { StoreServer } from "../../../e2e/servers/server.ts";
import { newBucket } from "../../../e2e/servers/stores.ts";
import { SoakRun, type Scenario } from "./soak-run.ts";

/** The operator's default, in millicores. */
const SIDECAR_REQUEST = 100;

const { values } = parseArgs({
  options: {
    only: { type: "string", default: "node,limit,kills" },
    minutes: { type: "string", default: "120" },
    kills: { type: "string", default: "100" },
    load: { type: "string", default: "5" },
    millicores: { type: "string", default: "200" },
    rate: { type: "string", default: "1000" },
    "wait-for": { type: "string", default: "Standby" },
    detection: { type: "string" },
  },
});

function numberOf(option: "minutes" | "kills" | "load" | "millicores" | "rate"): number {
  const value = Number(values[option]);
  if (!(value >= 0)) throw new Error(`--${option} needs a number that is at least 0.`);
  return value;
}

const minutes = numberOf("minutes");
const loadPerCore = numberOf("load");
const scenarios: Readonly<Record<string, Scenario>> = {
  load: { minutes, kills: 0, loadPerCore, cpu: undefined },
  node: { minutes, kills: 0, loadPerCore, cpu: { request: SIDECAR_REQUEST } },
  limit: { minutes, kills: 0, loadPerCore: 0, cpu: { limit: numberOf("millicores") } },
  kills: { minutes: 0, kills: numberOf("kills"), loadPerCore, cpu: undefined },
};
const selected = values.only.split(",").map((name) => {
  const scenario = scenarios[name];
  if (scenario === undefined) {
    throw new Error(`--only takes load, node, limit and kills, not ${name}.`);
  }
  return { name, scenario };
});
const rate = numberOf("rate");
const settings = [
  `barrier: { waitFor: ${values["wait-for"]} }`,
  ...(values.detection === undefined ? [] : [`failover: { detection: ${values.detection} }`]),
];

const found = rocksdbTools();
if (!("tools" in found)) throw new Error(found.missing);
const program = await buildTestMaster(found.tools);
const interrupt = new AbortController();
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) {
  process.on(signal, () => interrupt.abort());
}

const store = await StoreServer.start("minio");
try {
  for (const { name, scenario } of selected) {
    if (interrupt.signal.aborted) break;
    const directory = mkdtempSync(join(tmpdir(), `metamaster-soak-${name}-`));
    console.log(`\n${name}: ${JSON.stringify({ ...scenario, rate, settings })} in ${directory}`);
    const config = { directory, bucket: await newBucket(store), program, rate, settings };
    if (await new SoakRun(scenario, interrupt.signal).run(config)) {
      rmSync(directory, { recursive: true, force: true, maxRetries: 20 });
    } else {
      console.log(`The members' logs are in ${directory}/*/log`);
      process.exitCode = 1;
    }
  }
} finally {
  await store.stop();
}
