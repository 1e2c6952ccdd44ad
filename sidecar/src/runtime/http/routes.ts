import type { IncomingMessage } from "node:http";
import { hasCode, MetaMasterError } from "../../base/errors.ts";
import { probeTypes } from "../pod/master-probes.ts";
import { readJson, refuseUnknown } from "./body.ts";
import { localAddressOf } from "../../base/serving/guarded-connections.ts";
import type { UndoRequest } from "../../replica/undo/undo-watch.ts";
import { START_WAIT_SECONDS, START_WAIT_SECONDS_MAX, UNDO_SECONDS_MAX } from "./wait-limits.ts";
import { requestInvalid } from "./problem.ts";
import type { Need } from "./request-guard.ts";
import type { ServedMember } from "./served-member.ts";
import { shortTime } from "./short-time.ts";

export interface Answer {
  readonly status: number;
  readonly contentType: string;
  readonly text: string;
}

export interface RouteCall {
  readonly member: ServedMember;
  readonly request: IncomingMessage;
  readonly query: URLSearchParams;
  /**
   * Runs `work` with a signal that aborts after `seconds`, or when the caller disconnects or the
   * server closes.
   */
  readonly within: <T>(seconds: number, work: (signal: AbortSignal) => Promise<T>) => Promise<T>;
}

export interface Route {
  readonly method: "GET" | "POST";
  /** What a caller needs; undefined: nothing, because the call only reads. */
  readonly needs?: Need;
  /** The kubelet calls it, which has no client certificate. */
  readonly isProbe?: true;
  /** Accepted in the query; undefined: any, because probes and scrapers add their own. */
  readonly parameters?: readonly string[];
  readonly handle: (call: RouteCall) => Answer | Promise<Answer>;
}

const TIMEOUT = ["timeoutSeconds"];
const WAIT_SECONDS_MAX = 600;
const BARRIER_SECONDS = 30;
const MEMBERS_SECONDS = 10;
const ROLE_SECONDS = 30;
const GATE_SECONDS = 25;
/** The kubelet disconnects after the time-out of its probe. */
const PROBE_SECONDS = 600;
/** Kubernetes reports a deletion to the sidecar and to the kubelet at the same time. */
const PRE_STOP_SECONDS = 0.5;
const CHECKPOINT_SECONDS = 600;
const RELEASE_SECONDS = 300;

export const routes: Readonly<Record<string, Route>> = {
  "/v1/barrier": { method: "POST", needs: "SameMachine", parameters: TIMEOUT, handle: barrier },
  "/v1/checkpoint": { method: "POST", needs: "Token", parameters: TIMEOUT, handle: checkpoint },
  "/v1/gate": { method: "GET", isProbe: true, parameters: ["waitSeconds"], handle: gate },
  "/v1/members": { method: "GET", needs: "SameMachine", parameters: [], handle: members },
  "/v1/pre-stop": { method: "GET", isProbe: true, parameters: [], handle: preStop },
  "/v1/probe": { method: "GET", isProbe: true, parameters: ["type"], handle: probe },
  "/v1/accept-loss": { method: "POST", needs: "Token", parameters: TIMEOUT, handle: acceptLoss },
  "/v1/restore": { method: "POST", needs: "Token", parameters: TIMEOUT, handle: restore },
  "/v1/resume": { method: "POST", needs: "Token", parameters: [], handle: resume },
  "/v1/role": { method: "GET", parameters: ["version", "waitSeconds", "loading"], handle: role },
  "/v1/status": { method: "GET", handle: async ({ member }) => json(200, await member.status()) },
  "/v1/switchover": { method: "POST", needs: "Token", parameters: TIMEOUT, handle: switchover },
  "/v1/verify": { method: "POST", needs: "Token", parameters: [], handle: verify },
  "/healthz": { method: "GET", isProbe: true, handle: healthz },
  "/livez": { method: "GET", isProbe: true, handle: () => json(200, { status: "ok" }) },
  "/metrics": { method: "GET", handle: metrics },
  "/primary": { method: "GET", handle: primary },
  "/readyz": { method: "GET", isProbe: true, handle: readyz },
};

/** A misspelt parameter is an error: the call would otherwise run without the limit it sets. */
export function checkQuery({ parameters }: Route, query: URLSearchParams): void {
  if (parameters !== undefined) refuseUnknown("parameter", [...query.keys()], parameters);
}

export function json(status: number, body: unknown): Answer {
  return { status, contentType: "application/json", text: `${JSON.stringify(body, shortTime)}\n` };
}

