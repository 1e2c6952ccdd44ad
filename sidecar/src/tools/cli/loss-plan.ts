import type { Command } from "commander";
import { GOING_BACK_WARNING } from "../../../../api/src/going-back.ts";
import type { LossAccepted, LossPlan } from "../../member/standby/accept-loss.ts";
import { timeoutOption, wholeNumber } from "./option-parsers.ts";

// The options and the output of `accept-loss`. The kubectl plugin uses them too.

/** The parsed options of `accept-loss`. */
export interface AcceptLossOptions {
  readonly slot?: number;
  readonly yes?: boolean;
  /** The old primary, whose process the user knows to have exited. */
  readonly primaryExited?: string;
  /** How long to wait, in seconds. */
  readonly timeout: number;
}

/** The result of `accept-loss --yes`. */
export interface AcceptLossResult extends LossPlan, LossAccepted {
  /** The member that has claimed the next epoch. */
  readonly primary?: string | undefined;
}

/** Declares `accept-loss`, without its action. `note` is the last paragraph of its help. */
export function addAcceptLoss(program: Command, note: string): Command {
  return program
    .command("accept-loss")
    .summary("continue after losing both the primary and its successor")
    .description(
      `With \`barrier.waitFor: Standby\`, the last acknowledged writes may exist only on the primary and its successor. If both are gone, the cluster waits for one of them to return. This command gives up those writes, so that another member can take over. It shows what may be lost, and changes nothing without --yes and --primary-exited.\n\n${note}`,
    )
    .option("--slot <slot>", "refuse unless the log ends at this slot", wholeNumber)
    .option(
      "--primary-exited <member>",
      "confirm that the process of this member, the old primary, has exited",
    )
    .option("--yes", "accept the loss instead of only showing it")
    .addOption(timeoutOption(120));
}

/** Returns the text that says which writes `accept-loss` may lose, and how to avoid the loss. */
export function lossText({ slot, time, oldPrimary, waitsFor, tailOf }: LossPlan): string {
  const lost = "If the bucket was unavailable, these are all writes of that outage.";
  const caution = `  Make sure that the process of ${oldPrimary} has exited, or that its machine is off. A primary that doesn't answer may still serve clients.`;
  if (time === undefined) {
    return [
      `The cluster waits, because slot ${slot}, the last entry of the log, is damaged.`,
      `  May be lost: acknowledged writes that only the last primary and its successor have. ${lost}`,
      "  To lose nothing, restore that entry from the bucket's versions, and restart the members.",
      caution,
    ].join("\n");
  }
  return [
    `The cluster waits for ${waitsFor.join(" or ")}. The log ends at slot ${slot}.`,
    `  May be lost: all writes that were acknowledged from about ${time} on. ${lost}`,
    tailOf === undefined
      ? `  To lose nothing, start ${waitsFor.join(" or ")} with its volume instead.`
      : `  This volume has the tail of ${tailOf}. To lose nothing, start it with \`member: ${tailOf}\` instead.`,
    "  If such a volume returns later, these writes go to its quarantine.",
    caution,
  ].join("\n");
}

/**
 * Returns the output of `accept-loss` without `--yes`: the plan, and the command that confirms it.
 * `command` is that command line without the options that confirm the plan.
 */
export function dryRunText(command: string, plan: LossPlan): string {
  return `${lossText(plan)}\n${GOING_BACK_WARNING}\nNothing was changed. To accept the loss: ${command} --slot ${plan.slot} --primary-exited ${plan.oldPrimary} --yes`;
}

/** Returns the text that says that the loss was accepted, and which member takes over. */
export function acceptedText({ slot, primary }: AcceptLossResult): string {
  const next =
    primary === undefined
      ? "No member has taken over yet. Check the status."
      : `${primary} takes over. The status shows when its master serves.`;
  return `Gave up the writes after slot ${slot}. ${next}`;
}
