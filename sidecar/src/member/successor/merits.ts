/** What makes a standby a good successor. */
export interface Merits {
  /** Its tail and the primary's can hold the newest writes. */
  readonly hasTails: boolean;
  readonly isHot: boolean;
  /** 0 on the primary's machine, 2 in another zone, and otherwise 1. */
  readonly distance: number;
  /** It has long lacked entries or tables that another standby has. */
  readonly isBehind: boolean;
}

/** Returns a positive number if `one` is the better successor, and 0 if both are equally good. */
export function compareMerits(one: Merits, other: Merits): number {
  const others = byImportance(other);
  const leads = byImportance(one).map((merit, index) => merit - (others[index] ?? 0));
  return leads.find((lead) => lead !== 0) ?? 0;
}

/** Returns the merits as numbers, the most important first. Higher is better. */
function byImportance({ hasTails, isHot, distance, isBehind }: Merits): number[] {
  // A hot standby on the primary's machine would be lost together with it.
  const isHotElsewhere = isHot && distance > 0;
  return [hasTails, isHotElsewhere, distance, isHot, !isBehind].map(Number);
}
