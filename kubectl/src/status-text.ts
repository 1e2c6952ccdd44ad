import { NO_HEALTH_CHECK } from "../../operator/src/controller/conditions/ready.ts";
import { startTexts } from "../../operator/src/controller/master-start.ts";
import { approximateDuration } from "../../sidecar/src/runtime/config/units.ts";
import { table } from "../../sidecar/src/tools/cli/text-table.ts";
import { requestsRows } from "../../sidecar/src/tools/cli/requests-text.ts";
import { successorLagText } from "../../sidecar/src/tools/cli/successor-text.ts";
import { downtimeMs, TAKEOVER_PHASES } from "../../api/src/takeover.ts";
import { wrap, wrapMessage, type Colour, type Paint } from "./paint.ts";
import type { RunView } from "./run-view.ts";
import type { Health, StatusView } from "./status-view.ts";

const healthColours: Readonly<Record<Health, Colour>> = {
  Ready: "green",
  Starting: "green",
  Degraded: "yellow",
  NotDurable: "red",
  Down: "red",
  Unknown: "red",
  AwaitingCutover: "yellow",
};

const healthTexts: Readonly<Record<Health, string>> = {
  Ready: "ready",
  Starting: "takes writes, and members are starting",
  Degraded: "takes writes, but something is wrong",
  NotDurable: "WRITES ARE NOT DURABLE",
  Down: "NO WRITES",
  Unknown: "UNKNOWN",
  AwaitingCutover: "not adopted yet",
};

const COLUMNS = ["MEMBER", "ROLE", "BEHIND", "SINCE", "NODE", "RESTARTS"];
const LABELS = [
  "Master",
  "Successor",
  "Durability",
  "Caution",
  "Quarantine",
  "Bucket",
  "Requests",
  "Restorable",
  "Last backup",
  "Last drill",
  "Last undo",
  "Last failover",
] as const;

/**
 * The headlines, columns and labels that `status` prints. docs/reference/status.md explains each.
 */
export const STATUS_WORDS = [...Object.values(healthTexts), ...COLUMNS, ...LABELS];

/** One row of the details. A row with an empty label continues the previous row. */
type Row = [label: (typeof LABELS)[number] | "", value: string];

/** How `statusText` formats its output. */
export interface TextOptions {
  readonly nowMs: number;
  readonly columns: number;
  readonly paint: Paint;
  /** Options that the shown commands need to reach the same cluster. */
  readonly flags: string;
}

/**
 * Formats the output of `status` as one screen for a person on call: first the overall state, then
 * the problems, the members and the details.
 */
export function statusText(view: StatusView, options: TextOptions): string {
  const { paint, columns } = options;
  const { name, namespace, health, summary, problems, progress } = view;
  const title = `${name} in ${namespace}: ${healthTexts[health]}`;
  const message = (text: string, indent: string): string =>
    wrapMessage(text, columns, indent, options.flags);
  const notes = problems.map((each) => `${paint("red", "!")} ${message(each.message, "  ")}`);
  if (progress !== undefined) {
    const text = message(`The operator: ${progress}`, "  ");
    notes.push(`${paint("yellow", ">")} ${text}`);
  }

  return [
    paint("bold", paint(healthColours[health], title)),
    message(summary, ""),
    ...(notes.length === 0 ? [] : ["", ...notes]),
    "",
    membersText(view, options),
    "",
    ...detailRows(view, options).map(
      ([label, value]) =>
        `${paint("dim", label.padEnd(14))}${wrap(value, columns, " ".repeat(14))}`,
    ),
  ].join("\n");
}

/** Formats the table of members, with each row colored by the member's role. */
function membersText({ members }: StatusView, { nowMs, paint }: TextOptions): string {
  const rows = members.map(({ name, role, lagSeconds, since, node, restarts }) => [
    name,
    role,
    role === "Standby" ? lagText(lagSeconds) : "-",
    since === undefined ? "?" : age(since, nowMs),
    node ?? "-",
    String(restarts),
  ]);
  if (rows.length === 0) return "There are no pods.";

  const [head = "", ...lines] = table([COLUMNS, ...rows]).split("\n");
  const colours = members.map(({ role }) => roleColour(role));
  return [
    paint("dim", head),
    ...lines.map((line, index) => {
      const colour = colours[index];
      return colour === undefined ? line : paint(colour, line);
    }),
  ].join("\n");
}

/** Returns the color of a member's row, or undefined for a standby, which is not highlighted. */
function roleColour(role: string): Colour | undefined {
  if (role === "Primary") return "green";
  if (role === "Standby") return undefined;
  return role === "Halted" || role === "Unknown" ? "red" : "yellow";
}

/** Formats a standby's lag as an approximate duration, "<1 s", or "?" if it is unknown. */
function lagText(seconds: number | undefined): string {
  if (seconds === undefined) return "?";
  return seconds < 1 ? "<1 s" : approximateDuration(seconds);
}

/** Returns the labeled rows below the table of members, from "Master" to "Last failover". */
function detailRows(view: StatusView, { nowMs }: TextOptions): Row[] {
  const { bucket, durability, restorable, lastFailover } = view;
  const { lagSeconds } = view.successor;
  const master = [
    ...startTexts(view.masterStart),
    ...(view.hasHealthCheck ? [] : [NO_HEALTH_CHECK]),
  ];
  return [
    ...(master.length === 0 ? [] : [["Master", `${master.join(". ")}.`] satisfies Row]),
    ["Successor", successorText(view)],
    ...(lagSeconds === undefined ? [] : [["", successorLagText(lagSeconds)] satisfies Row]),
    ["Durability", durabilityText(durability)],
    ...durability.cautions.map((each): Row => ["Caution", each]),
    ...view.quarantines.map((each): Row => ["Quarantine", each]),
    ["Bucket", `${bucket.url}, ${bucketText(bucket)}`],
    ...requestsRows("Requests", view.requests),
    ["Restorable", restorableText(restorable, nowMs)],
    ...view.runs.map((run): Row => [`Last ${run.kind}`, runText(run, nowMs)]),
    ...undoRows(view.lastUndo, nowMs),
    ...failoverRows(lastFailover, nowMs),
  ];
}

