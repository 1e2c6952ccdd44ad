import type { IncomingMessage } from "node:http";
import { hasCode, MetaMasterError } from "../../base/errors.ts";
import { checkPrimaryExited } from "../../member/standby/accept-loss.ts";
import { probeTypes } from "../pod/master-probes.ts";
import { readJson, refuseUnknown } from "./body.ts";
import { localAddressOf } from "../../base/serving/guarded-connections.ts";
import type { UndoRequest } from "../../replica/undo/undo-watch.ts";
import { START_WAIT_SECONDS, START_WAIT_SECONDS_MAX, UNDO_SECONDS_MAX } from "./wait-limits.ts";
import { requestInvalid } from "./problem.ts";
import type { Restriction } from "./request-guard.ts";
import type { ServedMember } from "./served-member.ts";
import { shortTime } from "./short-time.ts";

/** An HTTP response that is ready to be sent. */
export interface Answer {
  readonly status: number;
  readonly contentType: string;
  readonly text: string;
  /** The value of `text`, if that is JSON. */
  readonly body?: object;
}

/** What a route's handler gets for one request. */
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

export interface Route extends Restriction {
  readonly method: "GET" | "POST";
  /**
   * The query parameters that are allowed. Undefined allows any, because probes and scrapers add
   * their own.
   */
  readonly parameters?: readonly string[];
  readonly handle: (call: RouteCall) => Answer | Promise<Answer>;
}

const TIMEOUT = ["timeoutSeconds"];
const WAIT_SECONDS_MAX = 600;
const BARRIER_SECONDS = 30;
const MEMBERS_SECONDS = 10;
const ROLE_SECONDS = 30;
const GATE_SECONDS = 25;
/**
 * The time limit of a probe. It can be long, because the kubelet disconnects after the probe's own
 * timeout.
 */
const PROBE_SECONDS = 600;
/** The time limit of the preStop hook, which may wait for a switchover. */
const PRE_STOP_SECONDS = 30;
const CHECKPOINT_SECONDS = 600;
const RELEASE_SECONDS = 300;

/** The endpoints of the HTTP API, by path (docs/reference/http.md). */
export const routes: Readonly<Record<string, Route>> = {
  "/v1/barrier": {
    method: "POST",
    needs: "SameMachine",
    parameters: [...TIMEOUT, "staged"],
    handle: barrier,
  },
  "/v1/checkpoint": { method: "POST", needs: "Token", parameters: TIMEOUT, handle: checkpoint },
  "/v1/gate": { method: "GET", isProbe: true, parameters: ["waitSeconds"], handle: gate },
  "/v1/members": { method: "GET", needs: "SameMachine", parameters: [], handle: members },
  "/v1/pre-stop": { method: "GET", isProbe: true, parameters: [], handle: preStop },
  "/v1/probe": { method: "GET", isProbe: true, parameters: ["type"], handle: probe },
  "/v1/accept-loss": { method: "POST", needs: "Token", parameters: TIMEOUT, handle: acceptLoss },
  "/v1/restore": { method: "POST", needs: "Token", parameters: TIMEOUT, handle: restore },
  "/v1/resume": { method: "POST", needs: "Token", parameters: [], handle: resume },
  "/v1/role": {
    method: "GET",
    isPublic: true,
    parameters: ["version", "waitSeconds", "loading"],
    handle: role,
  },
  "/v1/status": { method: "GET", handle: async ({ member }) => json(200, await member.status()) },
  "/v1/switchover": { method: "POST", needs: "Token", parameters: TIMEOUT, handle: switchover },
  "/v1/verify": { method: "POST", needs: "Token", parameters: [], handle: verify },
  "/healthz": { method: "GET", isProbe: true, handle: healthz },
  "/livez": { method: "GET", isProbe: true, handle: () => json(200, { status: "ok" }) },
  "/metrics": { method: "GET", isPublic: true, handle: metrics },
  "/primary": { method: "GET", isPublic: true, handle: primary },
  "/readyz": { method: "GET", isProbe: true, handle: readyz },
};

