import { hasCode, isKind, messageOf, MetaMasterError } from "../../../base/errors.ts";
import { openHistory, replicaDeps } from "../../../runtime/app/open-history.ts";
import type { LoadedConfig } from "../../../runtime/config/load-config.ts";
import { approximateDuration, formatDuration } from "../../../runtime/config/units.ts";
import { databasePath } from "../../../log/format/database-name.ts";
import type { Position } from "../../../log/format/entry.ts";
import { databaseNames, type ImageState } from "../../../log/format/image-state.ts";
import { MemberClient, memberEndpoint } from "../../../runtime/http/member-client.ts";
import { START_WAIT_SECONDS_MAX } from "../../../runtime/http/wait-limits.ts";
import { readUnlessDamaged } from "../../../log/log-positions.ts";
import type { Undo } from "../../../log/format/undos.ts";
import { imageAt } from "../../../replica/restore/image-at.ts";
import type { RestoreDeps } from "../../../replica/restore/restore.ts";
import { planUndo, roleAwareRefusal } from "../../../replica/undo/undo-plan.ts";
import type { UndoTarget } from "../../../replica/undo/undo-plan.ts";
import { UndoWatch, type NextMaster } from "../../../replica/undo/undo-watch.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { confirmText, masterText, planText, takeBackText, type UndoPlan } from "../undo-text.ts";
import { targetOf, timeOf, type RestoreOptions } from "./restore-command.ts";

export interface UndoOptions extends Omit<RestoreOptions, "to"> {
  readonly yes?: boolean;
  /** Seconds. */
  readonly timeout: number;
}

/** Each poll is a request to the bucket, so they are frequent only while the master is stopped. */
const POLL_MS = { preparing: 1000, answered: 50, starting: 250 };
const NOTE_EVERY_MS = 10_000;
/** The member answers first. */
const GRACE_SECONDS = 10;
/** While the master fails at every start, the role may change between the plan and the request. */
const ATTEMPTS_MAX = 10;

interface Undoing extends Pick<RestoreDeps, "replica" | "snapshots"> {
  readonly context: CommandContext;
  readonly config: LoadedConfig["config"];
  readonly untilMs: number;
}

/** `restore --in-place`. It reports only what it has read in the log. */
export async function undoCommand(context: CommandContext, options: UndoOptions): Promise<number> {
  const { system, logger, signal } = context;
  const target = targetOf(options, system.clock.wallMs());
  if (target.kind !== "slot" && target.kind !== "time") {
    throw new MetaMasterError("UsageInvalid", "--in-place needs --slot or --time.", {
      hint: "`metamaster changes` shows the slot of each write.",
    });
  }
  const { config } = await context.config();
  if (config.gate === "RoleAware") throw roleAwareRefusal();
  const progress = context.progress();
  const history = await openHistory(config, system, logger, signal);
  try {
    const { dataDirectory, exclude, databases } = config;
    const layout = { dataDirectory, exclude, databases };
    const replica = replicaDeps(history, layout, { system, logger, progress });
    const untilMs = system.clock.monotonicMs() + options.timeout * 1000;
    const undoing = { context, config, replica, snapshots: history.snapshots, untilMs };
    if (options.yes === true) return await undo(undoing, target);
    const { plan } = await makePlan(undoing, target);
    const where = elsewhere(plan.primary, config);
    context.console.result(
      plan,
      () => `${planText(plan)}\n${confirmText(plan, options.time)}${where}`,
    );
    return exitCodes.ok.code;
  } finally {
    progress.end();
    await history.store.once.close();
  }
}

