/**
 * The default wait for a switchover or an undo. It covers the hour that the master's start may take
 * while it makes progress, and the checkpoint or download before that start.
 */
export const START_WAIT_SECONDS = 7200;
/** The longest `--timeout` of any command. */
export const START_WAIT_SECONDS_MAX = 86_400;
/**
 * The server's time limit for an undo. It is long because the caller watches the download, and
 * disconnects if there is no progress.
 */
export const UNDO_SECONDS_MAX = 7 * 86_400;
