import { createHash } from "node:crypto";
import type { Disk } from "../environment/disk.ts";
import { Violation } from "../checks/violation.ts";
import { writeWhole } from "./model-files.ts";

const noteFile = "NOTE";
const checkpointFolder = "checkpoint";

export interface ModelExtraFilesDeps {
  readonly disk: Disk;
  readonly dataDirectory: string;
  /** Member and epoch, for reports. */
  readonly who: string;
  /** Minimum size of the note. */
  readonly padBytes: number;
}

function digestOf(...parts: readonly (string | Uint8Array)[]): string {
  const hash = createHash("sha256");
  for (const part of parts) hash.update(part).update("\0");
  return hash.digest("hex").slice(0, 32);
}

/** Files beside the databases to which rows refer, and the check that both belong together. */
export class ModelExtraFiles {
  readonly #deps: ModelExtraFilesDeps;

  constructor(deps: ModelExtraFilesDeps) {
    this.#deps = deps;
  }

  /** A small file with the number of rows and a digest of the last one. */
  writeNote(rows: number, lastValue: string): void {
    const { disk, dataDirectory } = this.#deps;
    const path = `${dataDirectory}/${noteFile}`;
    writeWhole(disk, `${path}.tmp`, this.#noteOf(rows, lastValue));
    disk.rename(`${path}.tmp`, path);
    disk.syncDirectory(dataDirectory);
  }

  /**
   * `marker`: the row count of the newest note that the rows refer to. The note must exist and be
   * at least that new, and must not count rows that are missing.
   */
  checkNote(marker: number, rows: readonly string[]): void {
    const { disk, dataDirectory } = this.#deps;
    const path = `${dataDirectory}/${noteFile}`;
    const bytes = disk.exists(path) ? disk.file(path).data.view() : undefined;
    const counted =
      bytes === undefined ? 0 : Number.parseInt(Buffer.from(bytes.subarray(0, 20)).toString(), 10);
    const bad = (what: string): Violation =>
      this.#bad(`${what}; there are ${rows.length} rows and a marker of ${marker}`);
    if (counted < marker) {
      throw bad(`the note counts ${counted} rows, but the rows refer to a newer one`);
    }
    if (counted > rows.length) throw bad(`the note counts ${counted} rows`);
    if (
      bytes === undefined ||
      Buffer.compare(bytes, this.#noteOf(counted, rows[counted - 1] ?? "")) === 0
    ) {
      return;
    }
    throw bad(`the note of ${counted} rows (${bytes.length} bytes) is not what was written`);
  }

  pathOfCheckpoint(name: string): string {
    return `${this.#deps.dataDirectory}/${checkpointFolder}/${name}`;
  }

  /** A reference to a complete checkpoint. It has no space (master/table-file.ts). */
  referenceTo(name: string): string {
    return `${name}=${this.#digestOfCheckpoint(name)}`;
  }

  /** The path of the referenced checkpoint. Throws unless all its files are intact. */
  checkCheckpoint(reference: string): string {
    const [name = "", digest] = reference.split("=");
    const path = this.pathOfCheckpoint(name);
    if (!this.#deps.disk.exists(`${path}/CURRENT`)) {
      throw this.#bad(`the journal refers to ${name}, which does not exist`);
    }
    if (this.#digestOfCheckpoint(name) !== digest) {
      throw this.#bad(`${name} differs from the checkpoint that the journal refers to`);
    }
    return path;
  }

  /** Call it only when the reference to `name` is durable. */
  dropCheckpointsBut(name: string): void {
    const { disk, dataDirectory } = this.#deps;
    const folder = `${dataDirectory}/${checkpointFolder}`;
    writeWhole(disk, `${folder}/VERSION.tmp`, Buffer.from(`checkpoint ${name}\n`));
    disk.rename(`${folder}/VERSION.tmp`, `${folder}/VERSION`);
    for (const entry of disk.list(folder)) {
      if (entry.kind === "directory" && entry.name !== name) {
        disk.removeTree(`${folder}/${entry.name}`);
      }
    }
  }

  #noteOf(rows: number, lastValue: string): Uint8Array {
    const digest = digestOf(lastValue);
    return Buffer.from(`${rows} ${digest}\n`.padEnd(this.#deps.padBytes, digest));
  }

  #digestOfCheckpoint(name: string): string {
    const { disk } = this.#deps;
    const path = this.pathOfCheckpoint(name);
    return digestOf(
      ...disk
        .list(path)
        .flatMap((entry) => [entry.name, disk.file(`${path}/${entry.name}`).data.view()]),
    );
  }

  #bad(what: string): Violation {
    return new Violation("ExtraFilesMatch", `${this.#deps.who}: ${what}`);
  }
}
