/**
 * The default wait for a switchover or an undo. It outlasts the hour that a start with progress may
 * take, and the checkpoint or download before it.
 */
export const START_WAIT_SECONDS = 7200;
/** The longest `--timeout` of any command. */
export const START_WAIT_SECONDS_MAX = 86_400;
/** The caller of an undo limits it by the progress of the download, and then disconnects. */
export const UNDO_SECONDS_MAX = 7 * 86_400;
