import { GOING_BACK_WARNING, withWarning } from "../../../../../api/src/going-back.ts";
import { hasCode, isKind, messageOf, MetaMasterError } from "../../../base/errors.ts";
import { openBackupPrefix } from "../../../runtime/app/open-backups.ts";
import { openHistory, replicaDeps } from "../../../runtime/app/open-history.ts";
import { approximateDuration, approximateSize } from "../../../runtime/config/units.ts";
import { MemberClient, memberEndpoint } from "../../../runtime/http/member-client.ts";
import { UNDO_SECONDS_MAX } from "../../../runtime/http/wait-limits.ts";
import { statusSchema } from "../../../../../api/src/status.ts";
import { targetText, type Undo } from "../../../log/format/undos.ts";
import { backupId } from "../../../replica/restore/backup-id.ts";
import { openBackups, prefixRefused } from "../../../replica/restore/backup-prefix.ts";
import { backupMissing } from "../../../replica/restore/backup-store.ts";
import type { UndoDownload } from "../../../replica/undo/prepared-undo.ts";
import { readStaged } from "../../../replica/undo/staged-backup.ts";
import type { UndoTarget } from "../../../replica/undo/undo-plan.ts";
import { undoRefusal } from "../../../replica/undo/undo-refusal.ts";
import { UndoWatch, type NextMaster, type UndoRequest } from "../../../replica/undo/undo-watch.ts";
import { stageBackup } from "../../backup/stage-backup.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { confirmText, masterText, planText, takeBackText, type UndoPlan } from "../undo-text.ts";
import { makePlan, withDiscarded, type Planned, type Planning } from "./make-undo-plan.ts";
import { targetOf, type RestoreOptions } from "./restore-command.ts";

export interface UndoOptions extends Omit<RestoreOptions, "to"> {
  readonly yes?: boolean;
  /** Seconds without progress. */
  readonly timeout: number;
  /** In a Job of the kubectl plugin, which reaches no member: --yes only copies the backup. */
  readonly stage?: boolean;
  /** The key that such a Job has printed. */
  readonly staged?: string;
}

/** Each poll is a request to the bucket, so they are frequent only while the master is stopped. */
const POLL_MS = { preparing: 1000, answered: 50, starting: 250 };
const NOTE_EVERY_MS = 10_000;
/** The member answers first. */
const GRACE_SECONDS = 10;
/** While the master fails at every start, the role may change between the plan and the request. */
const ATTEMPTS_MAX = 10;

interface Undoing extends Planning {
  readonly options: UndoOptions;
  /** The backup that `latest` has selected. */
  readonly latestId?: string | undefined;
  readonly timeoutMs: number;
  /** Progress moves it. */
  untilMs: number;
}

/** `restore --in-place`. It reports only what it has read in the log. */
export async function undoCommand(context: CommandContext, options: UndoOptions): Promise<number> {
  const { system, logger, signal } = context;
  const { backup, staged } = options;
  const target = targetOf(options, system.clock.wallMs());
  const inLog = target.kind === "slot" || target.kind === "time" ? target : undefined;
  if ((inLog ?? backup ?? staged) === undefined) {
    throw new MetaMasterError("UsageInvalid", "--in-place needs --slot, --time or --backup.", {
      hint: "`metamaster changes` shows the slot of each write.",
    });
  }
  const { config } = await context.config();
  const refusal = undoRefusal(config);
  if (refusal !== undefined) throw refusal;
  const progress = context.progress();
  const history = await openHistory(config, system, logger, signal);
  try {
    const { dataDirectory, exclude, databases } = config;
    const layout = { dataDirectory, exclude, databases };
    const replica = replicaDeps(history, layout, { system, logger, progress });
    const timeoutMs = options.timeout * 1000;
    const { snapshots } = history;
    const undoing = {
      context,
      config,
      options,
      history,
      replica,
      snapshots,
      timeoutMs,
      untilMs: 0,
    };
    if (inLog !== undefined) return await planOrUndo(undoing, inLog, async () => undefined);
    if (staged === undefined) return await toBackup(undoing, backup ?? "");
    const snapshot = await readStaged({ ...system, bucket: replica.bucket }, staged, signal);
    return await planOrUndo(undoing, { kind: "backup", snapshot }, async () => staged);
  } finally {
    progress.end();
    await history.store.once.close();
  }
}

async function toBackup(undoing: Undoing, selector: string): Promise<number> {
  const { context, config, replica, options } = undoing;
  const { system, signal } = context;
  const { store, prefix } = await openBackupPrefix(config, context);
  try {
    const backups = await openBackups(prefix, signal);
    if (backups === undefined) throw backupMissing(prefix.bucket, "");
    const [owner, own] = [backups.cluster.name, replica.reader.cluster.name];
    if (owner !== own) {
      const why = `has the backups of the cluster ${owner}, but this is the cluster ${own}`;
      throw prefixRefused(prefix.bucket, why, "Check `backup.bucket.url`.");
    }
    const backup = await backups.load(selector, signal);
    const latestId = selector === "latest" ? backupId(backups.positionOf(backup)) : undefined;
    return await planOrUndo(
      { ...undoing, latestId },
      { kind: "backup", snapshot: backup },
      async (planned) => {
        const { plan, current } = planned;
        // The member would say so only after the copy.
        if (options.stage !== true && isElsewhere(plan.primary, config))
          throw notHere(plan, config);
        const progress = context.progress();
        const deps = { ...system, replica: { ...replica, progress }, backups: prefix.bucket };
        return await stageBackup(deps, { backup, current }, signal).finally(() => progress.end());
      },
    );
  } finally {
    await store.once.close();
  }
}