/**
 * Throws `HttpRequestInvalid` if the query has a parameter that the route doesn't allow. Otherwise
 * a call with a misspelled time limit would run without that limit.
 */
export function checkQuery({ parameters }: Route, query: URLSearchParams): void {
  if (parameters !== undefined) refuseUnknown("parameter", [...query.keys()], parameters);
}

/** Builds a JSON response, with measured times rounded to three decimals. */
export function json(status: number, body: object): Answer {
  const text = `${JSON.stringify(body, shortTime)}\n`;
  return { status, contentType: "application/json", text, body };
}

/**
 * Handles `POST /v1/barrier`: waits until everything written so far is durable, and responds with
 * the log's position and the time waited. With `staged=true`, that includes the RocksDB checkpoints
 * that are uploaded in the background.
 */
async function barrier({ member, query, within }: RouteCall): Promise<Answer> {
  const seconds = secondsOf(query, "timeoutSeconds", BARRIER_SECONDS);
  const staged = query.get("staged") ?? "false";
  if (staged !== "true" && staged !== "false") {
    throw requestInvalid("`staged` must be true or false");
  }

  const { position, waitedMs } = await within(seconds, async (signal) => {
    if (staged === "true") {
      await member.control.barrier(signal);
      await member.control.waitForStaged(signal);
    }
    return await member.control.barrier(signal);
  });
  return json(200, { slot: position.slot, chain: position.chain, waitedMs });
}

/**
 * Handles `GET /v1/members`: lists the cluster's members, which costs requests to the bucket. On
 * Kubernetes it responds with an empty object.
 */
async function members({ member, within }: RouteCall): Promise<Answer> {
  const list = await within(MEMBERS_SECONDS, async (signal) => member.members?.(signal));
  return json(200, list ?? {});
}

/** Handles `POST /v1/checkpoint`: makes a checkpoint, and responds with its position in the log. */
async function checkpoint({ member, query, within }: RouteCall): Promise<Answer> {
  const seconds = secondsOf(query, "timeoutSeconds", CHECKPOINT_SECONDS, START_WAIT_SECONDS_MAX);
  const position = await within(seconds, (signal) => member.control.checkpoint("OnDemand", signal));
  return json(200, { slot: position.slot, chain: position.chain });
}

/**
 * Handles `POST /v1/switchover`: hands the primary role to another member, which the body may
 * specify in `to`, and responds with the result.
 */
async function switchover({ member, request, query, within }: RouteCall): Promise<Answer> {
  const { to } = await readJson(request, ["to"]);
  if (to !== undefined && typeof to !== "string") {
    throw requestInvalid("`to` must be a member's name");
  }
  const seconds = secondsOf(query, "timeoutSeconds", START_WAIT_SECONDS, START_WAIT_SECONDS_MAX);
  const done = await within(seconds, (signal) => member.control.switchover({ to }, signal));
  return json(200, done);
}

/**
 * Handles `POST /v1/restore`: restores the running cluster in place to a slot or a staged backup
 * (an undo), and responds with the result.
 */
async function restore({ member, request, query, within }: RouteCall): Promise<Answer> {
  const undo = undoRequestOf(await readJson(request, ["slot", "staged", "epoch"]));
  const seconds = secondsOf(query, "timeoutSeconds", UNDO_SECONDS_MAX, UNDO_SECONDS_MAX);
  return json(200, await within(seconds, (signal) => member.control.undo(undo, signal)));
}

/**
 * Validates the body of `POST /v1/restore`, and returns it as a request. Throws
 * `HttpRequestInvalid` unless it has `epoch` and exactly one of `slot` and `staged`.
 */
