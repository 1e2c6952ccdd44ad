import type { BigIntStats } from "node:fs";
import { readdir, readFile, readlink, stat } from "node:fs/promises";
import { setImmediate } from "node:timers/promises";
import { fileOf, infoOf, pathIn, targetOf, type Descriptor } from "./descriptors.ts";
import { ignoreGone } from "./unless-gone.ts";

/**
 * Finds the files that a process writes. A master has thousands of open files, and its first reply
 * waits for this search. A call in the thread pool waits for a turn of the event loop, which is
 * busy after a takeover. So most calls here are synchronous.
 */

/** The event loop runs after this many descriptors, so that writes wait only briefly. */
const DESCRIPTORS_PER_TURN = 128;
/** The first descriptor after the standard streams, whose output is not the master's data. */
const FIRST_DESCRIPTOR = 3;
const KERNEL_FILES = /^\/(dev|proc|sys)\//;

/** A regular file that a process has open or mapped. */
export interface OpenFile {
  readonly pid: number;
  /** The path as the process sees it. */
  readonly path: string;
  readonly device: bigint;
  readonly inode: bigint;
  readonly links: number;
}

/** A regular file that a process has open for writing. */
export interface WrittenFile extends OpenFile, Descriptor {
  /** Opened with `O_SYNC` or `O_DSYNC`, so each write is a sync that the library can't delay. */
  readonly syncsEachWrite: boolean;
}

/** What the descriptors of a process show about its writes. */
export interface OpenFiles {
  /** Regular files that have a name and are open for writing. */
  readonly written: readonly WrittenFile[];
  /**
   * The process has an io_uring. Syncs through it bypass the library, but many programs use it only
   * for other things.
   */
  readonly hasIoUring: boolean;
}

/**
 * Lists the regular files that a process has open for writing, and whether it uses io_uring. It
 * leaves out tables, deleted files, the standard streams, and everything below /dev, /proc and
 * /sys.
 *
 * Returns undefined if the process has exited, or if we may not inspect it. Inspecting needs either
 * `CAP_SYS_PTRACE`, or a dumpable process whose user, group and capabilities we have too
 * (ptrace(2)).
 *
 * It calls `stat` in the main thread only for files below `dataDirectory`, if that is given. Other
 * files use the thread pool, because their mount may hang.
 */
export async function openFilesOf(
  pid: number,
  dataDirectory?: string,
): Promise<OpenFiles | undefined> {
  // Try a link first. With `CAP_DAC_OVERRIDE` alone, descriptors can be listed but not followed.
  const descriptors = await readlink(`/proc/${pid}/root`)
    .then(() => readdir(`/proc/${pid}/fd`))
    .catch(ignoreGone);
  if (descriptors === undefined) return undefined;

  const written: WrittenFile[] = [];
  let hasIoUring = false;
  for (const [index, descriptor] of descriptors.entries()) {
    if ((index + 1) % DESCRIPTORS_PER_TURN === 0) await setImmediate();
    if (Number(descriptor) < FIRST_DESCRIPTOR) continue;
    // The process may close the descriptor at any time.
    const path = targetOf({ pid, descriptor }) ?? "";
    hasIoUring ||= path === "anon_inode:[io_uring]";
    // Most open files are tables.
    if (!path.startsWith("/") || path.endsWith(".sst") || KERNEL_FILES.test(path)) continue;
    const isInside = dataDirectory !== undefined && path.startsWith(`${dataDirectory}/`);
    const file = await writtenFile({ pid, descriptor }, path, isInside);
    if (file !== undefined) written.push(file);
  }
  return { written, hasIoUring };
}

/**
 * Lists the files that the process has memory-mapped as shared and writable. It can write to them
 * without an open descriptor.
 */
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
 * Returns whether the process still has the file open at the same path. False if the file was
 * closed, renamed or removed in the meantime.
 */
export function isStillOpen(file: WrittenFile): boolean {
  return targetOf(file) === file.path;
}

/**
 * Describes the file behind a descriptor. Returns undefined unless it is a regular file that is
 * open for writing and has not been deleted.
 */
async function writtenFile(
  { pid, descriptor }: Descriptor,
  path: string,
  isInside: boolean,
): Promise<WrittenFile | undefined> {
  const info = infoOf({ pid, descriptor });
  if (info?.isWritable !== true) return undefined;
  const found = isInside
    ? fileOf({ pid, descriptor })
    : await stat(`/proc/${pid}/fd/${descriptor}`, { bigint: true }).catch(ignoreGone);
  if (found?.isFile() !== true || found.nlink === 0n || path.endsWith(" (deleted)")) {
    return undefined;
  }
  return { ...openFileOf(pid, path, found), descriptor, syncsEachWrite: info.syncsEachWrite };
}
