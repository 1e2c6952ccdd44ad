// `make samples`: writes the samples of this release. See README.md.
import { cpSync, existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { parseArgs } from "node:util";
import { stringify } from "yaml";
import { productVersion } from "../../sidecar/src/runtime/app/system.ts";
import { documentedClusters } from "../docs/documents.ts";
import { formatShapes } from "./format-shapes.ts";
import { SampleCluster } from "./sample-cluster.ts";
import { pack, SAMPLED_VERSIONS, SAMPLES, type History, type Sample } from "./sample-set.ts";
import { crashWithTails, writeHistory } from "./write-history.ts";

const { values } = parseArgs({ options: { force: { type: "boolean" } } });
const target = join(SAMPLES, productVersion());
if (existsSync(target) && values.force !== true) {
  console.error(
    `${target} exists, and the samples of a release never change. Raise the version in the package.json files. If this version is not released yet, run \`make samples ARGS=--force\`.`,
  );
  process.exit(1);
}

const root = mkdtempSync(join(tmpdir(), "metamaster-samples-"));
const archive = join(root, "archive");
const plain = new SampleCluster(join(root, "plain"), false);
const encrypted = new SampleCluster(join(root, "encrypted"), true);

/** Without logs, sockets and the token. */
const filter = (path: string): boolean => !/^(LOG.*|alive|http\.json)$/.test(basename(path));

function keep(cluster: SampleCluster, name: string, paths: readonly string[]): void {
  for (const path of paths) {
    cpSync(join(cluster.root, path), join(archive, name, path), {
      recursive: true,
      preserveTimestamps: true,
      filter,
    });
  }
}

async function write(cluster: SampleCluster): Promise<History> {
  const history = await writeHistory(cluster, cluster === plain);
  await cluster.alpha.stop();
  keep(cluster, basename(cluster.root), ["bucket", "backups", "keys", "beta/metamaster.yaml"]);
  return history;
}

try {
  console.log("Writing the samples with real members. That takes about three minutes.");
  const histories = await Promise.all([write(plain), write(encrypted)]);
  // A member that starts on the tails waits for one lease.
  const lease = "failover.leaseDuration=4s";
  plain.start(plain.alpha, lease);
  await plain.primary();
  plain.start(plain.beta, lease);
  await plain.untilTails();
  const statuses = [(await plain.alpha.status())!, (await plain.beta.status())!];
  const crashed = await crashWithTails(plain);
  const members = ["alpha", "beta"].flatMap((name) => [`${name}/data`, `${name}/metamaster.yaml`]);
  keep(plain, "crashed", ["bucket", ...members]);
  const sample: Sample = {
    root,
    versions: SAMPLED_VERSIONS,
    plain: histories[0],
    encrypted: histories[1],
    crashed,
    statuses,
    shapes: await formatShapes(),
  };
  const resources = documentedClusters()
    .filter(([where]) => !where.startsWith("e2e/samples/"))
    .map(([, resource]) => stringify(resource));
  mkdirSync(target, { recursive: true });
  pack(archive, ["plain", "encrypted", "crashed"], target);
  writeFileSync(join(target, "sample.json"), `${JSON.stringify(sample, undefined, 2)}\n`);
  writeFileSync(join(target, "resources.yaml"), resources.join("---\n"));
  console.log(`Wrote ${target}. Test it with \`make integration ARGS=e2e/samples\`.`);
} finally {
  await Promise.all([plain.end(), encrypted.end()]);
  rmSync(root, { recursive: true, force: true, maxRetries: 20 });
}
