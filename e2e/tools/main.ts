/**
 * Installs the programs that the tests need: object stores, the tools and bindings of RocksDB,
 * MariaDB, Kafka, QEMU and a few small tools. Tests whose program is missing are skipped. Under
 * CI=true that is an error.
 */
import { aptInstall, onPath } from "./apt.ts";
import { installArm64Tools } from "./arm64.ts";
import { withProgress } from "./progress.ts";
import { kafka } from "../changes/kafka-broker.ts";
import { installMariadb } from "../failover/mariadb.ts";
import { installBinding, rocksdbjni, rocksdict } from "../rocksdb/other-languages.ts";
import { rocksdbTools } from "../rocksdb/rocksdb-tools.ts";
import { buildServers } from "../servers/build-servers.ts";

/** The Debian package of each program. */
const PACKAGES = {
  chromium: "chromium",
  fish: "fish",
  ip: "iproute2",
  nft: "nftables",
  openssl: "openssl",
  "musl-gcc": "musl-tools",
  setcap: "libcap2-bin",
  "systemd-analyze": "systemd",
  zsh: "zsh",
};

/** One after the other, because they share apt-get. Returns the problems. */
async function installPackages(): Promise<string[]> {
  const problems: string[] = [];
  const found = await withProgress("RocksDB's tools", rocksdbTools());
  if ("missing" in found) problems.push(found.missing);
  for (const [program, name] of Object.entries(PACKAGES)) {
    if (onPath(program) !== undefined) continue;
    const problem = await withProgress(name, aptInstall([name]));
    if (problem !== undefined) problems.push(`${program}: ${problem}`);
  }
  const arm64 = await withProgress("QEMU and a compiler for arm64", installArm64Tools());
  if (arm64 !== undefined) problems.push(`arm64: ${arm64}`);
  await withProgress("MariaDB", installMariadb()).catch((error: unknown) =>
    problems.push(`MariaDB: ${String(error)}`),
  );
  for (const binding of [rocksdbjni, rocksdict, kafka])
    await withProgress(binding.name, installBinding(binding)).catch((error: unknown) =>
      problems.push(`${binding.name}: ${String(error)}`),
    );
  return problems;
}

// The packages mostly wait for the network, and the builds for the CPU.
const problems = (await Promise.all([installPackages(), buildServers()])).flat();
for (const problem of problems) console.log(`skipped: ${problem}`);
if (problems.length > 0 && process.env["CI"] === "true") process.exitCode = 1;
