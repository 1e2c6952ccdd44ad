/**
 * Turns a member's status into the text and the exit code of `metamaster status`. The status may
 * come from a member of another version, so the functions here take it as untyped JSON and check
 * each field.
 */
import { describeAwaitedFile } from "../../../../api/src/awaited-file.ts";
import { describeBacklog, tailsTakeWrites, type WritePath } from "../../../../api/src/backlog.ts";
import {
  bucketFailure,
  errorApartFromBucket,
  firstError,
  type Problem,
} from "../../../../api/src/problems.ts";
import {
  memberListSchema,
  shipSchema,
  statusSchema,
  type ClusterMember,
  type MasterStart,
} from "../../../../api/src/status.ts";
import { isObject } from "../../base/text/json.ts";
import { approximateDuration, approximateSize } from "../../runtime/config/units.ts";
import { exitCodes } from "./exit-codes.ts";
import { requestsRows, sumRequests, type ClusterRequests } from "./requests-text.ts";
import { successorLagText } from "./successor-text.ts";
import { downtimeMs, phasesOf, TAKEOVER_PHASES } from "../../../../api/src/takeover.ts";

type Fields = Record<string, unknown>;

/** The labels of the rows of `metamaster status`. docs/reference/status.md explains each one. */
export const STATUS_LABELS = [
  "cluster",
  "member",
  "role",
  "primary",
  "master",
  "health",
  "position",
  "tables",
  "lag",
  "BACKLOG",
  "delayed",
  "UPLOADING",
  "retained",
  "checkpoint",
  "durability",
  "UNPROVEN",
  "NOT PROTECTED",
  "caution",
  "members",
  "NO PRIMARY",
  "PRIMARY",
  "NO STANDBY",
  "successor",
  "WAITING",
  "takeover",
  "last undo",
  "backup",
  "BACKUP",
  "requests",
  "files",
  "DAMAGED",
  "LOST",
  "quarantine",
  "error",
  "warning",
  "waiting",
  "HALTED",
] as const;

/** One line of the status. A row without a label continues the row before it. */
type Row = [label: (typeof STATUS_LABELS)[number] | "", value: string];

/** What a standby without an error waits for before it can take over, by `ineligibleReason`. */
const WAITING: Readonly<Record<string, string>> = {
  AdoptionPending:
    "for the first upload of the cluster's data. If you initialized the cluster with `metamaster init` or `metamaster bootstrap`, let that command finish, and then start `metamaster run` on the same machine.",
  LogUnread: "for the log. This member has not completed a read of it for a while.",
  MasterLoading:
    "for the master to load its state. Until then this member can't take over. If the load doesn't end, check the master's output, and that `exclude` matches nothing that the master loads from.",
};

const NO_STANDBY: Row = [
  "NO STANDBY",
  "No member could take over from the primary. If a standby is listed, its own status says why. Otherwise start `metamaster run` on another machine.",
];

/** Formats a member's status as the text output of `metamaster status`, with one row per line. */
export function statusText(status: Fields): string {
  // A halted member's reason appears in the `HALTED` row instead.
  const reason = isObject(status["halt"]) ? "" : `: ${fieldText(status["reason"])}`;
  const rows: Row[] = [
    ["cluster", `${fieldText(status["cluster"])} in ${fieldText(status["bucket"])}`],
    ["member", fieldText(status["member"])],
    ["role", `${fieldText(status["role"])} since ${fieldText(status["since"])}${reason}`],
    ["primary", `${fieldText(status["primary"])}, epoch ${fieldText(status["epoch"])}`],
    ...masterRows(status),
    ...positionRows(status),
    ...backlogRows(status),
    ...protectionRows(status),
    ...memberRows(status),
    ...takeoverRows(status),
    ...undoRows(status),
    ...backupRows(status),
    ...requestsRows("requests", requestsOf(status)),
    ...verificationRows(status["verification"]),
  ];

  const quarantines = quarantinesText(status["quarantines"]);
  if (quarantines !== undefined) rows.push(["quarantine", quarantines]);
  const problems = problemsOf(status);
  for (const { severity, message } of problems) {
    rows.push([severity === "Warning" ? "warning" : "error", message]);
  }
  const waiting = WAITING[fieldText(status["ineligibleReason"])];
  if (waiting !== undefined && firstError(problems) === undefined) rows.push(["waiting", waiting]);
  rows.push(...haltRows(status["halt"]));

  return rows.map(([name, value]) => `${name.padEnd(10)} ${value}`).join("\n");
}