function undoRequestOf({ slot, staged, epoch }: Readonly<Record<string, unknown>>): UndoRequest {
  if (isWholeNumber(epoch) && isWholeNumber(slot) && staged === undefined) return { slot, epoch };
  if (isWholeNumber(epoch) && typeof staged === "string" && slot === undefined) {
    return { staged, epoch };
  }
  throw requestInvalid("`epoch`, and either `slot` or `staged`, must be those of the plan");
}

/**
 * Handles `POST /v1/accept-loss`: gives up the writes after the slot `acceptLossAfter`, which may
 * be only on lost members, so that a standby can take over. Without that field it changes nothing,
 * and responds with the plan.
 */
async function acceptLoss({ member, request, query, within }: RouteCall): Promise<Answer> {
  const body = await readJson(request, ["acceptLossAfter", "primaryExited"]);
  const { acceptLossAfter: slot, primaryExited } = body;
  if (slot === undefined) return json(200, member.control.planLoss());
  if (!isWholeNumber(slot)) throw requestInvalid("`acceptLossAfter` must be the slot of the plan");
  checkPrimaryExited(member.control.planLoss(), primaryExited);
  const seconds = secondsOf(query, "timeoutSeconds", RELEASE_SECONDS, START_WAIT_SECONDS_MAX);
  return json(200, await within(seconds, (signal) => member.control.acceptLoss(slot, signal)));
}

/** Returns whether `value` is a safe integer that is not negative. */
function isWholeNumber(value: unknown): value is number {
  return typeof value === "number" && Number.isSafeInteger(value) && value >= 0;
}

/**
 * Handles `POST /v1/verify`: has the background verification check the listed files first, and
 * responds with 202 without waiting for it.
 */
async function verify({ member, request }: RouteCall): Promise<Answer> {
  const { files } = await readJson(request, ["files"]);
  if (!Array.isArray(files) || !files.every((file) => typeof file === "string")) {
    throw requestInvalid("`files` must be a list of file names, as the log has them");
  }
  member.suspect?.(files);
  return json(202, { files });
}

/**
 * Handles `POST /v1/resume`: lets a halted member continue. The body must repeat the reason of the
 * halt.
 */
async function resume({ member, request }: RouteCall): Promise<Answer> {
  const { reason } = await readJson(request, ["reason"]);
  if (typeof reason !== "string") {
    throw requestInvalid(
      "`reason` must be the reason of the halt, as `metamaster status` shows it",
    );
  }
  member.control.resume(reason);
  return json(200, { resumed: reason });
}

/**
 * Handles `GET /v1/role`: responds with the member's role, possibly after a long poll (see
 * `nextRole`). For a local caller, it also tells the member that its master is asking, and whether
 * the master is still `loading`.
 */
async function role(call: RouteCall): Promise<Answer> {
  const loading = call.query.get("loading") ?? "false";
  if (loading !== "true" && loading !== "false") {
    throw requestInvalid("`loading` must be true or false");
  }
  const ended = call.member.roleAsked?.(loading === "true");
  try {
    return await nextRole(call);
  } finally {
    ended?.();
  }
}

/**
 * Responds with the member's role. With the parameter `version` this is a long poll, which first
 * waits up to `waitSeconds` for a newer version of the role.
 */
async function nextRole({ member, query, within }: RouteCall): Promise<Answer> {
  const text = query.get("version");
  if (text === null) return json(200, roleBody(member));
  if (!/^\d{1,15}$/.test(text)) {
    throw requestInvalid("`version` must be the version of an earlier answer");
  }

  const version = Number(text);
  // A version that is too high comes from before a restart, after which versions start from 1
  // again.
  if (version > member.board.state.version) return json(200, roleBody(member));
  const seconds = secondsOf(query, "waitSeconds", ROLE_SECONDS);
  await ignoreTimeout(within(seconds, (signal) => member.board.after(version, signal)));
  return json(200, roleBody(member));
}

