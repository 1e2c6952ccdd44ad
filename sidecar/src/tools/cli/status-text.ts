import { describeAwaitedFile } from "../../../../api/src/awaited-file.ts";
import { bucketFailure, firstError, type Problem } from "../../../../api/src/problems.ts";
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
import { TAKEOVER_PHASES } from "./takeover-text.ts";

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

/** A row without a label continues the one before. */
type Row = [label: (typeof STATUS_LABELS)[number] | "", value: string];

/** By `ineligibleReason`: what a standby without an error waits for before it can take over. */
const WAITING: Readonly<Record<string, string>> = {
  AdoptionPending:
    "for the first upload of the cluster's data. If `metamaster init` or `metamaster bootstrap` founded the cluster, it must finish, and `metamaster run` must then run on that machine.",
  LogUnread: "for the log. This member has not completed a read of it for a while.",
  MasterLoading: "for the master to load its state. Until then this member can't take over.",
};

const NO_STANDBY: Row = [
  "NO STANDBY",
  "No member could take over from the primary. If one is listed, its own status says why. Otherwise start `metamaster run` on another machine.",
];

/**
 * `metamaster status` as text. The document may come from a member of another version, so no field
 * is taken for granted.
 */
export function statusText(status: Fields): string {
  // The rows of a halt have its reason.
  const reason = isObject(status["halt"]) ? "" : `: ${word(status["reason"])}`;
  const rows: Row[] = [
    ["cluster", `${word(status["cluster"])} in ${word(status["bucket"])}`],
    ["member", word(status["member"])],
    ["role", `${word(status["role"])} since ${word(status["since"])}${reason}`],
    ["primary", `${word(status["primary"])}, epoch ${word(status["epoch"])}`],
    ...masterRows(status),
    ...positionRows(status),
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
  for (const { severity, message } of problems)
    rows.push([severity === "Warning" ? "warning" : "error", message]);
  const waiting = WAITING[word(status["ineligibleReason"])];
  if (waiting !== undefined && firstError(problems) === undefined) rows.push(["waiting", waiting]);
  rows.push(...haltRows(status["halt"]));
  return rows.map(([name, value]) => `${name.padEnd(10)} ${value}`).join("\n");
}

/**
 * Chooses the exit code of `metamaster status`. It is 0 only for a member that does its job and
 * shows no error, in a cluster that can fail over.
 */
export function statusExitCode(status: Fields): number {
  if (status["role"] === "Halted") return exitCodes.halted.code;
  if (startOf(status).elapsedMs !== undefined) return exitCodes.notWorking.code;
  if (lacksProof(status["acknowledgedWrites"]) || isUploadingFirst(status))
    return exitCodes.unprotected.code;
  const isDamaged = verificationRows(status["verification"]).some(([name]) => name === "DAMAGED");
  const hasError =
    isDamaged ||
    firstError(problemsOf(status)) !== undefined ||
    successorError(status) !== undefined;
  if (hasError || !isWorking(status)) return exitCodes.notWorking.code;
  // Other warnings leave the exit code at 0, but this master may be serving without its data.
  if (problemsOf(status).some(({ code }) => code === "DatabaseIgnored")) {
    return exitCodes.unprotected.code;
  }
  const isLacking = lackOf(status) !== undefined || backupRows(status)[0]?.[0] === "BACKUP";
  return isLacking ? exitCodes.noStandby.code : exitCodes.ok.code;
}

function startOf({ masterStart }: Fields): MasterStart {
  return statusSchema.shape.masterStart.parse(masterStart) ?? {};
}

function masterRows(status: Fields): Row[] {
  const { elapsedMs, lastMs } = startOf(status);
  const alive = status["isStopping"] === true ? "stopping" : "running";
  const running = status["masterRunning"] === true ? alive : "not running";
  const restarts = word(status["masterRestarts"]);
  const parts = [
    elapsedMs === undefined ? running : `starting for ${approximateDuration(elapsedMs / 1000)}`,
    `${restarts} ${restarts === "1" ? "restart" : "restarts"}`,
    ...(lastMs === undefined ? [] : [`its last start took ${approximateDuration(lastMs / 1000)}`]),
  ];
  const rows: Row[] = [["master", parts.join(", ")]];
  if (status["hasHealthCheck"] === false)
    rows.push(["health", "no check is set, so a hang of the master may go unnoticed"]);
  return rows;
}

/** Undefined on Kubernetes, and if they can't be listed. */
export function membersOf({ members }: Fields): readonly ClusterMember[] | undefined {
  return memberListSchema.shape.members.parse(members);
}

/** Only this member's own, if the others can't be listed. */
function requestsOf(status: Fields): ClusterRequests | undefined {
  const present = membersOf(status)?.filter(
    (each, _index, all) => !each.isSilent && each.role !== "Stopped" && !isReplaced(each, all),
  );
  const own = statusSchema.shape.requests.parse(status["requests"]);
  return sumRequests(present?.map(({ requests }) => requests) ?? [own]);
}

/** What the cluster lacks, as a row. */
export function lackOf(status: Fields): Row | undefined {
  const { membersError, successor } = status;
  if (membersError !== undefined) return ["members", `unknown: ${word(membersError)}`];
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
  if (failing !== undefined)
    return ["PRIMARY", `${failing.name} may not serve. Run \`metamaster status\` there.`];
  // A successor has just answered a ping, which may be before its record is stored.
  const isPinged = isObject(successor) && successor["grantAgeSeconds"] !== undefined;
  return isPinged || present.some(({ canTakeOver }) => canTakeOver) ? undefined : NO_STANDBY;
}

/** The last record of a lost primary stays for a while. */
export function isReplaced(
  { role, slot = -1 }: ClusterMember,
  all: readonly ClusterMember[],
): boolean {
  return role === "Primary" && all.some((each) => each.role === role && (each.slot ?? -1) > slot);
}

function memberRows(status: Fields): Row[] {
  const members = membersOf(status) ?? [];
  const width = Math.max(...members.map(({ name }) => name.length));
  const rows = members.map((each, index): Row => [
    index === 0 ? "members" : "",
    `${each.name.padEnd(width)}  ${memberText(each, each.name === status["member"], members)}`,
  ]);
  const lack = lackOf(status);
  // Why a failover would be slow doesn't matter if none can happen.
  const isAlone = lack === NO_STANDBY && successorError(status) === undefined;
  return [
    ...rows,
    ...(lack === undefined ? [] : [lack]),
    ...(isAlone ? [] : successorRows(status)),
  ];
}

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
  return isError ? word(message) : undefined;
}

