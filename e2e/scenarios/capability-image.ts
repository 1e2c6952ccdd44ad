import { execFile } from "node:child_process";
import { copyFile, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import type { Cluster } from "../cluster/cluster.ts";
import { addLibraries, busyboxRoot, writeImages } from "../cluster/image.ts";
import { buildTestMaster } from "../rocksdb/build-program.ts";
import { rocksdbTools } from "../rocksdb/rocksdb-tools.ts";
import { onPath } from "../tools/apt.ts";

export const CAPABILITY_IMAGE = "kube.local/capability:e2e";

const START = '#!/bin/sh\necho "$LD_PRELOAD"\nexec /bin/master "$@"\n';

/**
 * Loads an image that sets LD_PRELOAD to `libm.so.6`. Its /bin/start prints this variable and
 * starts the test master in C++, which has the file capability `NET_BIND_SERVICE`.
 */
export async function loadCapabilityImage(cluster: Cluster): Promise<void> {
  const found = await rocksdbTools();
  if ("missing" in found) throw new Error(found.missing);
  const folder = await mkdtemp(join(tmpdir(), "metamaster-images-"));
  try {
    const [root, archive] = [join(folder, "root"), join(folder, "image.tar")];
    const master = join(root, "bin/master");
    await busyboxRoot(root);
    await copyFile(await buildTestMaster(found.tools), master);
    await writeFile(join(root, "bin/start"), START, { mode: 0o755 });
    await addLibraries(root, master);
    await promisify(execFile)(onPath("setcap") ?? "setcap", ["cap_net_bind_service=ep", master]);
    const config = { Env: ["PATH=/bin", "LD_PRELOAD=libm.so.6"] };
    await writeImages([{ names: [CAPABILITY_IMAGE], layers: [root], config }], archive);
    await cluster.load(archive);
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}
