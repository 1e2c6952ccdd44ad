import type { Catalog } from "./catalog.ts";

/** The errors about RocksDB's formats and our own, in alphabetical order. */
export const formatErrorCodes = {
  BlobReferencesInWal: {
    kind: "invalid",
    meaning:
      "A WAL refers to a blob file that is not in the MANIFEST yet (blob direct write, stacked BlobDB), or OPTIONS enables blob direct write.",
    remedy:
      "Turn off blob direct write in the master's options. Blob files from flushes and compactions are supported.",
  },
  CompressionCorrupt: {
    kind: "corrupt",
    meaning: "Data that was compressed with zstd is damaged.",
    remedy:
      "MetaMaster did not use the damaged data. Run `metamaster verify --deep` to find the damaged objects.",
  },
  CurrentFileInvalid: {
    kind: "corrupt",
    meaning: "The CURRENT file of a database does not contain the name of a MANIFEST.",
    remedy:
      "Check the path in the configuration. If it is right, the database is damaged: restore it from the bucket.",
  },
  EntryCorrupt: {
    kind: "corrupt",
    meaning: "A log entry is damaged.",
    remedy:
      "If this persists, restore the object from the bucket's versions, or restore an older snapshot into a new prefix. Removing the object loses the writes in it, so do that only if another program has put it into an empty slot.",
  },
  EntryInvalid: {
    kind: "invalid",
    meaning: "MetaMaster was about to write an invalid log entry.",
    remedy: "This is a bug in MetaMaster. Please report it with MetaMaster's log output.",
  },
  EntryTooLarge: {
    kind: "invalid",
    meaning: "MetaMaster was about to write a log entry above the size limit.",
    remedy: "This is a bug in MetaMaster. Please report it with MetaMaster's log output.",
  },
  FilesElsewhere: {
    kind: "invalid",
    meaning:
      "An SST file is not in the database's directory: it is in another one (db_paths, cf_paths), or it was deleted.",
    remedy:
      "If the master sets db_paths or cf_paths, remove these options: all SST files must be in the database's directory. To get a deleted file back, fail over.",
  },
  FormatTooNew: {
    kind: "invalid",
    meaning:
      "A later version of MetaMaster has written an object, a file or a message in a format that this version can't read.",
    remedy:
      "Upgrade MetaMaster here at least to the version that wrote it. The data is not damaged, so don't delete it, unless another cluster has left it in this prefix.",
  },
  HistoryInvalid: {
    kind: "corrupt",
    meaning: "A log entry is inconsistent with the entries before it.",
    remedy:
      "MetaMaster did not apply any part of the entry. Run `metamaster verify` and report its output: this is a bug in the member that wrote the entry.",
  },
  ManifestCorrupt: {
    kind: "corrupt",
    meaning: "A MANIFEST is damaged.",
    remedy:
      "RocksDB can't open this database either. Check the disk, then restore the database from the bucket.",
  },
  ManifestUnsupported: {
    kind: "invalid",
    meaning: "A MANIFEST uses a feature that this version of MetaMaster does not know.",
    remedy: "Upgrade MetaMaster, or turn the feature off in the master's options.",
  },
  SnapshotCorrupt: {
    kind: "corrupt",
    meaning: "A snapshot is damaged.",
    remedy:
      "MetaMaster never uses a damaged snapshot. An older snapshot and the log hold the same data. If there is no older one, restore the object from the bucket's versions.",
  },
  SnapshotTooLarge: {
    kind: "invalid",
    meaning: "A snapshot has more files than the format allows.",
    remedy: "Add files to `exclude` that the master doesn't need after a failover.",
  },
  WalCorrupt: {
    kind: "corrupt",
    meaning: "A WAL is damaged.",
    remedy:
      "Check the disk: the master could not recover beyond this point either. Replication continues after the next checkpoint.",
  },
  WalRecordCorrupt: {
    kind: "corrupt",
    meaning: "A WAL record can't be decompressed.",
    remedy: "Check the disk.",
  },
  WalRecordUnsupported: {
    kind: "invalid",
    meaning: "A WAL uses a feature that MetaMaster can't replicate.",
    remedy: "Upgrade MetaMaster, or turn the feature off in the master's options.",
  },
  WriteBatchCorrupt: {
    kind: "corrupt",
    meaning: "A write batch in a WAL is damaged.",
    remedy: "Check the disk.",
  },
  WriteBatchUnsupported: {
    kind: "invalid",
    meaning:
      "A write batch in a WAL has an operation that this version of MetaMaster does not know.",
    remedy: "Upgrade MetaMaster.",
  },
  WritePolicyUnsupported: {
    kind: "invalid",
    meaning: "The change stream can't show write-prepared or write-unprepared transactions.",
    remedy:
      "Use the write-committed policy, or select other databases with `--database`. Replication is not affected.",
  },
} satisfies Catalog;