function isWorking(status: Fields): boolean {
  const { role, masterRunning, isStopping, position, ineligibleReason } = status;
  if (role === "Primary") return masterRunning === true && isStopping !== true;
  const hasHistory = isObject(position) && Number(position["slot"]) >= 0;
  return role === "Standby" && hasHistory && WAITING[word(ineligibleReason)] === undefined;
}

function positionRows(status: Fields): Row[] {
  const { position, ship } = status;
  const rows: Row[] = [];
  if (isObject(position)) rows.push(["position", `slot ${word(position["slot"])}`]);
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
  if (lagBytes > 0 || !isUploadingFirst(status)) rows.push(["lag", lag]);
  rows.push(...awaitedFileRows(ship), ...tableRows(ship));
  if (retainedBytes > 0)
    rows.push(["retained", `${approximateSize(retainedBytes)} on disk until uploaded`]);
  rows.push(["checkpoint", checkpoint === undefined ? "none yet" : `slot ${word(checkpoint)}`]);
  return rows;
}

/** Returns a row for the file that delays the writes. A wait of under a second is normal. */
function awaitedFileRows(ship: Fields): Row[] {
  const file = shipSchema.shape.awaitedFile.parse(ship["awaitedFile"]);
  if (file === undefined || file.seconds < 1) return [];
  return [["delayed", describeAwaitedFile(file)]];
}

function isUploadingFirst({ ship }: Fields): boolean {
  return isObject(ship) && isObject(ship["firstUpload"]);
}

function tableRows({ firstUpload, tableLagBytes, tableSecondsLeft }: Fields): Row[] {
  const left =
    typeof tableSecondsLeft === "number"
      ? `, about ${approximateDuration(tableSecondsLeft)} left`
      : "";
  if (isObject(firstUpload)) {
    const [done, total] = [firstUpload["doneBytes"], firstUpload["totalBytes"]].map((bytes) =>
      approximateSize(Number(bytes)),
    );
    const effect = "Until the first upload ends, no write is durable and no barrier returns.";
    return [["UPLOADING", `${done} of ${total}${left}. ${effect}`]];
  }
  const bytes = Number(tableLagBytes ?? 0);
  return bytes === 0 ? [] : [["tables", `${approximateSize(bytes)} to upload${left}`]];
}