/** `stage` returns the key of a backup's copy in the cluster's bucket. */
async function planOrUndo(
  undoing: Undoing,
  target: UndoTarget,
  stage: (planned: Planned) => Promise<string | undefined>,
): Promise<number> {
  const { context, config, options, latestId } = undoing;
  const { console } = context;
  const planned = await makePlan(undoing, target);
  if (options.yes !== true) {
    const plan = await withDiscarded(undoing, planned);
    const where = options.stage === true ? "" : elsewhere(plan.primary, config);
    console.result(
      withWarning(plan),
      () => `${planText(plan)}\n${confirmText(plan, { ...options, latestId })}${where}`,
    );
    return exitCodes.ok.code;
  }
  if (options.stage === true) {
    const staged = await stage(planned);
    console.result({ staged }, () => staged ?? "");
    return exitCodes.ok.code;
  }
  const client = new MemberClient(await memberEndpoint(config));
  // A request that fails on its way leaves the outcome open, so that case is ruled out first.
  await client.get("/v1/role", GRACE_SECONDS);
  if (console.format === "text") console.note(planText(planned.plan));
  context.logger.warn({}, GOING_BACK_WARNING);
  const staged = await stage(planned);
  extend(undoing);
  // The epoch may have ended during a copy.
  const first = staged === undefined ? planned : undefined;
  return await undo(undoing, client, { target, staged, first });
}

function extend(undoing: Undoing): void {
  undoing.untilMs = undoing.replica.clock.monotonicMs() + undoing.timeoutMs;
}

async function undo(
  undoing: Undoing,
  client: MemberClient,
  {
    target,
    staged,
    first,
  }: { target: UndoTarget; staged?: string | undefined; first?: Planned | undefined },
): Promise<number> {
  const { context, replica } = undoing;
  for (let attempt = 1, planned = first; ; attempt++, planned = undefined) {
    const { plan, current } = planned ?? (await makePlan(undoing, target));
    if (planned === undefined) await client.get("/v1/role", GRACE_SECONDS);
    const { slot, epoch } = plan;
    const watch = new UndoWatch(replica, plan, current.position);
    let done: Undo;
    try {
      const body = staged === undefined ? { slot, epoch } : { staged, epoch };
      done = await request(undoing, client, body, watch);
    } catch (error) {
      const isMoving = plan.primary === undefined || watch.isOver;
      const isRefused = hasCode(error, "NotPrimary", "UndoRefused");
      if (!isMoving || !isRefused || attempt === ATTEMPTS_MAX) throw error;
      await replica.clock.sleep(POLL_MS.preparing, context.signal);
      continue;
    }
    return await report(undoing, plan, done, watch);
  }
}

/** Resolves when the undo is in the log. Otherwise only `UndoUnconfirmed` leaves the outcome open. */
async function request(
  undoing: Undoing,
  client: MemberClient,
  body: UndoRequest,
  watch: UndoWatch,
): Promise<Undo> {
  const { context, replica } = undoing;
  const { clock } = replica;
  const answer: { isIn: boolean; error?: unknown } = { isIn: false };
  // The end of this process withdraws the request.
  const answered = client.post("/v1/restore", body, UNDO_SECONDS_MAX + GRACE_SECONDS).then(
    () => void (answer.isIn = true),
    (error: unknown) => void Object.assign(answer, { isIn: true, error }),
  );
  let notedMs = clock.monotonicMs();
  let download: UndoDownload | undefined;
  for (;;) {
    const { isIn, error } = answer;
    const isComplete = await readOn(context, watch, () => watch.isOver);
    if (watch.undo !== undefined) return watch.undo;
    const isDefinite = error !== undefined && !isAmbiguous(error);
    if (isDefinite && (isComplete || watch.isOver)) throw error;
    const isDue = clock.monotonicMs() >= Math.min(undoing.untilMs, notedMs + NOTE_EVERY_MS);
    if (isDue && !isIn) download = await observeDownload(undoing, client, download);
    const isLate = clock.monotonicMs() >= undoing.untilMs || context.signal.aborted;
    if (watch.isOver && (isIn || isLate)) throw notRestored(body.epoch, error);
    if (isLate) throw unconfirmed(watch.slot, error);
    if (isDue) {
      notedMs = clock.monotonicMs();
      const what = isIn ? "the next primary" : `the member${downloadText(download)}`;
      context.console.note(`The log has no undo up to slot ${watch.slot}. Waiting for ${what}.`);
    }
    if (isIn) await clock.sleep(error === undefined ? POLL_MS.answered : POLL_MS.starting);
    else await untilAnswered(undoing, answered);
  }
}

