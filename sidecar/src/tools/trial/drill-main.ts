/**
 * The program that `runDrill` starts as process 1 of new namespaces. It receives one request, runs
 * the master on the copy, and sends back the result. When it exits, the kernel kills all other
 * processes in the namespace.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { join, relative, dirname } from "node:path";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { messageOf, messageWithHint } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { standardError } from "../../base/output.ts";
import type { Health } from "../../member/health.ts";
import { openSystem } from "../../runtime/app/system.ts";
import { lockHolders } from "../../runtime/proc/lock-holders.ts";
import type { Master } from "../../member/master.ts";
import { PROGRESS_MS_MAX, StartLimit } from "../../member/rules/start-limit.ts";
import { addToLoopback, PrivateRoot } from "./private-root.ts";
import type { DrillAnswer, DrillRequest, DrillResult } from "./drill.ts";
import { findLastingError } from "./copy-databases.ts";
import { exitText, TrialMaster } from "./trial-master.ts";

const CHECK_MS_MAX = 1000;
const NOTE_EVERY_MS = 10_000;
/** How long the master must stay healthy. It may open its port first, and then fail on its data. */
const STEADY_MS = 2000;

const system = openSystem();
const { clock } = system;
/** Writes a log line's message to stderr, without its fields. */
const report = (_fields: object, message: string): void => standardError.write(`${message}\n`);
const logger: Logger = { debug: () => undefined, info: report, warn: report, error: report };

type Outcome = Pick<DrillResult, "failure" | "checkFailure" | "opened" | "health" | "seconds">;

/**
 * Polls until the master has been healthy with a restored database open for two seconds, and logs
 * the progress. The outcome has a `failure` if the master exits, fails for good, takes too long to
 * start, or uses a new database instead.
 */
async function untilServing(trial: TrialMaster, request: DrillRequest): Promise<Outcome> {
  const { master, sidecar } = trial;
  const { dataDirectory, databases, healthTimeoutMs, startupTimeoutMs } = request;
  const startMs = clock.monotonicMs();
  const limit = new StartLimit(() => master.usage(), startMs);
  let servingMs: number | undefined;
  let notedMs = startMs;

  for (;;) {
    const { ok, reason, isFinal } = await checkHealth(trial, healthTimeoutMs);

    // /proc/locks has only the locks of this PID namespace.
    const holders = lockHolders(databases.map((path) => join(dataDirectory, path)));
    const paths = holders.map(({ path }) => relative(dataDirectory, dirname(path)) || ".");
    const opened = [...new Set(paths)];

    const nowMs = clock.monotonicMs();
    servingMs = ok && opened.length > 0 ? (servingMs ?? nowMs) : undefined;
    const seen = { opened, health: reason, seconds: ((servingMs ?? nowMs) - startMs) / 1000 };

    if (!master.running) return { ...seen, failure: `it ${exitText(await master.exited())}` };
    if (isFinal === true) return { ...seen, failure: reason };
    const isSteady = servingMs !== undefined && nowMs - servingMs >= STEADY_MS;
    if (isSteady) return { ...seen, failure: await checkDatabases(request) };
    if (ok && opened.length === 0 && (request.health.type !== "None" || master.isListening?.())) {
      const failure = await checkDatabases(request);
      if (failure !== undefined) return { ...seen, failure };
    }

    if (servingMs === undefined) {
      const lacks = whyNotServing(seen, dataDirectory);
      if (sidecar.isLoading) limit.excuse(Math.min(nowMs, startMs + PROGRESS_MS_MAX));
      const why = limit.checkTimeout(nowMs, startupTimeoutMs);
      if (why !== undefined) return { ...seen, failure: `it ${why}, and ${lacks}` };
      if (nowMs - notedMs >= NOTE_EVERY_MS) {
        notedMs = nowMs;
        logger.info({}, `Waiting for the master. After ${Math.round(seen.seconds)} s ${lacks}`);
      }
    }

    await clock.sleep(limit.pauseMs(nowMs, CHECK_MS_MAX));
  }
}

/** Returns the end of a sentence that says why the master doesn't serve yet. */
function whyNotServing({ opened, health }: Outcome, dataDirectory: string): string {
  return opened.length === 0
    ? `it has opened no database in ${dataDirectory}`
    : `its health check fails: ${health}`;
}

/** Runs the health check. As on a member, it fails while the master says that it is loading. */
async function checkHealth({ master, sidecar }: TrialMaster, timeoutMs: number): Promise<Health> {
  const health = await withDeadline({ clock, ms: timeoutMs, what: "the health check" }, (signal) =>
    master.healthy(signal),
  ).catch((error: unknown): Health => ({ ok: false, reason: messageOf(error) }));
  return health.ok && sidecar.isLoading ? { ok: false, reason: "it is loading its state" } : health;
}

/** Returns the failure if the master uses a new database and ignores a restored one. */
async function checkDatabases({
  dataDirectory,
  layout,
}: DrillRequest): Promise<string | undefined> {
  const error = await findLastingError(system, { ...layout, dataDirectory });
  return error && messageWithHint(error);
}

/**
 * Runs the user's shell command, if there is one and the master serves. Returns `serving`, with a
 * failure added if the command fails or the master exits meanwhile.
 */
async function runCheck(
  master: Master,
  { check }: DrillRequest,
  serving: Outcome,
): Promise<Outcome> {
  if (check === undefined || serving.failure !== undefined) return serving;

  // Standard output is for the report.
  const child = spawn("/bin/sh", ["-c", check], { stdio: ["ignore", 2, 2] });
  const failure = await Promise.race([
    once(child, "exit").then(([code, signal]) => {
      const how = code === null ? `was ended by ${signal}` : `exited with code ${code}`;
      return code === 0 ? {} : { checkFailure: how };
    }),
    master.exited().then((end) => ({ failure: `during the check it ${exitText(end)}` })),
  ]);
  return { ...serving, ...failure };
}

/**
 * Performs the drill: moves this process into a private root file system, starts and checks the
 * master, and kills it. Returns a refusal, without starting the master, if the isolation fails.
 */
async function performDrill(request: DrillRequest): Promise<DrillAnswer> {
  if (process.pid !== 1) return { refusal: "it has no PID namespace of its own" };
  const root = new PrivateRoot(request.stage);
  try {
    root.enter(request.copy, request.dataDirectory);
  } catch (error) {
    return { refusal: messageOf(error) };
  }
  addToLoopback(request.addresses);

  const { command, member, cluster, dataDirectory, health } = request;
  const config = { command, member, cluster, dataDirectory, health, env: process.env };
  const trial = new TrialMaster(config, { clock, logger });
  const outcome = await trial
    .start()
    .then(() => untilServing(trial, request))
    .then((serving) => runCheck(trial.master, request, serving))
    .catch((error: unknown) => ({ failure: messageOf(error), opened: [], health: "", seconds: 0 }));

  await trial.stop(0, AbortSignal.abort());
  return { result: { ...outcome, writtenOutside: root.writtenFiles(), hidden: root.hidden } };
}

// oxlint-disable-next-line no-restricted-properties -- this is main
const exit = (): never => process.exit(0);
process.on("disconnect", exit);
process.on("message", (message) => {
  if (message === "stop") exit();
});
// oxlint-disable-next-line typescript/no-unsafe-type-assertion -- drill.ts sends it
const [request] = (await once(process, "message")) as [DrillRequest];
process.send?.(await performDrill(request), undefined, undefined, exit);
