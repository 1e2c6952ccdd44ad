import type { V1Lease, V1Node, V1Pod } from "@kubernetes/client-node";
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import { hasJustTurnedNotReady, nodeState } from "../kube/node-state.ts";
import { isSilent, type Member } from "./member.ts";
import { isPodReady } from "../base/object.ts";

/** The namespace of the Leases that the kubelets renew. */
export const NODE_LEASES = "kube-node-lease";
/** A kubelet renews its Lease after a quarter of its duration. This is for a slow renewal. */
const RENEWAL_LATE_MS = 5000;
const LEASE_SECONDS_DEFAULT = 40;
const READ_EVERY_MS = 3000;
/** Kubernetes has marked the pods of a dead node by then. */
const MARKED_MS = 120_000;

export interface NodeCheckDeps {
  /** Undefined: it can't be read. */
  readonly node: (name: string) => Promise<V1Node | "Gone" | undefined>;
  /** Undefined: it can't be read. */
  readonly lease: (node: string) => Promise<V1Lease | undefined>;
  readonly clock: Pick<Clock, "monotonicMs" | "wallMs">;
}

interface Silence {
  readonly sinceMs: number;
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
  /** By the UID of the pod. */
  #silences = new Map<string, Silence>();

  constructor(deps: NodeCheckDeps) {
    this.#deps = deps;
  }

  async examine(members: readonly Member[]): Promise<Member[]> {
    const silent = new Set(members.filter(isSilent).map(keyOf));
    this.#silences = new Map([...this.#silences].filter(([key]) => silent.has(key)));
    return await Promise.all(
      members.map(async (member) => ({ ...member, ...(await this.#verdict(member)) })),
    );
  }

  async #verdict(member: Member): Promise<Verdict> {
    const name = member.pod.spec?.nodeName;
    if (name === undefined) return unknown;
    const node = await this.#deps.node(name);
    if (node === "Gone") return isSilent(member) ? failed(name, "no longer exists") : unknown;
    if (node === undefined ? isMarked(member.pod) : nodeState(node).notReady) {
      const nodeLongNotReady = !hasJustTurnedNotReady(node ?? {}, this.#deps.clock.wallMs());
      return { ...failed(name, "is not Ready"), nodeLongNotReady };
    }
    return isSilent(member) ? await this.#byLease(member, name) : unknown;
  }

  async #byLease(member: Member, node: string): Promise<Verdict> {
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
      const nodeWorks = nowMs - silence.sinceMs > MARKED_MS && isPodReady(member.pod);
      return (silence.verdict = { ...unknown, nodeWorks });
    }
    const renewed = new Date(renewTime);
    silence.firstRenewalMs ??= renewed.getTime();
    const nodeWorks = renewed.getTime() > silence.firstRenewalMs;
    const isLate =
      clock.wallMs() - renewed.getTime() > leaseDurationSeconds * 250 + RENEWAL_LATE_MS;
    const time = renewed.toISOString().replace(/\.\d+Z$/, "Z");
    return (silence.verdict = isLate
      ? failed(node, `has not renewed its Lease since ${time}`)
      : { ...unknown, nodeWorks });
  }
}

function failed(node: string, how: string): Verdict {
  return { nodeFailure: `its node ${node} ${how}`, nodeWorks: false };
}

function keyOf({ name, pod }: Member): string {
  return pod.metadata?.uid ?? name;
}

/** On a node that is not Ready, Kubernetes changes only `Ready` of each pod, and gives no reason. */
function isMarked(pod: V1Pod): boolean {
  const ready = pod.status?.conditions?.find(({ type }) => type === "Ready");
  const isGated = ready?.reason === "ReadinessGatesNotReady";
  return ready?.status === "False" && !isGated && isPodReady(pod, "ContainersReady");
}
