import type { FileSystem } from "../../base/file-system.ts";

/**
 * Returns whether the path components `names` lead from `root` to a directory without passing a
 * symbolic link. Any local user can choose the names, and a link could lead to a mount that hangs.
 */
export async function isDirectoryBelow(
  fs: Pick<FileSystem, "stat">,
  root: string,
  names: readonly string[],
): Promise<boolean> {
  let path = root;
  for (const name of names) {
    path += `/${name}`;
    if (name === "." || (await fs.stat(path))?.kind !== "directory") return false;
  }
  return true;
}
