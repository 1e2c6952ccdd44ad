/** The phases of a takeover in order, in the words of both `status` commands. */
export const TAKEOVER_PHASES = [
  ["detect", "detect"],
  ["lease", "wait for the lease"],
  ["drain", "read the log"],
  ["claim", "claim"],
  ["open", "start the master"],
  ["firstWrite", "first write"],
] as const;
