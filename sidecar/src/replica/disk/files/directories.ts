import { dirname } from "node:path";
import { MetaMasterError } from "../../../base/errors.ts";
import type { FileSystem } from "../../../base/file-system.ts";

/**
 * Creates directories, and tracks which directories need a sync because their entries have changed.
 */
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
   * Creates a directory and its parents if they are missing, marks its parent for the next `sync`,
   * and remembers that it exists. Throws `PathBlocked` (invalid) if a link, a file or a device is
   * in the place of a directory.
   */
  async ensure(directory: string): Promise<void> {
    if (this.#known.has(directory)) return;

    const trusted = this.#trusted.includes(directory);
    const stat = await this.#fs.stat(directory);
    if (stat?.kind !== "directory") {
      if (stat !== undefined) throw pathBlocked(directory);
      if (dirname(directory) !== directory) await this.ensure(dirname(directory));
      // The log may have no permissions for this directory, so it gets no more than its parent has.
      const parent = await this.#fs.stat(dirname(directory));
      await this.#fs.makeDirectory(directory, (parent?.permissions ?? 0o755) & 0o755);
    } else if (!trusted && this.#trusted.some((root) => directory.startsWith(`${root}/`))) {
      // Check that no parent is a symbolic link.
      await this.ensure(dirname(directory));
    }

    // An earlier run may have created it, and died before the name was durable.
    this.markChanged(dirname(directory));
    this.#known.add(directory);
  }

  /**
   * Marks a directory for the next `sync`. Must be called when an entry directly in it was created,
   * renamed or removed.
   */
  markChanged(directory: string): void {
    this.#changed.add(directory);
  }

  /**
   * Forgets that `directory` and those below it exist, so that `ensure` checks them again. Must be
   * called when it may have been removed.
   */
  forget(directory: string): void {
    for (const known of this.#known) {
      if (known === directory || known.startsWith(`${directory}/`)) this.#known.delete(known);
    }
  }

  /** Syncs each directory that was marked as changed and still exists, and clears the marks. */
  async sync(): Promise<void> {
    for (const directory of this.#changed) {
      if ((await this.#fs.stat(directory))?.kind === "directory") {
        await this.#fs.syncDirectory(directory);
      }
      this.#changed.delete(directory);
    }
  }
}

/** Builds the error `PathBlocked` for a path that must be a directory, but is something else. */
function pathBlocked(path: string): MetaMasterError {
  return new MetaMasterError(
    "PathBlocked",
    `${path} must be a directory, but is a link, a file or a device.`,
    { details: { path } },
  );
}