/**
 * Chooses the exit code of `metamaster status`. It is 0 only for a member that does its job and
 * shows no error, in a cluster that can fail over. Other codes say that the member has halted,
 * doesn't work or has unprotected writes, that the cluster lacks a working primary, a standby or
 * its bucket, or that the newest backup is unreadable or from another cluster. Having no backup yet
 * doesn't change the code.
 */
export function statusExitCode(status: Fields): number {
  if (status["role"] === "Halted") return exitCodes.halted.code;
  if (masterStartOf(status).elapsedMs !== undefined) return exitCodes.notWorking.code;
  if (lacksProof(status["acknowledgedWrites"]) || isInFirstUpload(status)) {
    return exitCodes.unprotected.code;
  }

  const isDamaged = verificationRows(status["verification"]).some(([name]) => name === "DAMAGED");
  const hasError = isDamaged || failsClients(status) || successorError(status) !== undefined;
  if (hasError || !isWorking(status)) return exitCodes.notWorking.code;

  const lacksBucket =
    backlogText(status) !== undefined || firstError(problemsOf(status)) !== undefined;
  const isLacking =
    lacksBucket ||
    clusterProblemRow(status) !== undefined ||
    backupRows(status)[0]?.[0] === "BACKUP";
  return isLacking ? exitCodes.noStandby.code : exitCodes.ok.code;
}

/**
 * Returns whether the member reports an error, or its writes wait behind a backlog. An error of the
 * bucket doesn't count while the tails take the writes.
 */
function failsClients(status: Fields): boolean {
  const problems = problemsOf(status);
  if (tailsTakeWrites(writePathOf(status))) return errorApartFromBucket(problems) !== undefined;
  return firstError(problems) !== undefined || backlogText(status) !== undefined;
}

/** Reads the fields of a status that say where a primary's writes go. */
function writePathOf(status: Fields): WritePath {
  const { successor, ship } = status;
  return {
    problems: problemsOf(status),
    successor: statusSchema.shape.successor.safeParse(successor).data,
    ship: shipSchema.pick({ successorLagSeconds: true }).safeParse(ship).data,
  };
}

/** Describes the writes that are on two disks only. Returns undefined without a backlog. */
export function backlogText(status: Fields): string | undefined {
  return describeBacklog(writePathOf(status));
}

/** Builds the row about the backlog, if there is one. */
function backlogRows(status: Fields): Row[] {
  const text = backlogText(status);
  return text === undefined ? [] : [["BACKLOG", text]];
}

/** Returns how long the master has been starting, and how long its last start took, if known. */
function masterStartOf({ masterStart }: Fields): MasterStart {
  return statusSchema.shape.masterStart.parse(masterStart) ?? {};
}

/** Builds the row about the master's state and restarts, and a row if it has no health check. */
function masterRows(status: Fields): Row[] {
  const { elapsedMs, lastMs } = masterStartOf(status);
  const alive = status["isStopping"] === true ? "stopping" : "running";
  const running = status["masterRunning"] === true ? alive : "not running";
  const restarts = fieldText(status["masterRestarts"]);
  const parts = [
    elapsedMs === undefined ? running : `starting for ${approximateDuration(elapsedMs / 1000)}`,
    restarts === "1" ? "1 restart" : `${restarts} restarts`,
    ...(lastMs === undefined ? [] : [`its last start took ${approximateDuration(lastMs / 1000)}`]),
  ];
  const rows: Row[] = [["master", parts.join(", ")]];
  if (status["hasHealthCheck"] === false) {
    rows.push(["health", "no check is set, so a hang of the master may go unnoticed"]);
  }
  return rows;
}

