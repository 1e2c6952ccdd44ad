import { GOING_BACK_WARNING } from "../../../../api/src/going-back.ts";
import { KEEP_DISK, emptyDirectoryAdvice } from "../only-copy.ts";
import type { Catalog } from "./catalog.ts";

/** The errors of the log and of the cluster's identity, in alphabetical order. */
export const logErrorCodes = {
  ChainBroken: {
    kind: "corrupt",
    meaning: "A log entry does not continue the log that this member has applied.",
    remedy:
      "MetaMaster compares the member's data with the bucket and repairs what differs. If this repeats, run `metamaster verify`.",
  },
  ClusterCopied: {
    kind: "invalid",
    meaning: "The prefix holds an encrypted cluster that was created at another URL.",
    remedy:
      "If you have moved or replicated that cluster to this prefix, set `bucket.originalUrl` to the URL where it was created. Otherwise its objects have replaced yours: restore them from the bucket's versions.",
  },
  ClusterDeleted: {
    kind: "invalid",
    meaning: "The cluster's prefix was emptied, or the bucket has lost its objects.",
    remedy: `If you deleted the cluster, stop the member. Otherwise stop all members, and restore the bucket's objects. ${KEEP_DISK} ${emptyDirectoryAdvice("For a new cluster under the same prefix")}`,
  },
  ClusterEnded: {
    kind: "invalid",
    meaning:
      "The prefix holds a cluster that `metamaster leave` has ended, so no member may serve it.",
    remedy:
      "The master now runs without MetaMaster, on the data directory that the message names. Stop any remaining members. For a new cluster, use another prefix. `metamaster restore` can still read the ended cluster and its backups.",
  },
  ClusterExists: {
    kind: "invalid",
    meaning: "A cluster can't be initialized, because the prefix already holds one.",
    remedy:
      "To join it, copy the configuration of one of its members and use `metamaster run`. For a new cluster, use another prefix.",
  },
  ClusterFileCorrupt: {
    kind: "corrupt",
    meaning: "The object `cluster.json` is damaged, or MetaMaster did not write it.",
    remedy:
      "A running primary stores it again within about 30 s. Otherwise restore an earlier version of the object, or use another prefix.",
  },
  ClusterMissing: {
    kind: "invalid",
    meaning:
      "The object `cluster.json` is missing from the prefix, although the prefix has a log or this member's data belongs to a cluster.",
    remedy: `Check \`bucket.url\`. If only \`cluster.json\` is lost, a running primary stores it again within about 30 s; otherwise restore it from the bucket's versions. If the bucket has lost everything, this disk is newer than any backup. ${KEEP_DISK}`,
  },
  ClusterNameDiffers: {
    kind: "invalid",
    meaning: "The prefix belongs to a cluster with another name.",
    remedy:
      "Check `bucket.url`. To join that cluster, use its name as `cluster`, or as the name of the resource. To copy its data into a cluster with a new name, use another prefix and `bootstrap.from`.",
  },
  ClusterNotFounded: {
    kind: "transient",
    meaning: "The prefix holds no cluster, and this member is not allowed to initialize one.",
    remedy:
      "Check `bucket.url`, and that a shared folder is mounted. To initialize a new cluster, use `metamaster init`, or start one member once with `--set bootstrap.type=New`.",
  },
  Fenced: {
    kind: "fenced",
    meaning: "Another member has taken over, so this one can no longer write in its epoch.",
    remedy:
      "This member now follows the log. This error also occurs if an object that no member can read has taken the next slot of the log. In that case the members halt and report that object.",
  },
  ForeignCluster: {
    kind: "invalid",
    meaning: "The prefix in the bucket belongs to another cluster.",
    remedy: `Check \`bucket.url\`: every cluster needs a prefix of its own. ${emptyDirectoryAdvice("To join the cluster in the bucket")}`,
  },
  HistoryLost: {
    kind: "transient",
    meaning:
      "The prefix holds no cluster, but backups show that there was one. MetaMaster does not initialize a new cluster in its place, except from these backups.",
    remedy: `Check \`bucket.url\`, and that a shared folder is mounted. A new cluster or a copy needs a \`backup.bucket.url\` of its own. If the bucket is lost, the disk of a member may have newer data than any backup. ${KEEP_DISK} If no disk has newer data, restore a backup. ${GOING_BACK_WARNING} Then stop one member and run \`metamaster bootstrap --backup latest\` there, or on Kubernetes add \`bootstrap: { from: { backup: latest } }\` to the resource.`,
  },
  LogGap: {
    kind: "corrupt",
    meaning: "A log entry is missing, and no snapshot covers the gap.",
    remedy:
      "Restore the object from the bucket's versions. Only MetaMaster may delete objects under log/, so find out what deleted this one.",
  },
  LogKeyInvalid: {
    kind: "corrupt",
    meaning: "An object under `log/` does not have the name of a log entry.",
    remedy:
      "Another program has written under log/. Move the object away, and give MetaMaster a prefix of its own.",
  },
  ObjectsLost: {
    kind: "transient",
    meaning: "Objects that a restore needs are missing from the bucket, or are damaged.",
    remedy:
      "The primary repairs the bucket by itself. Find out what deleted or changed the objects: a lifecycle rule, a failover to an asynchronous replica, a failing store, or a person.",
  },
  SlotVanished: {
    kind: "transient",
    meaning: "A log entry disappeared between two reads.",
    remedy:
      "MetaMaster retries. If this persists, the store is not consistent, or another program deletes objects under the prefix.",
  },
  SnapshotIncomplete: {
    kind: "conflict",
    meaning:
      "A snapshot was not written, because an object that it needs is missing or about to be deleted.",
    remedy:
      "The next checkpoint writes another one. If this persists, please report it with MetaMaster's log output.",
  },
  TrimRefused: {
    kind: "conflict",
    meaning:
      "Garbage collection did not delete old objects, because a snapshot or a member still needs them.",
    remedy:
      "MetaMaster tries again later. If the message mentions a snapshot that the store refuses to return, make it readable or remove it. If the error persists for any other reason, please report it with MetaMaster's log output.",
  },
} satisfies Catalog;
