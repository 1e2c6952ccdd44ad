import { MetaMasterError } from "../base/errors.ts";

/**
 * The files in a RocksDB directory (file/filename.cc). RocksDB's file numbers have 62 bits. Ours
 * are JavaScript numbers and end at 2^53 - 1, which takes 285,000 years at a thousand files per
 * second.
 */
export type FileName =
  | { readonly type: "wal"; readonly number: number; readonly archived: boolean }
  | { readonly type: "manifest"; readonly number: number }
  | { readonly type: "current" }
  | { readonly type: "options"; readonly number: number }
  | { readonly type: "identity" }
  | { readonly type: "lock" }
  /** `LOG`, `LOG.old`, `LOG.old.<time>`: the info log, which is never replicated. */
  | { readonly type: "infoLog" }
  | { readonly type: "table"; readonly number: number }
  | { readonly type: "blob"; readonly number: number }
  /** `.dbtmp`: a file that is being written, which is never replicated. */
  | { readonly type: "temporary" }
  /** METADB-N and COMPACTION_PROGRESS-N, which RocksDB can rebuild. */
  | { readonly type: "auxiliary" };

const FILE_NUMBER_MAX = Number.MAX_SAFE_INTEGER;
const numbered = /^(\d{1,20})\.(log|sst|ldb|blob|dbtmp)$/;
const archivedWal = /^archive\/(\d{1,20})\.log$/;

const fixedNames: Readonly<Record<string, FileName>> = {
  CURRENT: { type: "current" },
  IDENTITY: { type: "identity" },
  LOCK: { type: "lock" },
  LOG: { type: "infoLog" },
};

/**
 * Recognizes the type and the number of a RocksDB file by its name. `name` is relative to the
 * database's directory. Undefined if RocksDB does not use such names.
 */
export function parseFileName(name: string): FileName | undefined {
  // Try tables first, because nearly all files are tables.
  const table = /^\d{1,15}\.sst$/.test(name) ? Number.parseInt(name, 10) : undefined;
  if (table !== undefined) return { type: "table", number: table };

  if (Object.hasOwn(fixedNames, name)) return fixedNames[name];
  if (/^LOG\.old(\.\d+)?$/.test(name)) return { type: "infoLog" };
  if (/^(OPTIONS-\d+|COMPACTION_PROGRESS-\d+|CURRENT|IDENTITY)\.dbtmp$/.test(name)) {
    return { type: "temporary" };
  }
  if (/^(METADB|COMPACTION_PROGRESS)-\d+$/.test(name)) return { type: "auxiliary" };

  const dashed = /^(MANIFEST|OPTIONS)-(\d{1,20})$/.exec(name);
  if (dashed !== null) {
    const number = parseNumber(dashed[2]!);
    return number === undefined
      ? undefined
      : { type: dashed[1] === "MANIFEST" ? "manifest" : "options", number };
  }

  return parseNumberedName(name);
}

/** Recognizes a name of the form `<number>.<extension>`, or an archived WAL. Otherwise undefined. */
function parseNumberedName(name: string): FileName | undefined {
  const archived = archivedWal.exec(name);
  const match = archived ?? numbered.exec(name);
  const number = match === null ? undefined : parseNumber(match[1]!);
  if (match === null || number === undefined) return undefined;
  if (archived !== null) return { type: "wal", number, archived: true };
  switch (match[2]!) {
    case "log":
      return { type: "wal", number, archived: false };
    case "blob":
      return { type: "blob", number };
    case "dbtmp":
      return { type: "temporary" };
    default:
      return { type: "table", number };
  }
}

/** Parses the digits of a file number. Undefined if it is above 2^53 - 1. */
function parseNumber(digits: string): number | undefined {
  const number = Number(digits);
  return number <= FILE_NUMBER_MAX ? number : undefined;
}

/**
 * Converts RocksDB's 64-bit file number to a `number`. Undefined for a number that JavaScript can't
 * represent.
 */
export function safeFileNumber(value: bigint): number | undefined {
  return value <= BigInt(FILE_NUMBER_MAX) ? Number(value) : undefined;
}

/** Formats a file number with at least six digits. */
function padded(number: number): string {
  return String(number).padStart(6, "0");
}

/** Returns RocksDB's name for the WAL with this number, such as `000012.log`. */
export function walFileName(number: number): string {
  return `${padded(number)}.log`;
}

/** Returns RocksDB's name for the table with this number, such as `000012.sst`. */
export function tableFileName(number: number): string {
  return `${padded(number)}.sst`;
}

/**
 * Returns the name that LevelDB and RocksDB before 2.7 gave a table, such as `000012.ldb`. RocksDB
 * tries this name second.
 */
export function oldTableFileName(number: number): string {
  return `${padded(number)}.ldb`;
}

/** Returns RocksDB's name for the blob file with this number, such as `000012.blob`. */
export function blobFileName(number: number): string {
  return `${padded(number)}.blob`;
}

/** Returns RocksDB's name for the MANIFEST with this number, such as `MANIFEST-000012`. */
export function manifestFileName(number: number): string {
  return `MANIFEST-${padded(number)}`;
}

/** The largest valid CURRENT file, which has one short line. */
export const CURRENT_BYTES_MAX = 64;

/**
 * Returns the name and number of the MANIFEST that a CURRENT file points to, or throws
 * `CurrentFileInvalid`. Like RocksDB (db/version_set.cc, `GetCurrentManifestPath`), it requires the
 * final newline, because without it the file is incomplete.
 */
export function parseCurrent(
  bytes: Uint8Array,
  file: string = "CURRENT",
): { name: string; number: number } {
  const text = bytes.length <= CURRENT_BYTES_MAX ? Buffer.from(bytes).toString("latin1") : "";
  const name = text.endsWith("\n") ? text.slice(0, -1) : undefined;
  const parsed = name === undefined ? undefined : parseFileName(name);
  if (name === undefined || parsed?.type !== "manifest") {
    throw new MetaMasterError(
      "CurrentFileInvalid",
      `${file} does not name a MANIFEST: ${bytes.length} bytes, ${JSON.stringify(text.slice(0, 40))}`,
    );
  }
  return { name, number: parsed.number };
}

/** Returns the name of the OPTIONS file with the highest number in a directory listing, if any. */
export function newestOptions(entries: Iterable<{ readonly name: string }>): string | undefined {
  let newest: { readonly name: string; readonly number: number } | undefined;
  for (const { name } of entries) {
    if (!name.startsWith("OPTIONS-")) continue;
    const parsed = parseFileName(name);
    if (parsed?.type === "options" && (newest === undefined || parsed.number > newest.number)) {
      newest = { name, number: parsed.number };
    }
  }
  return newest?.name;
}
