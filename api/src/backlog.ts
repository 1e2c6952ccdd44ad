/**
 * Says what an outage of the bucket means for a primary's clients. The operator, the plugin and
 * `metamaster status` all use these functions, so that they agree.
 */
import type { Problem } from "./problems.ts";
import type { BacklogStatus } from "./status.ts";

/** How long a write must have waited to count as stuck. */
export const STUCK_SECONDS = 5;
/** The largest write that must fit into the backlog at once. */
const WRITE_BYTES_MAX = 8 << 20;

/** The parts of a primary's status that say where its writes go. */
export interface WritePath {
  readonly successor?:
    | { readonly hasTails?: boolean | undefined; readonly backlog?: BacklogStatus | undefined }
    | undefined;
  readonly ship?: { readonly successorLagSeconds?: number | undefined } | undefined;
  readonly problems?: readonly Problem[] | undefined;
}

/**
 * Returns whether new writes become durable in the tails of this primary and its successor,
 * whatever the state of the bucket. It judges by the oldest write that the successor lacks, so it
 * covers every cause of a wait: a full backlog, a lost successor, and a write that needs the
 * bucket.
 */
export function tailsTakeWrites({ successor, ship, problems = [] }: WritePath = {}): boolean {
  // A paused master writes nothing, so the successor lacks nothing.
  if (problems.some(({ code }) => code === "MasterPaused")) return false;

  const { hasTails = false, backlog } = successor ?? {};
  const hasNoRoom = backlog?.roomSeconds === 0 && !backlog.isUploading;
  return hasTails && !hasNoRoom && (ship?.successorLagSeconds ?? Infinity) < STUCK_SECONDS;
}

/**
 * Returns sentences that say since when a primary's writes are on two disks only, and whether and
 * for how long new writes continue. Returns undefined if it reports no backlog. The figures are
 * coarse, because each change of a condition is a write to the API server.
 */
export function describeBacklog(status: WritePath = {}): string | undefined {
  const backlog = status.successor?.backlog;
  if (backlog === undefined) return undefined;

  const { bytes, maxBytes, ageSeconds, isUploading } = backlog;
  const cause = isUploading ? "The bucket is far behind" : "The bucket takes no writes";
  const percent = Math.min(100, Math.floor((100 * bytes) / Math.max(1, maxBytes)));
  const risk =
    bytes === 0
      ? "new writes will be only on the disks of the primary and its successor"
      : `acknowledged writes have been only on the disks of the primary and its successor for ${coarseDuration(ageSeconds)}. This backlog takes ${percent} % of its room`;
  const outlook = tailsTakeWrites(status) ? outlookText(backlog) : waitText(backlog);
  return `${cause}, so ${risk}. ${outlook}`;
}

/** Says for how long writes will continue. */
function outlookText({ isUploading, roomSeconds }: BacklogStatus): string {
  if (isUploading) return "Writes continue while the backlog is uploaded.";
  if (roomSeconds === undefined) return "Writes continue.";
  return `Writes continue. At their present rate, the room lasts for ${coarseDuration(roomSeconds)}.`;
}

/** Says that writes wait, and why. */
function waitText({ bytes, maxBytes, roomSeconds }: BacklogStatus): string {
  const isFull = roomSeconds === 0 || maxBytes - bytes < Math.min(WRITE_BYTES_MAX, maxBytes / 2);
  return isFull
    ? "New writes wait, because the backlog has reached `barrier.maxBacklog`, `barrier.maxBacklogAge` or the free space of a disk."
    : "New writes wait, because the successor doesn't answer, or because one of them needs the bucket.";
}

/** Rounds a duration down to whole minutes, hours or days, such as `20 min`. */
function coarseDuration(seconds: number): string {
  const minutes = Math.floor(seconds / 60);
  if (minutes < 1) return "less than a minute";
  if (minutes < 120) return `${minutes} min`;
  const hours = Math.floor(minutes / 60);
  if (hours < 48) return `${hours} h`;
  return hours < 7 * 24 ? `${Math.floor(hours / 24)} days` : "more than a week";
}
