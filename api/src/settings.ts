/**
 * The default of each setting that both the sidecar's configuration and the resource's spec have,
 * as a user would write it. Both schemas read it from here.
 *
 * If you change the default of a setting that needs new pods, keep the old value in the operator's
 * `firstDefaults`. Otherwise an upgrade of the operator replaces the pods of every cluster.
 */
export const DEFAULTS = {
  durability: "OnReply",
  gate: "HoldProcess",
  restoreInPlace: "Forbid",
  barrier: { waitFor: "Standby", maxBacklog: "1GiB" },
  wal: { maxDelay: "500ms", maxRetained: "8GiB" },
  checkpoint: { interval: "5m", walBytes: "256MiB" },
  retention: { snapshots: 3, window: "24h", gracePeriod: "1h" },
  failover: { leaseDuration: "15s", detection: "5s", restartGrace: "10s" },
  health: { interval: "2s", timeout: "2s", failureThreshold: 3, startupTimeout: "2m" },
  stop: { grace: "30s", shipTimeout: "30s" },
  backup: { keep: { daily: 7, weekly: 4, monthly: 12 } },
  logging: { level: "Info" },
} as const;

/**
 * The settings that can change while a member runs. The operator takes each from the field of the
 * spec that has the same name. No valid value of them stops a member, so all members may get a
 * change at once.
 */
export const RELOADED_SETTINGS = [
  "barrier.maxBacklog",
  "barrier.maxBacklogAge",
  "wal.maxDelay",
  "wal.maxRetained",
  "checkpoint.interval",
  "checkpoint.walBytes",
  "retention.snapshots",
  "retention.window",
  "retention.gracePeriod",
  "restoreInPlace",
  "failover.restartGrace",
  "logging.level",
] as const;

/**
 * The reloaded settings that the operator leaves out while they have these defaults. Version 0.4.0
 * doesn't know them, so its operator never sends them, and its members never confirm them.
 */
export const OMITTED_DEFAULTS: Readonly<Record<string, string | undefined>> = {
  "barrier.maxBacklog": DEFAULTS.barrier.maxBacklog,
  "barrier.maxBacklogAge": undefined,
};
