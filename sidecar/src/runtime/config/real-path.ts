import { realpathSync } from "node:fs";
import { basename, dirname, join } from "node:path";

/**
 * The path without symbolic links, as far as it exists. Members compare paths and refuse links
 * where they write, so a directory must have one name.
 */
export function realPath(path: string): string {
  try {
    return realpathSync(path);
  } catch {
    return dirname(path) === path ? path : join(realPath(dirname(path)), basename(path));
  }
}
