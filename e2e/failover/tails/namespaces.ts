import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

/**
 * Runs this program again, with `--root`. Every process, mount and firewall rule ends with the
 * namespaces. Returns the exit code.
 */
export function runInNamespaces(): number {
  const root = mkdtempSync(join(tmpdir(), "metamaster-faults-"));
  const namespaces = ["--net", "--pid", "--fork", "--kill-child", "--mount-proc"];
  // The shell is process 1, and collects the orphans.
  const command = ["sh", "-c", '"$@"; exit', "sh", ...process.argv, `--root=${root}`];
  const env = { ...process.env, TMPDIR: root };
  const { status } = spawnSync("unshare", [...namespaces, ...command], { stdio: "inherit", env });
  if (status === 0) rmSync(root, { recursive: true });
  else console.error(`The members' logs and volumes are kept in ${root}.`);
  return status ?? 1;
}
