import type { V1StatefulSet } from "@kubernetes/client-node";
import type { MetaMasterCluster } from "../../../../crds/src/index.ts";
import type { Clock } from "../../../../sidecar/src/base/clock.ts";
import { keyOf } from "../../base/object.ts";
import { primaryOf, type Member } from "../../members/member.ts";
import type { Action } from "../action.ts";
import { PrimaryLoad, requestedTarget, type PlacementStore } from "./primary-load.ts";
import { dueRebalance, recordedRebalance, SETTLE_MS, type Rebalance } from "./rebalance.ts";
import type { ReplacementCheck } from "./replacement-check.ts";

/** The time between two moves of any clusters. A move is over before the next one is chosen. */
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
  /** Starts at the first reconciliation, because the previous operator may have just moved one. */
  #lastMoveMs: number | undefined;

  constructor({ store, clock }: PrimaryPlacementDeps) {
    this.#clock = clock;
    this.#store = store;
  }

  /** The store is empty before the first reconciliation. */
  get #load(): PrimaryLoad {
    return (this.#counted ??= new PrimaryLoad(this.#store));
  }

  /** `next` gets the members with their `placementRank`. Rebalancing comes after all its steps. */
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

  /** The move that the status of an idle cluster should record. `choose` then makes it. */
  async propose(
    { cluster, members, set }: IdleCluster,
    replacements: Pick<ReplacementCheck, "allowedAction">,
  ): Promise<Rebalance | undefined> {
    const [key, nowMs] = [keyOf(cluster), this.#clock.wallMs()];
    this.#lastMoveMs ??= nowMs;
    if (nowMs - this.#lastMoveMs < REBALANCE_GAP_MS) return undefined;
    if (nowMs - (this.#proposedMs.get(key) ?? -Infinity) < SETTLE_MS) return undefined;
    const move = dueRebalance(cluster, this.#ranked(cluster, members), nowMs);
    if (move === undefined) return undefined;
    this.#lastMoveMs = nowMs;
    this.#proposedMs.set(key, nowMs);
    if (cluster.spec.gate !== "HoldStart") return move;
    // With this gate the old primary deletes its own pod.
    const deletion: Action = {
      type: "DeletePod",
      pod: primaryOf(members)?.name ?? "",
      message: "",
    };
    const allowed = await replacements.allowedAction(members, set, () => deletion);
    return allowed === deletion ? move : undefined;
  }

  forget(key: string): void {
    this.#load.set(key, undefined);
    this.#proposedMs.delete(key);
  }

  #ranked(cluster: MetaMasterCluster, members: readonly Member[]): readonly Member[] {
    return members.map((each) => ({ ...each, placementRank: this.#load.rank(cluster, each.pod) }));
  }
}
