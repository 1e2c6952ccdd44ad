import { execFileSync } from "node:child_process";
import { closeSync, mkdirSync, openSync, rmSync, writeSync } from "node:fs";
import { join } from "node:path";

/** A tmpfs of a few MiB that a test can fill and grow. Needs root or CAP_SYS_ADMIN. */
export class SmallDisk {
  readonly path: string;
  #mounted = true;

  private constructor(path: string) {
    this.path = path;
  }

  static mount(path: string, mebibytes: number): SmallDisk {
    mkdirSync(path, { recursive: true });
    execFileSync("mount", ["-t", "tmpfs", "-o", `size=${mebibytes}m`, "tmpfs", path], {
      stdio: "pipe",
    });
    return new SmallDisk(path);
  }

  grow(mebibytes: number): void {
    execFileSync("mount", ["-o", `remount,size=${mebibytes}m`, this.path]);
  }

  /** Fills the last free page. */
  fill(): void {
    const file = openSync(this.#filling, "a");
    try {
      const page = Buffer.alloc(4096, 1);
      for (;;) writeSync(file, page);
    } catch (error) {
      if (!String(error).includes("ENOSPC")) throw error;
    } finally {
      closeSync(file);
    }
  }

  free(): void {
    rmSync(this.#filling);
  }

  /** Processes with open files on the disk don't block the unmount. */
  unmount(): void {
    if (this.#mounted) execFileSync("umount", ["--lazy", this.path]);
    this.#mounted = false;
  }

  /** No member replicates or removes this name. */
  get #filling(): string {
    return join(this.path, "lost+found");
  }
}
