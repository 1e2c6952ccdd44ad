import { bucketFailure, firstError, type Problem } from "../../../../api/src/problems.ts";
import { statusSchema } from "../../../../api/src/status.ts";
import { isPlainObject } from "../../runtime/config/document.ts";
import { approximateDuration, approximateSize } from "../../runtime/config/units.ts";
import { exitCodes } from "./exit-codes.ts";

type Fields = Record<string, unknown>;

/** By `ineligibleReason`: what a standby without an error waits for before it can take over. */
const WAITING: Readonly<Record<string, string>> = {
  AdoptionPending:
    "for the founder's data. If `metamaster init` founded the cluster, start `metamaster run` on that machine.",
  LogUnread: "for the log. This member has not completed a read of it for a while.",
};

/**
 * `metamaster status` as text. The document may come from a member of another version, so no field
 * is taken for granted.
 */
export function statusText(status: Fields): string {
  const running = status["masterRunning"] === true ? "running" : "not running";
  // The rows of a halt have its reason.
  const reason = isPlainObject(status["halt"]) ? "" : `: ${word(status["reason"])}`;
  const rows: [name: string, value: string][] = [
    ["cluster", `${word(status["cluster"])} in ${word(status["bucket"])}`],
    ["member", word(status["member"])],
    ["role", `${word(status["role"])} since ${word(status["since"])}${reason}`],
    ["primary", `${word(status["primary"])}, epoch ${word(status["epoch"])}`],
    ["master", `${running}, ${word(status["masterRestarts"])} restarts`],
    ...positionRows(status),
    ...protectionRows(status),
    ...successorRows(status),
    ...promotionRows(status),
    ...verificationRows(status["verification"]),
  ];
  const quarantines = quarantinesText(status["quarantines"]);
  if (quarantines !== undefined) rows.push(["quarantine", quarantines]);
  const problems = problemsOf(status);
  for (const { severity, message } of problems) rows.push([severity.toLowerCase(), message]);
  const waiting = WAITING[word(status["ineligibleReason"])];
  if (waiting !== undefined && firstError(problems) === undefined) rows.push(["waiting", waiting]);
  rows.push(...haltRows(status["halt"]));
  return rows.map(([name, value]) => `${name.padEnd(10)} ${value}`).join("\n");
}

/** 0 only for a member that does its job and shows no error. */
export function statusExitCode(status: Fields): number {
  if (status["role"] === "Halted") return exitCodes.halted.code;
  if (lacksProof(status["acknowledgedWrites"])) return exitCodes.unprotected.code;
  const isDamaged = verificationRows(status["verification"]).some(([name]) => name === "DAMAGED");
  const hasError =
    isDamaged ||
    firstError(problemsOf(status)) !== undefined ||
    successorError(status) !== undefined;
  return isWorking(status) && !hasError ? exitCodes.ok.code : exitCodes.notWorking.code;
}

export function problemsOf({ problems }: Fields): readonly Problem[] {
  return statusSchema.shape.problems.parse(problems) ?? [];
}

/** Any other problem of the successor only makes failovers or writes slower. */
export function successorError({ successor }: Fields): string | undefined {
  if (!isPlainObject(successor) || !isPlainObject(successor["problem"])) return undefined;
  const { reason, message } = successor["problem"];
  const isError = Array.isArray(successor["waitsFor"]) || reason === "TailFailed";
  return isError ? word(message) : undefined;
}

function isWorking({ role, masterRunning, position, ineligibleReason }: Fields): boolean {
  if (role === "Primary") return masterRunning === true;
  const hasHistory = isPlainObject(position) && Number(position["slot"]) >= 0;
  return role === "Standby" && hasHistory && WAITING[word(ineligibleReason)] === undefined;
}

function positionRows(status: Fields): [string, string][] {
  const { position, ship } = status;
  const rows: [string, string][] = [];
  if (isPlainObject(position)) rows.push(["position", `slot ${word(position["slot"])}`]);
  if (!isPlainObject(ship)) return rows;
  const lagBytes = Number(ship["durableLagBytes"] ?? 0);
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
  rows.push(["lag", lag]);
  if (retainedBytes > 0)
    rows.push(["retained", `${approximateSize(retainedBytes)} on disk until uploaded`]);
  rows.push(["checkpoint", checkpoint === undefined ? "none yet" : `slot ${word(checkpoint)}`]);
  return rows;
}

