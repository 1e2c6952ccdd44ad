import { writeLagBytes } from "../../replica/ship/ship-types.ts";
import type { MemberContext } from "../member-context.ts";
import type { Term } from "../term/term.ts";

/**
 * The result says whether the handover that begins now may wait another `stop.shipTimeout` for
 * tables (docs/decisions/0080). That costs nothing while the master serves. A request doesn't say
 * whether it should end an outage, so each sign of one counts. `to` is empty for a stop.
 */
export function mayWaitForTables(
  { deps, config, board, disk, stop }: MemberContext,
  term: Term,
): (to: string) => boolean {
  const sinceMs = deps.clock.monotonicMs();
  return (to) => {
    const isFailing =
      term.hasFailed || term.isMasterFailing || deps.hooks?.isMasterHung?.() === true;
    if (isFailing || !deps.master.running || board.state.role !== "Primary") return false;
    if ((disk.fault ?? deps.damage.error ?? term.probation) !== undefined) return false;
    // Clients may not reach this member either.
    const isConnected = term.succession?.standbys.some(({ hello }) =>
      ["", hello.member].includes(to),
    );
    if (isConnected === false || deps.election.isCutOff) return false;
    if (to !== "") return !stop.aborted;
    // A stop is followed by SIGKILL. The systemd unit leaves twice the setting, and a pod once.
    const isPod = config.settings.election === "Lease";
    return !isPod && deps.clock.monotonicMs() - sinceMs <= config.stop.shipTimeoutMs;
  };
}

/** The result says whether tables have advanced since it was last called. */
export function watchUploads(term: Term): () => boolean {
  return watch(() => term.shipStatus?.uploadedBytes ?? 0);
}

/** The same for tables and WAL. */
export function watchShipping(term: Term): () => boolean {
  const watches = [watchUploads(term), watch(() => -writeLagBytes(term.shipStatus))];
  return () => watches.map((hasGrown) => hasGrown()).includes(true);
}

function watch(read: () => number): () => boolean {
  let value = read();
  return () => {
    const before = value;
    value = read();
    return value > before;
  };
}
