import { emptyDirectoryAdvice } from "../only-copy.ts";
import type { Catalog } from "./catalog.ts";

/** The errors of the replication between a disk and the log, in alphabetical order. */
export const replicaErrorCodes = {
  AdoptionDamaged: {
    kind: "corrupt",
    meaning:
      "The machine restarted before the first checkpoint of the adopted databases was in the bucket, and their WALs seem to have a gap.",
    remedy:
      "MetaMaster changed nothing. Open the databases once with the master's own tools, so that RocksDB recovers them, or restore a backup.",
  },
  AdoptionRefused: {
    kind: "invalid",
    meaning:
      "The data directory already has files, but the bucket has no log, and this member is not configured to adopt them.",
    remedy: `To start the cluster with these files, set \`bootstrap.type: Adopt\`, or \`exclude\` them if they are not the master's data. ${emptyDirectoryAdvice("To start without them")}`,
  },
  ApplyPending: {
    kind: "transient",
    meaning: "This member has read log entries that are not on its disk yet.",
    remedy: "Nothing to do: MetaMaster retries.",
  },
  BarrierFailed: {
    kind: "transient",
    meaning: "The master's latest writes may not be durable. The message says why.",
    remedy:
      "Do not acknowledge them. Call the barrier again; if it keeps failing, see `metamaster status`.",
  },
  BootstrapEmptied: {
    kind: "transient",
    meaning:
      "This cluster starts from another one (`bootstrap.from`), but the restored databases are gone from this member's disk.",
    remedy:
      "Put the databases back, or remove `.metamaster/cloned.json` to restore them again. No other member can start the cluster.",
  },
  BootstrapSourceUnusable: {
    kind: "transient",
    meaning: "The cluster that this one starts from (`bootstrap.from`) can't be restored.",
    remedy: "MetaMaster retries, and does not start an empty cluster instead.",
  },
  CheckpointUnsettled: {
    kind: "transient",
    meaning: "The database changed too fast for a checkpoint.",
    remedy: "MetaMaster retries. It succeeds when the master compacts less.",
  },
  CursorInvalid: {
    kind: "invalid",
    meaning: "A cursor of the change stream is malformed, or belongs to another log.",
    remedy:
      "Check `bucket.url`. If the cluster was created again, a consumer of the change stream must restore a new copy of the data, and continue at that copy's cursor. If `metamaster ui` shows this error, restart it.",
  },
  CutUnsettled: {
    kind: "transient",
    meaning: "The master's files changed too fast for MetaMaster to get a consistent view of them.",
    remedy:
      "MetaMaster retries. If this persists and the database or directory in the message is temporary, add it to `exclude`.",
  },
  DatabaseExcluded: {
    kind: "invalid",
    meaning: "`exclude` matches a database that is already replicated, or its WAL directory.",
    remedy:
      "Correct `exclude`. You can exclude a replicated database only together with `gate: RoleAware`, and only if the master builds it on standbys from a database that stays replicated. A cluster with `bootstrap.from` must first start without that pattern.",
  },
  DatabaseIgnored: {
    kind: "invalid",
    meaning:
      "The master has not opened a replicated database, and has deleted it or has opened one at a new path.",
    remedy:
      "Configure the master to open the existing database on every member, even if the path of that database contains another member's name. If the master creates or deletes databases on purpose, add a pattern to `databases` instead. Then restart the member.",
  },
  DatabaseMissing: {
    kind: "invalid",
    meaning: "The data directory has no RocksDB database, or lacks one that `databases` lists.",
    remedy:
      "If the master writes elsewhere, correct `dataDirectory` or `databases`. Otherwise the database appears once the master has created it. Barriers fail until then, so the master must create it when it starts.",
  },
  DatabaseOpenOnStandby: {
    kind: "invalid",
    meaning:
      "With `gate: RoleAware`, a standby's master has opened a replicated database for writing.",
    remedy:
      "If the master builds that database itself, add it to `exclude`. Otherwise let the master open it as a secondary instance until it may write. Then restart the member.",
  },
  DatabasePathTooLong: {
    kind: "invalid",
    meaning: "The path of a database below the data directory has more than 200 bytes.",
    remedy: "Give the database a shorter path, or `exclude` it.",
  },
  DirectoryInUse: {
    kind: "conflict",
    meaning: "Another MetaMaster process uses this data directory.",
    remedy: "Stop the other process, or give this one a data directory of its own.",
  },
  ExcludeInvalid: {
    kind: "invalid",
    meaning: "A glob in `exclude` is invalid.",
    remedy: "Use paths relative to the data directory, for example `logs` or `**/*.pid`.",
  },
  ExtraFilesTooMany: {
    kind: "invalid",
    meaning: "The data directory has more than 100,000 files outside of databases.",
    remedy: "Add directories to `exclude` that the master doesn't need after a failover.",
  },
  FileChanged: {
    kind: "transient",
    meaning: "An immutable file changed while MetaMaster read it.",
    remedy:
      "MetaMaster retries. If this persists, a program other than the master writes to the directory.",
  },
  FollowerClosed: {
    kind: "invalid",
    meaning:
      "MetaMaster tried to keep applying the log to a disk that it had already handed to the master.",
    remedy: "This is a bug in MetaMaster. Please report it with MetaMaster's log output.",
  },
  ForeignDatabase: {
    kind: "invalid",
    meaning: "The database on the disk is not the one that the bucket holds under this name.",
    remedy: `To start a new cluster with the database on the disk, use another prefix. ${emptyDirectoryAdvice("To get the one from the bucket")}`,
  },
  ForeignFiles: {
    kind: "invalid",
    meaning:
      "The data directory has files, but none of the databases that are in the bucket. Nothing was changed.",
    remedy: "Correct `dataDirectory`, move the files away, or add them to `exclude`.",
  },
  GroupUnfinished: {
    kind: "fenced",
    meaning:
      "A file could not be read in the middle of a checkpoint, so this epoch can't continue.",
    remedy: "The member claims a new epoch and uploads again. If this repeats, check the disk.",
  },
  HistoryChanged: {
    kind: "corrupt",
    meaning: "A log entry changed after it was read.",
    remedy: "Another program is changing objects in the bucket. Find it before you continue.",
  },
  HistoryMismatch: {
    kind: "corrupt",
    meaning: "The log in the bucket is not the one that this disk belongs to.",
    remedy: `The bucket was emptied, rolled back or replaced. Restore its objects, or adopt this disk's databases into a new prefix. ${emptyDirectoryAdvice("If the bucket is right")}`,
  },
  HistoryReplaced: {
    kind: "invalid",
    meaning:
      "The prefix was emptied, rolled back or given to a new cluster while a command read it.",
    remedy:
      "Start the command again. Rows and slots that it has shown may no longer exist. So a consumer of the change stream must restore a new copy of the data, and continue at that copy's cursor.",
  },
  ImageIncomplete: {
    kind: "corrupt",
    meaning: "A database on this disk is incomplete, or has files that do not belong to it.",
    remedy:
      "MetaMaster does not start the master, and repairs the disk from the bucket. If this doesn't help, run `metamaster verify`.",
  },
  ImagePathInvalid: {
    kind: "corrupt",
    meaning: "The log refers to a file that is neither in a configured database nor an extra file.",
    remedy:
      "A program other than MetaMaster may have written the entry. If not, please report this.",
  },
  LocalDamaged: {
    kind: "corrupt",
    meaning:
      "A file on this disk is damaged, or the master has opened a database that lacks writes that are in the log.",
    remedy:
      "MetaMaster repairs the files from the bucket. Unless the power has failed, check the disk, and whether another program changes the data directory.",
  },
  ManifestMissing: {
    kind: "corrupt",
    meaning: "The CURRENT file of a database points to a MANIFEST that does not exist.",
    remedy: `The database on this disk is damaged. ${emptyDirectoryAdvice("To restore it from the bucket")}`,
  },
  ManifestShrank: {
    kind: "corrupt",
    meaning: "A MANIFEST became shorter.",
    remedy: "A program other than the master changed it. Let another member take over.",
  },
  NotInHistory: {
    kind: "invalid",
    meaning: "The disk holds databases, but the bucket has nothing yet to compare them with.",
    remedy: `MetaMaster retries, and compares them after the primary's first checkpoint. To start a cluster with these databases, use an empty prefix and set \`bootstrap.type: Adopt\` on every member. ${emptyDirectoryAdvice("To join without them")}`,
  },
  PathBlocked: {
    kind: "invalid",
    meaning: "A path that must be a directory is a symbolic link, a file or a device.",
    remedy:
      "Configure the real directory: MetaMaster does not follow symbolic links. If it is not a link, move it away.",
  },
  PebbleUnsupported: {
    kind: "invalid",
    meaning:
      "The data directory has a database of Pebble. Its files have RocksDB's names, but it is another storage engine. The disk is not damaged.",
    remedy:
      "Let the master use RocksDB, or run it without MetaMaster. If the master doesn't need that database after a failover, `exclude` it.",
  },
  RetentionExceeded: {
    kind: "transient",
    meaning:
      "The files that wait for their upload exceed `wal.maxRetained`, so the checkpoint starts again.",
    remedy: "Check the speed of the bucket, or raise `wal.maxRetained`.",
  },
  ShippingEnded: {
    kind: "invalid",
    meaning:
      "The master has stopped and all its data is in the bucket, so this epoch accepts no more writes.",
    remedy: "Ask the current primary.",
  },
  StateUnreadable: {
    kind: "corrupt",
    meaning: "The state file of this data directory is damaged.",
    remedy:
      "Nothing to do: MetaMaster compares the files with the bucket and repairs them, and moves data that only this disk has to quarantine.",
  },
  SyncFailed: {
    kind: "conflict",
    meaning: "Changes that this member has applied from the log could not be synced to its disk.",
    remedy:
      "MetaMaster returns to the last saved state and continues from there. If this persists, the disk is full or failing.",
  },
  TableCorrupt: {
    kind: "corrupt",
    meaning:
      "An object in the bucket differs from the file that the log describes, even after a second download.",
    remedy:
      "Restore the object from the bucket's versions, or from a member that has a file with the same sha256.",
  },
  TableMissing: {
    kind: "corrupt",
    meaning: "An object that the log refers to is missing from the bucket.",
    remedy:
      "Restore the object from the bucket's versions, or from a member that has a file with the same sha256.",
  },
  TargetAmbiguous: {
    kind: "invalid",
    meaning:
      "A time or `latest` fits more than one state, because a clock has gone back or two clusters write their backups to one prefix.",
    remedy:
      "Choose one of the candidates in the message: a slot with `--slot`, or a backup by its ID. `metamaster changes --after SLOT` shows the writes that follow a slot.",
  },
  TargetNotReached: {
    kind: "invalid",
    meaning: "The log ends before the requested slot.",
    remedy: "Run `metamaster log list` to see which slots exist.",
  },
  TargetTooOld: {
    kind: "invalid",
    meaning: "The requested point is older than the part of the log that the bucket still holds.",
    remedy:
      "Run `metamaster snapshot list` to see what can be restored. `retention` sets how much is kept.",
  },
  TrimmedAway: {
    kind: "conflict",
    meaning:
      "The log entries after this member's position were deleted, and a newer snapshot covers them.",
    remedy: "Nothing to do: the member continues from the newest snapshot.",
  },
  WalElsewhere: {
    kind: "invalid",
    meaning: "A database has its WALs in a directory that is not replicated.",
    remedy:
      "Set the master's `wal_dir` to a directory in the data directory that `exclude` doesn't match, and don't change it later.",
  },
  WalShrank: {
    kind: "corrupt",
    meaning: "A WAL became shorter than the part that is in the bucket.",
    remedy:
      "A program other than the master changed it. The member uploads nothing from this WAL until a checkpoint covers it.",
  },
  WalTorn: {
    kind: "transient",
    meaning:
      "A master that uses two-phase commit exited during its first write to a WAL, and left an incomplete record.",
    remedy:
      "Nothing to do. The primary steps down, and repairs the WAL before its master starts again.",
  },
  WritesDelayed: {
    kind: "transient",
    meaning:
      "New writes have waited for more than 2 s for the upload of extra files, of a compaction with a filter, or of any file while the bucket is unavailable. The message names the largest file, or the filter.",
    remedy:
      "If a failover doesn't need the file, add it to `exclude`, or create it outside the data directory. If the master's reads already hide all that the filter removes, add the filter to `harmlessFilters`.",
  },
  WritesNotInLog: {
    kind: "transient",
    meaning:
      "A backup or a restore has waited in vain for the log. The last acknowledged writes may be only in the tails of the primary and its successor, and neither member uploads them.",
    remedy:
      "Start one of the two members, and check that it reaches the bucket. If both are lost, add `--allow-stale` to take what the bucket has.",
  },
} satisfies Catalog;
