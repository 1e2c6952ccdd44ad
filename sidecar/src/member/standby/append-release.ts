import { isKind } from "../../base/errors.ts";
import type { AcceptedLoss, EntryHeader, Position } from "../../log/format/entry.ts";
import type { Draft } from "../../log/log-types.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import { whileWriting } from "../status/watch-writer.ts";
import { handoverDraft } from "../term/epoch-writer.ts";

interface ReleaseDeps {
  readonly config: MemberConfig;
  readonly deps: Pick<MemberDeps, "logger" | "problems">;
  readonly replication: Pick<Replication, "recoveryWriter">;
}

/** How a member ends the epoch of a lost primary. */
export interface Release {
  /** The header of the log's last entry. `end` is that entry's position. */
  readonly last: EntryHeader;
  readonly end: Position;
  /** The writes that only this member's tail has, from `unloggedPieces`. */
  readonly unlogged: Draft | undefined;
  /** The member that may claim first. If it is empty, any standby may claim. */
  readonly to: string;
  /** For how long only `to` may claim, if that differs from a switchover. */
  readonly reservedMs?: number | undefined;
  /** Set if a person has given up the writes in the tails. */
  readonly acceptedLoss?: AcceptedLoss | undefined;
}

/**
 * Appends the unlogged writes and then a release, on behalf of the primary that wrote the last
 * entry. This fences that primary. The caller must have the right to do so (rules 24 and 30 in
 * docs/protocol.md), and must have checked that the log was not trimmed.
 *
 * Returns the release's slot, or undefined if another member has continued the log first.
 */
export async function appendRelease(
  { config, deps, replication }: ReleaseDeps,
  { last, end, unlogged, to, reservedMs, acceptedLoss }: Release,
  signal: AbortSignal,
): Promise<number | undefined> {
  const draft = handoverDraft("release", to, reservedMs ?? config.switchover.reservedMs);
  const release = { ...draft, acceptedLoss };
  try {
    const writer = await replication.recoveryWriter(last, end, signal);
    const { position } = await whileWriting(deps.problems, writer, async () => {
      if (unlogged !== undefined) await writer.append(unlogged, signal);
      return await writer.append(release, signal);
    });

    const fields = { epoch: last.epoch, slot: position.slot };
    const message = `Released epoch ${last.epoch} of ${last.writer.member}`;
    if (acceptedLoss === undefined) {
      deps.logger.info(fields, message);
    } else {
      deps.logger.error(
        fields,
        `${message} without its tails. Its last acknowledged writes may be lost`,
      );
    }
    return position.slot;
  } catch (error) {
    if (!isKind(error, "fenced")) throw error;
    return undefined;
  }
}