/**
 * Returns the message about the successor. If the summary or a problem already shows that message,
 * returns only the successor's name and "see above".
 */
function successorText({ successor, summary, problems }: StatusView): string {
  const { member = "none", message = "" } = successor;
  const isShown = summary === message || problems.some((each) => each.message === message);
  return isShown ? `${member}; see above` : message;
}

/** Describes the durability mode, and whether it was observed to protect the master's writes. */
function durabilityText({ mode, isInForce, message = "" }: StatusView["durability"]): string {
  if (mode === "Async") {
    return isInForce
      ? "Async: a write is safe once the master has called the barrier, which it does"
      : "Async: writes are not protected. A lost machine costs the newest ones.";
  }
  const verdict = isInForce ? "is proven" : "is set, but not proven";
  return `${mode} ${verdict}. ${message}`;
}

/**
 * Returns the phrase that follows the bucket's URL: which members can't reach it, the progress of
 * the first upload, or how far the bucket is behind the primary.
 */
function bucketText({ lagSeconds, unreachableFrom, firstUpload }: StatusView["bucket"]): string {
  if (unreachableFrom.length > 0) return `which ${unreachableFrom.join(", ")} can't reach`;
  if (firstUpload !== undefined) {
    const { share, secondsLeft } = firstUpload;
    const left =
      secondsLeft === undefined ? "" : `, about ${approximateDuration(secondsLeft)} left`;
    return `has no write until the first upload ends: ${Math.floor(100 * share)} %${left}`;
  }
  if (lagSeconds === undefined) return "state of the upload unknown";
  return lagSeconds < 1
    ? "has everything up to now"
    : `lacks the writes of the last ${approximateDuration(lagSeconds)}`;
}

/** Describes how far back the cluster can be restored, and how old the last snapshot is. */
function restorableText(restorable: StatusView["restorable"], nowMs: number): string {
  if (restorable === undefined) return "unknown: no member reports a snapshot that it can read";
  const { from, lastSnapshot } = restorable;
  const { time } = lastSnapshot;
  const when = time === undefined ? "at an unknown time" : `${age(time, nowMs)} ago`;
  const snapshot = `last snapshot ${when}`;
  return from === undefined
    ? `the primary has not yet reported the earliest time; ${snapshot}`
    : `any time since ${localTime(from)}; ${snapshot}`;
}

/** Describes the last success, the last failure and the unfinished Job of backups or drills. */
function runText({ state, active, lastSuccess, lastFailure }: RunView, nowMs: number): string {
  if (state === "Unknown") return "unknown: the operator has not reported it";
  return [
    lastSuccess === undefined
      ? "none has succeeded"
      : `succeeded ${age(lastSuccess.time, nowMs)} ago`,
    ...(lastFailure === undefined
      ? []
      : [`last failure ${age(lastFailure.time, nowMs)} ago (${lastFailure.reason})`]),
    ...(active === undefined ? [] : [`${active.job} has not finished`]),
  ].join("; ");
}

/** Returns the row "Last undo", or no row if there was no undo. */
function undoRows(undo: StatusView["lastUndo"], nowMs: number): Row[] {
  if (undo === undefined) return [];
  return [["Last undo", `${age(undo.time, nowMs)} ago, from slot ${undo.fromSlot} to ${undo.to}`]];
}

/**
 * Returns the rows that describe the last failover and the duration of each of its phases, or one
 * row that says that there was none.
 */
function failoverRows(failover: StatusView["lastFailover"], nowMs: number): Row[] {
  if (failover === undefined) return [["Last failover", "none known"]];
  const { from, to, because, cause, time, milliseconds } = failover;
  if (cause === "EmptyHistory") return [["Last failover", `none yet; ${to} is the first primary`]];

  const phases = TAKEOVER_PHASES.filter(([name]) => name !== "firstWrite");
  const known = phases.flatMap(([name, text]) => {
    const ms = milliseconds[name];
    return ms === undefined ? [] : [{ text, ms }];
  });
  const soFar = durationText(downtimeMs(milliseconds));
  const total = milliseconds["service"] === undefined ? `at least ${soFar}` : soFar;

  const who = from === undefined || from === to ? to : `${from} to ${to}`;
  const split = known.map(({ text, ms }) => `${text} ${durationText(ms)}`).join(", ");
  return [
    ["Last failover", `${age(time, nowMs)} ago, ${who} in ${total}, because ${because}`],
    ["", split],
  ];
}

/** Formats a duration: in milliseconds below one second, and approximately above that. */
function durationText(ms: number): string {
  return ms < 1000 ? `${Math.round(ms)} ms` : approximateDuration(ms / 1000);
}

/** Formats the time that has passed since an ISO 8601 timestamp, such as "12 s" or "3 days". */
function age(time: string, nowMs: number): string {
  const seconds = Math.max(0, (nowMs - Date.parse(time)) / 1000);
  if (seconds < 60) return `${Math.round(seconds)} s`;
  if (seconds < 48 * 3600) return approximateDuration(seconds);
  return `${Math.floor(seconds / 86_400)} days`;
}

/** Formats a timestamp as `YYYY-MM-DD HH:MM` in the local time zone. */
function localTime(time: string): string {
  return new Date(time).toLocaleString("sv-SE", {
    dateStyle: "short",
    timeStyle: "short",
  });
}
