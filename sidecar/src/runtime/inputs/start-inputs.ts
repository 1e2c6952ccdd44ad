import { createHash } from "node:crypto";
import { existsSync, readdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { KEY_FILE_PREFIX, LIVE_FILE, REFRESH_FILE } from "../../../../api/src/start-inputs.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";
import { field, fieldsOf } from "../../base/text/json.ts";

/** The kubelet's own entries in a volume begin like this, and no key may. */
const KUBELET_PREFIX = "..";
/** The files that stay in a folder when its object is deleted. */
const MARKERS: ReadonlySet<string> = new Set([REFRESH_FILE, LIVE_FILE]);

/** Tells whether the start inputs (see api/src/start-inputs.ts) have changed in this pod's life. */
export class StartInputs {
  readonly #directory: string;
  /** The first `digest` of each folder, and its first number of required `keys`. */
  readonly #first: ReadonlyMap<string, unknown>;

  /**
   * Records the present state of `directory` in `recordFile`, or loads the record that an earlier
   * sidecar of this pod has left there. Create it before the user's containers may start.
   */
  constructor(directory: string, recordFile: string) {
    this.#directory = directory;
    if (!existsSync(directory)) {
      this.#first = new Map();
      return;
    }

    if (!existsSync(recordFile)) {
      const record = Object.fromEntries(
        readdirSync(directory).map((folder) => [
          folder,
          { digest: this.#digestOf(folder) ?? "", keys: this.#countRequiredKeys(folder) },
        ]),
      );
      writeFileSync(`${recordFile}.new`, JSON.stringify(record), { mode: 0o600, flush: true });
      renameSync(`${recordFile}.new`, recordFile);
    }
    this.#first = new Map(Object.entries(fieldsOf(JSON.parse(readFileSync(recordFile, "utf8")))));
  }

  /** Returns whether the pod has no start inputs. */
  get isEmpty(): boolean {
    return this.#first.size === 0;
  }

  /** Returns the names of the objects that have changed, such as `secret.passwords`. */
  changed(): string[] {
    return [...this.#first.keys()].filter((folder) => {
      if (existsSync(`${this.#directory}/${folder}/${LIVE_FILE}`)) return false;
      const digest = this.#digestOf(folder);
      return digest !== undefined && digest !== field(this.#first.get(folder), "digest");
    });
  }

  /** Returns the names of the objects that have lost all their keys, or a required one. */
  deleted(): string[] {
    return [...this.#first]
      .filter(
        ([folder, first]) =>
          (field(first, "digest") !== "" && this.#isEmptied(folder)) ||
          this.#countRequiredKeys(folder) < Number(field(first, "keys")),
      )
      .map(([folder]) => folder);
  }

  #countRequiredKeys(folder: string): number {
    const names = readdirSync(`${this.#directory}/${folder}`);
    return names.filter((name) => name.startsWith(KEY_FILE_PREFIX)).length;
  }

  #isEmptied(folder: string): boolean {
    const names = readdirSync(`${this.#directory}/${folder}`);
    return names.every((name) => name.startsWith(KUBELET_PREFIX) || MARKERS.has(name));
  }

  /**
   * Returns whether the kubelet has updated all folders since the pod got this annotation value,
   * which is a time in ISO format. A later value counts too.
   */
  isRefreshed(value: string): boolean {
    return [...this.#first.keys()].every((folder) =>
      this.#filesOf(folder).some(
        ([name, bytes]) => name === REFRESH_FILE && bytes.toString() >= value,
      ),
    );
  }

  /** Returns a digest of the keys and values in a folder, or undefined if it has none. */
  #digestOf(folder: string): string | undefined {
    const files = this.#filesOf(folder).filter(([name]) => !MARKERS.has(name));
    if (files.length === 0) return undefined;
    const hash = createHash("sha256");
    for (const [name, bytes] of files) hash.update(`${name} ${bytes.length} `).update(bytes);
    return hash.digest("hex");
  }

  /** Reads a folder's files, sorted by name. Returns none if the kubelet removes one meanwhile. */
  #filesOf(folder: string): (readonly [string, Buffer])[] {
    const path = `${this.#directory}/${folder}`;
    try {
      const names = readdirSync(path)
        .filter((name) => !name.startsWith(KUBELET_PREFIX))
        .toSorted();
      return names.map((name) => [name, readFileSync(`${path}/${name}`)]);
    } catch (error) {
      if (errnoOf(error) === "ENOENT") return [];
      throw error;
    }
  }
}
