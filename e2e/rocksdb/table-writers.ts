/** Each function creates real table files, in a directory that doesn't exist yet. */
import { execFile } from "node:child_process";
import { mkdir, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import type { TableOptions } from "./table-options.ts";

const PROGRAM_MS_MAX = 100_000;
const ROWS = 1000;
/** Many blocks in a small file. */
const COMMON_TABLE_OPTIONS = "block_size=512";
const COMMON_FAMILY_OPTIONS = "disable_auto_compactions=true";

/** Returns the standard output. */
export async function run(program: string, flags: readonly string[], input = ""): Promise<string> {
  const running = promisify(execFile)(program, flags, {
    timeout: PROGRAM_MS_MAX,
    killSignal: "SIGKILL",
  });
  running.child.stdin?.on("error", () => undefined).end(input);
  return (await running).stdout;
}

export async function writeWithDbBench(
  dbBench: string,
  directory: string,
  flags: readonly string[],
): Promise<void> {
  const rows = [`--num=${ROWS}`, "--key_size=40", "--benchmarks=fillseq,flush"];
  await run(dbBench, [`--db=${directory}`, ...rows, ...flags]);
}

/** The flags of db_bench for these options and a few range deletions. */
export async function dbBenchFlags(
  file: string,
  { family = "", table = "" }: TableOptions,
): Promise<string[]> {
  const lines = [
    "[Version]",
    "options_file_version=1.1",
    "[DBOptions]",
    "create_if_missing=true",
    '[CFOptions "default"]',
    ...`${COMMON_FAMILY_OPTIONS} ${family}`.split(" "),
    '[TableOptions/BlockBasedTable "default"]',
    ...`${COMMON_TABLE_OPTIONS} ${table}`.split(" "),
  ];
  await writeFile(file, `${lines.join("\n")}\n`);
  return [
    `--options_file=${file}`,
    "--writes_per_range_tombstone=300",
    "--max_num_range_tombstones=3",
    "--range_tombstone_width=5",
  ];
}

/** Ingests a table over an older row, so that RocksDB writes a global sequence number into it. */
export async function ingestWithLdb(ldb: string, directory: string): Promise<void> {
  const database = `--db=${directory}`;
  const table = `${directory}.external`;
  await run(ldb, [database, "--create_if_missing", "put", "key", "old"]);
  await run(ldb, [database, "write_extern_sst", table], "key ==> new\n");
  await run(ldb, [database, "ingest_extern_sst", table, "--write_global_seqno"]);
}

/** Starts Java once for all databases, which must have the same parent directory. */
export async function writeWithJava(
  classPath: string,
  databases: ReadonlyMap<string, TableOptions>,
): Promise<void> {
  const pairs = [...databases].flatMap(([directory, { family = "", table = "" }]) => {
    const factory = `${COMMON_TABLE_OPTIONS} ${table}`.trim().replaceAll(" ", ";");
    return [directory, `${COMMON_FAMILY_OPTIONS} block_based_table_factory={${factory}} ${family}`];
  });
  const program = new URL("WriteTables.java", import.meta.url).pathname;
  const temporary = `-Djava.io.tmpdir=${dirname(pairs[0]!)}`;
  await run("java", [temporary, "-cp", `${classPath}/*`, program, String(ROWS), ...pairs]);
}

export async function writeWithPython(pythonPath: string, directory: string): Promise<void> {
  const program = [
    "import sys, rocksdict",
    "database = rocksdict.Rdict(sys.argv[1])",
    `for row in range(${ROWS}): database[f"key{row}"] = f"value {row} " * 20`,
    "database.flush()",
    "database.close()",
  ];
  await run("env", [`PYTHONPATH=${pythonPath}`, "python3", "-c", program.join("\n"), directory]);
}

/** MyRocks adds properties of its own, and writes a bulk load with `SstFileWriter`. */
export async function writeWithMariadb(usr: string, directory: string): Promise<void> {
  const data = `${directory}.sql`;
  await mkdir(data);
  const statements = [
    "CREATE DATABASE meta;",
    "CREATE TABLE meta.rows (id INT PRIMARY KEY, text VARCHAR(200)) ENGINE=ROCKSDB;",
    "USE meta;",
    `INSERT INTO meta.rows SELECT seq, REPEAT(seq, 20) FROM seq_1_to_${ROWS};`,
    "SET GLOBAL rocksdb_force_flush_memtable_now=1;",
    "SET rocksdb_bulk_load=1;",
    `INSERT INTO meta.rows SELECT ${ROWS} + seq, REPEAT(seq, 20) FROM seq_1_to_${ROWS};`,
    "SET rocksdb_bulk_load=0;",
  ];
  const flags = [
    "--no-defaults",
    "--bootstrap",
    "--user=root",
    "--skip-innodb",
    "--default-storage-engine=aria",
    `--basedir=${usr}`,
    `--datadir=${data}`,
    `--plugin-dir=${usr}/lib/mysql/plugin`,
    "--plugin-load-add=ha_rocksdb.so",
    `--rocksdb-datadir=${directory}`,
  ];
  await run(join(usr, "sbin/mariadbd"), flags, `${statements.join("\n")}\n`);
}
