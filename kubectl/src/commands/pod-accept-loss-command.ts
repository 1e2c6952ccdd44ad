import { withWarning } from "../../../api/src/going-back.ts";
import type { Member } from "../../../operator/src/members/member.ts";
import { dryRunText, lossText, acceptedText } from "../../../sidecar/src/tools/cli/loss-plan.ts";
import type {
  AcceptLossResult,
  AcceptLossOptions,
} from "../../../sidecar/src/tools/cli/loss-plan.ts";
import {
  checkPrimaryExited,
  type LossPlan,
} from "../../../sidecar/src/member/standby/accept-loss.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes, healthCodes } from "../exit-codes.ts";
import { Failure } from "../failure.ts";
import { readerPod } from "../member-exec.ts";
import { Observer } from "../observe.ts";
import { answerFromPod, failureOf } from "../pod-answer.ts";

const COMMAND = ["accept-loss"];

/** A pod's plan. Version 0.4.0 doesn't name the old primary, and refuses `--primary-exited`. */
type PodPlan = Omit<LossPlan, "oldPrimary"> & { readonly oldPrimary?: string };

/**
 * Runs `metamaster accept-loss` in the pod of a standby that waits for the tails of lost members.
 * Without `yes` it only prints the plan. With `yes` it gives up the writes in those tails, so that
 * a standby can take over.
 *
 * Returns the exit code 0, or 4 if the loss was accepted but no member took over. Throws if a lost
 * member is back, or if the command fails or its outcome is unknown.
 */
export async function acceptLossCommand(
  context: CommandContext,
  name: string,
  { slot, yes, primaryExited, timeout }: AcceptLossOptions,
): Promise<number> {
  const api = await context.api();
  const seen = await new Observer(api, context.clock, name).observe();
  // If no standby waits, ask any other member, whose error explains why.
  const pod = waitingPod(seen.members) ?? readerPod(seen);
  const planned = await answerFromPod<PodPlan>(context, pod, COMMAND);
  if (planned.result === undefined) throw failureOf(planned);
  const { report } = seen.members.find((each) => each.name === pod) ?? {};
  const plan = {
    ...planned.result,
    oldPrimary: planned.result.oldPrimary ?? report?.primary ?? "unknown",
  };
  checkStillGone(seen.members, plan);

  if (yes !== true) {
    const command = `kubectl metamaster accept-loss ${name} ${api.flags}`;
    context.printResult(withWarning(plan), () => dryRunText(command, plan));
    return exitCodes.ok;
  }

  if (!context.isJson) context.printNote(lossText(plan));
  context.warnOfGoingBack();
  checkPrimaryExited(plan, primaryExited);
  const options = [`--slot=${slot ?? plan.slot}`, "--yes", `--timeout=${timeout}s`];
  if (planned.result.oldPrimary !== undefined) options.push(`--primary-exited=${plan.oldPrimary}`);
  const answer = await answerFromPod<AcceptLossResult>(context, pod, [...COMMAND, ...options]);
  const { result, error, lastLine } = answer;
  if (result === undefined && error !== undefined) throw failureOf(answer);
  if (result === undefined) {
    throw new Failure(
      `It is not known whether the loss was accepted (AcceptLossUnconfirmed). The last answer was: ${lastLine}`,
      "Check the status. If the cluster still waits, run the command again.",
    );
  }

  context.printResult(result, () => acceptedText(result));
  return result.primary === undefined ? healthCodes.Down : exitCodes.ok;
}

/** Returns whether the member reports that it can't take over without a lost member's tail. */
function isWaitingForTails({ report }: Member): boolean {
  return report?.successor?.waitsFor !== undefined;
}

/** Returns whether the member has halted, for another reason than a master that it can't stop. */
function hasHaltedWithoutMaster({ role, report }: Member): boolean {
  return role === "Halted" && report?.halt?.reason !== "MasterWillNotDie";
}

/** Returns the name of the most up-to-date member that waits for a lost member's tail, if any. */
export function waitingPod(members: readonly Member[]): string | undefined {
  return members.filter(isWaitingForTails).toSorted((a, b) => b.slot - a.slot)[0]?.name;
}

/**
 * Throws if the old primary or its successor answers, unless the answer shows that it neither
 * serves nor can supply the writes. The plugin checks this because it reaches the pods in another
 * way than a standby does, and because a standby can't see that a member has restarted and waits
 * for its lease.
 */
export function checkStillGone(
  members: readonly Member[],
  { oldPrimary, waitsFor }: Pick<LossPlan, "oldPrimary" | "waitsFor">,
): void {
  const back = members.find(
    (each) =>
      [oldPrimary, ...waitsFor].includes(each.name) &&
      each.report !== undefined &&
      !hasHaltedWithoutMaster(each) &&
      !isWaitingForTails(each),
  );
  if (back === undefined) return;
  throw new Failure(
    `${back.name} is back as ${back.role}, and may have the writes. Nothing was given up.`,
    "It takes over within a lease if its tail is intact. If it can't, check its status.",
  );
}