/** Returns the members that a status lists. Undefined on Kubernetes, or if listing them failed. */
export function membersOf({ members }: Fields): readonly ClusterMember[] | undefined {
  return memberListSchema.shape.members.parse(members);
}

/**
 * Adds up the bucket requests of all members that aren't silent, stopped or replaced. Without a
 * list of members, it returns only this member's requests.
 */
function requestsOf(status: Fields): ClusterRequests | undefined {
  const present = membersOf(status)?.filter(
    (each, _index, all) => !each.isSilent && each.role !== "Stopped" && !isReplaced(each, all),
  );
  const own = statusSchema.shape.requests.parse(status["requests"]);
  return sumRequests(present?.map(({ requests }) => requests) ?? [own]);
}

/**
 * Returns a status row for the first problem with the cluster's members: they can't be listed, none
 * is primary, the primary is another member and is failing, or no standby can take over. Returns
 * undefined if there is no such problem, or if the status has no list of members, as on
 * Kubernetes.
 */
export function clusterProblemRow(status: Fields): Row | undefined {
  const { membersError, successor } = status;
  if (membersError !== undefined) return ["members", `unknown: ${fieldText(membersError)}`];
  const present = membersOf(status)?.filter(({ isSilent }) => !isSilent);
  if (present === undefined) return undefined;

  if (!present.some(({ role }) => role === "Primary")) {
    const next = present.find(({ role }) => role === "Promoting");
    return [
      "NO PRIMARY",
      next === undefined
        ? "No member reports that it is primary. Check the status of each one."
        : `${next.name} takes over, and its master doesn't serve yet.`,
    ];
  }

  const failing = present.find((each) => each.isFailing === true && !isReplaced(each, present));
  // The primary's own status already shows why it is failing.
  if (failing !== undefined && failing.name !== status["member"]) {
    return ["PRIMARY", `${failing.name} may not be serving. Run \`metamaster status\` there.`];
  }

  // A successor that has just answered a ping counts, even if its own report isn't stored yet.
  const isPinged = isObject(successor) && successor["grantAgeSeconds"] !== undefined;
  return isPinged || present.some(({ canTakeOver }) => canTakeOver) ? undefined : NO_STANDBY;
}

/**
 * Returns whether a member reports itself as primary although another primary reports a later slot.
 * This happens because the last report of a lost primary stays in the list for a while.
 */
export function isReplaced(
  { role, slot = -1 }: ClusterMember,
  all: readonly ClusterMember[],
): boolean {
  return role === "Primary" && all.some((each) => each.role === role && (each.slot ?? -1) > slot);
}

/**
 * Builds a row for each member, then rows about a missing primary or standby, and the successor.
 */
function memberRows(status: Fields): Row[] {
  const members = membersOf(status) ?? [];
  const width = Math.max(...members.map(({ name }) => name.length));
  const rows = members.map((each, index): Row => [
    index === 0 ? "members" : "",
    `${each.name.padEnd(width)}  ${memberText(each, each.name === status["member"], members)}`,
  ]);

  const lack = clusterProblemRow(status);
  // Without a standby no failover can happen, so leave out the rows on why it would be slow.
  const slow = slowWritesRows(status);
  const isAlone = lack === NO_STANDBY && successorError(status) === undefined && slow.length === 0;
  return [
    ...rows,
    ...(lack === undefined ? [] : [lack]),
    ...(isAlone ? [] : successorRows(status)),
    ...slow,
  ];
}

/** Builds the row that follows the successor's problem if that problem slows down writes. */
function slowWritesRows({ successor }: Fields): Row[] {
  if (!isObject(successor) || successor["slowsWrites"] !== true) return [];
  return [
    ["", "This slows down writes. Each one waits for the bucket instead of a successor's disk."],
  ];
}

