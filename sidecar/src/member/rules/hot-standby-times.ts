/**
 * A standby's master counts as gone after this long without a request for its role. In a pod,
 * nothing else shows that it has exited.
 */
export const SILENT_MS_MAX = 10_000;

/**
 * How long other members wait for a hot standby to answer, or to claim after its own release. It is
 * short, because that standby's master may have to load its state again at any moment. With the
 * default lease, an idle log is polled within this time.
 */
export const HOT_STANDBY_MS = 3000;
