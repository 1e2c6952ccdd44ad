import { readProcFile } from "./proc-file.ts";

/** Where a container finds the figures of its own cgroup, in version 2 and version 1. */
const CGROUPS = [
  { folder: "", limit: "memory.max", used: /^(?:anon|shmem|kernel) (\d+)$/gm },
  { folder: "/memory", limit: "memory.limit_in_bytes", used: /^total_(?:rss|shmem) (\d+)$/gm },
] as const;

/**
 * Returns how many bytes this container's processes can still allocate, or Infinity without a
 * limit. Unlike `process.availableMemory` it counts the page cache as free, because the kernel
 * reclaims that. `process.constrainedMemory` returns only the limit, and may take it from another
 * cgroup than the one whose usage is read here.
 */
export function freeContainerBytes(root = "/sys/fs/cgroup"): number {
  for (const { folder, limit, used } of CGROUPS) {
    try {
      const limitBytes = Number(readProcFile(`${root}${folder}/${limit}`));
      if (Number.isNaN(limitBytes)) return Infinity;
      const parts = readProcFile(`${root}${folder}/memory.stat`).matchAll(used);
      return [...parts].reduce((free, [, bytes]) => free - Number(bytes), limitBytes);
    } catch {
      // The machine has the other cgroup version, or this is not a container.
    }
  }
  return Infinity;
}
