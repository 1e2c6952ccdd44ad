import { MetaMasterError } from "../../base/errors.ts";

/**
 * The settings that decide whether an undo is allowed. A member's configuration and the resource's
 * spec both have them.
 */
export interface UndoSettings {
  readonly gate: string;
  readonly restoreInPlace: "Allow" | "Forbid";
}

/** Builds the error for an undo that is rejected before it has changed anything. */
export function undoRefused(why: string, hint?: string): MetaMasterError {
  const message = `${why} Nothing was changed.`;
  return new MetaMasterError("UndoRefused", message, hint === undefined ? {} : { hint });
}

/**
 * Returns an error that says why a cluster with these settings can't be restored in place, or
 * undefined if it can. The member enforces this. The commands and the web page check it too, so
 * that they make no plan or copy in vain.
 */
export function undoRefusal({ gate, restoreInPlace }: UndoSettings): MetaMasterError | undefined {
  if (gate === "RoleAware") {
    return undoRefused(
      "With `gate: RoleAware` a restore in place is not possible, because the masters of the standbys would keep the data that they have already read.",
      "Start a new cluster from that slot or backup with `bootstrap.from`.",
    );
  }
  if (restoreInPlace === "Allow") return undefined;
  return undoRefused(
    "The restore in place is turned off for this cluster (`restoreInPlace: Forbid`, the default).",
    "If the master keeps all of its data in the data directory, set `restoreInPlace: Allow`. Without Kubernetes, then restart each member. If it manages data on other machines, an undo can destroy that data, so follow docs/operations/backups.md#masters-with-data-nodes.",
  );
}
