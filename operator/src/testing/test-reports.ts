import type { Problem } from "../../../api/src/problems.ts";
import type { BacklogStatus } from "../../../api/src/status.ts";
import { problemFrom } from "../../../sidecar/src/base/testing/test-problems.ts";
import type { MemberReport } from "../members/status-client.ts";

/** What a primary reports about its writes with the default `durability`. */
export const writesProtected = { acknowledgedWrites: { durable: true, reason: "OnReply" } };

// What a sidecar reports in the usual failures.

const NO_ANSWER = "Could not read log/9 in s3://bucket/meta: no answer within 5000 ms.";
const NO_SPACE = "Could not write to /data/meta/000012.sst: no space is left on the device.";

export const notDurable = problemFrom(
  "Log",
  "BucketTimeout",
  "Slot 76 is not in the bucket yet: Could not create log/76 in s3://bucket/meta: no answer within 5000 ms.",
);
export const bucketTimeout = problemFrom("Bucket", "BucketTimeout", NO_ANSWER);
export const cantConnect = problemFrom(
  "Sync",
  "BucketTimeout",
  `Can't connect to the bucket, retrying: ${NO_ANSWER}`,
);
export const cantRead = problemFrom(
  "Follow",
  "BucketTimeout",
  `Can't follow the log at slot 8, retrying: ${NO_ANSWER}`,
);
export const cantRestore = problemFrom(
  "Sync",
  "DiskFull",
  `Can't reconcile the disk with the log, retrying: ${NO_SPACE}`,
);
export const cantApply = problemFrom(
  "Follow",
  "DiskFull",
  `Can't follow the log at slot 8, retrying: ${NO_SPACE}`,
);
export const cantSave = problemFrom(
  "Disk",
  "DiskFull",
  `Can't save the state of this disk, retrying: ${NO_SPACE}`,
);
export const cantShip = problemFrom(
  "Shipping",
  "DiskFull",
  `Can't retain the WALs, retrying: ${NO_SPACE}`,
);
export const badCredentials = problemFrom(
  "Files",
  "ReloadFailed",
  "The store rejects the new credentials.",
);
export const cantCollect = problemFrom(
  "Retention",
  "BucketTimeout",
  `Can't delete old history, retrying: ${NO_ANSWER}`,
);
export const cantWatchPod = problemFrom(
  "Pod",
  "KubeUnavailable",
  "Can't watch this pod, retrying: the connection was refused.",
);
export const ledElsewhere = problemFrom(
  "Takeover",
  "LedElsewhere",
  "This member can't become primary: This is a copy. The cluster belongs to the namespace a, where meta-0 of epoch 4 is the last primary. For a trial, use a new prefix.",
);

export const notFounded = problemFrom(
  "Sync",
  "ClusterNotFounded",
  "Can't connect to the bucket, retrying: s3://bucket/meta holds no cluster.",
);

/** A member whose volume has data, after its prefix was emptied. */
export const clusterDeleted: Partial<MemberReport> = {
  halt: {
    reason: "ClusterDeleted",
    code: "ClusterDeleted",
    details: { hasLog: false },
    remedy: "Do.",
  },
};

export function having(...problems: readonly Problem[]): Partial<MemberReport> {
  return { problems };
}

/** A standby, once it has not read the log for 10 s. */
export const standbyWithoutBucket: Partial<MemberReport> = {
  problems: [cantRead, bucketTimeout],
  canTakeOver: false,
  ineligibleReason: "LogUnread",
};

export const standbyOfOtherCluster: Partial<MemberReport> = {
  problems: [ledElsewhere],
  canTakeOver: false,
  ineligibleReason: "LedElsewhere",
};

const backlog = { bytes: 1 << 28, maxBytes: 1 << 30, ageSeconds: 600, roomSeconds: 1800 };

/** A primary whose writes continue on its own disk and that of `successor`, without the bucket. */
export function withBacklog(
  successor: string,
  changes: Partial<BacklogStatus> = {},
): Partial<MemberReport> {
  return {
    problems: changes.isUploading === true ? [] : [notDurable],
    successor: {
      member: successor,
      hasTails: true,
      backlog: { ...backlog, isUploading: false, ...changes },
    },
    ship: { durableLagSeconds: 600, successorLagSeconds: 0.01 },
  };
}
