import { realpathSync } from "node:fs";
import { basename, dirname, join } from "node:path";

/**
 * Resolves the symbolic links in the part of `path` that exists, and appends the rest unchanged. A
 * directory must have a single name, because members compare paths and refuse links where they
 * write.
 */
export function realPath(path: string): string {
  try {
    return realpathSync(path);
  } catch {
    return dirname(path) === path ? path : join(realPath(dirname(path)), basename(path));
  }
}
