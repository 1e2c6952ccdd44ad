import { execFile } from "node:child_process";
import { copyFile, mkdtemp, rm, symlink } from "node:fs/promises";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";
import { promisify } from "node:util";
import type { Cluster } from "../cluster/cluster.ts";
import { busyboxRoot, writeImages } from "../cluster/image.ts";
import { writeKubectl } from "../cluster/kubectl-plugin.ts";
import { buildPrograms } from "../cluster/programs.ts";
import { binaryPath, catalog } from "../servers/catalog.ts";

const run = promisify(execFile);
const SCRIPT_MS_MAX = 10 * 60_000;

/** Builds and loads the image of examples/kind-store.yaml, because the nodes can't pull it. */
export async function loadStoreImage(cluster: Cluster): Promise<void> {
  const work = await mkdtemp(join(tmpdir(), "metamaster-images-"));
  try {
    const root = join(work, "root");
    const archive = join(work, "image.tar");
    await busyboxRoot(root);
    await copyFile(binaryPath("versitygw"), join(root, "bin/versitygw"));
    const names = [`docker.io/versity/versitygw:${catalog.versitygw.version}`];
    const config = { Entrypoint: ["/bin/versitygw"] };
    await writeImages([{ names, layers: [root], config }], archive);
    await cluster.load(archive);
  } finally {
    await rm(work, { recursive: true, force: true });
  }
}

/** Puts `kubectl` and `helm` into a folder, for use in PATH. */
export async function writeKubeTools(folder: string): Promise<void> {
  const { kube, helm } = await buildPrograms(["kube", "helm"], (line) => console.log(line));
  await writeKubectl(folder, kube);
  await symlink(helm, join(folder, "helm"));
}

/** Runs a script of examples/quick-start. Returns its standard output and throws if it fails. */
export async function runQuickStartScript(
  cluster: Cluster,
  name: "deploy.sh" | "check.sh",
): Promise<string> {
  const tools = await mkdtemp(join(tmpdir(), "metamaster-tools-"));
  try {
    await writeKubeTools(tools);
    const env = { ...process.env, PATH: [tools, process.env["PATH"]].join(delimiter) };
    const options = { env, timeout: SCRIPT_MS_MAX };
    return (await run(`examples/quick-start/${name}`, [cluster.kubeconfig], options)).stdout;
  } finally {
    await rm(tools, { recursive: true, force: true });
  }
}
