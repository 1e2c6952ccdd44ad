import { MetaMasterError } from "../../base/errors.ts";

/** A member's configuration and the resource's spec both have these. */
export interface UndoSettings {
  readonly gate: string;
  /** Missing in a resource whose CustomResourceDefinition is that of 0.1.0. */
  readonly restoreInPlace?: "Allow" | "Forbid";
}

/** Builds the error for an undo that is rejected before it has changed anything. */
export function undoRefused(why: string, hint?: string): MetaMasterError {
  const message = `${why} Nothing was changed.`;
  return new MetaMasterError("UndoRefused", message, hint === undefined ? {} : { hint });
}

/**
 * Says why a cluster with these settings can't be restored in place. Undefined: it can. The member
 * enforces this. The commands and the page ask too, so that no plan or copy is made in vain.
 */
export function undoRefusal({ gate, restoreInPlace }: UndoSettings): MetaMasterError | undefined {
  if (gate === "RoleAware")
    return undoRefused(
      "With `gate: RoleAware` the masters of the standbys keep what they have read.",
      "Start a new cluster from that slot or backup with `bootstrap.from`.",
    );
  if (restoreInPlace !== "Forbid") return undefined;
  return undoRefused(
    "The restore in place is turned off for this cluster (`restoreInPlace: Forbid`).",
    "Look at a copy first. docs/guides/data-nodes.md has the safe order, and shows how to allow it. Without Kubernetes, a member reads the setting at its start.",
  );
}
