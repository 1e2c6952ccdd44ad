import type { Catalog } from "./catalog.ts";

/** The errors of the file system, in alphabetical order. */
export const fileErrorCodes = {
  CrossDevice: {
    kind: "invalid",
    meaning: "Two directories that must share hard links are on different file systems or mounts.",
    remedy:
      "Put everything in the data directory on one volume with one mount, or `exclude` the other mount. A bind mount or a `subPath` of the same volume counts as a separate mount.",
  },
  DiskFull: {
    kind: "transient",
    meaning:
      "The disk is full, or the quota is used up. A disk also counts as full if the master writes nothing and less than 64 MiB is free (2 % on a small disk).",
    remedy:
      "Free some space, or enlarge the volume. A running member then continues by itself; run an interrupted command again.",
  },
  DiskHangs: {
    kind: "transient",
    meaning: "A write to the data directory hangs.",
    remedy:
      "Check the kernel log and the volume: the device may be detached, frozen or overloaded.",
  },
  FileDenied: {
    kind: "invalid",
    meaning: "The operating system denied access to a file or directory.",
    remedy:
      "The sidecar needs to read and write the data, database and WAL directories. Check their owner, permissions and mount options.",
  },
  FileExists: {
    kind: "conflict",
    meaning: "A file that MetaMaster wants to create already exists.",
    remedy: "Check the file. MetaMaster never overwrites a file that it didn't write.",
  },
  FileNotFound: {
    kind: "invalid",
    meaning: "A file or directory is missing.",
    remedy:
      "Check the path. If you didn't remove the file, this is a bug in MetaMaster: please report it with MetaMaster's log output.",
  },
  FileSystemFailure: {
    kind: "transient",
    meaning: "The operating system reported an I/O error.",
    remedy:
      "MetaMaster retries. If this persists, check the kernel log: the device may be failing.",
  },
  FileSystemUnsupported: {
    kind: "invalid",
    meaning: "A file system lacks something that a member needs, such as hard links or sockets.",
    remedy:
      "Put the data directory and the databases on a local file system such as ext4 or XFS. SMB, FAT and some FUSE file systems support neither hard links nor sockets.",
  },
  FileTooLarge: {
    kind: "invalid",
    meaning: "A file is larger than anything that MetaMaster expects there.",
    remedy: "Another program wrote it. Check the file before you continue.",
  },
} satisfies Catalog;
