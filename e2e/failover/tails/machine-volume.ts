import { execFile } from "node:child_process";
import { mkdir, rm, truncate, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";

const run = promisify(execFile);
/** The file is sparse. */
const IMAGE_BYTES = 4 * 1024 ** 3;
/** `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`. Node.js has no ioctl. */
const SHUT_DOWN = `import fcntl, os, struct, sys
fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587D, struct.pack("I", 2))`;

/** A member's data directory. Except for `cutPower`, no process may use it during a call. */
export interface Volume {
  /** Replaces it with an empty one. */
  readonly replace: () => Promise<void>;
  /** What is not synced by now never reaches the disk. */
  readonly cutPower: () => Promise<void>;
  readonly restorePower: () => Promise<void>;
}

/** It needs no loop device, and can't lose power. */
export function plainFolder(path: string): Volume {
  const impossible = (): Promise<void> => Promise.reject(new Error(`${path} is only a folder`));
  return {
    replace: async () => {
      await rm(path, { recursive: true, force: true, maxRetries: 20 });
      await mkdir(path);
    },
    cutPower: impossible,
    restorePower: impossible,
  };
}

/** An ext4 of its own. The mount ends with the mount namespace. */
export function ownFileSystem(path: string): Volume {
  const image = `${path}.img`;
  let isMounted = false;
  const mount = async (): Promise<void> => {
    await mkdir(path, { recursive: true });
    await run("mount", ["-o", "loop", image, path]);
    isMounted = true;
  };
  const unmount = async (): Promise<void> => {
    if (isMounted) await run("umount", [path]);
    isMounted = false;
  };
  return {
    replace: async () => {
      await unmount();
      await rm(image, { force: true });
      await writeFile(image, "");
      await truncate(image, IMAGE_BYTES);
      await run("mkfs.ext4", ["-q", image]);
      await mount();
      await rm(join(path, "lost+found"), { recursive: true });
    },
    cutPower: async () => void (await run("python3", ["-I", "-S", "-c", SHUT_DOWN, path])),
    restorePower: async () => {
      await unmount();
      await mount();
    },
  };
}
