/**
 * The phases of a takeover in order, each with the label that `metamaster status` and `kubectl
 * metamaster status` print for it.
 */
export const TAKEOVER_PHASES = [
  ["detect", "detect"],
  ["lease", "wait for the lease"],
  ["drain", "read the log"],
  ["claim", "claim"],
  ["open", "start the master"],
  ["firstWrite", "first write"],
] as const;
