import { copyFile, rm, symlink, writeFile } from "node:fs/promises";
import { join, resolve } from "node:path";
import { loadImages } from "../scenarios/images.ts";
import {
  loadStoreImage,
  runQuickStartScript,
  writeKubeTools,
} from "../scenarios/quick-start-scripts.ts";
import { requireServer } from "../servers/catalog.ts";
import { LocalCluster } from "./local/local.ts";

/**
 * `make cluster` runs this program: a local cluster with the operator and members of the quick
 * start.
 */
const NODES = Number(process.env["NODES"] ?? "3");
const folder = resolve(".cache/cluster");
const say = (line: string): void => console.log(line);

const ended = new Promise<void>((done) => {
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) process.once(signal, () => done());
});
requireServer("versitygw");
const cluster = new LocalCluster(say);
await cluster.up(NODES);
try {
  await loadImages(cluster);
  await loadStoreImage(cluster);
  await writeEnvironment();
  say("Running the quick start (half a minute)");
  say(await runQuickStartScript(cluster, "deploy.sh"));
  say(`Run this in another terminal to get kubectl and helm: . ${join(folder, "env")}`);
  say("Then continue with `What the pods show` in docs/guides/quick-start.md.");
  say("Press Ctrl-C to remove the cluster.");
  await ended;
} finally {
  await cluster.down();
  await rm(folder, { recursive: true, force: true });
}

async function writeEnvironment(): Promise<void> {
  const bin = join(folder, "bin");
  await rm(folder, { recursive: true, force: true });
  await writeKubeTools(bin);
  await copyFile(cluster.kubeconfig, join(folder, "kubeconfig"));
  await symlink(resolve("dist/bin/kubectl-metamaster"), join(bin, "kubectl-metamaster"));
  await writeFile(
    join(folder, "env"),
    `export KUBECONFIG=${join(folder, "kubeconfig")} PATH=${bin}:$PATH METAMASTER_HOST=${cluster.hostAddress}\n`,
  );
}
