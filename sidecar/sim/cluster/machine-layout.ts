import type { Layout } from "../../src/replica/disk/files/layout.ts";
import { BINLOG, RING, type WorkloadConfig } from "../master/workload.ts";

/** The files of the master that its sidecar replicates. */
export function layoutOf(workload: WorkloadConfig): Layout {
  const { dataDirectory, databases, checkpoints, note, binlog } = workload;
  return {
    dataDirectory,
    databases: databases.map(({ path, walPath }, index) => ({
      name: `db${index}`,
      path,
      ...(walPath === path ? {} : { walPath }),
    })),
    extraFiles: [
      ...(checkpoints ? ["checkpoint/*"] : []),
      ...(note ? ["NOTE"] : []),
      ...(binlog ? [BINLOG] : []),
      ...(workload.ringBytes > 0 ? [RING] : []),
    ],
  };
}