/** The time limit begins again whenever the member's download has advanced. */
async function observeDownload(
  undoing: Undoing,
  client: MemberClient,
  before: UndoDownload | undefined,
): Promise<UndoDownload | undefined> {
  const status = await client.get("/v1/status", GRACE_SECONDS).catch(() => undefined);
  if (status === undefined) return before;
  const download = statusSchema.shape.undoDownload.parse(status["undoDownload"]);
  if (download?.doneBytes !== before?.doneBytes) extend(undoing);
  return download;
}

function downloadText(download: UndoDownload | undefined): string {
  if (download === undefined) return "";
  const { doneBytes, totalBytes } = download;
  const part =
    totalBytes === 0 ? "" : `: ${approximateSize(doneBytes)} of ${approximateSize(totalBytes)}`;
  return `, which first downloads the target${part}`;
}

async function untilAnswered({ replica }: Undoing, answered: Promise<void>): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>();
  const timer = replica.clock.after(POLL_MS.preparing, resolve);
  await Promise.race([promise, answered]);
  timer.cancel();
}

/** The member may have appended the group, or may still do so. */
function isAmbiguous(error: unknown): boolean {
  const codes = ["MemberUnreachable", "DeadlineExceeded", "UndoUnconfirmed", "Unexpected"] as const;
  return hasCode(error, ...codes, "Interrupted", "MemberStopped");
}

/** True if it has reached the end of the log. */
async function readOn(
  { signal, logger }: CommandContext,
  watch: UndoWatch,
  isEnough: () => boolean,
): Promise<boolean> {
  try {
    while (!isEnough()) if (!(await watch.read(signal))) return true;
  } catch (error) {
    if (!signal.aborted) {
      const level = isKind(error, "transient") ? "debug" : "warn";
      logger[level]({ err: error }, `Can't read the log, retrying: ${messageOf(error)}`);
    }
  }
  return false;
}

async function report(
  { context, config, replica, timeoutMs }: Undoing,
  plan: UndoPlan,
  { at, replaced }: Undo,
  watch: UndoWatch,
): Promise<number> {
  const { console, signal } = context;
  const { clock } = replica;
  // At once, because this process may not live until the master serves.
  const takeBack = takeBackText("metamaster restore --in-place", plan, replaced);
  console.note(`Restored in slot ${at}, waiting for the master. Slot ${replaced} takes it back.`);
  const sinceMs = clock.monotonicMs();
  let notedMs = sinceMs;
  let next: NextMaster | undefined;
  while (clock.monotonicMs() < sinceMs + timeoutMs && !signal.aborted) {
    await readOn(context, watch, () => watch.next !== undefined);
    ({ next } = watch);
    const isSlow = clock.monotonicMs() - sinceMs > POLL_MS.preparing;
    if (next !== undefined) break;
    if (clock.monotonicMs() - notedMs >= NOTE_EVERY_MS) {
      notedMs = clock.monotonicMs();
      const what =
        watch.starting === undefined
          ? "the next primary"
          : `the master of ${watch.starting} to start`;
      console.note(`Waiting for ${what} (${approximateDuration((notedMs - sinceMs) / 1000)}).`);
    }
    await clock.sleep(isSlow ? POLL_MS.starting : POLL_MS.answered);
  }
  console.result(
    { ...plan, primary: undefined, at, replaced, ...next },
    () =>
      `Restored to ${targetText(plan)}. ${masterText(next)}\n${takeBack}${elsewhere(next?.primary, config)}`,
  );
  return next === undefined || next.master === "Failed"
    ? exitCodes.notWorking.code
    : exitCodes.ok.code;
}

/** Only the primary takes the request, and an undo hands over to a standby. */
function isElsewhere(primary: string | undefined, { member }: Undoing["config"]): boolean {
  return primary !== undefined && primary !== member;
}

function elsewhere(primary: string | undefined, config: Undoing["config"]): string {
  return isElsewhere(primary, config)
    ? `\nRun it on the machine of ${primary}, with its \`dataDirectory\`.`
    : "";
}

function notHere({ primary }: UndoPlan, { member }: Undoing["config"]): MetaMasterError {
  const message = `The primary is ${primary}, not ${member}. Nothing was changed.`;
  return new MetaMasterError("NotPrimary", message, { hint: `Run it on ${primary}.` });
}

function notRestored(epoch: number, cause: unknown): MetaMasterError {
  const why = cause === undefined ? "" : ` ${messageOf(cause)}`;
  return new MetaMasterError(
    "UndoFailed",
    `The cluster was not restored: the log shows that epoch ${epoch} has ended without the undo.${why}`,
    { cause },
  );
}

function unconfirmed(slot: number, cause: unknown): MetaMasterError {
  const why = cause === undefined ? "" : ` ${messageOf(cause)}`;
  return new MetaMasterError(
    "UndoUnconfirmed",
    `The log has no undo up to slot ${slot}, but it may still come.${why}`,
    { cause },
  );
}
