import { writeLagBytes } from "../../replica/ship/ship-types.ts";
import type { DiskCheck } from "../failures/disk-check.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps } from "../member-deps.ts";
import type { RoleBoard } from "../role-board.ts";
import type { Term } from "../term/term.ts";

interface ProgressDeps {
  readonly config: MemberConfig;
  readonly deps: MemberDeps;
  readonly board: RoleBoard;
  readonly disk: Pick<DiskCheck, "fault">;
  readonly stop: AbortSignal;
}

/**
 * Returns a function that says whether the handover that begins now may wait another
 * `stop.shipTimeout` for tables to be transferred. Its argument `to` is the target, or empty for a
 * stop.
 *
 * Waiting costs nothing while the master serves. But the handover may be meant to end an outage,
 * and its request doesn't say so. Therefore any sign of an outage ends the wait.
 */
export function mayWaitForTables(
  { deps, config, board, disk, stop }: ProgressDeps,
  term: Term,
): (to: string) => boolean {
  const sinceMs = deps.clock.monotonicMs();
  return (to) => {
    const isFailing =
      term.hasFailed || term.isMasterFailing || deps.hooks?.isMasterHung?.() === true;
    if (isFailing || !deps.master.running || board.state.role !== "Primary") return false;
    if ((disk.fault ?? deps.damage.error ?? term.probation) !== undefined) return false;

    // If the target or the API server has no connection to this member, clients may have none
    // either.
    const isConnected = term.succession?.standbys.some(
      ({ hello }) => to === "" || to === hello.member,
    );
    if (isConnected === false || deps.election.isCutOff) return false;

    if (to !== "") return !stop.aborted;
    // A stop is followed by SIGKILL. The systemd unit allows twice `stop.shipTimeout` for this
    // wait, and a pod only once.
    const isPod = config.settings.election === "Lease";
    return !isPod && deps.clock.monotonicMs() - sinceMs <= config.stop.shipTimeoutMs;
  };
}

/** Returns a function that says whether more table bytes were uploaded since its previous call. */
export function watchUploads(term: Term): () => boolean {
  return watchGrowth(() => term.shipStatus?.uploadedBytes ?? 0);
}

/**
 * Returns a function that says whether shipping has made progress since its previous call: more
 * table bytes were uploaded, or the backlog of writes has shrunk.
 */
export function watchShipping(term: Term): () => boolean {
  const watches = [watchUploads(term), watchGrowth(() => -writeLagBytes(term.shipStatus))];
  // Don't short-circuit, because each watcher must take its sample.
  return () => watches.map((hasGrown) => hasGrown()).includes(true);
}

/** Returns a function that says whether the value of `read` has grown since it was last read. */
function watchGrowth(read: () => number): () => boolean {
  let value = read();
  return () => {
    const before = value;
    value = read();
    return value > before;
  };
}
