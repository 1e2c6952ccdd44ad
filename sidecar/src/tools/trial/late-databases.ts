import { suggestPattern } from "../../replica/disk/database/declared-databases.ts";
import type { Traffic } from "./file-activity.ts";

/** With more patterns than this, the next database would probably need yet another. */
const PATTERNS_MAX = 4;

/** Returns a few patterns that match these databases, and others that are named like them. */
export function patternsFor(paths: readonly string[]): string[] {
  const patterns = [...new Set(paths.map(suggestPattern))];
  if (patterns.length <= PATTERNS_MAX) return patterns;

  let start = patterns[0] ?? "";
  while (!patterns.every((each) => each.startsWith(start))) start = start.slice(0, -1);
  return [`${start.slice(0, start.lastIndexOf("/") + 1)}*`];
}

/**
 * Finds out for `metamaster init` whether the master needs a pattern in `databases`. Paths are
 * relative to the data directory.
 */
export class LateDatabases {
  readonly #existing: readonly string[];
  readonly #openAtStart = new Set<string>();
  readonly #openLater = new Set<string>();
  #hasListened = false;

  /** `existing` are the databases from before the master's start. */
  constructor(existing: readonly string[]) {
    this.#existing = existing;
  }

  /** Records which databases the master has open now. `traffic` must be from just before that. */
  sample(open: readonly string[], { isListening, hasClients }: Traffic): void {
    const isStarting = !hasClients || !this.#hasListened;
    for (const path of open) (isStarting ? this.#openAtStart : this.#openLater).add(path);
    this.#hasListened ||= isListening;
  }

  /**
   * Returns the databases that a member could refuse without a pattern. Those are the ones that the
   * master has opened only for a client, and those of a rebuild: the master has created a database
   * and has not opened an existing one. `found` are the databases that exist now.
   */
  paths(found: readonly string[]): string[] {
    const created = found.filter((path) => !this.#existing.includes(path));
    const late = [...this.#openLater, ...created].filter((path) => !this.#openAtStart.has(path));
    const unopened = this.#existing.filter(
      (path) => !this.#openAtStart.has(path) && !this.#openLater.has(path),
    );
    const isRebuild = created.length > 0 && unopened.length > 0;
    const paths = [...new Set(isRebuild ? [...late, ...created, ...unopened] : late)];

    // Nothing shows that a single database with a plain name will ever get a second one beside it.
    const isSingle = new Set([...this.#existing, ...found]).size === 1;
    return paths.filter((path) => !isSingle || suggestPattern(path) !== "*");
  }
}