/** Builds the response body of `GET /v1/role` from the member's current state. */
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
 * Handles `GET /v1/gate`: waits up to `waitSeconds` until the master's container may start, and
 * responds with 200 if it may and 503 if not. The wait lets the kubelet's startup probe see a
 * promotion at once, although it asks rarely. Throws `HttpNotFound` if the master is a child
 * process.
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
  await ignoreTimeout(within(seconds, (signal) => waited.untilOpen(signal)));
  const { role: name, reason } = member.board.state;
  const open = member.gate?.isOpen === true;
  return json(open ? 200 : 503, { open, role: name, reason });
}

/**
 * Handles `GET /v1/probe`: answers one of the kubelet's probes of the master's container with 200
 * or 503, even while the master isn't running. Throws `HttpNotFound` if the member doesn't answer
 * for that probe.
 */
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
        hint: "It does so for the probes with httpGet or tcpSocket that the operator has redirected to it.",
      },
    );
  }
  return json(health.ok ? 200 : 503, health);
}

/**
 * Handles `GET /v1/pre-stop`, which the kubelet calls before it stops the master's container. It
 * makes the proxies stop forwarding requests, and responds with 200 after at most
 * `PRE_STOP_SECONDS`. Other callers can do no harm, because it has no effect until this pod is
 * deleted.
 */
async function preStop({ member, within }: RouteCall): Promise<Answer> {
  await ignoreTimeout(within(PRE_STOP_SECONDS, async (signal) => member.preStop?.(signal)));
  return json(200, { ok: true });
}

/** Awaits `waiting`, and ignores a `DeadlineExceeded` error. Throws any other error. */
async function ignoreTimeout(waiting: Promise<unknown>): Promise<void> {
  try {
    await waiting;
  } catch (error) {
    if (!hasCode(error, "DeadlineExceeded")) throw error;
  }
}

/**
 * Handles `GET /healthz`: always responds with 200 and the role. A halted member counts as healthy
 * too, because it waits for `resume` and a restart would not help.
 */
function healthz({ member }: RouteCall): Answer {
  const { role: name, reason } = member.board.state;
  return json(200, { status: "ok", role: name, ...(name === "Halted" ? { halted: reason } : {}) });
}

/**
 * Handles `GET /readyz`: responds with 200 on a standby and on a primary whose master can write,
 * and otherwise with 503.
 */
function readyz({ member }: RouteCall): Answer {
  const { role: name, reason } = member.board.state;
  const ready = name === "Standby" || canWrite(member);
  const why = member.isPaused ? "its master is paused" : reason;
  return json(ready ? 200 : 503, { ready, role: name, reason: why });
}

/**
 * Handles `GET /primary`, for load balancers: responds with 200 on a primary whose master can
 * write, and otherwise with 503. Patroni's endpoint has the same name.
 *
 * With `handover=true`, an old primary keeps responding with 200 while clients should still come to
 * it. Then it responds with 404, at which HAProxy drains a server (`http-check disable-on-404`).
 */
function primary({ member, query }: RouteCall): Answer {
  const { role: name } = member.board.state;
  const handover = query.get("handover") === "true" ? member.handover : undefined;
  const otherwise = handover === "Draining" ? 404 : 503;
  const status = canWrite(member) || handover === "Accepting" ? 200 : otherwise;
  return json(status, { role: name, primary: member.primary?.member });
}

/** Returns whether the member is a primary whose master may write and isn't paused. */
function canWrite({ board: { state }, isPaused }: ServedMember): boolean {
  return state.role === "Primary" && state.writable && !isPaused;
}

/** Handles `GET /metrics`: responds with the metrics in Prometheus' text format. */
async function metrics({ member }: RouteCall): Promise<Answer> {
  const { contentType, text } = await member.metrics();
  return { status: 200, contentType, text };
}

/**
 * Returns the query parameter `name` as seconds, or `defaultSeconds` if it is absent. Throws
 * `HttpRequestInvalid` unless it is a number from 0 to `max`.
 */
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
