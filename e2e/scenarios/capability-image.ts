import { execFile } from "node:child_process";
import { copyFile, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import type { Cluster } from "../cluster/cluster.ts";
import { addLibraries, busyboxRoot, writeImages } from "../cluster/image.ts";
import { buildTestMaster } from "../rocksdb/build-program.ts";
import { rocksdbTools } from "../rocksdb/rocksdb-tools.ts";
import { onPath } from "../tools/apt.ts";

export const CAPABILITY_IMAGE = "kube.local/capability:e2e";

/** Loads an image that starts the test master, which has the file capability NET_BIND_SERVICE. */
export async function loadCapabilityImage(cluster: Cluster): Promise<void> {
  const found = rocksdbTools();
  if ("missing" in found) throw new Error(found.missing);
  const folder = await mkdtemp(join(tmpdir(), "metamaster-images-"));
  try {
    const root = join(folder, "root");
    const archive = join(folder, "image.tar");
    const master = join(root, "bin/master");
    await busyboxRoot(root);
    await copyFile(await buildTestMaster(found.tools), master);
    await addLibraries(root, master);
    await promisify(execFile)(onPath("setcap") ?? "setcap", ["cap_net_bind_service=ep", master]);
    const config = { Entrypoint: ["/bin/master"], Env: ["PATH=/bin"] };
    await writeImages([{ names: [CAPABILITY_IMAGE], layers: [root], config }], archive);
    await cluster.load(archive);
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}