async function barrier({ member, query, within }: RouteCall): Promise<Answer> {
  const seconds = secondsOf(query, "timeoutSeconds", BARRIER_SECONDS);
  const { position, waitedMs } = await within(seconds, (signal) => member.control.barrier(signal));
  return json(200, { slot: position.slot, chain: position.chain, waitedMs });
}

/** Each call costs requests to the bucket. */
async function members({ member, within }: RouteCall): Promise<Answer> {
  return json(
    200,
    (await within(MEMBERS_SECONDS, async (signal) => member.members?.(signal))) ?? {},
  );
}

async function checkpoint({ member, query, within }: RouteCall): Promise<Answer> {
  const seconds = secondsOf(query, "timeoutSeconds", CHECKPOINT_SECONDS, START_WAIT_SECONDS_MAX);
  const position = await within(seconds, (signal) => member.control.checkpoint("OnDemand", signal));
  return json(200, { slot: position.slot, chain: position.chain });
}

async function switchover({ member, request, query, within }: RouteCall): Promise<Answer> {
  const { to } = await readJson(request, ["to"]);
  if (to !== undefined && typeof to !== "string")
    throw requestInvalid("`to` must be a member's name");
  const seconds = secondsOf(query, "timeoutSeconds", START_WAIT_SECONDS, START_WAIT_SECONDS_MAX);
  const done = await within(seconds, (signal) => member.control.switchover({ to }, signal));
  return json(200, done);
}

async function restore({ member, request, query, within }: RouteCall): Promise<Answer> {
  const undo = undoRequestOf(await readJson(request, ["slot", "staged", "epoch"]));
  const seconds = secondsOf(query, "timeoutSeconds", UNDO_SECONDS_MAX, UNDO_SECONDS_MAX);
  return json(200, await within(seconds, (signal) => member.control.undo(undo, signal)));
}

function undoRequestOf({ slot, staged, epoch }: Readonly<Record<string, unknown>>): UndoRequest {
  if (isWholeNumber(epoch) && isWholeNumber(slot) && staged === undefined) return { slot, epoch };
  if (isWholeNumber(epoch) && typeof staged === "string" && slot === undefined)
    return { staged, epoch };
  throw requestInvalid("`epoch`, and either `slot` or `staged`, must be those of the plan");
}

/** Without a slot it only returns the plan. */
async function acceptLoss({ member, request, query, within }: RouteCall): Promise<Answer> {
  const { acceptLossAfter: slot } = await readJson(request, ["acceptLossAfter"]);
  if (slot === undefined) return json(200, member.control.planLoss());
  if (!isWholeNumber(slot)) throw requestInvalid("`acceptLossAfter` must be the slot of the plan");
  const seconds = secondsOf(query, "timeoutSeconds", RELEASE_SECONDS, START_WAIT_SECONDS_MAX);
  return json(200, await within(seconds, (signal) => member.control.acceptLoss(slot, signal)));
}

function isWholeNumber(value: unknown): value is number {
  return typeof value === "number" && Number.isSafeInteger(value) && value >= 0;
}

async function verify({ member, request }: RouteCall): Promise<Answer> {
  const { files } = await readJson(request, ["files"]);
  if (!Array.isArray(files) || !files.every((file) => typeof file === "string"))
    throw requestInvalid("`files` must be a list of file names, as the log has them");
  member.suspect?.(files);
  return json(202, { files });
}

async function resume({ member, request }: RouteCall): Promise<Answer> {
  const { reason } = await readJson(request, ["reason"]);
  if (typeof reason !== "string")
    throw requestInvalid(
      "`reason` must be the reason of the halt, as `metamaster status` shows it",
    );
  member.control.resume(reason);
  return json(200, { resumed: reason });
}

async function role(call: RouteCall): Promise<Answer> {
  const loading = call.query.get("loading") ?? "false";
  if (loading !== "true" && loading !== "false")
    throw requestInvalid("`loading` must be true or false");
  const ended = call.member.roleAsked?.(loading === "true");
  try {
    return await nextRole(call);
  } finally {
    ended?.();
  }
}

/**
 * With `version`, a long poll: answers as soon as the role has a newer version, or after
 * `waitSeconds` with the current one.
 */
