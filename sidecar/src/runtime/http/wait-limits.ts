/**
 * The default wait for a switchover or an undo. It outlasts the hour that a start with progress may
 * take, and the checkpoint or download before it.
 */
export const START_WAIT_SECONDS = 7200;
/** The longest `--timeout` of any command. */
export const START_WAIT_SECONDS_MAX = 86_400;
