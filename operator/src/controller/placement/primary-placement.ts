import type { V1StatefulSet } from "@kubernetes/client-node";
import type { MetaMasterCluster } from "../../../../crds/src/index.ts";
import type { Clock } from "../../../../sidecar/src/base/clock.ts";
import { keyOf } from "../../base/object.ts";
import { primaryOf, type Member } from "../../members/member.ts";
import type { Action } from "../action.ts";
import { PrimaryLoad, requestedTarget, type PlacementStore } from "./primary-load.ts";
import { dueRebalance, recordedRebalance, SETTLE_MS, type Rebalance } from "./rebalance.ts";
import type { ReplacementCheck } from "./replacement-check.ts";

/** The least time between two moves across all clusters, so that one is over before the next. */
export const REBALANCE_GAP_MS = 60_000;

export interface PrimaryPlacementDeps {
  readonly store: PlacementStore;
  readonly clock: Pick<Clock, "wallMs">;
}

interface IdleCluster {
  readonly cluster: MetaMasterCluster;
  readonly members: readonly Member[];
  readonly set: V1StatefulSet | undefined;
}

/**
 * Spreads the primaries of all clusters. Each choice is counted before anything is awaited, so it
 * knows all earlier ones, although clusters are reconciled in parallel.
 */
export class PrimaryPlacement {
  readonly #clock: PrimaryPlacementDeps["clock"];
  readonly #store: PlacementStore;
  #counted: PrimaryLoad | undefined;
  /** When a move was last proposed, by the key of the cluster. Its status may lack the move. */
  readonly #proposedMs = new Map<string, number>();
  /**
   * When a move was last proposed for any cluster. It starts as the time of the first call, because
   * the previous operator may have just moved a primary.
   */
  #lastMoveMs: number | undefined;

  constructor({ store, clock }: PrimaryPlacementDeps) {
    this.#clock = clock;
    this.#store = store;
  }

  /**
   * Returns the counts of primaries. They are built on first use, because the cache is empty before
   * the first reconciliation.
   */
  get #load(): PrimaryLoad {
    this.#counted ??= new PrimaryLoad(this.#store);
    return this.#counted;
  }

  /**
   * Calls `next` with the members and their `placementRank`, and returns its action. If that is
   * `Nothing`, it returns the rebalancing switchover that the status records, if any. It also
   * counts the cluster at the place of its coming primary, which affects the ranks for other
   * clusters.
   */
  choose(
    cluster: MetaMasterCluster,
    members: readonly Member[],
    next: (ranked: readonly Member[]) => Action,
  ): Action {
    const ranked = this.#ranked(cluster, members);
    const primary = primaryOf(members);
    const requested = requestedTarget(primary?.pod);
    // The loads may change while the primary hands over, but its target must not.
    const planned = next(
      ranked.map((each) => (each.name === requested ? { ...each, placementRank: -1 } : each)),
    );
    const action =
      planned.type === "Nothing"
        ? recordedRebalance(cluster, ranked, this.#clock.wallMs())
        : planned;

    // A canary will be primary, so the canaries of other clusters go elsewhere.
    const { state, member } = cluster.status?.rollout ?? {};
    const canary =
      action.type === "DeletePod" && action.forCanary === true ? action.pod : undefined;
    const later = requested ?? canary ?? (state === "Preparing" ? member : undefined);
    const name = action.type === "Switchover" ? action.target : later;
    const coming = members.find((each) => each.name === name) ?? primary;
    // Between two primaries the cluster keeps its place.
    if (coming !== undefined || members.length === 0) this.#load.set(keyOf(cluster), coming?.pod);
    return action;
  }

  /**
   * Returns a move of an idle cluster's primary to a better place, if one is due. The caller
   * records it in the status, and `choose` then turns it into a switchover. Each proposal blocks
   * further ones for a minute, and for ten minutes in the same cluster. None is made in the first
   * minute after the first call. With `gate: HoldStart`, the move is dropped unless a check with
   * the API server shows that the primary's pod would come back.
   */
  async propose(
    { cluster, members, set }: IdleCluster,
    replacements: Pick<ReplacementCheck, "allowedAction">,
  ): Promise<Rebalance | undefined> {
    const key = keyOf(cluster);
    const nowMs = this.#clock.wallMs();
    this.#lastMoveMs ??= nowMs;
    if (nowMs - this.#lastMoveMs < REBALANCE_GAP_MS) return undefined;
    if (nowMs - (this.#proposedMs.get(key) ?? -Infinity) < SETTLE_MS) return undefined;

    const move = dueRebalance(cluster, this.#ranked(cluster, members), nowMs);
    if (move === undefined) return undefined;
    this.#lastMoveMs = nowMs;
    this.#proposedMs.set(key, nowMs);

    if (cluster.spec.gate !== "HoldStart") return move;
    // With this gate the old primary deletes its own pod, so check that the pod would come back.
    const deletion: Action = {
      type: "DeletePod",
      pod: primaryOf(members)?.name ?? "",
      message: "",
    };
    const allowed = await replacements.allowedAction(members, set, () => deletion);
    return allowed === deletion ? move : undefined;
  }

  /** Removes a deleted cluster from the counts of primaries, and forgets its last proposal. */
  forget(key: string): void {
    this.#load.set(key, undefined);
    this.#proposedMs.delete(key);
  }

  /** Returns copies of the members with their `placementRank`. Lower is better for a primary. */
  #ranked(cluster: MetaMasterCluster, members: readonly Member[]): readonly Member[] {
    return members.map((each) => ({ ...each, placementRank: this.#load.rank(cluster, each.pod) }));
  }
}