/** Describes one member in the list: its role, its slot, and the age of its report. */
function memberText(member: ClusterMember, isSelf: boolean, all: readonly ClusterMember[]): string {
  const { role, canTakeOver, slot = -1, ageSeconds, isSilent } = member;
  const age = approximateDuration(ageSeconds);
  if (isSilent) return `silent for ${age}, last reported ${role}`;
  if (!isSelf && isReplaced(member, all)) return `replaced as primary, reported ${age} ago`;
  return [
    role,
    ...(role === "Standby" ? [canTakeOver ? "can take over" : "can't take over"] : []),
    ...(slot < 0 ? [] : [`slot ${slot}`]),
    isSelf ? "this member" : `reported ${age} ago`,
  ].join(", ");
}

/** Reads the list of problems from a member's status. Empty if it has none. */
export function problemsOf({ problems }: Fields): readonly Problem[] {
  return statusSchema.shape.problems.parse(problems) ?? [];
}

/**
 * Returns the successor's problem if it counts as an error: the cluster waits for tails, or a tail
 * has failed. Any other problem of the successor only makes failovers or writes slower.
 */
export function successorError({ successor }: Fields): string | undefined {
  if (!isObject(successor) || !isObject(successor["problem"])) return undefined;
  const { reason, message } = successor["problem"];
  const isError = Array.isArray(successor["waitsFor"]) || reason === "TailFailed";
  return isError ? fieldText(message) : undefined;
}

/**
 * Returns whether the member is a primary whose master runs and isn't stopping, or a standby that
 * has data and waits for none of the things in `WAITING`.
 */
function isWorking(status: Fields): boolean {
  const { role, masterRunning, isStopping, position, ineligibleReason } = status;
  if (role === "Primary") return masterRunning === true && isStopping !== true;
  const hasHistory = isObject(position) && Number(position["slot"]) >= 0;
  return role === "Standby" && hasHistory && WAITING[fieldText(ineligibleReason)] === undefined;
}

/**
 * Builds the rows about replication: the member's slot, what it still has to download or upload,
 * and a primary's last checkpoint.
 */
function positionRows(status: Fields): Row[] {
  const { position, ship } = status;
  const rows: Row[] = [];
  if (isObject(position)) rows.push(["position", `slot ${fieldText(position["slot"])}`]);
  const downloadBytes = Number(status["downloadLagBytes"] ?? 0);
  if (downloadBytes > 0) rows.push(["tables", `${approximateSize(downloadBytes)} to download`]);
  if (!isObject(ship)) return rows;

  const lagBytes = Number(ship["durableLagBytes"] ?? 0) - Number(ship["tableLagBytes"] ?? 0);
  const lagSeconds = Number(ship["durableLagSeconds"] ?? 0);
  const noLag =
    bucketFailure(problemsOf(status)) === undefined
      ? "none"
      : "no writes are waiting, but the bucket fails";
  const lag =
    lagBytes === 0
      ? noLag
      : `${approximateSize(lagBytes)} not uploaded yet, for ${approximateDuration(lagSeconds)}`;

  const retainedBytes = Number(ship["retainedBytes"] ?? 0);
  const checkpoint = ship["lastCheckpointSlot"];
  if (lagBytes > 0 || !isInFirstUpload(status)) rows.push(["lag", lag]);
  rows.push(...awaitedFileRows(ship), ...tableRows(ship));
  if (retainedBytes > 0) {
    rows.push(["retained", `${approximateSize(retainedBytes)} on disk until uploaded`]);
  }
  rows.push([
    "checkpoint",
    checkpoint === undefined ? "none yet" : `slot ${fieldText(checkpoint)}`,
  ]);
  return rows;
}

/**
 * Builds a row for the file that delays the writes. A wait under a second is normal and gets none.
 */
function awaitedFileRows(ship: Fields): Row[] {
  const file = shipSchema.shape.awaitedFile.parse(ship["awaitedFile"]);
  if (file === undefined || file.seconds < 1) return [];
  return [["delayed", describeAwaitedFile(file)]];
}

/** Returns whether the primary is still making the first upload of the cluster's data. */
function isInFirstUpload({ ship }: Fields): boolean {
  return isObject(ship) && isObject(ship["firstUpload"]);
}

