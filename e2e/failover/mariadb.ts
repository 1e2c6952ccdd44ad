import { execFile, spawn, type ChildProcessByStdio } from "node:child_process";
import { existsSync, mkdirSync, readdirSync } from "node:fs";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";
import { promisify } from "node:util";
import type { MemberProcess } from "../cli/member-process.ts";
import { canInstallPackages } from "../tools/apt.ts";

const run = promisify(execFile);

const ROOT = resolve(".cache/mariadb");
const PROGRAMS = ["mariadb-server-core", "mariadb-client-core", "mariadb-plugin-rocksdb"];

/**
 * MariaDB with MyRocks, unpacked from Debian's packages: installing them would start a server and
 * remove MySQL. Returns the directory; throws if it can't be had.
 */
export async function installMariadb(): Promise<string> {
  const usr = join(ROOT, "usr");
  if (existsSync(join(usr, "complete"))) return usr;
  if (canInstallPackages()) await run("apt-get", ["update", "-q"]);
  mkdirSync(ROOT, { recursive: true });
  const options = ["-o", "APT::Sandbox::User=root"];
  await run("apt-get", ["download", ...options, ...PROGRAMS], { cwd: ROOT });
  for (const name of readdirSync(ROOT)) {
    if (name.endsWith(".deb")) await run("dpkg-deb", ["-x", name, "."], { cwd: ROOT });
  }
  mkdirSync(join(usr, "complete"));
  return usr;
}

export const socketOf = ({ directory }: Pick<MemberProcess, "directory">): string =>
  join(directory, "sql.sock");

/**
 * Starts a member whose master is MariaDB with a binlog, and a database `meta` on RocksDB.
 * `installWith` precedes the command that fills an empty data directory.
 */
export function startMariadb(usr: string, member: MemberProcess, installWith = ""): void {
  const { data, directory } = member;
  const common = `--no-defaults --basedir=${usr} --datadir=${data} --user=root --skip-innodb --default-storage-engine=aria`;
  const install = `${installWith} ${usr}/bin/mariadb-install-db ${common} --auth-root-authentication-method=normal --skip-test-db`;
  const server = [
    `${usr}/sbin/mariadbd ${common} --skip-networking --socket=${socketOf(member)}`,
    `--pid-file=${directory}/sql.pid --plugin-dir=${usr}/lib/mysql/plugin`,
    `--plugin-load-add=ha_rocksdb.so --rocksdb=FORCE --rocksdb-datadir=${data}/rocksdb`,
    "--rocksdb-validate-tables=2",
    "--log-bin=binlog --binlog-format=ROW --sync-binlog=1 --server-id=1",
  ].join(" ");
  member.start("sh", "-c", `[ -d ${data}/mysql ] || ${install} >/dev/null; exec ${server}`);
}

/** A connection that runs one statement after the other. */
export class SqlConnection {
  readonly #client: ChildProcessByStdio<Writable, Readable, null>;
  readonly #lines: AsyncIterator<string>;

  constructor(usr: string, server: MemberProcess | { host: string; port: number }) {
    const target =
      "host" in server
        ? [`--host=${server.host}`, `--port=${server.port}`]
        : [`--socket=${socketOf(server)}`];
    const options = ["--no-defaults", "--user=root", ...target];
    this.#client = spawn(
      join(usr, "bin/mariadb"),
      [...options, "--batch", "--skip-column-names", "--unbuffered"],
      { stdio: ["pipe", "pipe", "ignore"] },
    );
    this.#client.stdin.on("error", () => undefined);
    this.#lines = createInterface(this.#client.stdout)[Symbol.asyncIterator]();
  }

  /** The lines of the result; undefined if the statement failed or the server ended. */
  async query(sql: string): Promise<readonly string[] | undefined> {
    this.#client.stdin.write(`${sql};\nSELECT 'done';\n`);
    const lines: string[] = [];
    for (;;) {
      const next = await this.#lines.next();
      if (next.done === true) return undefined;
      if (next.value === "done") return lines;
      lines.push(next.value);
    }
  }

  /** The client doesn't notice that its server was killed. */
  async end(): Promise<void> {
    this.#client.kill("SIGKILL");
  }
}
