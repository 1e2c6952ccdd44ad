import { execFile } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { afterAll, expect } from "@jest/globals";
import { writeImages } from "../../cluster/image.ts";
import { FaultProxy } from "../../servers/fault-proxy.ts";
import { newBucket } from "../../servers/stores.ts";
import { kvrocks } from "../adopt/plain-servers.ts";
import { installOperator, MASTER_PORT, MetaCluster } from "../meta-cluster.ts";
import { setUpTestBed, type TestBed } from "../test-bed.ts";

// The rule: neither the sidecar, the kubelet nor the operator blames the master for time that we
// took.

let bed: TestBed;
let proxy: FaultProxy;
let masterImage: string;

const scenario = setUpTestBed(1, async (testBed) => {
  bed = testBed;
  await installOperator(bed.cluster, undefined, ["replicas=1"]);
  proxy = await FaultProxy.start(bed.store.port, bed.cluster.hostAddress);
  await proxy.set({ kind: "latePuts", delayMs: () => 30 });

  const folder = await mkdtemp(join(tmpdir(), "metamaster-kvrocks-"));
  const image = await kvrocks.buildImage(join(folder, "root"));
  await writeImages([image], join(folder, "image.tar"));
  await bed.cluster.load(join(folder, "image.tar"));
  await rm(folder, { recursive: true });
  masterImage = image.names[0] ?? "";
});
afterAll(() => proxy?.stop());

const port = `${MASTER_PORT}`;
const ping = { exec: { command: ["redis-cli", "-p", port, "ping"] }, periodSeconds: 2 };

/** With one worker, each probe waits behind all pipelines. */
const master = {
  command: ["kvrocks", "--dir", "/data", "--bind", "0.0.0.0", "--port", port],
  args: ["--workers", "1", "--log-dir", "stdout", "--rocksdb.write_options.sync", "yes"],
  livenessProbe: ping,
  readinessProbe: ping,
};

const cells = {
  "a health check": { health: { tcp: `127.0.0.1:${port}` } },
  "gate: HoldStart": { gate: "HoldStart" },
};

for (const [index, [what, spec]] of Object.entries(cells).entries()) {
  scenario(`Kvrocks with ${what} stays primary and ready under pipelines of writes`, async () => {
    const meta = await MetaCluster.create(bed.cluster, bed.store, `kvrocks${index}`, {
      replicas: 2,
      masterImage,
      master,
      bucket: { url: (await newBucket(bed.store)).url, endpoint: proxy.endpoint },
      spec: { ...spec, durability: "OnSync", exclude: ["**/*.pid"] },
    });
    await meta.apply();
    const primary = await meta.untilStable(2);
    await meta.untilCondition("Ready", "True AsExpected");
    const readySince = `-o=jsonpath={.status.conditions[?(@.type=="Ready")].lastTransitionTime}`;
    const state = async (): Promise<unknown> => [
      await meta.pods(),
      await bed.cluster.kubectl(["get", "pod", primary, readySince]),
    ];
    const before = await state();

    // One turn through all pipelines takes more than 24 s, and the operator acts after 15 s.
    const { address } = await meta.primaryAndNode();
    const load = ["-q", "-t", "set", "-c", "50", "-P", "16", "-n", "1600"];
    await promisify(execFile)("redis-benchmark", ["-h", address, "-p", port, ...load]);

    expect(await state()).toEqual(before);
    expect(await meta.untilPrimary()).toBe(primary);
    await meta.delete();
  });
}