/** Builds a row for the progress of the first upload, or else for any tables left to upload. */
function tableRows({ firstUpload, tableLagBytes, tableSecondsLeft }: Fields): Row[] {
  const left =
    typeof tableSecondsLeft === "number"
      ? `, about ${approximateDuration(tableSecondsLeft)} left`
      : "";
  if (isObject(firstUpload)) {
    const done = approximateSize(Number(firstUpload["doneBytes"] ?? 0));
    const total = approximateSize(Number(firstUpload["totalBytes"] ?? 0));
    const effect = "Until the first upload ends, no write is durable and no barrier returns.";
    return [["UPLOADING", `${done} of ${total}${left}. ${effect}`]];
  }
  const bytes = Number(tableLagBytes ?? 0);
  return bytes === 0 ? [] : [["tables", `${approximateSize(bytes)} to upload${left}`]];
}

/** Builds the row that says whether acknowledged writes are protected, and one for each caution. */
function protectionRows({ acknowledgedWrites: writes }: Fields): Row[] {
  if (!isObject(writes)) return [];
  const { state, reason, message, cautions } = writes;
  const text = `${fieldText(reason)}: ${fieldText(message)}`;
  const name = state === "Unknown" ? "UNPROVEN" : "NOT PROTECTED";
  const shown = Array.isArray(cautions) ? cautions : [];
  return [
    [lacksProof(writes) ? name : "durability", text],
    ...shown.map((each): Row => ["caution", fieldText(each)]),
  ];
}

/**
 * Whether a status fails to show that the acknowledged writes are protected. False on a standby,
 * before the first write, and with `Async`, which asks for no protection.
 */
export function lacksProof(acknowledgedWrites: unknown): boolean {
  if (!isObject(acknowledgedWrites)) return false;
  const { durable, state } = acknowledgedWrites;
  return durable !== true && state !== "Async" && state !== "Idle";
}

/**
 * Builds the rows about the successor and its problem. If the cluster is waiting for a member with
 * a tail, the rows say for which.
 */
function successorRows({ successor, ship }: Fields): Row[] {
  if (!isObject(successor)) return [];
  const { member, hasTails, problem, waitsFor } = successor;
  const why = isObject(problem)
    ? `${fieldText(problem["reason"])}: ${fieldText(problem["message"])}`
    : undefined;
  if (Array.isArray(waitsFor)) {
    const names = waitsFor.map(fieldText).join(" or ") || "a member with a tail";
    return [
      ["WAITING", `for ${names}`],
      ["", fieldText(why)],
    ];
  }

  if (member === undefined) return [["successor", why === undefined ? "none" : `none. ${why}`]];
  const tails = hasTails === true ? ", whose disk also makes writes durable" : "";
  const rows: Row[] = [["successor", `${fieldText(member)}${tails}`]];
  const lagSeconds = isObject(ship) ? ship["successorLagSeconds"] : undefined;
  if (typeof lagSeconds === "number") rows.push(["", successorLagText(lagSeconds)]);
  return why === undefined ? rows : [...rows, ["warning", why]];
}

/** Builds a row with the duration of each phase of this member's last takeover, if it had one. */
function takeoverRows({ lastFailover: failover, role }: Fields): Row[] {
  if (!isObject(failover)) return [];
  const phases = TAKEOVER_PHASES.flatMap(([phase, text]) => {
    const ms = failover[`${phase}Ms`];
    return typeof ms === "number" ? [`${text} ${Math.round(ms)} ms`] : [];
  });
  const label = role === "Primary" ? "" : "when this member last became primary, in ";
  const outage = `no client was served for ${(downtimeMs(phasesOf(failover)) / 1000).toFixed(1)} s`;
  const rows: Row[] = [
    ["takeover", `${label}epoch ${fieldText(failover["epoch"])}: ${phases.join(", ")}`],
  ];
  return failover["cause"] === "EmptyHistory" ? rows : [...rows, ["", outage]];
}

/** Builds a row about the last undo, if there was one. */
function undoRows({ lastUndo: undo }: Fields): Row[] {
  if (!isObject(undo)) return [];
  const { time, fromSlot, to } = undo;
  return [
    ["last undo", `${fieldText(time)}, from slot ${fieldText(fromSlot)} to ${fieldText(to)}`],
  ];
}