function protectionRows({ acknowledgedWrites: writes }: Fields): [string, string][] {
  if (!isPlainObject(writes)) return [];
  const { state, reason, message, cautions } = writes;
  const text = `${word(reason)}: ${word(message)}`;
  const name = state === "Unknown" ? "UNPROVEN" : "NOT PROTECTED";
  const shown = Array.isArray(cautions) ? cautions : [];
  return [
    [lacksProof(writes) ? name : "durability", text],
    ...shown.map((each): [string, string] => ["caution", word(each)]),
  ];
}

/** False on a standby, and with `Async`, where the user has asked for no protection. */
function lacksProof(acknowledgedWrites: unknown): boolean {
  if (!isPlainObject(acknowledgedWrites)) return false;
  return acknowledgedWrites["durable"] !== true && acknowledgedWrites["reason"] !== "Async";
}

function successorRows({ successor }: Fields): [string, string][] {
  if (!isPlainObject(successor)) return [];
  const { member, hasTails, problem, waitsFor } = successor;
  const why = isPlainObject(problem)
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
  const rows: [string, string][] = [["successor", `${word(member)}${tails}`]];
  return why === undefined ? rows : [...rows, ["warning", why]];
}

function promotionRows({ lastFailover: failover, role }: Fields): [string, string][] {
  if (!isPlainObject(failover)) return [];
  const phases = ["detect", "lease", "drain", "claim", "open", "firstWrite"].flatMap((phase) => {
    const ms = failover[`${phase}Ms`];
    return typeof ms === "number" ? [`${phase} ${Math.round(ms)} ms`] : [];
  });
  const label = role === "Primary" ? "" : "when this member last became primary, in ";
  return [["promotion", `${label}epoch ${word(failover["epoch"])}: ${phases.join(", ")}`]];
}

/** `DAMAGED` and `LOST` need attention. */
export function verificationRows(verification: unknown): [string, string][] {
  if (!isPlainObject(verification)) return [];
  const { completed, damaged, repaired, lastLoss } = verification;
  const rows: [string, string][] = [
    ["files", completed === undefined ? "not verified yet" : `verified ${word(completed)}`],
  ];
  if (Number(repaired) > 0) rows.push(["", `damaged files repaired: ${word(repaired)}`]);
  if (Array.isArray(damaged) && damaged.length > 0)
    rows.push(["DAMAGED", `${damaged.slice(0, 5).map(word).join(", ")} (${damaged.length} files)`]);
  if (isPlainObject(lastLoss)) rows.push(["LOST", lossText(lastLoss)]);
  return rows;
}

/** Undefined if there is none. */
export function quarantinesText(quarantines: unknown): string | undefined {
  if (!isPlainObject(quarantines) || quarantines["count"] === 0) return undefined;
  const older = Number(quarantines["count"]) - 1;
  return `data that the log lacks is in ${word(quarantines["newest"])}${older > 0 ? ` and ${older} more` : ""}`;
}

function lossText({ noticed, objects, isRepaired, slots }: Fields): string {
  const text = `the bucket had lost or damaged ${word(objects)} objects at ${word(noticed)}, ${isRepaired === true ? "repaired" : "being repaired"}`;
  return isPlainObject(slots)
    ? `${text}; no point in time in slots ${word(slots["from"])} to ${word(slots["through"])} can be restored`
    : text;
}

function haltRows(halt: unknown): [string, string][] {
  if (!isPlainObject(halt)) return [];
  return [
    ["HALTED", `${word(halt["reason"])}: ${word(halt["message"])}`],
    ["", `what to do: ${word(halt["advice"] ?? halt["remedy"])}`],
  ];
}

function word(value: unknown): string {
  if (typeof value === "string") return value;
  return typeof value === "number" || typeof value === "boolean" ? String(value) : "-";
}
