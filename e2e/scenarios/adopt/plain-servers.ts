import { copyFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { addLibraries, busyboxRoot, type Image } from "../../cluster/image.ts";
import { installKvrocks } from "../../failover/kvrocks.ts";
import { myrocks } from "../third-party/myrocks.ts";

/** A server in a StatefulSet, and the shell commands of its own client. */
export interface PlainServer {
  readonly name: string;
  buildImage(root: string): Promise<Image>;
  /** Changes the tutorial's text and manifest, as a user of this server would. */
  edit(text: string): string;
  readonly createSchema: string;
  /** Succeeds if the row `$key` is acknowledged. */
  readonly write: string;
  readonly readKeys: string;
}

/** The clients' address is in the variable `HOST`. */
const REDIS = "redis-cli -h $HOST -p 6666";
const TOOLS = ["redis-cli", "getent"];

/** The nodes can't pull the official image, so this one has its name. */
export const kvrocks: PlainServer = {
  name: "kvrocks",
  async buildImage(root) {
    const program = await installKvrocks();
    await busyboxRoot(root);
    for (const path of [program, ...TOOLS.map((tool) => `/usr/bin/${tool}`)]) {
      await addLibraries(root, path);
    }
    await copyFile(program, join(root, "bin/kvrocks"));
    for (const tool of TOOLS) await copyFile(`/usr/bin/${tool}`, join(root, "bin", tool));
    const Env = ["PATH=/bin", `LD_LIBRARY_PATH=${join(dirname(program), "../lib")}`];
    return { names: ["docker.io/apache/kvrocks:2.14.0"], layers: [root], config: { Env } };
  },
  edit: (text) => text,
  createSchema: `${REDIS} ping`,
  write: `[ "$(timeout 2 ${REDIS} set $key 1)" = OK ]`,
  readKeys: `${REDIS} keys '*'`,
};

const SQL = "mariadb --no-defaults -h $HOST -u root -N -e";

/** With the labels of a Helm chart, and the image's own entry point. */
export const mariadb: PlainServer = {
  name: "mariadb",
  async buildImage(root) {
    const image = await myrocks.buildImage(root);
    await addLibraries(root, join(root, "usr/bin/mariadb"));
    return image;
  },
  edit: (text) =>
    text
      .replace("apache/kvrocks:2.14.0", "kube.local/mariadb:e2e")
      .replaceAll(/^ +(command: \[kvrocks|readinessProbe).*\n/gm, "")
      .replace("livenessProbe", "readinessProbe")
      .replace("/var/lib/kvrocks", "/data")
      .replace("metamaster adopt statefulset/kvrocks", "$& --durability OnSync")
      .replaceAll("app:", "app.kubernetes.io/name:")
      .replaceAll("6666", "3306")
      .replaceAll("kvrocks", "mariadb"),
  createSchema: `${SQL} 'CREATE DATABASE meta; CREATE TABLE meta.t (k INT PRIMARY KEY) ENGINE=RocksDB'`,
  write: `timeout -s KILL 2 ${SQL} "INSERT INTO meta.t VALUES ($key)"`,
  readKeys: `${SQL} 'SELECT k FROM meta.t'`,
};
