import type { Layout } from "../../src/replica/disk/files/layout.ts";
import type { WorkloadConfig } from "../master/workload.ts";

/** The sidecar knows nothing about the master's files. */
export function layoutOf({ dataDirectory }: WorkloadConfig): Layout {
  return { dataDirectory, databases: [], exclude: [] };
}
