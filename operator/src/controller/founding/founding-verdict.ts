import { GOING_BACK_WARNING } from "../../../../api/src/going-back.ts";
import { CLUSTER_LABEL } from "../../../../api/src/labels.ts";
import {
  dataVolume,
  type FoundingStatus,
  type MetaMasterCluster,
  type Spec,
} from "../../../../crds/src/index.ts";
import { namespaceOf } from "../../objects/metadata.ts";
import { startsFromOwnBackups } from "../../objects/stores/store-access.ts";
import { sentences } from "../conditions/member-text.ts";
import type { CheckResult } from "./backup-check.ts";

// Decides whether the members may initialize a cluster in an empty prefix. A lost bucket looks like
// a new one, and a master that starts empty may tell its data nodes to delete every block.

/** URLs and errors are shortened, so that the command at the end of a message isn't cut off. */
const URL_CHARS_MAX = 120;
const ERROR_CHARS_MAX = 700;

export interface FoundingFacts {
  readonly cluster: MetaMasterCluster;
  /** Members of this resource have joined a cluster before. */
  readonly hasHadCluster: boolean;
  /** The result of the check for backups. Undefined if it has none yet, or isn't needed. */
  readonly check: CheckResult | undefined;
  /** The members that report data of a cluster on their volumes. */
  readonly withData: readonly string[];
  /** The members that have a volume, and don't say what is on it. */
  readonly silent: readonly string[];
  /** The prefix has entries or snapshots, but no `cluster.json`. */
  readonly hasLeftovers: boolean;
  /** All pods have the template of the spec, and new ones get it. */
  readonly isUpToDate: boolean;
  readonly nowMs: number;
}

/**
 * Returns whether the spec has backups, which must be checked for the data of a lost cluster before
 * a new one is initialized. That also applies to `Adopt`, which would take a single file from an
 * init container for data.
 */
export function needsBackupCheck({ backup }: Spec): boolean {
  return backup !== undefined;
}

/**
 * Decides whether the members may initialize a cluster in their empty prefix, so that a new cluster
 * never hides the loss of an earlier one. If they may not, the result usually says why and what to
 * do.
 */
export function foundingVerdict(facts: FoundingFacts): FoundingStatus {
  const { cluster, hasHadCluster, check, withData, silent, isUpToDate } = facts;
  const { spec } = cluster;
  const empty = `${spec.bucket.url.slice(0, URL_CHARS_MAX)} holds no cluster`;
  if (check?.type === "Intact") return { state: "Pending" };
  if (facts.hasLeftovers && withData.length === 0) {
    return status("HistoryLost", [
      `The history is lost: ${empty}, but still has objects of a log, so no cluster can be initialized there`,
      "If only cluster.json is lost, restore it from the bucket's versions",
      "If the last primary wrote them after the loss, move them out of the prefix. The members then continue by themselves",
    ]);
  }

  const isRestore = startsFromOwnBackups(spec);
  if (withData.length > 0 || (!isRestore && (hasHadCluster || check?.type === "Backups"))) {
    const first = [`The history is lost: ${empty}`, "First check spec.bucket.url and its endpoint"];
    return status("HistoryLost", [...first, ...backupsText(facts), ...remedy(facts)]);
  }

  if (needsBackupCheck(spec) && !isRestore && check?.type !== "None") {
    const rule = `${empty}. The members initialize one only if spec.backup.bucket has no backups`;
    return check?.type === "Error"
      ? status("CheckFailed", [
          rule,
          "The check for them fails, and is repeated",
          check.message.slice(0, ERROR_CHARS_MAX),
        ])
      : status("Pending", [rule, "A Job checks that"]);
  }

  if (isRestore && silent.length > 0) {
    return status("Pending", [
      `${empty}. The backup is restored once all members report an empty volume`,
      `Waiting for ${silent.join(", ")}`,
      "To check a volume that has no pod, raise spec.replicas",
      `If a volume is lost or not needed, run: ${discardCommand(cluster, silent)}`,
    ]);
  }

  if (!isUpToDate) {
    return status("Pending", [
      `${empty}. The members initialize one once all pods have the current spec`,
      ...manualUpdateAdvice(cluster),
    ]);
  }
  return { state: "Allowed" };
}

