import type { V1StatefulSet } from "@kubernetes/client-node";
import type { MetaMasterCluster } from "../../../../crds/src/index.ts";
import type { Clock } from "../../../../sidecar/src/base/clock.ts";
import { secondsOf } from "../../base/duration.ts";
import type { ObjectStore } from "../../kube/object-store.ts";
import type { Writer } from "../../kube/writer.ts";
import type { Member } from "../../members/member.ts";
import { isBound, isOutdated, wantedClaim } from "../../objects/claim-template.ts";
import { inputsDigestOf, storedRendering } from "../../objects/rendering.ts";
import { podNameOf, resizeStateOf, VolumeUpdater, type ResizeState } from "../volumes.ts";
import { isBroken, type VolumeGoal, type VolumeState } from "./replace-volumes.ts";
import {
  offersVolumes,
  StatefulSetReplacer,
  type StatefulSetReplacerDeps,
} from "./stateful-set-replacer.ts";
import { updateVolumeMarks } from "./volume-guard.ts";

export interface MemberVolumesDeps extends StatefulSetReplacerDeps {
  readonly store: Pick<ObjectStore, "listOf">;
  readonly writer: Writer;
  readonly clock: Clock;
}

interface Observed {
  readonly cluster: MetaMasterCluster;
  readonly members: readonly Member[];
  readonly set: V1StatefulSet | undefined;
}

/** Brings the volumes of a cluster in line with `spec.volumeClaimTemplate`. */
export class MemberVolumes {
  readonly replacer: StatefulSetReplacer;
  readonly #deps: MemberVolumesDeps;
  readonly #updater: VolumeUpdater;

  constructor(deps: MemberVolumesDeps) {
    this.#deps = deps;
    this.#updater = new VolumeUpdater(deps);
    this.replacer = new StatefulSetReplacer(deps);
  }

  /** Builds the goal for `replaceVolumes`: which volumes are outdated, and when they may go. */
  goalOf({ cluster, members, set }: Observed): VolumeGoal {
    const { update, volumeClaimTemplate } = cluster.spec;
    const states = new Map<string, VolumeState>();
    for (const claim of this.#deps.store.listOf("PersistentVolumeClaim", cluster)) {
      const member = members.find(({ name }) => name === podNameOf(claim));
      if (member === undefined) continue;
      // A volume is also replaced if it may be too small for its member, and can't be expanded.
      const isStuck = isBroken(member) && this.#updater.cannotGrow(claim);
      if (!isStuck && !isOutdated(claim, volumeClaimTemplate)) continue;
      const state = isBound(claim) ? "Outdated" : "Unbound";
      states.set(member.name, claim.metadata?.deletionTimestamp === undefined ? state : "Deleting");
    }

    return {
      states,
      isOffered: set !== undefined && offersVolumes(cluster, set),
      isRollingOut: storedRendering(set)?.inputs !== inputsDigestOf(cluster),
      policy: update.policy === "OnDelete" || update.paused ? "Held" : update.policy,
      minReadyMs: secondsOf(update.minReady) * 1000,
      nowMs: this.#deps.clock.wallMs(),
    };
  }

  /**
   * Records on each claim whether it has a quarantine, and whether its member is the only one. Also
   * removes the mark of an outdated volume from pods that no longer need it, but never adds that
   * mark. Returns a message if a patch is rejected. `goal` is undefined while the spec can't be
   * applied, so that no volume counts as outdated.
   */
  updateMarks(
    { cluster, members }: Observed,
    goal: VolumeGoal | undefined,
  ): Promise<string | undefined> {
    const claims = this.#deps.store.listOf("PersistentVolumeClaim", cluster);
    const outdated = new Set(goal?.policy === "Held" ? [] : goal?.states.keys());
    return updateVolumeMarks(members, claims, outdated, this.#deps.writer);
  }

  /**
   * Patches the claims that can stay, and updates the volume annotations. If the StatefulSet's
   * claim template is outdated, it also deletes the StatefulSet, without its pods, to recreate it.
   * That requires `isSetCurrent`, which says that the cache has the StatefulSet as last applied.
   * Returns errors and progress for the status.
   */
  async update(observed: Observed, isSetCurrent: boolean): Promise<ResizeState> {
    const { cluster, members, set } = observed;
    const claims = this.#deps.store
      .listOf("PersistentVolumeClaim", cluster)
      .filter((claim) => !isOutdated(claim, cluster.spec.volumeClaimTemplate));
    await this.#updater.update(claims, wantedClaim(cluster));

    // During a rollout, the StatefulSet has the only record of the last good template. Recreating
    // it risks that record, so that is done only for a member that the rollout may be waiting for.
    const goal = this.goalOf(observed);
    const { states, isRollingOut } = goal;
    const rejection = await this.updateMarks(observed, goal);
    const isUrgent = members.some(
      (each) => states.get(each.name) === "Unbound" || (states.has(each.name) && isBroken(each)),
    );
    const mayReplace = set !== undefined && isSetCurrent && (isUrgent || !isRollingOut);
    const refusal = mayReplace ? await this.replacer.begin(cluster, set) : undefined;

    const { error, progress } = resizeStateOf(
      claims,
      members.map(({ name }) => name),
    );
    return { error: refusal ?? this.#updater.error ?? error ?? rejection, progress };
  }
}
