import { basename } from "node:path/posix";
import type { Clock } from "../../../base/clock.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import { excludedBy } from "../../../base/glob.ts";
import { identityOf } from "../../disk/file-digests.ts";
import type { ExtraFile, ExtraFileListing } from "../../disk/files/extra-files.ts";
import { looksLikeDatabase } from "../../disk/files/find-database.ts";
import { below, type Layout } from "../../disk/files/layout.ts";
import { Listings, settledAtMs } from "../../disk/files/listing.ts";
import { hasFooter } from "../../disk/table-damage.ts";
import { isLargeTable } from "./staged-checkpoints.ts";

/** The most directories that one search lists. Excluded directories may hold anything. */
const SEARCHED_MAX = 1000;

interface ExcludedOriginalsDeps {
  readonly fs: FileSystem;
  readonly clock: Clock;
}

/**
 * Finds the excluded databases whose tables the master links into replicated checkpoints, and lists
 * their tables. The master's next checkpoint will consist of these tables.
 */
export class ExcludedOriginals {
  readonly #layout: Layout;
  readonly #deps: ExcludedOriginalsDeps;
  readonly #listings: Listings;
  /** The directories of those databases, relative to the data directory. */
  readonly #databases = new Set<string>();
  /** The finished tables that the last call of `scan` has found. */
  tables: ExtraFileListing = [];
  /** The directory listings from which `tables` came, if all tables in them were finished. */
  #scanned: readonly unknown[] = [];

  constructor(layout: Layout, deps: ExcludedOriginalsDeps) {
    this.#layout = layout;
    this.#deps = deps;
    this.#listings = new Listings(deps.fs, deps.clock);
  }

  /** Whether no such database is known. */
  get isEmpty(): boolean {
    return this.#databases.size === 0;
  }

  /** Remembers each excluded database that has a hard link to one of these extra files. */
  async search(copies: ExtraFileListing): Promise<void> {
    const { dataDirectory, exclude } = this.#layout;
    const { fs } = this.#deps;
    const isReserved = excludedBy([]);
    const isExcluded = excludedBy(exclude);
    const queue = exclude.length > 0 ? [""] : [];

    for (const directory of queue) {
      const entries = await fs.list(below(dataDirectory, directory)).catch(() => []);
      if (isExcluded(directory) && looksLikeDatabase(entries)) {
        if (await this.#hasLinkTo(directory, copies)) this.#databases.add(directory);
      }
      for (const { name, kind } of entries) {
        const path = directory === "" ? name : `${directory}/${name}`;
        if (kind === "directory" && !isReserved(path) && queue.length < SEARCHED_MAX) {
          queue.push(path);
        }
      }
    }
  }

  /** Forgets all databases, so that none of their later tables is uploaded. */
  forget(): void {
    this.#databases.clear();
    this.tables = [];
    this.#scanned = [];
  }

  /** Updates `tables` from the directories of the databases. */
  async scan(): Promise<void> {
    const { fs } = this.#deps;
    const listed = [];
    for (const directory of this.#databases) {
      const entries = await this.#listings.list(below(this.#layout.dataDirectory, directory));
      listed.push({ directory, entries });
    }
    if (listed.every(({ entries }, index) => entries === this.#scanned[index])) return;

    const finished = new Set(this.tables.map(({ stat }) => identityOf(stat)));
    const tables: ExtraFile[] = [];
    let isGrowing = false;
    for (const { directory, entries } of listed) {
      for (const { name } of entries.filter((each) => /\.(sst|blob)$/.test(each.name))) {
        const path = `${directory}/${name}`;
        const local = below(this.#layout.dataDirectory, path);
        const stat = await fs.stat(local);
        if (stat === undefined) continue;
        const table = { path, local, stat };
        if (finished.has(identityOf(stat)) || (await this.#isFinished(table))) tables.push(table);
        else isGrowing = true;
      }
    }
    // `forget` may have been called in the meantime.
    if (this.isEmpty) return;
    this.tables = tables.filter(isLargeTable);
    this.#scanned = isGrowing ? [] : listed.map(({ entries }) => entries);
  }

  /** Returns whether a table is complete, and a later change would show in its modification time. */
  async #isFinished({ local, stat }: ExtraFile): Promise<boolean> {
    const { fs, clock } = this.#deps;
    if (clock.wallMs() < settledAtMs(stat.modifiedNs)) return false;
    return await hasFooter(fs, local, stat.size);
  }

  async #hasLinkTo(directory: string, copies: ExtraFileListing): Promise<boolean> {
    for (const { path, stat } of copies) {
      const local = below(this.#layout.dataDirectory, `${directory}/${basename(path)}`);
      if ((await this.#deps.fs.stat(local))?.inode === stat.inode) return true;
    }
    return false;
  }
}
