import type { Command } from "commander";
import { GOING_BACK_WARNING } from "../../../../api/src/going-back.ts";
import type { LossAccepted, LossPlan } from "../../member/standby/accept-loss.ts";
import { timeoutOption, wholeNumber } from "./option-parsers.ts";

// The options and texts of `accept-loss`, which the kubectl plugin has too.

export interface AcceptLossOptions {
  readonly slot?: number;
  readonly yes?: boolean;
  /** Seconds. */
  readonly timeout: number;
}

export interface Accepted extends LossPlan, LossAccepted {
  /** The member that has claimed the next epoch. */
  readonly primary?: string | undefined;
}

/** Declares the command `accept-loss`, without its action. `note` ends its description. */
export function addAcceptLoss(program: Command, note: string): Command {
  return program
    .command("accept-loss")
    .summary("continue without a primary and a successor that are lost")
    .description(
      `With \`barrier.waitFor: Standby\`, a cluster waits while its primary and its successor are both gone. This lets another member take over without their last acknowledged writes. It shows what may be lost, and changes nothing without --yes.\n\n${note}`,
    )
    .option("--slot <slot>", "refuse unless the log ends at this slot", wholeNumber)
    .option("--yes", "carry out the plan")
    .addOption(timeoutOption(120));
}

/** Tells the user which writes `accept-loss` may lose, and how to lose none instead. */
export function lossText({ slot, time, waitsFor, tailOf }: LossPlan): string {
  const lost = "That is usually less than a second of writes, and at most 10 s of them.";
  if (time === undefined) {
    return [
      `The cluster waits, because slot ${slot}, the last entry of the log, is damaged.`,
      `  May be lost: acknowledged writes that only the last primary and its successor have. ${lost}`,
      "  To lose nothing, restore that entry from the bucket's versions, and restart the members.",
    ].join("\n");
  }
  return [
    `The cluster waits for ${waitsFor.join(" or ")}. The log ends at slot ${slot}.`,
    `  May be lost: writes that were acknowledged from about ${time} on. ${lost}`,
    tailOf === undefined
      ? `  To lose nothing, start ${waitsFor.join(" or ")} with its volume instead.`
      : `  This volume has the tail of ${tailOf}. To lose nothing, start it with \`member: ${tailOf}\` instead.`,
    "  If such a volume returns later, these writes go to its quarantine.",
  ].join("\n");
}

/**
 * The output of `accept-loss` without `--yes`: the plan, and how to confirm it. `command`: without
 * the options of the plan.
 */
export function dryRunText(command: string, plan: LossPlan): string {
  return `${lossText(plan)}\n${GOING_BACK_WARNING}\nNothing was changed. To accept the loss: ${command} --slot ${plan.slot} --yes`;
}

/** Tells the user that the loss was accepted, and which member takes over. */
export function acceptedText({ slot, primary }: Accepted): string {
  const next =
    primary === undefined
      ? "No member has taken over yet. Check the status."
      : `${primary} takes over. The status shows when its master serves.`;
  return `Gave up the writes after slot ${slot}. ${next}`;
}
