import { rethrowFailedAssertion } from "../../base/assert.ts";
import { isKind } from "../../base/errors.ts";
import { untilAborted } from "../../base/concurrency/scope.ts";
import {
  ENTRY_BODY_BYTES_MAX,
  type AcceptedLoss,
  type EntryHeader,
  type Position,
} from "../../log/format/entry.ts";
import type { Draft, RecoveryWriter } from "../../log/log-types.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import { whileWriting } from "../status/watch-writer.ts";
import type { PrimaryLink } from "../successor/primary-link.ts";
import { unloggedEntries } from "../tail/named-tails.ts";
import { handoverDraft } from "../term/epoch-writer.ts";

interface ReleaseDeps {
  readonly config: MemberConfig;
  readonly deps: Pick<MemberDeps, "logger" | "problems" | "tail">;
  readonly replication: Pick<Replication, "recoveryWriter">;
  readonly link: PrimaryLink;
}

/** How a member ends the epoch of a lost primary. */
export interface Release {
  /** The header of the log's last entry. `end` is that entry's position. */
  readonly last: EntryHeader;
  readonly end: Position;
  /** The member that may claim first. If it is empty, any standby may claim. */
  readonly to: string;
  /** For how long only `to` may claim, if that differs from a switchover. */
  readonly reservedMs?: number | undefined;
  /** Set if a person has given up the writes in the tails. Otherwise this member has one of them. */
  readonly acceptedLoss?: AcceptedLoss | undefined;
  /** This member knows that the primary's process has exited. */
  readonly hasPrimaryExited?: boolean;
}

/** What has become of a release. */
export type ReleaseOutcome =
  | { readonly outcome: "Released"; readonly slot: number }
  /** The primary may still lead, or another member has continued the log first. */
  | { readonly outcome: "Refused" }
  /** This member's tail can't be sealed or read. Some of its writes may be in the log now. */
  | { readonly outcome: "TailUnusable"; readonly error: unknown };

/**
 * Seals this member's tail, and appends its unlogged writes and then a release, on behalf of the
 * primary that wrote the last entry. This fences that primary. The caller must have the right to do
 * so (rules 24 and 30 in docs/protocol.md), and must have passed the `Preflight`. Throws the errors
 * of the bucket.
 */
export async function appendRelease(
  context: ReleaseDeps,
  { last, end, to, reservedMs, acceptedLoss, hasPrimaryExited = false }: Release,
  signal: AbortSignal,
): Promise<ReleaseOutcome> {
  const { config, deps, replication, link } = context;
  const draft = handoverDraft("release", to, reservedMs ?? config.switchover.reservedMs);
  // Only the member that gives the grants knows that the primary has none left.
  const mustAsk =
    last.successor?.tails !== undefined && !link.hasGranted(last) && !hasPrimaryExited;
  try {
    const [writer] = await Promise.all([
      replication.recoveryWriter(last, end, signal),
      mustAsk ? link.probe(last, signal) : undefined,
    ]);
    const entries = sealAndRead(context, last, writer, acceptedLoss === undefined);
    const result = await whileWriting(deps.problems, writer, async () => {
      for (;;) {
        // A disk that hangs must not delay an abort.
        const next = await untilAborted(entries.next(), signal);
        if (next.done !== true) await writer.append(next.value, signal);
        else return next.value ?? (await writer.append({ ...draft, acceptedLoss }, signal));
      }
    });
    if ("outcome" in result) return result;

    const { position } = result;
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
    return { outcome: "Released", slot: position.slot };
  } catch (error) {
    if (!isKind(error, "fenced")) throw error;
    return { outcome: "Refused" };
  }
}

/**
 * Seals this member's tail. If the log lists that tail (`isOwner`), this then yields the entries
 * that the log lacks. Returns why no release may follow them, or undefined if it may.
 */
async function* sealAndRead(
  { config, deps, link }: ReleaseDeps,
  last: EntryHeader,
  writer: Awaited<ReturnType<RecoveryWriter>>,
  isOwner: boolean,
): AsyncGenerator<Draft, ReleaseOutcome | undefined> {
  // The usual backlog must fit into one entry, because each further one lengthens the failover.
  const bodyBytes = (): number => Math.max(writer.bodyBytesTarget ?? 0, ENTRY_BODY_BYTES_MAX / 2);
  try {
    if (!(await link.seal(last))) return { outcome: "Refused" };
    if (isOwner) yield* unloggedEntries(deps.tail, config.member, last, bodyBytes);
    return undefined;
  } catch (error) {
    rethrowFailedAssertion(error);
    return { outcome: "TailUnusable", error };
  }
}
