import type { ShipMetrics } from "../ship-config.ts";

export const noMetrics: ShipMetrics = {
  walShipped: () => undefined,
  tableUploaded: () => undefined,
  checkpointed: () => undefined,
  gapFound: () => undefined,
  databaseRemoved: () => undefined,
};