/**
 * Builds the row about the newest backup. Its label is `BACKUP` instead of `backup` if the backup
 * can't be read or has another cluster's UID.
 */
function backupRows({ backup, clusterUid }: Fields): Row[] {
  if (!isObject(backup)) return [];
  const { id, time, ageSeconds, error } = backup;
  if (error !== undefined) return [["BACKUP", fieldText(error)]];
  if (time === undefined) return [["backup", "none yet. Run `metamaster backup create`."]];
  if (clusterUid !== undefined && backup["clusterUid"] !== clusterUid) {
    const remedy =
      "Run `metamaster backup create`, which also reports if this cluster can't add to these backups";
    return [
      [
        "BACKUP",
        `The newest one, ${fieldText(id)}, is from another cluster, or from before a recovery. ${remedy}.`,
      ],
    ];
  }
  const age = approximateDuration(Number(ageSeconds));
  return [["backup", `the newest one, ${fieldText(id)}, is ${age} old (${fieldText(time)})`]];
}

/**
 * Builds the rows of a status about verified files and lost objects. `DAMAGED` and `LOST` need
 * attention.
 */
export function verificationRows(verification: unknown): Row[] {
  if (!isObject(verification)) return [];
  const { completed, damaged, repaired, lastLoss } = verification;
  const rows: Row[] = [
    ["files", completed === undefined ? "not verified yet" : `verified ${fieldText(completed)}`],
  ];
  if (Number(repaired) > 0) rows.push(["", `damaged files repaired: ${fieldText(repaired)}`]);
  if (Array.isArray(damaged) && damaged.length > 0) {
    rows.push([
      "DAMAGED",
      `${damaged.slice(0, 5).map(fieldText).join(", ")} (${damaged.length} files)`,
    ]);
  }
  if (isObject(lastLoss)) rows.push(["LOST", lossText(lastLoss)]);
  return rows;
}

/**
 * Returns the text that says where a member has data in quarantine, or undefined if it has none.
 */
export function quarantinesText(quarantines: unknown): string | undefined {
  if (!isObject(quarantines) || quarantines["count"] === 0) return undefined;
  const older = Number(quarantines["count"]) - 1;
  const more = older > 0 ? ` and ${older} more` : "";
  return `data that the log lacks is in ${fieldText(quarantines["newest"])}${more}`;
}

/**
 * Describes the bucket's last loss of objects, its repair, and any slots that can't be restored.
 */
function lossText({ noticed, objects, isRepaired, slots }: Fields): string {
  const repair = isRepaired === true ? "repaired" : "being repaired";
  const text = `the bucket had lost or damaged ${fieldText(objects)} objects at ${fieldText(noticed)}, ${repair}`;
  return isObject(slots)
    ? `${text}; no point in time in slots ${fieldText(slots["from"])} to ${fieldText(slots["through"])} can be restored`
    : text;
}

/** Builds the rows that say why the member has halted and what to do. Empty without a halt. */
function haltRows(halt: unknown): Row[] {
  if (!isObject(halt)) return [];
  return [
    ["HALTED", `${fieldText(halt["reason"])}: ${fieldText(halt["message"])}`],
    ["", `what to do: ${fieldText(halt["advice"] ?? halt["remedy"])}`],
  ];
}

/** Formats a string, number or boolean from the status as text, and anything else as `-`. */
function fieldText(value: unknown): string {
  if (typeof value === "string") return value;
  return typeof value === "number" || typeof value === "boolean" ? String(value) : "-";
}

/**
 * Returns whether the bucket's last loss of objects is repaired and was noticed more than a day
 * ago. It then no longer needs attention, although the primary reports it until it restarts.
 */
export function isLossOver(verification: unknown, nowMs: number): boolean {
  const loss = isObject(verification) ? verification["lastLoss"] : undefined;
  if (!isObject(loss) || loss["isRepaired"] !== true) return false;
  return nowMs - Date.parse(String(loss["noticed"])) > 86_400_000;
}
