import { connect } from "node:net";
import { createInterface } from "node:readline";
import type { MemberProcess } from "../../cli/member-process.ts";
import { installKvrocks } from "../kvrocks.ts";
import { installMariadb, socketOf, SqlConnection, startMariadb } from "../mariadb.ts";

/** Each row contains this text, so that it can be found in the bytes of an entry. */
const textOf = (row: number): string => `row-${row};`;

export function rowsIn(text: string): number[] {
  return [...text.matchAll(/row-(\d+);/g)].map(([, row]) => Number(row));
}

/** One call at a time. After a failure it is of no more use. */
export interface RowClient {
  /** True: the server has acknowledged the row. */
  readonly write: (row: number) => Promise<boolean>;
  /** Undefined: the server has not answered. */
  readonly rowsFrom: (first: number) => Promise<readonly number[] | undefined>;
  /** Makes RocksDB flush its memtables and compact its tables. True: the server has agreed. */
  readonly rewriteTables: () => Promise<boolean>;
  readonly end: () => void;
}

/** An unmodified server. `port` and the one after it are reserved for this member's server. */
export interface RowServer {
  readonly settings: (member: Pick<MemberProcess, "directory">, port: number) => string;
  readonly start: (member: MemberProcess, port: number) => void;
  readonly connect: (member: MemberProcess, port: number) => RowClient;
}

/** Each function installs its server if it is missing. */
export const rowServers: Readonly<Record<string, () => Promise<RowServer>>> = { mariadb, kvrocks };

async function mariadb(): Promise<RowServer> {
  const usr = await installMariadb();
  const table = "meta.t (id INT PRIMARY KEY, text VARCHAR(20)) ENGINE=RocksDB";
  let hasTable = false;
  return {
    settings: (member) => {
      const ping = ["test", "-S", socketOf(member)];
      const health = `{ exec: ${JSON.stringify(ping)}, interval: 1s, startupTimeout: 4m }`;
      return `durability: OnSync\nhealth: ${health}`;
    },
    // The installation syncs hundreds of times, and needs no barriers.
    start: (member) => startMariadb(usr, member, "env -u LD_PRELOAD"),
    connect: (member) => {
      const sql = new SqlConnection(usr, member);
      const create = `CREATE DATABASE IF NOT EXISTS meta; CREATE TABLE IF NOT EXISTS ${table}`;
      return {
        write: async (row) => {
          if (!hasTable && (await sql.query(create)) === undefined) return false;
          hasTable = true;
          const insert = `INSERT INTO meta.t VALUES (${row}, '${textOf(row)}')`;
          return (await sql.query(insert)) !== undefined;
        },
        rowsFrom: async (first) =>
          (await sql.query(`SELECT text FROM meta.t WHERE id >= ${first}`))?.flatMap(rowsIn),
        rewriteTables: async () => {
          const flush = "SET GLOBAL rocksdb_force_flush_memtable_now = 1";
          const compact = "SET GLOBAL rocksdb_compact_cf = 'default'";
          return (await sql.query(`${flush}; ${compact}`)) !== undefined;
        },
        end: () => void sql.end(),
      };
    },
  };
}

async function kvrocks(): Promise<RowServer> {
  const program = await installKvrocks();
  return {
    settings: () => "durability: OnReply",
    start: (member, port) =>
      member.startWith(
        [`--set=proxy=[{"listen":"127.0.0.1:${port}","master":"127.0.0.1:${port + 1}"}]`],
        [program, "--dir", member.data, "--port", `${port + 1}`, "--log-dir", "stdout"],
      ),
    connect: (_member, port) => redisClient(port),
  };
}

function redisClient(port: number): RowClient {
  const socket = connect(port, "127.0.0.1");
  const reader = createInterface(socket).on("error", () => undefined);
  socket.on("error", () => undefined).on("close", () => reader.close());
  const lines = reader[Symbol.asyncIterator]();
  const line = async (): Promise<string | undefined> =>
    (await lines.next().catch(() => undefined))?.value;
  return {
    write: async (row) => {
      socket.write(`ZADD rows ${row} ${textOf(row)}\r\n`);
      return (await line()) === ":1";
    },
    rowsFrom: async (first) => {
      socket.write(`ZRANGEBYSCORE rows ${first} +inf\r\n`);
      const count = Number(/^\*(\d+)$/.exec((await line()) ?? "")?.[1]);
      const rows: number[] = [];
      while (rows.length < count) {
        const text = await line();
        if (text === undefined) break;
        rows.push(...rowsIn(text));
      }
      return rows.length === count ? rows : undefined;
    },
    rewriteTables: async () => {
      socket.write("FLUSHMEMTABLE\r\nCOMPACT\r\n");
      return (await line()) === "+OK" && (await line()) === "+OK";
    },
    end: () => void socket.destroy(),
  };
}
