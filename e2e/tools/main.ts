/**
 * `make test-tools`: installs the programs that the tests of `make test-system` need. It first says
 * what it will install, and asks on a terminal before it changes the system.
 *
 * With `--cluster` that includes the packages of a local cluster.
 */
import { createInterface } from "node:readline/promises";
import { kafka } from "../changes/kafka-broker.ts";
import { missingClusterPackages } from "../cluster/local/requirements.ts";
import { installMariadb } from "../failover/mariadb.ts";
import { installBinding, nxtedition, rocksdbjni, rocksdict } from "../rocksdb/other-languages.ts";
import { buildServers } from "../servers/build-servers.ts";
import { cacheFolder } from "../servers/catalog.ts";
import { aptInstall, canInstallPackages } from "./apt.ts";
import { missingPackages } from "./debian-packages.ts";
import { withProgress } from "./progress.ts";

async function mayInstall(packages: readonly string[]): Promise<boolean> {
  const names = packages.join(" ");
  if (names !== "" && !canInstallPackages()) {
    console.error(`These tests need packages: as root, run apt-get install ${names}`);
    return false;
  }
  console.log(
    `Missing object stores, databases, Kafka and Kubernetes go into .cache and ${cacheFolder()}.`,
  );
  if (names === "") return true;
  console.log(`These Debian packages go into the system: ${names}`);
  if (!process.stdin.isTTY || process.env["CI"] === "true") return true;
  using terminal = createInterface(process.stdin, process.stdout);
  return /^y/i.test(await terminal.question("Continue? [y/N] ").catch(() => "no"));
}

/** Returns the problems. */
async function installPrograms(packages: readonly string[]): Promise<string[]> {
  const problems: string[] = [];
  if (packages.length > 0) {
    const problem = await withProgress("Debian's packages", aptInstall(packages));
    if (problem !== undefined) problems.push(`${packages.join(" ")}: ${problem}`);
  }
  await withProgress("MariaDB", installMariadb()).catch((error: unknown) =>
    problems.push(`MariaDB: ${String(error)}`),
  );
  for (const binding of [nxtedition, rocksdbjni, rocksdict, kafka]) {
    await withProgress(binding.name, installBinding(binding)).catch((error: unknown) =>
      problems.push(`${binding.name}: ${String(error)}`),
    );
  }
  return problems;
}

const forCluster = process.argv.includes("--cluster") ? missingClusterPackages() : [];
const packages = [...new Set([...missingPackages(), ...forCluster])];
// oxlint-disable-next-line no-restricted-properties -- this is the entry point
if (!(await mayInstall(packages))) process.exit(1);
// The packages mostly wait for the network, and the builds for the CPU.
const problems = (await Promise.all([installPrograms(packages), buildServers()])).flat();
for (const problem of problems) console.log(`Not installed: ${problem}`);
if (problems.length > 0) process.exitCode = 1;
