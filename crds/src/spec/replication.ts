import * as z from "zod";
import { DEFAULTS } from "../../../api/src/settings.ts";
import { duration, section, size } from "../field-types.ts";

/** The schema of `spec.wal`. */
export const wal = section("wal configures how the write-ahead log is uploaded to the bucket.", {
  maxDelay: duration(
    "maxDelay is the longest time that new WAL data waits before it is uploaded.",
    "1ms",
    "1m",
  ).default(DEFAULTS.wal.maxDelay),
  maxRetained: size(
    "maxRetained limits the disk space for keeping files that RocksDB has deleted but that are not uploaded yet.",
    "16MiB",
  ).default(DEFAULTS.wal.maxRetained),
});

/** The schema of `spec.checkpoint`. */
export const checkpoint = section(
  "checkpoint configures how often the primary uploads a checkpoint. A checkpoint limits how much WAL a new primary must replay.",
  {
    interval: duration("interval is the time between two checkpoints.", "1s", "24h").default(
      DEFAULTS.checkpoint.interval,
    ),
    walBytes: size(
      "walBytes is the amount of uploaded WAL after which the next checkpoint starts early.",
      "1MiB",
    ).default(DEFAULTS.checkpoint.walBytes),
  },
);

/** The schema of `spec.retention`. */
export const retention = section("retention configures what the bucket keeps.", {
  snapshots: z.int().min(1).max(1000).default(DEFAULTS.retention.snapshots).meta({
    description: "snapshots is the number of newest snapshots to keep.",
  }),
  window: duration(
    "window is how far back the cluster can be restored to any point in time.",
    "0s",
    "8760h",
  ).default(DEFAULTS.retention.window),
  gracePeriod: duration(
    "gracePeriod is the time between marking an object as unused and deleting it.",
    "1s",
    "720h",
  ).default(DEFAULTS.retention.gracePeriod),
});
