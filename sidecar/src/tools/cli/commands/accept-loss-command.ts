import { GOING_BACK_WARNING, withWarning } from "../../../../../api/src/going-back.ts";
import { hasCode, messageOf, MetaMasterError } from "../../../base/errors.ts";
import { MemberClient, memberEndpoint } from "../../../runtime/http/member-client.ts";
import type { LossPlan } from "../../../member/standby/accept-loss.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { dryRunText, lossText, acceptedText, type AcceptLossOptions } from "../loss-plan.ts";

/**
 * The timeout of a quick request. It is also added to the timeout that the member gets, so that the
 * member answers before this command gives up.
 */
const GRACE_SECONDS = 10;
const POLL_MS = 100;

/**
 * Runs `metamaster accept-loss`, and returns its exit code. It prints which writes may be lost.
 * With `--yes` it then tells the member on this machine to give them up, and waits for a new
 * primary. Throws `AcceptLossUnconfirmed` if the outcome of that request is unknown.
 */
export async function acceptLossCommand(
  context: CommandContext,
  { slot, yes, primaryExited, timeout }: AcceptLossOptions,
): Promise<number> {
  const { console, system } = context;
  const { config } = await context.config();
  const client = new MemberClient(await memberEndpoint(config));
  const plan = planOf(await client.post("/v1/accept-loss", {}, GRACE_SECONDS));
  if (yes !== true) {
    console.result(withWarning(plan), () => dryRunText("metamaster accept-loss", plan));
    return exitCodes.ok.code;
  }

  if (console.format === "text") console.note(lossText(plan));
  context.logger.warn({}, GOING_BACK_WARNING);
  const untilMs = system.clock.monotonicMs() + timeout * 1000;
  const request = { acceptLossAfter: slot ?? plan.slot, primaryExited };
  const { at } = await client
    .post(`/v1/accept-loss?timeoutSeconds=${timeout}`, request, timeout + GRACE_SECONDS)
    .catch((error: unknown) => {
      if (!hasCode(error, "DeadlineExceeded", "MemberUnreachable", "MemberStopped")) throw error;
      const message = `It is not known whether the loss was accepted: ${messageOf(error)}`;
      throw new MetaMasterError("AcceptLossUnconfirmed", message, { cause: error });
    });

  const done = {
    ...plan,
    at: Number(at),
    primary: await waitForNextPrimary(context, client, plan, untilMs),
  };
  console.result(done, () => acceptedText(done));
  return done.primary === undefined ? exitCodes.notWorking.code : exitCodes.ok.code;
}

/** Converts the member's JSON response into a `LossPlan`. */
function planOf(response: Record<string, unknown>): LossPlan {
  const { slot, epoch, time, oldPrimary, waitsFor, tailOf } = response;
  return {
    slot: Number(slot),
    epoch: Number(epoch),
    time: typeof time === "string" ? time : undefined,
    oldPrimary: typeof oldPrimary === "string" ? oldPrimary : "unknown",
    waitsFor: Array.isArray(waitsFor) ? waitsFor.map(String) : [],
    tailOf: typeof tailOf === "string" ? tailOf : undefined,
  };
}

/**
 * Polls the member until an epoch after the plan's has begun, and returns the new primary's name.
 * Returns undefined at the monotonic time `untilMs`, or after an interrupt. Never rejects, because
 * an error would hide that the writes were already given up.
 */
async function waitForNextPrimary(
  { system: { clock }, signal }: CommandContext,
  client: MemberClient,
  plan: LossPlan,
  untilMs: number,
): Promise<string | undefined> {
  for (;;) {
    const status = await client.get("/v1/status", GRACE_SECONDS).catch(() => undefined);
    if (Number(status?.["epoch"]) > plan.epoch) return String(status?.["primary"]);
    if (clock.monotonicMs() >= untilMs || signal.aborted) return undefined;
    await clock.sleep(POLL_MS);
  }
}
