import type { ShipMetrics } from "../ship-config.ts";

export const noMetrics: ShipMetrics = {
  recordShippedWal: () => undefined,
  tableUploaded: () => undefined,
  checkpointed: () => undefined,
  gapFound: () => undefined,
  databaseRemoved: () => undefined,
};
