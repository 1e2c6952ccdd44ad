import { dirname } from "node:path";
import { MetaMasterError } from "../../../base/errors.ts";
import type { FileSystem } from "../../../base/file-system.ts";

/** Creates directories, and remembers until `sync` in which of them names changed. */
export class Directories {
  readonly #fs: FileSystem;
  /** Nothing below these directories may be a symbolic link. */
  readonly #trusted: readonly string[];
  readonly #known = new Set<string>();
  readonly #changed = new Set<string>();

  constructor(fs: FileSystem, trusted: readonly string[]) {
    this.#fs = fs;
    this.#trusted = trusted;
  }

  /**
   * Throws `PathBlocked` (invalid) if a link, a file or a device is in the place of a directory.
   */
  async ensure(directory: string): Promise<void> {
    if (this.#known.has(directory)) return;
    const trusted = this.#trusted.includes(directory);
    const stat = await this.#fs.stat(directory);
    if (stat?.kind !== "directory") {
      if (stat !== undefined) throw blocked(directory);
      if (dirname(directory) !== directory) await this.ensure(dirname(directory));
      // The image may not know it: it is no more open than the directory that it is in.
      const parent = await this.#fs.stat(dirname(directory));
      await this.#fs.makeDirectory(directory, (parent?.permissions ?? 0o755) & 0o755);
    } else if (!trusted && this.#trusted.some((root) => directory.startsWith(`${root}/`))) {
      await this.ensure(dirname(directory));
    }
    // An earlier run may have created it, and died before the name was durable.
    this.changed(dirname(directory));
    this.#known.add(directory);
  }

  /** Must be called when names directly in `directory` changed. */
  changed(directory: string): void {
    this.#changed.add(directory);
  }

  /** Must be called when `directory` may have been removed. */
  forget(directory: string): void {
    for (const known of this.#known)
      if (known === directory || known.startsWith(`${directory}/`)) this.#known.delete(known);
  }

  /** Makes all changes of names so far durable. */
  async sync(): Promise<void> {
    for (const directory of this.#changed) {
      if ((await this.#fs.stat(directory))?.kind === "directory")
        await this.#fs.syncDirectory(directory);
      this.#changed.delete(directory);
    }
  }
}

function blocked(path: string): MetaMasterError {
  return new MetaMasterError(
    "PathBlocked",
    `${path} must be a directory, but is a link, a file or a device.`,
    { details: { path } },
  );
}
