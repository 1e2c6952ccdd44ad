import type { BigIntStats } from "node:fs";
import { readdir, readFile, readlink, stat } from "node:fs/promises";
import { parseDescriptorInfo, pathIn, type Descriptor } from "./descriptors.ts";
import { ignoreGone } from "./unless-gone.ts";

/** The files that a process writes. A master has thousands open, so these functions don't block. */

/** Standard output and standard error are not data. */
const FIRST_DESCRIPTOR = 3;
const KERNEL_FILES = /^\/(dev|proc|sys)\//;

export interface OpenFile {
  readonly pid: number;
  /** As the process sees it. */
  readonly path: string;
  readonly device: bigint;
  readonly inode: bigint;
  readonly links: number;
}

export interface WrittenFile extends OpenFile, Descriptor {
  /** `O_SYNC` or `O_DSYNC`: each write is a sync that the library can't hold. */
  readonly syncsEachWrite: boolean;
}

export interface OpenFiles {
  /** Regular files that have a name and are open for writing. */
  readonly written: readonly WrittenFile[];
  /** Syncs through io_uring bypass the library. Many programs use it only for other things. */
  readonly hasIoUring: boolean;
}

/**
 * Lists the files that a process has open for writing, except tables, and whether it uses io_uring.
 * Undefined if the process has ended, or if this one may not look: that needs the same user and
 * group, all of its capabilities and a dumpable process, or else `CAP_SYS_PTRACE` (ptrace(2)).
 */
export async function openFilesOf(pid: number): Promise<OpenFiles | undefined> {
  // With `CAP_DAC_OVERRIDE` alone the descriptors can be listed, but not followed.
  const descriptors = await readlink(`/proc/${pid}/root`)
    .then(() => readdir(`/proc/${pid}/fd`))
    .catch(ignoreGone);
  if (descriptors === undefined) return undefined;
  const written: WrittenFile[] = [];
  let hasIoUring = false;
  for (const descriptor of descriptors) {
    if (Number(descriptor) < FIRST_DESCRIPTOR) continue;
    // The process may close it at any time.
    const path = (await readlink(`/proc/${pid}/fd/${descriptor}`).catch(ignoreGone)) ?? "";
    hasIoUring ||= path === "anon_inode:[io_uring]";
    // Most open files are tables.
    if (!path.startsWith("/") || path.endsWith(".sst") || KERNEL_FILES.test(path)) continue;
    const file = await writtenFile(pid, descriptor, path).catch(ignoreGone);
    if (file !== undefined) written.push(file);
  }
  return { written, hasIoUring };
}

/** The files that the process has mapped shared and writable. It need not keep them open. */
export async function mappedFilesOf(pid: number): Promise<OpenFile[]> {
  const maps = (await readFile(`/proc/${pid}/maps`, "utf8").catch(ignoreGone)) ?? "";
  const paths = [...maps.matchAll(/^\S+ .w.s \S+ \S+ \d+ +(\/.*)$/gm)].map(([, path = ""]) => path);
  const mapped: OpenFile[] = [];
  for (const path of new Set(paths)) {
    const found = await stat(pathIn(pid, path), { bigint: true }).catch(ignoreGone);
    if (found?.isFile() === true) mapped.push(openFileOf(pid, path, found));
  }
  return mapped;
}

function openFileOf(pid: number, path: string, { dev, ino, nlink }: BigIntStats): OpenFile {
  return { pid, path, device: dev, inode: ino, links: Number(nlink) };
}

/**
 * Whether the process still has the file open at the same path. False if the file was closed,
 * renamed or removed in the meantime.
 */
export async function isStillOpen({ pid, descriptor, path }: WrittenFile): Promise<boolean> {
  return (await readlink(`/proc/${pid}/fd/${descriptor}`).catch(ignoreGone)) === path;
}

async function writtenFile(
  pid: number,
  descriptor: string,
  path: string,
): Promise<WrittenFile | undefined> {
  const info = await readFile(`/proc/${pid}/fdinfo/${descriptor}`, "utf8");
  const { isWritable, syncsEachWrite } = parseDescriptorInfo(info);
  if (!isWritable) return undefined;
  const found = await stat(`/proc/${pid}/fd/${descriptor}`, { bigint: true });
  if (!found.isFile() || found.nlink === 0n || path.endsWith(" (deleted)")) return undefined;
  return { ...openFileOf(pid, path, found), descriptor, syncsEachWrite };
}
