import type { V1Lease, V1Node, V1Pod } from "@kubernetes/client-node";
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import { hasJustTurnedNotReady, nodeState } from "../kube/node-state.ts";
import { isSilent, type Member } from "./member.ts";
import { isPodReady } from "../base/object.ts";

/** The namespace of the Leases that the kubelets renew. */
export const NODE_LEASES = "kube-node-lease";
/**
 * How late a renewal may be. A kubelet renews its Lease after a quarter of the Lease's duration.
 */
const RENEWAL_LATE_MS = 5000;
const LEASE_SECONDS_DEFAULT = 40;
const READ_EVERY_MS = 3000;
/** The time within which Kubernetes marks the pods of a dead node as not ready. */
const MARKED_MS = 120_000;

/** How `NodeCheck` reads nodes and their Leases. */
export interface NodeCheckDeps {
  /** Returns the node, "Gone" if it doesn't exist, or undefined if it can't be read. */
  readonly node: (name: string) => Promise<V1Node | "Gone" | undefined>;
  /** Returns the Lease of the node's kubelet, or undefined if it can't be read. */
  readonly lease: (node: string) => Promise<V1Lease | undefined>;
  readonly clock: Pick<Clock, "monotonicMs" | "wallMs">;
}

/** What is remembered about a member while it doesn't answer. */
interface Silence {
  readonly sinceMs: number;
  /** When the node's Lease was last read, on the monotonic clock. */
  readMs: number;
  /** The first renewal that was read. Only a later one shows that the node outlived the member. */
  firstRenewalMs: number | undefined;
  verdict: Verdict;
}

type Verdict = Pick<Member, "nodeFailure" | "nodeWorks" | "nodeLongNotReady">;

const unknown: Verdict = { nodeFailure: undefined, nodeWorks: false };

/**
 * Finds out whether a member's node has failed. Kubernetes takes 50 s to mark a dead node, but its
 * Lease shows it after 15 s. A Lease is read only while a member on the node doesn't answer.
 */
export class NodeCheck {
  readonly #deps: NodeCheckDeps;
  /** The members that don't answer, by the UID of their pod. */
  #silences = new Map<string, Silence>();

  constructor(deps: NodeCheckDeps) {
    this.#deps = deps;
  }

  /**
   * Returns copies of the members with `nodeFailure`, `nodeWorks` and `nodeLongNotReady` filled in.
   * It may read node Leases from the API server, and remembers between calls which members don't
   * answer.
   */
  async examine(members: readonly Member[]): Promise<Member[]> {
    const silent = new Set(members.filter(isSilent).map(keyOf));
    this.#silences = new Map([...this.#silences].filter(([key]) => silent.has(key)));
    return await Promise.all(
      members.map(async (member) => ({ ...member, ...(await this.#judgeNode(member)) })),
    );
  }

  /**
   * Judges whether the member's node has failed. It uses the Node, or the pod's conditions if the
   * Node can't be read. If they show no failure but the member doesn't answer, it checks the node's
   * Lease.
   */
  async #judgeNode(member: Member): Promise<Verdict> {
    const name = member.pod.spec?.nodeName;
    if (name === undefined) return unknown;

    const node = await this.#deps.node(name);
    if (node === "Gone") return isSilent(member) ? failed(name, "no longer exists") : unknown;
    if (node === undefined ? showsNodeNotReady(member.pod) : nodeState(node).notReady) {
      const nodeLongNotReady = !hasJustTurnedNotReady(node ?? {}, this.#deps.clock.wallMs());
      return { ...failed(name, "is not Ready"), nodeLongNotReady };
    }
    return isSilent(member) ? await this.#judgeByLease(member, name) : unknown;
  }

  /**
   * Judges the node of a member that doesn't answer by the kubelet's Lease. The node has failed if
   * a renewal is overdue, and works if the Lease was renewed since the first read. The verdict is
   * cached, so that the Lease is read at most every 3 s.
   */
  async #judgeByLease(member: Member, node: string): Promise<Verdict> {
    const { clock, lease } = this.#deps;
    const nowMs = clock.monotonicMs();
    const silence = this.#silences.get(keyOf(member)) ?? {
      sinceMs: nowMs,
      readMs: -Infinity,
      firstRenewalMs: undefined,
      verdict: unknown,
    };
    this.#silences.set(keyOf(member), silence);
    if (nowMs - silence.readMs < READ_EVERY_MS) return silence.verdict;

    silence.readMs = nowMs;
    const { renewTime, leaseDurationSeconds = LEASE_SECONDS_DEFAULT } =
      (await lease(node))?.spec ?? {};
    if (renewTime === undefined) {
      // Without a Lease, the only evidence is that Kubernetes still considers the pod ready.
      const nodeWorks = nowMs - silence.sinceMs > MARKED_MS && isPodReady(member.pod);
      silence.verdict = { ...unknown, nodeWorks };
      return silence.verdict;
    }

    const renewed = new Date(renewTime);
    silence.firstRenewalMs ??= renewed.getTime();
    const nodeWorks = renewed.getTime() > silence.firstRenewalMs;
    const renewalIntervalMs = (leaseDurationSeconds * 1000) / 4;
    const isLate = clock.wallMs() - renewed.getTime() > renewalIntervalMs + RENEWAL_LATE_MS;
    const time = renewed.toISOString().replace(/\.\d+Z$/, "Z");
    silence.verdict = isLate
      ? failed(node, `has not renewed its Lease since ${time}`)
      : { ...unknown, nodeWorks };
    return silence.verdict;
  }
}

/** Builds the verdict for a failed node. `how` completes the phrase "its node <name> ...". */
function failed(node: string, how: string): Verdict {
  return { nodeFailure: `its node ${node} ${how}`, nodeWorks: false };
}

/** Returns the UID of the member's pod, or its name if it has no UID. */
function keyOf({ name, pod }: Member): string {
  return pod.metadata?.uid ?? name;
}

/**
 * Whether the pod's conditions show that its node is not Ready. Kubernetes then sets the pod's
 * `Ready` to False without a reason, and leaves `ContainersReady` True.
 */
function showsNodeNotReady(pod: V1Pod): boolean {
  const ready = pod.status?.conditions?.find(({ type }) => type === "Ready");
  const isGated = ready?.reason === "ReadinessGatesNotReady";
  return ready?.status === "False" && !isGated && isPodReady(pod, "ContainersReady");
}
