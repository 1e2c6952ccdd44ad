/**
 * A member that doesn't answer may be fine, if the pod network of the operator's own node has
 * failed. And a member on the operator's node may answer although no other node can reach it. This
 * file detects both cases by comparing the answers from different nodes.
 */
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import { canTakeOver, isSilent, type Member } from "./member.ts";

/**
 * How long no other node must answer before the operator suspects its own network. Each cluster is
 * reconciled several times in this time.
 */
const SILENCE_MS = 15_000;
/**
 * How long the network must work to count as stable. The kubelet forgets a container's exits after
 * the same time.
 */
const STEADY_MS = 600_000;

/**
 * Whether a member outside the operator's `node` answers, which shows that the operator's pod
 * network works. False if `node` is unknown.
 */
export function reachesOtherNode(members: readonly Member[], node: string | undefined): boolean {
  return !remoteMembers(members, node).every(isSilent);
}

/**
 * Returns the members on other nodes that seem to be running but don't answer, or [] if any member
 * on another node answers. If the list isn't empty, the pod network of the operator's own node may
 * have failed.
 */
export function unreachedMembers(
  members: readonly Member[],
  operatorNode: string | undefined,
): Member[] {
  if (reachesOtherNode(members, operatorNode)) return [];
  return remoteMembers(members, operatorNode).filter(
    (each) => (each.maybePrimary || each.maybeStandby) && each.nodeFailure === undefined,
  );
}

/**
 * Whether this primary has a successor on another node, which shows that it can be reached over the
 * pod network.
 */
export function hasRemoteSuccessor({ pod, report }: Member, members: readonly Member[]): boolean {
  const remote = remoteMembers(members, pod.spec?.nodeName);
  return remote.some(({ name }) => name === report?.successor?.member);
}

/**
 * Whether the primary runs on the operator's node, has lost a successor before, and no standby on
 * another node can connect to it now. Its answer to the operator then doesn't show that clients can
 * reach it.
 */
export function isSeenOnlyLocally(
  primary: Member,
  members: readonly Member[],
  operatorNode: string | undefined,
): boolean {
  if (primary.pod.spec?.nodeName !== operatorNode || hasRemoteSuccessor(primary, members)) {
    return false;
  }
  // If it has never had a successor, a NetworkPolicy may block only the members' port.
  if ((primary.report?.successor?.drops ?? 0) === 0) return false;

  const standbys = remoteMembers(members, operatorNode).filter(canTakeOver);
  const cantConnect = ({ report }: Member): boolean =>
    report?.successor?.problem?.reason === "PrimaryUnreachable" &&
    report.epoch === primary.report?.epoch;
  return standbys.length > 0 && standbys.every(cantConnect);
}

/**
 * Detects, from the members of all clusters, that this replica of the operator is cut off from the
 * other nodes and should leave the work to another replica.
 */
export class OperatorReach {
  readonly #node: string | undefined;
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #lost = Promise.withResolvers<void>();
  /** When a member on another node last answered, or undefined if none ever has. */
  #reachedMs: number | undefined;
  /**
   * The time until which this replica won't give up. A replica that takes over during a failure
   * stays until the network has worked for `STEADY_MS`, so that two replicas don't pass the work
   * back and forth while the network flaps.
   */
  #staysUntilMs = -Infinity;

  constructor(node: string | undefined, clock: Pick<Clock, "monotonicMs">) {
    this.#node = node;
    this.#clock = clock;
  }

  /** Resolves once the operator no longer reaches any other node, although one of them works. */
  get lost(): Promise<void> {
    return this.#lost.promise;
  }

  /**
   * Records whether any of a cluster's members on other nodes has answered. Resolves `lost` if none
   * has in any cluster for 15 s although one's node works, unless this replica took over during the
   * failure or the cluster has no standby.
   */
  observe(members: readonly Member[]): void {
    const nowMs = this.#clock.monotonicMs();
    const unreached = unreachedMembers(members, this.#node);
    if (reachesOtherNode(members, this.#node)) this.#reachedMs = nowMs;
    if (nowMs - (this.#reachedMs ?? -Infinity) < SILENCE_MS || unreached.length === 0) return;

    if (this.#reachedMs === undefined || this.#reachedMs < this.#staysUntilMs) {
      this.#staysUntilMs = nowMs + STEADY_MS;
      return;
    }

    // Without a standby, no replica could replace the primary.
    if (!members.some(({ role, maybeStandby }) => role === "Standby" || maybeStandby)) return;
    // With one other node, the failure may be there. Only a replica on a third node can tell.
    if (unreached.some(({ nodeWorks }) => nodeWorks)) this.#lost.resolve();
  }
}

/** Returns the members that are not on `node`, or [] if `node` is unknown. */
function remoteMembers(members: readonly Member[], node: string | undefined): Member[] {
  return node === undefined ? [] : members.filter(({ pod }) => pod.spec?.nodeName !== node);
}
