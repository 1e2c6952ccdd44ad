/**
 * What the section "A Raft group" of docs/guides/adopt.md needs in a test. Curvine takes too long
 * to build, so Kvrocks stands in for it, in a chart with the same names and the same shape: three
 * masters with two claims each, a headless Service, one file of settings, and a worker.
 */
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { expect } from "@jest/globals";
import { eventually } from "../../tools/wait.ts";
import { blockOf, type Adoption } from "./adoption.ts";
import { kvrocks, type PlainServer } from "./plain-servers.ts";
import * as shapes from "./shapes.ts";

const NAME = "curvine-master";
const IMAGE = "kube.local/curvine-stand-in:e2e";
const DATA = "/opt/curvine/data";
const HOSTS = [0, 1, 2].map((ordinal) => `${NAME}-${ordinal}.${NAME}.curvine.svc.cluster.local`);

/** The pod that the guide's example has as its leader. */
export const LEADER = `${NAME}-1`;
/** The master's file of settings. */
export const SETTINGS = "/conf/curvine-cluster.toml";
/** A file with the number of masters that still answered just before the leader exited. */
export const PEERS_AT_STOP = `${DATA}/journal/peers-at-stop`;

/** The guide's code blocks for Curvine, in its order. */
export const guide = {
  timeouts: blockOf("rpc_timeout_ms"),
  findLeader: blockOf("cv report"),
  leader: blockOf("active_master:"),
  adopt: blockOf("adopt statefulset/curvine-master"),
  edit: blockOf("journal_addrs"),
  apply: blockOf("apply -f curvine-master-cluster.yaml"),
  cutover: blockOf("cutover curvine-master"),
  scaleUp: blockOf("--replicas=5"),
  scaleDown: blockOf("--replicas=2"),
  leave: blockOf("leave curvine-master"),
};

/** Kvrocks, in an image whose `cv` reports the leader. */
export const standIn: PlainServer = {
  ...kvrocks,
  name: NAME,
  async buildImage(root) {
    const image = await kvrocks.buildImage(root);
    const report = `#!/bin/sh\necho active_master: ${HOSTS[1]}:8995\necho capacity: 0\n`;
    await writeFile(join(root, "bin/cv"), report, { mode: 0o755 });
    return { ...image, names: [IMAGE] };
  },
};

const SETTINGS_TEXT = [
  "[journal]",
  "enable = true",
  "rpc_port = 8996",
  `journal_dir = "${DATA}/journal/db"`,
  ...HOSTS.flatMap((host, ordinal) => [
    "[[journal.journal_addrs]]",
    `id = ${ordinal + 1}`,
    `hostname = "${host}"`,
    "port = 8996",
  ]),
  "",
].join("\n");

/** The master starts only if its settings list its pod, and its two claims belong together. */
const START = `grep "$POD_NAME.${NAME}" ${SETTINGS}
  if [ -e ${DATA}/meta/db ]; then cat ${DATA}/journal/id; else echo 1 >${DATA}/journal/id; fi
  exec kvrocks --bind 0.0.0.0 --log-dir stdout --dir ${DATA}/meta`;

/** The leader takes longer to stop than its followers, like a master that finishes its requests. */
const COUNT_PEERS = `[ $POD_NAME = ${LEADER} ] && [ ! -e ${PEERS_AT_STOP} ] || exit 0
  sleep 3
  for host in ${HOSTS.join(" ")}; do timeout 3 redis-cli -h $host -p 6666 ping; done |
    grep -c PONG >${PEERS_AT_STOP}`;

const masters: shapes.Trait = ({ services: [service], set, spec, pod, master, others }) => {
  service!.metadata = { name: NAME };
  set.metadata = { name: NAME };
  Object.assign(spec, { serviceName: NAME, podManagementPolicy: "Parallel" });

  const data = { "curvine-cluster.toml": SETTINGS_TEXT };
  others.push({ apiVersion: "v1", kind: "ConfigMap", metadata: { name: "curvine-config" }, data });
  pod.volumes = [{ name: "config", configMap: { name: "curvine-config" } }];

  master.image = IMAGE;
  master.command = ["sh", "-ec", START];
  master.lifecycle = { preStop: { exec: { command: ["sh", "-c", COUNT_PEERS] } } };
  master.env = [{ name: "POD_NAME", valueFrom: { fieldRef: { fieldPath: "metadata.name" } } }];
  master.volumeMounts = [
    { name: "config", mountPath: SETTINGS, subPath: "curvine-cluster.toml" },
    { name: "storage", mountPath: `${DATA}/meta` },
    { name: "journal", mountPath: `${DATA}/journal` },
  ];
};

const worker: shapes.Trait = ({ others }) => {
  const containers = [{ name: "worker", image: IMAGE, command: ["sleep", "86400"] }];
  const spec = { containers, terminationGracePeriodSeconds: 0 };
  others.push({ apiVersion: "v1", kind: "Pod", metadata: { name: "curvine-worker-0" }, spec });
};

/** Installs the release `curvine`. Helm takes the guide's `curvine/curvine` as a folder. */
export async function install(user: Adoption): Promise<void> {
  const traits = [shapes.headlessOnly, shapes.group, shapes.secondClaim, masters, worker];
  await user.write("curvine/curvine/Chart.yaml", "apiVersion: v2\nname: curvine\nversion: 1.0.0");
  await user.write("curvine/curvine/templates/all.yaml", shapes.manifestWith(...traits));
  await user.shell("helm install curvine curvine/curvine --wait");
}

/** Returns the guide's diff without the lines that have `mark`, indented as in the ConfigMap. */
function diffWithout(mark: "+" | "-"): string {
  const lines = guide.edit.split("\n").filter((line) => !line.startsWith(mark));
  return lines.map((line) => `    ${line.slice(1)}`).join("\n");
}

/** Applies the guide's diff to the output of `adopt`. */
export async function editAsShown(user: Adoption): Promise<void> {
  const file = join(user.folder, `${NAME}-cluster.yaml`);
  const text = await readFile(file, "utf8");
  expect(text).toContain(diffWithout("+"));
  await writeFile(file, text.replace(diffWithout("+"), diffWithout("-")));
}

/** Returns a file of the primary's master. */
export async function readFromPrimary(user: Adoption, path: string): Promise<string> {
  const primary = await user.field(`mmc/${NAME}`, ".status.primary");
  return (await user.shell(`kubectl exec ${primary} -c kvrocks -- cat ${path}`)).stdout;
}

/** Waits until the cluster has one primary, and standbys for the rest of `replicas`. */
export async function waitForMembers(user: Adoption, replicas: number): Promise<void> {
  const wanted = ["Primary", ...Array.from({ length: replicas - 1 }, () => "Standby")];
  await eventually(`there are ${replicas} members`, async () => {
    const roles = await user.field(`mmc/${NAME}`, ".status.members[*].role");
    return roles.split(" ").toSorted().join() === wanted.join();
  });
}