async function makePlan(
  undoing: Undoing,
  target: UndoTarget,
): Promise<{ readonly plan: UndoPlan; readonly end: Position }> {
  const { context, config, replica, snapshots } = undoing;
  const { signal } = context;
  const current = await imageAt(undoing, { kind: "end" }, signal);
  const image = await planUndo(undoing, target, current, signal);
  const { slot } = image.position;
  const entry = await readUnlessDamaged(replica.reader, current.position.slot, signal);
  const last = typeof entry === "object" ? entry.header : undefined;
  const isReleased = last?.kind === "release";
  const time = await timeOf(slot, replica, snapshots, signal);
  const { window } = config.retention;
  const plan = {
    cluster: config.cluster,
    slot,
    time,
    age: time && approximateDuration(Math.max(0, replica.clock.wallMs() - Date.parse(time)) / 1000),
    lastSlot: current.position.slot,
    epoch: current.epoch + (isReleased ? 1 : 0),
    primary: isReleased ? undefined : last?.writer.member,
    databases: pathsOf(image),
    removedDatabases: pathsOf(current).filter((path) => !pathsOf(image).includes(path)),
    window: window === 0 ? undefined : formatDuration(window),
  };
  return { plan, end: current.position };
}

function pathsOf(image: ImageState): string[] {
  return databaseNames(image).map((name) => databasePath(name) || ".");
}

async function undo(undoing: Undoing, target: UndoTarget): Promise<number> {
  const { context, config, replica } = undoing;
  const client = new MemberClient(await memberEndpoint(config));
  for (let attempt = 1; ; attempt++) {
    const { plan, end } = await makePlan(undoing, target);
    // A request that fails on its way leaves the outcome open, so that case is ruled out first.
    await client.get("/v1/role", GRACE_SECONDS);
    if (attempt === 1 && context.console.format === "text") context.console.note(planText(plan));
    const watch = new UndoWatch(replica, plan, end);
    let done: Undo;
    try {
      done = await request(undoing, client, plan, watch);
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
  { slot, epoch }: UndoPlan,
  watch: UndoWatch,
): Promise<Undo> {
  const { context, replica, untilMs } = undoing;
  const { clock } = replica;
  const leftSeconds = Math.ceil((untilMs - clock.monotonicMs()) / 1000);
  const seconds = Math.max(1, Math.min(leftSeconds, START_WAIT_SECONDS_MAX));
  const path = `/v1/restore?timeoutSeconds=${seconds}`;
  const answer: { isIn: boolean; error?: unknown } = { isIn: false };
  const answered = client.post(path, { slot, epoch }, seconds + GRACE_SECONDS).then(
    () => void (answer.isIn = true),
    (error: unknown) => void Object.assign(answer, { isIn: true, error }),
  );
  let notedMs = clock.monotonicMs();
  for (;;) {
    const { isIn, error } = answer;
    const isComplete = await readOn(context, watch, () => watch.isOver);
    if (watch.undo !== undefined) return watch.undo;
    const isDefinite = error !== undefined && !isAmbiguous(error);
    if (isDefinite && (isComplete || watch.isOver)) throw error;
    const isLate = clock.monotonicMs() >= untilMs || context.signal.aborted;
    if (watch.isOver && (isIn || isLate)) throw notRestored(epoch, error);
    if (isLate) throw unconfirmed(watch.slot, error);
    if (clock.monotonicMs() - notedMs >= NOTE_EVERY_MS) {
      notedMs = clock.monotonicMs();
      const what = isIn ? "the next primary" : "the member, which first downloads the target";
      context.console.note(`The log has no undo up to slot ${watch.slot}. Waiting for ${what}.`);
    }
    if (isIn) await clock.sleep(error === undefined ? POLL_MS.answered : POLL_MS.starting);
    else await untilAnswered(undoing, answered);
  }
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
  { context, config, replica, untilMs }: Undoing,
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
  while (clock.monotonicMs() < untilMs && !signal.aborted) {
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
      `Restored to slot ${plan.slot}. ${masterText(next)}\n${takeBack}${elsewhere(next?.primary, config)}`,
  );
  return next === undefined || next.master === "Failed"
    ? exitCodes.notWorking.code
    : exitCodes.ok.code;
}

/** Only the primary takes the request, and an undo hands over to a standby. */
function elsewhere(primary: string | undefined, { member }: Undoing["config"]): string {
  return primary === undefined || primary === member
    ? ""
    : `\nRun it on the machine of ${primary}, with its \`dataDirectory\`.`;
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
