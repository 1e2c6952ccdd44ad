import { fstatSync, mkdtempSync, openSync, readSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { stripVTControlCharacters } from "node:util";
import { Output } from "../../base/output.ts";
import { fileError } from "../../base/system/node-file-errors.ts";
import { redact } from "../../bucket/store-errors.ts";

const LINES = 10;
const COLUMNS_MAX = 200;
const END_BYTES = 64 << 10;

/** A temporary file for the master's output, which would push a prompt off the screen. */
export class MasterLog {
  readonly path: string;
  readonly output = new Output(() => this.#descriptor);
  readonly #folder: string;
  readonly #descriptor: number;

  /** Creates and opens the file in a new temporary folder, which stays until `remove` is called. */
  constructor() {
    try {
      // Only this user can enter the folder. A master may print secrets.
      this.#folder = mkdtempSync(join(tmpdir(), "metamaster-"));
      this.path = join(this.#folder, "master.log");
      this.#descriptor = openSync(this.path, "ax+");
    } catch (error) {
      throw fileError(error, "create", join(tmpdir(), "metamaster-*"));
    }
  }

  /**
   * Reads the last ten non-empty lines, truncated and without control characters or known secrets.
   */
  lastLines(): string[] {
    const end = Buffer.alloc(END_BYTES);
    const from = Math.max(0, fstatSync(this.#descriptor).size - END_BYTES);
    const text = end.toString("utf8", 0, readSync(this.#descriptor, end, 0, END_BYTES, from));
    return text
      .split("\n")
      .filter((line) => line.trim() !== "")
      .slice(-LINES)
      .map((line) => stripVTControlCharacters(line).replaceAll(/\p{C}/gu, " "))
      .map((line) => redact(line).slice(0, COLUMNS_MAX));
  }

  /**
   * Deletes the file and its folder. The descriptor stays open, because a process that has outlived
   * the master may still write.
   */
  remove(): void {
    rmSync(this.#folder, { recursive: true, force: true });
  }
}
