import type { Catalog } from "./catalog.ts";

/** Alphabetical. */
export const backupErrorCodes = {
  BackupDamaged: {
    kind: "corrupt",
    meaning: "An object of a backup is missing or has the wrong content.",
    remedy:
      "Run `metamaster backup verify` to see which backups are intact. If the cluster still exists, `metamaster backup create --verify` makes an intact one, and repairs the objects that it shares with earlier ones.",
  },
  BackupInUse: {
    kind: "invalid",
    meaning: "This backup can't be deleted by its slot.",
    remedy: "Try again a day after the next backup, or let it expire.",
  },
  BackupMissing: {
    kind: "invalid",
    meaning: "There is no such backup.",
    remedy: "Check the URL of the backups. `metamaster backup list` shows their names and slots.",
  },
  BackupNameTaken: {
    kind: "invalid",
    meaning: "Another backup has this name.",
    remedy: "Choose another name, or run `metamaster backup delete NAME` first.",
  },
  BackupPrefixRefused: {
    kind: "invalid",
    meaning: "A prefix holds either one cluster or the backups of one log, and this one is in use.",
    remedy:
      "Set `backup.bucket.url` (`spec.backup.bucket.url`) to a new, empty prefix. Keep the old one for as long as you may need it.",
  },
  BackupTooSlow: {
    kind: "transient",
    meaning: "A backup was stopped after 12 hours, because other runs may delete its objects.",
    remedy: "Run it closer to the two stores, or on a machine with a faster network.",
  },
} as const satisfies Catalog;