/** Returns advice to delete the pods by hand, if `spec.update` keeps the operator from doing so. */
function manualUpdateAdvice(cluster: MetaMasterCluster): string[] {
  const { paused, policy } = cluster.spec.update;
  if (!paused && policy !== "OnDelete") return [];
  const command = `kubectl delete pod -n ${namespaceOf(cluster)} -l ${CLUSTER_LABEL}=${cluster.metadata.name}`;
  return [`Because of spec.update, the operator doesn't replace the pods. Run: ${command}`];
}

/**
 * Builds a status whose message joins `texts` as sentences. A quoted command at the end gets no
 * period.
 */
function status(state: FoundingStatus["state"], texts: readonly string[]): FoundingStatus {
  return { state, message: sentences(texts).replace(/'\.$/, "'").slice(0, 1024) };
}

/** Describes what is known about the backups, in at most one sentence. */
function backupsText({ cluster: { spec }, check, nowMs }: FoundingFacts): string[] {
  if (spec.backup === undefined) return ["The resource has no spec.backup"];
  const url = spec.backup.bucket.url.slice(0, URL_CHARS_MAX);
  if (check === undefined) {
    return startsFromOwnBackups(spec) ? [] : [`A Job looks for backups in ${url}`];
  }
  if (check.type === "Error") {
    return [`The backups can't be read: ${check.message.slice(0, ERROR_CHARS_MAX / 2)}`];
  }
  if (check.type !== "Backups") return [`${url} has no backups`];

  const { newest = "unreadable", timeMs } = check;
  const time = Number.isNaN(timeMs)
    ? ""
    : `, from ${new Date(timeMs).toISOString().slice(0, 19)}Z (${ageText(nowMs - timeMs)} old)`;
  return [`The newest backup in ${url} is ${newest}${time}`];
}

/** Formats an age in whole minutes, hours or days, because each change of the status is a write. */
function ageText(ms: number): string {
  const minutes = Math.floor(ms / 60_000);
  if (minutes < 1) return "less than 1 min";
  if (minutes < 120) return `${minutes} min`;
  return minutes < 48 * 60 ? `${Math.floor(minutes / 60)} h` : `${Math.floor(minutes / 1440)} days`;
}

/**
 * Returns the sentences that tell the user how to recover after the bucket has lost the cluster.
 */
function remedy({ cluster, hasHadCluster, check, withData }: FoundingFacts): string[] {
  const { metadata, spec } = cluster;
  if (withData.length > 0) {
    return [
      `The volumes of ${withData.join(", ")} may have the newest data: keep them, and see docs/operations/recovery.md`,
      `Only if they are lost too, run: ${discardCommand(cluster, withData)}`,
    ];
  }
  if (spec.backup === undefined || check?.type === "None") {
    return [
      "Set spec.replicas to 0 while you restore the bucket's objects from their versions. To start again without them, delete the resource and create it again",
    ];
  }
  if (check?.type !== "Backups") return [];

  const patch = JSON.stringify([
    { op: "add", path: "/spec/bootstrap/from", value: { backup: "latest" } },
  ]);
  const how = hasHadCluster ? "create the resource again with" : "set";
  return [
    `To start without it, ${how} another spec.backup.bucket.url`,
    GOING_BACK_WARNING,
    `To restore it, run: kubectl patch mmc ${metadata.name} -n ${namespaceOf(cluster)} --type=json -p '${patch}'`,
  ];
}

/**
 * Builds the kubectl command that deletes the volumes and pods of these members. It lists the
 * claims first, so that the new pods get new volumes.
 */
function discardCommand(cluster: MetaMasterCluster, members: readonly string[]): string {
  const objects = [
    ...members.map((name) => `pvc/${dataVolume(cluster.spec)}-${name}`),
    ...members.map((name) => `pod/${name}`),
  ];
  return `kubectl delete -n ${namespaceOf(cluster)} ${objects.join(" ")}`;
}
