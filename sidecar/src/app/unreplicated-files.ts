import { relative, sep } from "node:path";
import type { Clock } from "../base/clock.ts";
import { pause } from "../base/concurrency/scope.ts";
import { messageOf } from "../base/errors.ts";
import type { FileSystem } from "../base/file-system.ts";
import type { Logger } from "../base/logger.ts";
import { parseFileName } from "../formats/rocksdb/file-names.ts";
import type { RoleBoard } from "../member/roles.ts";
import { parseGlob } from "../replica/disk/glob.ts";
import { directoriesOf, type Layout } from "../replica/disk/layout.ts";

/** A master has created its files by then, and has renamed temporary ones. */
const STARTED_MS = 5000;
const SHOWN_MAX = 10;

export interface UnreplicatedFilesDeps {
  readonly fs: Pick<FileSystem, "list">;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly roles: RoleBoard;
}

/**
 * Logs a warning after each start of the master if a database's directory has files that are
 * neither RocksDB's nor in `extraFiles`. Some bindings keep their settings there and can't open the
 * database without them, which would show only in a failover. Returns when `signal` aborts.
 */
export async function warnOfUnreplicatedFiles(
  layout: Layout,
  deps: UnreplicatedFilesDeps,
  signal: AbortSignal,
): Promise<void> {
  const { clock, logger, roles } = deps;
  while (!signal.aborted) {
    const { role, version } = roles.state;
    if (role === "Primary" && (await pause(clock, STARTED_MS, signal))) {
      const files = await findUnreplicatedFiles(layout, deps);
      const more = files.length > SHOWN_MAX ? `, and ${files.length - SHOWN_MAX} more` : "";
      if (files.length > 0)
        logger.warn(
          {},
          `Files in a database's directory are not replicated: ${files.slice(0, SHOWN_MAX).join(", ")}${more}. If the master needs them after a failover, add them to \`extraFiles\`.`,
        );
    }
    await roles.after(version, signal).catch(() => undefined);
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
