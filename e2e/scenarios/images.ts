import { execFile } from "node:child_process";
import { mkdir, mkdtemp, readdir, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { promisify } from "node:util";
import type { Cluster } from "../cluster/cluster.ts";
import {
  addLibraries,
  addNode,
  busyboxRoot,
  writeImages,
  type ImageConfig,
} from "../cluster/image.ts";

const run = promisify(execFile);
const LAYOUT_MS_MAX = 120_000;

export const IMAGE = "kube.local/metamaster:e2e";
export const MASTER_IMAGE = "kube.local/kv-master:e2e";
/** Other names of the same images, for upgrades. */
export const NEXT_IMAGE = `${IMAGE}-next`;
export const NEXT_MASTER_IMAGE = `${MASTER_IMAGE}-next`;
/** The names that examples/quick-start/up.sh gives the images. */
const LAPTOP_IMAGE = "docker.io/library/metamaster:dev";
const LAPTOP_MASTER_IMAGE = "docker.io/library/metamaster-kv-master:latest";

/** Must match the Dockerfile. images.test.ts compares them. */
export const PRODUCT_CONFIG = {
  Entrypoint: ["/bin/node", "/app/sidecar/bin/metamaster.js"],
  Env: [
    "PATH=/bin:/app/sidecar/bin",
    "METAMASTER_CONFIG=/etc/metamaster/metamaster.yaml",
    "MALLOC_ARENA_MAX=2",
    "MALLOC_MMAP_THRESHOLD_=1048576",
  ],
  User: "65532:65532",
  WorkingDir: "/app",
} as const satisfies ImageConfig;
/** The workspaces in the image. */
export const PRODUCT_WORKSPACES = ["sidecar", "operator"] as const;

export const MASTER_CONFIG: ImageConfig = {
  ...PRODUCT_CONFIG,
  Entrypoint: ["/bin/node", "/app/dist/examples/kv-master/src/main.js"],
  Env: ["PATH=/bin"],
};

/**
 * Loads the images of MetaMaster and the example master on every node. Uses the archive in
 * METAMASTER_IMAGES, which `make e2e` builds once, or builds the images.
 */
export async function loadImages(cluster: Pick<Cluster, "load">): Promise<void> {
  const existing = process.env["METAMASTER_IMAGES"];
  if (existing !== undefined && existing !== "") {
    await cluster.load(resolve(existing));
    return;
  }
  const folder = await mkdtemp(join(tmpdir(), "metamaster-images-"));
  try {
    const archive = join(folder, "images.tar");
    await buildImages(archive);
    await cluster.load(archive);
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

/** Writes both images to an archive, without Docker. */
export async function buildImages(archive: string): Promise<void> {
  const folder = await mkdtemp(join(tmpdir(), "metamaster-images-"));
  try {
    const [node, product, master] = ["node", "product", "master"].map((name) =>
      join(folder, name),
    ) as [string, string, string];
    await mkdir(join(node, "tmp"), { recursive: true });
    await addNode(node);
    await copyProgram(product, PRODUCT_WORKSPACES);
    await busyboxRoot(master);
    await copyProgram(master, ["examples/kv-master"]);
    await writeImages(
      [
        {
          names: [IMAGE, NEXT_IMAGE, LAPTOP_IMAGE],
          layers: [node, product],
          config: PRODUCT_CONFIG,
        },
        {
          names: [MASTER_IMAGE, NEXT_MASTER_IMAGE, LAPTOP_MASTER_IMAGE],
          layers: [node, master],
          config: MASTER_CONFIG,
        },
      ],
      archive,
    );
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

/** Loads the image of another version, whose built clone is in `clone`, on every node. */
export async function loadImageOf(
  cluster: Pick<Cluster, "load">,
  clone: string,
  name: string,
): Promise<void> {
  const folder = await mkdtemp(join(tmpdir(), "metamaster-images-"));
  try {
    const root = join(folder, "root");
    const archive = join(folder, "image.tar");
    await mkdir(join(root, "tmp"), { recursive: true });
    await addNode(root);
    await copyProgram(root, PRODUCT_WORKSPACES, clone);
    await writeImages([{ names: [name], layers: [root], config: PRODUCT_CONFIG }], archive);
    await cluster.load(archive);
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

/**
 * Copies the same files as the Dockerfile. Adds the libraries of native modules, because there is
 * no base image.
 */
async function copyProgram(
  root: string,
  workspaces: readonly string[],
  clone = ".",
): Promise<void> {
  await run(process.execPath, ["scripts/app-tree.js", root, ...workspaces], {
    cwd: clone,
    timeout: LAYOUT_MS_MAX,
  });
  for (const name of await readdir(root, { recursive: true })) {
    if (name.endsWith(".node")) await addLibraries(root, join(root, name));
  }
}
