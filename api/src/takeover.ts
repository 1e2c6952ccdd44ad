/**
 * The phases of a takeover in order, each with the label that the two `status` commands print for
 * it. A member reports a phase's duration in the field with its name and `Ms`, such as `claimMs`.
 */
export const TAKEOVER_PHASES = [
  ["earlier", "earlier waits and attempts"],
  ["stop", "stop the old master"],
  ["detect", "detect"],
  ["lease", "wait for the lease"],
  ["drain", "read the log"],
  ["claim", "claim"],
  ["open", "start the master"],
  ["service", "join the Service"],
  ["firstWrite", "first write"],
  ["firstReply", "protect the first reply"],
] as const;

/** Returns the milliseconds of each phase that a member's record has measured, in their order. */
export function phasesOf(record: object): Record<string, number> {
  return Object.fromEntries(
    TAKEOVER_PHASES.flatMap(([phase]) => {
      const ms: unknown = Reflect.get(record, `${phase}Ms`);
      return typeof ms === "number" ? [[phase, Math.round(ms)]] : [];
    }),
  );
}

/**
 * Returns for how many milliseconds clients could not write. The time until the first write is
 * spent waiting for a client, so it doesn't count.
 */
export function downtimeMs({
  firstWrite: _firstWrite,
  ...phases
}: Readonly<Record<string, number>>): number {
  return Object.values(phases).reduce((sum, ms) => sum + ms, 0);
}
