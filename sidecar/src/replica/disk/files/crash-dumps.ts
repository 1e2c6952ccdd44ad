import { posix } from "node:path";
import { hasCode } from "../../../base/errors.ts";
import type { FileStat, FileSystem } from "../../../base/file-system.ts";
import { sameFile } from "./extra-files.ts";

/** Enough for the longest header in `FORMATS`. */
const HEADER_BYTES = 32;
const REMEMBERED_MAX = 10_000;

interface DumpFormat {
  readonly name: RegExp;
  /** Tests the first bytes of a file, which are decoded as Latin-1. */
  readonly hasHeader: (start: string) => boolean;
}

/** The headers are those that Linux, OpenJDK and Node.js write. */
const FORMATS: readonly DumpFormat[] = [
  // A core dump. Data can have such a name too, so only a complete header counts.
  { name: /^core($|[._-])|\.core$/, hasHeader: isElfCore },
  // A JVM's heap dump. Newer JVMs first write it in parts, which they join afterwards.
  { name: /\.hprof$/, hasHeader: headerTest("JAVA PROFILE 1.0") },
  { name: /\.hprof\.p\d+$/, hasHeader: headerTest("\x1c\0\0\0\0") },
  { name: /\.hprof\.gz(\.p\d+)?$/, hasHeader: headerTest("\x1f\x8b\x08") },
  // A JVM's fatal error log.
  { name: /^hs_err_pid\d+\.log$/, hasHeader: headerTest("#\n# ") },
  // The heap snapshot and the diagnostic report of Node.js.
  { name: /\.heapsnapshot$/, hasHeader: headerTest('{"snapshot":{"meta":') },
  {
    name: /^report\.\d{8}\.\d{6}(\.\d+){3}\.json$/,
    hasHeader: headerTest('\n{\n  "header":', '{"header":'),
  },
];

/**
 * Recognizes crash dumps, which are not replicated. A dump needs both the name and the header of a
 * known format, so that a data file named `core.1` is not mistaken for one.
 */
export class CrashDumps {
  readonly #fs: Pick<FileSystem, "open">;
  /** The dumps that were found, by path, so that a barrier doesn't read them again. */
  readonly #found = new Map<string, FileStat>();

  constructor(fs: Pick<FileSystem, "open">) {
    this.#fs = fs;
  }

  /**
   * Returns whether the file at this absolute path has the name and the header of a crash dump, and
   * caches a positive result. False for an unreadable file.
   */
  async isDump(local: string, stat: FileStat): Promise<boolean> {
    if (stat.kind !== "file") return false;
    const name = posix.basename(local);
    const formats = FORMATS.filter((format) => format.name.test(name));
    if (formats.length === 0) return false;

    const known = this.#found.get(local);
    if (known !== undefined && sameFile(known, stat)) return true;

    const start = await this.#readStart(local);
    if (start === undefined || !formats.some(({ hasHeader }) => hasHeader(start))) return false;

    if (this.#found.size >= REMEMBERED_MAX) this.#found.clear();
    this.#found.set(local, stat);
    return true;
  }

  /**
   * Returns the first `HEADER_BYTES` of a file as Latin-1 text, or undefined if the file is gone or
   * may not be read.
   */
  async #readStart(local: string): Promise<string | undefined> {
    try {
      const file = await this.#fs.open(local, "read");
      try {
        const bytes = Buffer.alloc(HEADER_BYTES);
        const length = await file.read(bytes, 0);
        return bytes.toString("latin1", 0, length);
      } finally {
        await file.close();
      }
    } catch (error) {
      if (hasCode(error, "FileNotFound", "FileDenied")) return undefined;
      throw error;
    }
  }
}

/**
 * Returns a test for files that begin with one of these headers. It also accepts a file that is
 * empty or ends within the header, because a runtime may create its dump seconds before it writes.
 */
function headerTest(...headers: readonly string[]): DumpFormat["hasHeader"] {
  return (start) => headers.some((header) => start.startsWith(header) || header.startsWith(start));
}

/** Returns whether this is a little-endian ELF header whose `e_type` is `ET_CORE` (see elf(5)). */
function isElfCore(start: string): boolean {
  return start.startsWith("\x7fELF") && start.slice(16, 18) === "\x04\0";
}