async function nextRole({ member, query, within }: RouteCall): Promise<Answer> {
  const text = query.get("version");
  if (text === null) return json(200, roleBody(member));
  if (!/^\d{1,15}$/.test(text))
    throw requestInvalid("`version` must be the version of an earlier answer");
  const version = Number(text);
  // After a restart the versions start from 1 again.
  if (version > member.board.state.version) return json(200, roleBody(member));
  const seconds = secondsOf(query, "waitSeconds", ROLE_SECONDS);
  await untilTimeout(within(seconds, (signal) => member.board.after(version, signal)));
  return json(200, roleBody(member));
}

function roleBody(member: ServedMember): object {
  const { state } = member.board;
  return {
    member: member.name,
    role: state.role,
    version: state.version,
    writable: state.writable,
    generation: member.generation,
    epoch: state.epoch ?? member.primary?.epoch ?? 0,
    primary: member.primary?.member,
    reason: state.reason,
    since: new Date(state.sinceWallMs).toISOString(),
  };
}

/**
 * Waits for the gate to open, so that the kubelet's startup probe sees a promotion at once although
 * it asks rarely.
 */
async function gate({ member, query, within }: RouteCall): Promise<Answer> {
  const { gate: waited } = member;
  if (waited === undefined) {
    throw new MetaMasterError(
      "HttpNotFound",
      "This member has no gate, because it starts the master itself.",
      { hint: "`metamaster sidecar` has a gate, for a master in a container of its own." },
    );
  }
  const seconds = secondsOf(query, "waitSeconds", GATE_SECONDS);
  await untilTimeout(within(seconds, (signal) => waited.opened(signal)));
  const { role: name, reason } = member.board.state;
  const open = member.gate?.isOpen === true;
  return json(open ? 200 : 503, { open, role: name, reason });
}

/** Answers the kubelet's probes of the master's container, also while the master isn't running. */
async function probe({ member, request, query, within }: RouteCall): Promise<Answer> {
  const type = probeTypes.find((each) => each === query.get("type"));
  if (type === undefined) throw requestInvalid(`\`type\` must be ${probeTypes.join(", ")}`);
  const host = (localAddressOf(request) ?? "127.0.0.1").replace(/^::ffff:/, "");
  const health = await within(PROBE_SECONDS, async (signal) =>
    member.probes?.check(type, host, signal),
  );
  if (health === undefined) {
    throw new MetaMasterError(
      "HttpNotFound",
      `The member doesn't answer for the master's ${type} probe.`,
      {
        hint: "It does so with `gate: HoldProcess` or `durability: OnSync`, for probes with httpGet or tcpSocket.",
      },
    );
  }
  return json(health.ok ? 200 : 503, health);
}

/**
 * The kubelet calls this endpoint before it stops the master's container. For other callers it only
 * takes time, because it has no effect until this pod is deleted.
 */
async function preStop({ member, within }: RouteCall): Promise<Answer> {
  await untilTimeout(within(PRE_STOP_SECONDS, async (signal) => member.preStop?.(signal)));
  return json(200, { ok: true });
}

async function untilTimeout(waiting: Promise<unknown>): Promise<void> {
  try {
    await waiting;
  } catch (error) {
    if (!hasCode(error, "DeadlineExceeded")) throw error;
  }
}

/** A halted member is healthy as well: it waits for `resume`, and a restart would not help. */
function healthz({ member }: RouteCall): Answer {
  const { role: name, reason } = member.board.state;
  return json(200, { status: "ok", role: name, ...(name === "Halted" ? { halted: reason } : {}) });
}

/** Ready: a standby that follows the log, or a primary whose master can write. */
function readyz({ member }: RouteCall): Answer {
  const { role: name, writable, reason } = member.board.state;
  const ready = name === "Standby" || (name === "Primary" && writable);
  return json(ready ? 200 : 503, { ready, role: name, reason });
}

/** For load balancers. Patroni's endpoint has the same name. */
function primary({ member }: RouteCall): Answer {
  const { role: name, writable } = member.board.state;
  const isPrimary = name === "Primary" && writable;
  return json(isPrimary ? 200 : 503, { role: name, primary: member.primary?.member });
}

async function metrics({ member }: RouteCall): Promise<Answer> {
  const { contentType, text } = await member.metrics();
  return { status: 200, contentType, text };
}

function secondsOf(
  query: URLSearchParams,
  name: string,
  defaultSeconds: number,
  max = WAIT_SECONDS_MAX,
): number {
  const text = query.get(name);
  if (text === null) return defaultSeconds;
  const seconds = Number(text);
  if (text === "" || !(seconds >= 0) || seconds > max) {
    throw requestInvalid(`\`${name}\` must be a number of seconds, 0 to ${max}`);
  }
  return seconds;
}
