import type { Catalog } from "./catalog.ts";

/** The errors of the process, its settings and its commands, in alphabetical order. */
export const appErrorCodes = {
  AddressInUse: {
    kind: "invalid",
    meaning:
      "Another process uses the address in `http.address`, `peer.address` or `proxy[N].listen`.",
    remedy: "Stop that process, or choose another port. Port 0 picks a free one.",
  },
  AssertionFailed: {
    kind: "invalid",
    meaning:
      "An internal consistency check of MetaMaster has failed. The member stops its master and starts again.",
    remedy: "This is a bug in MetaMaster. Please report it with MetaMaster's log output.",
  },
  CertificateInvalid: {
    kind: "invalid",
    meaning: "The certificate in `http.tlsDirectory` has expired, or can't be used.",
    remedy: "Correct the files; MetaMaster reloads them when they change.",
  },
  ConfigInvalid: {
    kind: "invalid",
    meaning: "The configuration has errors. The message lists all of them.",
    remedy: "Correct the listed settings; docs/reference/config.md describes all of them.",
  },
  ConfigMissing: {
    kind: "invalid",
    meaning: "The configuration file can't be read.",
    remedy:
      "Give its path with --config FILE or the variable METAMASTER_CONFIG; the default is ./metamaster.yaml. For a new cluster, `metamaster init` writes it. To join one, copy the file from a member.",
  },
  CopySourceInUse: {
    kind: "conflict",
    meaning: "The old volumes were not copied, because a process still uses them.",
    remedy: "Stop the old master and anything else that writes to its volumes, and copy again.",
  },
  CopySourceInvalid: {
    kind: "invalid",
    meaning:
      "The volumes to adopt have no RocksDB database, or a file whose name is not valid UTF-8.",
    remedy:
      "Check that these are the volumes with the master's data, and that the master has created its database.",
  },
  CopyTargetTooSmall: {
    kind: "invalid",
    meaning: "The new volume has too little space or too few inodes for the old volumes' data.",
    remedy: "Use a larger volume. Leave room for the data to grow, and for compactions.",
  },
  CopyUnfinished: {
    kind: "invalid",
    meaning:
      "A member refuses its data directory, because the copy of the old volumes into it failed or was interrupted.",
    remedy:
      "Repeat the adoption, which copies the data again. The old volumes are unchanged. Don't remove the folder by hand, because the member would then start with a part of the data.",
  },
  DirectoryRemoved: {
    kind: "invalid",
    meaning: "`.metamaster` or the whole data directory was removed while the member was running.",
    remedy:
      "Find out what removed it. Then start the member again: it repairs its files from the bucket.",
  },
  DrillFailed: {
    kind: "invalid",
    meaning:
      "In a drill, the master did not open the restored copy, did not become healthy on it, or failed your check.",
    remedy:
      "A failover may fail in the same way. Read the master's output, and check which files the copy lacks. In a drill the master can't reach other services.",
  },
  HistoryMissing: {
    kind: "invalid",
    meaning: "The bucket has no cluster, log entry or snapshot of the kind that the command needs.",
    remedy:
      "See what the bucket holds with `metamaster log list` and `metamaster snapshot list`. Old entries may have been deleted, as set by `retention`.",
  },
  HttpAddressInvalid: {
    kind: "invalid",
    meaning: "The member can't listen on `http.address`.",
    remedy:
      "Use an address of this machine, e.g. 127.0.0.1:8401, and a port that this user may open.",
  },
  HttpBodyTooLarge: {
    kind: "invalid",
    meaning: "The request body is too large.",
    remedy: "See docs/reference/http.md for what the call accepts.",
  },
  HttpForbidden: {
    kind: "invalid",
    meaning:
      "The member refused a request that changes something, because it lacks the member's token or came from another machine or a web page. With `http.tlsDirectory`, it also refuses requests from other machines that lack a valid client certificate.",
    remedy:
      "Use the command line on the member's machine or in its pod, as the member's user or root. From another machine, use a certificate that the CA in `ca.crt` has signed.",
  },
  HttpNotFound: {
    kind: "invalid",
    meaning: "The HTTP path does not exist.",
    remedy: "See docs/reference/http.md.",
  },
  HttpRequestInvalid: {
    kind: "invalid",
    meaning: "A request parameter is invalid.",
    remedy: "Correct the request. docs/reference/http.md describes the call.",
  },
  Interrupted: {
    kind: "transient",
    meaning: "A signal stopped the command before it was done.",
    remedy: "Run the same command again; a restore continues where it stopped.",
  },
  IsolationUnavailable: {
    kind: "invalid",
    meaning:
      "`metamaster drill` can't create the Linux namespaces that isolate the drill's master from your real data.",
    remedy:
      "Install util-linux and mount, and run the drill as root on a machine or in a privileged container. The master was not started.",
  },
  LeaveRefused: {
    kind: "conflict",
    meaning:
      "`metamaster leave` has not ended the cluster, because it can't be sure that this data directory is part of the cluster, and would have the newest data.",
    remedy:
      "Stop all members, the primary last. Then run `metamaster leave` on the member that was primary last.",
  },
  MasterUnreachable: {
    kind: "transient",
    meaning: "The master refuses the connections of the sidecar's proxy.",
    remedy: "Check that the master has started, and that it listens on `proxy[0].master`.",
  },
  MasterUnsuited: {
    kind: "invalid",
    meaning:
      "`metamaster init` or the check before a cutover has found that `durability: OnReply` can't protect the master's writes. No cluster was initialized.",
    remedy:
      "Remove the cause, or choose another `durability`: `OnSync` if the master syncs each write, or `Async` if it calls the barrier or a failover may lose the last writes.",
  },
  MemberUnreachable: {
    kind: "transient",
    meaning: "The local member does not answer over HTTP.",
    remedy:
      "Start it with `metamaster run` and this configuration. If it is running, check that it has the same `dataDirectory` and `http.address`. If its data disk has failed, the configuration file may be unreadable too. In that case, put a copy of that file on another disk, and run your command with it in the member's container.",
  },
  MemoryLow: {
    kind: "invalid",
    meaning:
      "A command of the kubectl plugin stopped, because the member's container has too little free memory.",
    remedy:
      "Stop other commands in this pod, or raise the memory limit of the container `metamaster`. Or run `metamaster` on another machine that can read the bucket.",
  },
  NativeCodeMissing: {
    kind: "invalid",
    meaning:
      "A compiled file that `durability: OnSync`, `durability: OnReply` or `gate: HoldProcess` needs is missing or can't be used.",
    remedy:
      "Install gcc, and run `make install` again, with no spaces in the installation path (`PREFIX`). With `durability: Async`, which protects only a master that calls the barrier, no such file is needed.",
  },
  NothingObserved: {
    kind: "invalid",
    meaning:
      "`metamaster init` saw no database or no writes while it observed the master. It has neither written a configuration file nor initialized a cluster.",
    remedy:
      "Run it again and send writes for a few seconds. To continue without observed writes, choose `durability` with --set.",
  },
  OutputFailed: {
    kind: "invalid",
    meaning: "A command can't write to its standard output, so the output is incomplete.",
    remedy: "Check the free space of the file or device that the output goes to.",
  },
  ProxyAddressInvalid: {
    kind: "invalid",
    meaning: "The member can't listen for clients on `proxy[N].listen`.",
    remedy: "Use an address of this machine and a port that this user may open.",
  },
  ReloadFailed: {
    kind: "invalid",
    meaning:
      "A running member can't reload its files with credentials, keys or settings, or can't renew a token. The last good version stays in use.",
    remedy: "Correct the files, or repair the token service, before a restart.",
  },
  SyncSocketInvalid: {
    kind: "invalid",
    meaning:
      "The member can't create the Unix socket through which the library in the master reaches the sidecar.",
    remedy:
      "Use a directory with a shorter path, on a file system that supports sockets: the path of a socket can have at most 107 bytes.",
  },
  TargetNotEmpty: {
    kind: "invalid",
    meaning: "The directory to restore or copy into is not empty.",
    remedy: "Give --to an empty or new directory.",
  },
  TaskStalled: {
    kind: "transient",
    meaning: "A background task of the member has stopped making progress.",
    remedy: "Check that the disk and the mounted volumes respond.",
  },
  TooManyConsumers: {
    kind: "transient",
    meaning: "`metamaster changes --listen` already serves as many streams as it can.",
    remedy: "Disconnect a consumer, or start another process on another port.",
  },
  Unexpected: {
    kind: "invalid",
    meaning: "MetaMaster failed in an unexpected way.",
    remedy: "This is a bug in MetaMaster. Please report it with MetaMaster's log output.",
  },
  UsageInvalid: {
    kind: "invalid",
    meaning: "The command line is invalid.",
    remedy: "See `metamaster help COMMAND`.",
  },
} satisfies Catalog;
