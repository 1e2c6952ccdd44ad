import { MetaMasterError } from "../../base/errors.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import { roleAwareRefusal, undoRefused } from "../../replica/undo/undo-plan.ts";
import type { UndoRequest } from "../../replica/undo/undo-watch.ts";
import type { KnownTerms } from "../known-terms.ts";
import type { MemberConfig } from "../member-config.ts";
import type { RoleBoard } from "../role-board.ts";
import type { Standby } from "../standby/standby-state.ts";
import type { Term } from "../term/term.ts";

interface UndoFacts {
  readonly config: MemberConfig;
  readonly board: RoleBoard;
  readonly terms: KnownTerms;
  readonly memory: { readonly term?: Term | undefined; readonly standby?: Standby | undefined };
}

/**
 * The image that this member would replace in the epoch of the request. Throws if it can't. A
 * primary can, whatever its master does. So can a standby while no member leads because the master
 * fails everywhere: it claims the next epoch for the undo.
 */
export function imageToUndo(
  { config, board, terms, memory }: UndoFacts,
  request: UndoRequest,
): ImageState {
  if (config.gate === "RoleAware") throw roleAwareRefusal();
  const { role } = board.state;
  const [{ term }, { lastPrimary }, tracker] = [memory, terms, memory.standby?.tracker];
  if (term?.shipStatus !== undefined && !term.signal.aborted) {
    checkEpoch(request, term.epoch);
    return term.shipper.image;
  }
  const mayClaim = role === "Standby" && terms.failed.isBetweenTerms;
  if (tracker !== undefined && (mayClaim || role === "Promoting")) {
    checkEpoch(request, term?.epoch ?? tracker.epoch + 1);
    return tracker.image;
  }
  const isOther = lastPrimary !== undefined && lastPrimary.member !== config.member;
  throw new MetaMasterError(
    "NotPrimary",
    `Member ${config.member} is ${role}, not Primary. Nothing was changed.`,
    { ...(isOther ? { hint: `Run it on ${lastPrimary.member}.` } : {}), details: { role } },
  );
}

export function checkEpoch(request: UndoRequest, epoch: number): void {
  if (request.epoch === epoch) return;
  throw undoRefused(
    `The request is for epoch ${request.epoch}, but this member is at epoch ${epoch}.`,
    "Run `metamaster restore --in-place` without --yes to see the current plan.",
  );
}
