import type { Layout } from "../../src/replica/disk/files/layout.ts";
import type { WorkloadConfig } from "../master/workload.ts";

/** The sidecar knows only where the master deletes databases without opening them. */
export function layoutOf({ dataDirectory, databasePatterns = [] }: WorkloadConfig): Layout {
  return {
    dataDirectory,
    databases: [],
    databasePatterns: ["shards/*", ...databasePatterns],
    exclude: [],
  };
}