function protectionRows({ acknowledgedWrites: writes }: Fields): Row[] {
  if (!isObject(writes)) return [];
  const { state, reason, message, cautions } = writes;
  const text = `${word(reason)}: ${word(message)}`;
  const name = state === "Unknown" ? "UNPROVEN" : "NOT PROTECTED";
  const shown = Array.isArray(cautions) ? cautions : [];
  return [
    [lacksProof(writes) ? name : "durability", text],
    ...shown.map((each): Row => ["caution", word(each)]),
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

function successorRows({ successor }: Fields): Row[] {
  if (!isObject(successor)) return [];
  const { member, hasTails, problem, waitsFor } = successor;
  const why = isObject(problem)
    ? `${word(problem["reason"])}: ${word(problem["message"])}`
    : undefined;
  if (Array.isArray(waitsFor)) {
    const names = waitsFor.map(word).join(" or ") || "a member with a tail";
    return [
      ["WAITING", `for ${names}`],
      ["", word(why)],
    ];
  }
  if (member === undefined) return [["successor", why === undefined ? "none" : `none. ${why}`]];
  const tails = hasTails === true ? ", whose disk also makes writes durable" : "";
  const rows: Row[] = [["successor", `${word(member)}${tails}`]];
  return why === undefined ? rows : [...rows, ["warning", why]];
}

function takeoverRows({ lastFailover: failover, role }: Fields): Row[] {
  if (!isObject(failover)) return [];
  const phases = TAKEOVER_PHASES.flatMap(([phase, text]) => {
    const ms = failover[`${phase}Ms`];
    return typeof ms === "number" ? [`${text} ${Math.round(ms)} ms`] : [];
  });
  const label = role === "Primary" ? "" : "when this member last became primary, in ";
  return [["takeover", `${label}epoch ${word(failover["epoch"])}: ${phases.join(", ")}`]];
}

function undoRows({ lastUndo: undo }: Fields): Row[] {
  if (!isObject(undo)) return [];
  const { time, fromSlot, to } = undo;
  return [["last undo", `${word(time)}, from slot ${word(fromSlot)} to ${word(to)}`]];
}

function backupRows({ backup, clusterUid }: Fields): Row[] {
  if (!isObject(backup)) return [];
  const { id, time, ageSeconds, error } = backup;
  if (error !== undefined) return [["BACKUP", word(error)]];
  if (time === undefined) return [["backup", "none yet. Run `metamaster backup create`."]];
  if (clusterUid !== undefined && backup["clusterUid"] !== clusterUid) {
    const remedy = "Run `metamaster backup create`, which also says if this cluster can't continue";
    return [
      [
        "BACKUP",
        `The newest one, ${word(id)}, is from another cluster, or from before a recovery. ${remedy}.`,
      ],
    ];
  }
  const age = approximateDuration(Number(ageSeconds));
  return [["backup", `the newest one, ${word(id)}, is ${age} old (${word(time)})`]];
}

/**
 * Builds the rows of a status about verified files and lost objects. `DAMAGED` and `LOST` need
 * attention.
 */
export function verificationRows(verification: unknown): Row[] {
  if (!isObject(verification)) return [];
  const { completed, damaged, repaired, lastLoss } = verification;
  const rows: Row[] = [
    ["files", completed === undefined ? "not verified yet" : `verified ${word(completed)}`],
  ];
  if (Number(repaired) > 0) rows.push(["", `damaged files repaired: ${word(repaired)}`]);
  if (Array.isArray(damaged) && damaged.length > 0)
    rows.push(["DAMAGED", `${damaged.slice(0, 5).map(word).join(", ")} (${damaged.length} files)`]);
  if (isObject(lastLoss)) rows.push(["LOST", lossText(lastLoss)]);
  return rows;
}

/** Tells the user where a member has data in quarantine. Undefined if there is none. */
export function quarantinesText(quarantines: unknown): string | undefined {
  if (!isObject(quarantines) || quarantines["count"] === 0) return undefined;
  const older = Number(quarantines["count"]) - 1;
  return `data that the log lacks is in ${word(quarantines["newest"])}${older > 0 ? ` and ${older} more` : ""}`;
}

function lossText({ noticed, objects, isRepaired, slots }: Fields): string {
  const text = `the bucket had lost or damaged ${word(objects)} objects at ${word(noticed)}, ${isRepaired === true ? "repaired" : "being repaired"}`;
  return isObject(slots)
    ? `${text}; no point in time in slots ${word(slots["from"])} to ${word(slots["through"])} can be restored`
    : text;
}

function haltRows(halt: unknown): Row[] {
  if (!isObject(halt)) return [];
  return [
    ["HALTED", `${word(halt["reason"])}: ${word(halt["message"])}`],
    ["", `what to do: ${word(halt["advice"] ?? halt["remedy"])}`],
  ];
}

function word(value: unknown): string {
  if (typeof value === "string") return value;
  return typeof value === "number" || typeof value === "boolean" ? String(value) : "-";
}

/**
 * Whether the bucket's last loss of objects no longer needs attention. The primary remembers a
 * repaired loss until it restarts, but it is a problem only for a day.
 */
export function isLossOver(verification: unknown, nowMs: number): boolean {
  const loss = isObject(verification) ? verification["lastLoss"] : undefined;
  if (!isObject(loss) || loss["isRepaired"] !== true) return false;
  return nowMs - Date.parse(String(loss["noticed"])) > 86_400_000;
}
