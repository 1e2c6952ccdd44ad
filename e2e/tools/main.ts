/**
 * Installs the programs that the tests need: object stores, the tools and bindings of RocksDB,
 * MariaDB, QEMU and a few small tools. Tests whose program is missing are skipped. Under CI=true
 * that is an error.
 */
import { aptInstall, onPath } from "./apt.ts";
import { installArm64Tools } from "./arm64.ts";
import { installMariadb } from "../failover/mariadb.ts";
import { installBinding, rocksdbjni, rocksdict } from "../rocksdb/other-languages.ts";
import { rocksdbTools } from "../rocksdb/rocksdb-tools.ts";
import { buildServers } from "../servers/build-servers.ts";

/** The Debian package of each program. */
const PACKAGES = { openssl: "openssl", "musl-gcc": "musl-tools", setcap: "libcap2-bin" };

const problems = await buildServers((line) => console.log(line));
const found = await rocksdbTools();
if ("missing" in found) problems.push(found.missing);
for (const [program, name] of Object.entries(PACKAGES)) {
  const problem = onPath(program) === undefined ? await aptInstall([name]) : undefined;
  if (problem !== undefined) problems.push(`${program}: ${problem}`);
}
const arm64 = await installArm64Tools();
if (arm64 !== undefined) problems.push(`arm64: ${arm64}`);
await installMariadb().catch((error: unknown) => problems.push(`MariaDB: ${String(error)}`));
for (const binding of [rocksdbjni, rocksdict])
  await installBinding(binding).catch((error: unknown) =>
    problems.push(`${binding.name}: ${String(error)}`),
  );
for (const problem of problems) console.log(`skipped: ${problem}`);
if (problems.length > 0 && process.env["CI"] === "true") process.exitCode = 1;
