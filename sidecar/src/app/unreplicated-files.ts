import { relative, sep } from "node:path";
import type { Clock } from "../base/clock.ts";
import { pause } from "../base/concurrency/scope.ts";
import { messageOf } from "../base/errors.ts";
import type { FileSystem } from "../base/file-system.ts";
import type { Logger } from "../base/logger.ts";
import { parseFileName } from "../formats/rocksdb/file-names.ts";
import type { RoleBoard } from "../member/role-board.ts";
import { parseGlob } from "../replica/disk/files/glob.ts";
import { directoriesOf, type Layout } from "../replica/disk/files/layout.ts";

const CHECK_MS = 10_000;
const SHOWN_MAX = 10;

export interface UnreplicatedFilesDeps {
  readonly fs: Pick<FileSystem, "list">;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly roles: RoleBoard;
}

/**
 * Logs a warning if a database's directory on the primary has files that are neither RocksDB's nor
 * in `extraFiles`. Some bindings keep their settings there and can't open the database without
 * them, which would show only in a failover. Returns when `signal` aborts.
 */
export async function warnOfUnreplicatedFiles(
  layout: Layout,
  deps: UnreplicatedFilesDeps,
  signal: AbortSignal,
): Promise<void> {
  const { clock, logger, roles } = deps;
  let before = new Set<string>();
  let isWarned = false;
  while (await pause(clock, CHECK_MS, signal)) {
    const found = roles.state.role === "Primary" ? await findUnreplicatedFiles(layout, deps) : [];
    // A file that only one check finds is temporary.
    const files = found.filter((file) => before.has(file));
    before = new Set(found);
    const more = files.length > SHOWN_MAX ? `, and ${files.length - SHOWN_MAX} more` : "";
    if (files.length > 0 && !isWarned)
      logger.warn(
        {},
        `Files in a database's directory are not replicated: ${files.slice(0, SHOWN_MAX).join(", ")}${more}. If the master needs them, add them to \`extraFiles\` before a failover.`,
      );
    isWarned = files.length > 0;
  }
}

/** Paths relative to the data directory. */
async function findUnreplicatedFiles(
  { dataDirectory, databases, extraFiles }: Layout,
  { fs, logger }: UnreplicatedFilesDeps,
): Promise<string[]> {
  const globs = extraFiles.map(parseGlob);
  const found: string[] = [];
  for (const directory of new Set(directoriesOf(databases))) {
    try {
      for (const { name, kind } of await fs.list(directory)) {
        if (kind !== "file" || parseFileName(name) !== undefined) continue;
        const path = relative(dataDirectory, `${directory}/${name}`);
        if (!globs.some((glob) => glob.matches(path.split(sep)))) found.push(path);
      }
    } catch (error) {
      // Shipping reports a directory that is missing or can't be read.
      logger.debug({ err: error }, `Can't list ${directory}: ${messageOf(error)}`);
    }
  }
  return found;
}
