import type { V1Service, V1StatefulSet } from "@kubernetes/client-node";
import {
  CANARY_ANNOTATION,
  UNFINISHED_ANNOTATION,
  VOLUME_OUTDATED_ANNOTATION,
} from "../../../api/src/labels.ts";
import { resource, type MetaMasterCluster } from "../../../crds/src/index.ts";
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import type { Logger } from "../../../sidecar/src/base/logger.ts";
import { nameOf } from "../base/object.ts";
import { RejectedError, statusCodeOf } from "../kube/api-errors.ts";
import type { ApiLookup } from "../kube/api-lookup.ts";
import type { EventRecorder } from "../kube/event-recorder.ts";
import type { ObjectStore } from "../kube/object-store.ts";
import type { Writer } from "../kube/writer.ts";
import { presumedPrimary, type Member } from "../members/member.ts";
import { observeMembers } from "../members/observe-members.ts";
import { NodeCheck, type NodeCheckDeps } from "../members/node-check.ts";
import type { OperatorReach } from "../members/operator-reach.ts";
import { ReplicationLag } from "../members/replication-lag.ts";
import type { ReadMemberReport } from "../members/status-client.ts";
import { aliasSlices, isAliasSlice } from "../objects/aliases.ts";
import { clusterObjects, render } from "../objects/cluster-objects.ts";
import { FINALIZER, namespaceOf } from "../objects/metadata.ts";
import { outdatedSidecar, restartedAt, type Rendering } from "../objects/rendering.ts";
import { withPullSecrets } from "../objects/user-pod.ts";
import { nothing, type Action } from "./action.ts";
import { accountsOf, applyObjects, refuseForeignObjects } from "./apply.ts";
import { Backups } from "./backups/backups.ts";
import { guardBacklog } from "./changes/backlog-guard.ts";
import { MemberVolumes } from "./changes/member-volumes.ts";
import { PodUpdater } from "./changes/pod-updater.ts";
import {
  lostTemplateError,
  currentSafePorts,
  offeredCanary,
  safeChange,
  withCandidate,
  isNewChange,
  type SafeChange,
} from "./canary/safe-change.ts";
import type { ClusterState } from "./cluster-state.ts";
import { isLeaveGivenUp } from "./conditions/unfinished-command.ts";
import { continueDeletion } from "./delete.ts";
import { currentPorts, deleteRoleBudgets, EssentialObjects } from "./essential-objects.ts";
import { FoundingGate } from "./founding/founding-gate.ts";
import { Preflight, reportOf, type AwaitedSet } from "./founding/preflight.ts";
import { goalOf, maintenanceGoalOf, nextAction, type Goal } from "./next-action.ts";
import { budgetTerms } from "./placement/budget-terms.ts";
import { usableZones } from "./placement/node-filter.ts";
import { PrimaryPlacement } from "./placement/primary-placement.ts";
import { ReplacementCheck, type HoldBack } from "./placement/replacement-check.ts";
import {
  replaceStalledPrimary,
  requestTrialPuts,
  type StallStep,
} from "./placement/stalled-primary.ts";
import { PodCreation } from "./pod-creation.ts";
import { requeueInterval, type RequeueIntervals } from "./requeue-interval.ts";
import { RetryBackoff } from "./retry-backoff.ts";
import { statusChangeOf, eventsOf } from "./status-changes.ts";
import { statusOf, withCurrentReports } from "./status.ts";
import {
  attemptsAfter,
  requestedSwitchoverError,
  withFailedSwitchovers,
  type Attempts,
} from "./switchover-attempt.ts";
import { SwitchoverRequests } from "./switchover-requests.ts";
import { unfinishedCommand } from "./conditions/unfinished-command.ts";
import { closedProxyError, serviceProblem } from "./conditions/user-services.ts";
import { specError } from "./validate.ts";
import { podNameOf, type ResizeState } from "./volumes.ts";

/** How often the status is written if only the position of the log has changed. */
const SLOTS_EVERY_MS = 60_000;

export interface ReconcilerConfig extends RequeueIntervals {
  /** The sidecar's image, unless the spec sets one. */
  readonly image: string;
  /** The names of the Secrets for that image, in the namespace of each cluster. */
  readonly pullSecrets?: readonly string[];
  /** The operator may read nodes and create ClusterRoleBindings. */
  readonly clusterWide: boolean;
  /** The operator has a client certificate for members that serve HTTPS. */
  readonly hasCertificate: boolean;
  /** The node of the operator's pod. */
  readonly node?: string | undefined;
}

export interface ReconcilerDeps {
  readonly store: ObjectStore;
  readonly writer: Writer;
  readonly lookup: ApiLookup;
  readonly nodes: NodeCheckDeps;
  readonly recorder: EventRecorder;
  readonly readReport: ReadMemberReport;
  readonly reach: Pick<OperatorReach, "observe">;
  readonly clock: Clock;
  readonly logger: Logger;
}

/**
 * What the operator remembers of a cluster between two reconciliations. A restart forgets it, so it
 * holds only timers, backoffs and results that can be found again. Whatever must not happen twice
 * is recorded in the status.
 */
interface Memory {
  readonly lag: ReplicationLag;
  readonly nodes: NodeCheck;
  readonly podCreation: PodCreation;
  readonly pods: PodUpdater;
  readonly replacements: ReplacementCheck;
  readonly volumes: MemberVolumes;
  readonly switchovers: SwitchoverRequests;
  readonly applyBackoff: RetryBackoff;
  readonly essentials: EssentialObjects;
  readonly backups: Backups;
  readonly founding: FoundingGate;
  readonly preflight: Preflight;
  /** The switchovers that were tried. The status has a copy, which survives an operator restart. */
  attempts: Attempts;
  /** The last result of `replaceStalledPrimary`. */
  stall: StallStep;
  statusUpdatedMs: number;
  /** When the status last changed in more than the position of the log. */
  statusChangedMs: number;
}

/** What a reconciliation has found out. The rest of the state is read when the status is written. */
type ObservedState = Omit<ClusterState, "nowMs" | "service" | "slices">;

/** The parts of the status that report on the operator's Jobs. */
type Runs = NonNullable<ClusterState["runs"]>;

/** The inputs of one reconciliation. */
interface Context {
  readonly cluster: MetaMasterCluster;
  readonly members: readonly Member[];
  readonly set: V1StatefulSet | undefined;
  readonly memory: Memory;
}

/** What a reconciliation has decided for a valid spec, before it changes any object. */
interface Plan {
  readonly change: SafeChange;
  readonly next: Action;
  /** The unproven pod template, if new pods should get it. */
  readonly canary: Rendering | undefined;
  /** Why the switchover of the spec has failed. */
  readonly switchoverError: string | undefined;
}

/**
 * Brings a cluster one step closer to its spec with each call. `#reconcileSpec` lists the steps.
 *
 * Whatever can interrupt a member, such as a switchover or the deletion of a pod, is an `Action`,
 * and a reconciliation carries out at most one. The steps for volumes, running pods, the
 * initialization and backups interrupt no member, so they run beside that action.
 */
export class Reconciler {
  readonly #config: ReconcilerConfig;
  readonly #deps: ReconcilerDeps;
  readonly #memories = new Map<string, Memory>();
  readonly #placement: PrimaryPlacement;

  constructor(config: ReconcilerConfig, deps: ReconcilerDeps) {
    this.#config = config;
    this.#deps = deps;
    this.#placement = new PrimaryPlacement(deps);
  }

  /**
   * Reconciles the cluster with the key `namespace/name` once: observes its members, applies its
   * spec or continues its deletion, and updates its status. Returns the milliseconds until the next
   * reconciliation, or undefined if none is needed before something changes.
   */
  async reconcile(key: string): Promise<number | undefined> {
    const { store } = this.#deps;
    const [namespace = "", name = ""] = key.split("/");
    const current = store.get("MetaMasterCluster", name, namespace);
    if (current === undefined) {
      this.#memories.delete(key);
      this.#placement.forget(key);
      return undefined;
    }

    const parsed = resource.safeParse(current);
    if (!parsed.success) {
      throw new Error(`Can't read the MetaMasterCluster ${key}: ${parsed.error.message}`);
    }
    const cluster = parsed.data as MetaMasterCluster;
    const memory = this.#memories.get(key) ?? this.#createMemory(cluster);
    this.#memories.set(key, memory);

    const members = await this.#observe(cluster, memory);
    const set = store.get("StatefulSet", name, namespace);
    const context: Context = { cluster, members, set, memory };
    try {
      if (cluster.metadata.deletionTimestamp !== undefined) return await this.#delete(context);
      const awaited = await memory.preflight.awaitedSet(context);
      return awaited === undefined
        ? await this.#reconcileSpec(context)
        : await this.#awaitCutover(context, awaited);
    } catch (error) {
      // An object has changed since it was read. The watch delivers the change soon.
      if (statusCodeOf(error) === 409) return this.#config.busyMs;
      await this.#updateReports(context).catch(() => undefined);
      throw error;
    }
  }

  /**
   * Drops what the operator remembers about a cluster that it no longer reconciles. Its primary
   * still counts in the placement of other clusters' primaries.
   */
  forget(key: string): void {
    this.#memories.delete(key);
  }

  /** Creates the state that the operator keeps for a cluster between reconciliations. */
  #createMemory({ status }: MetaMasterCluster): Memory {
    const { clock } = this.#deps;
    return {
      lag: new ReplicationLag(clock),
      nodes: new NodeCheck(this.#deps.nodes),
      podCreation: new PodCreation(this.#deps),
      pods: new PodUpdater(this.#deps),
      replacements: new ReplacementCheck(this.#deps),
      volumes: new MemberVolumes(this.#deps),
      switchovers: new SwitchoverRequests(this.#deps),
      attempts: status?.switchoverAttempts ?? [],
      applyBackoff: new RetryBackoff(clock),
      essentials: new EssentialObjects(this.#deps),
      backups: new Backups(this.#config.image, this.#deps),
      founding: new FoundingGate(this.#config.image, this.#deps, this.#config.pullSecrets),
      preflight: new Preflight(this.#config, this.#deps),
      stall: {},
      statusUpdatedMs: -Infinity,
      statusChangedMs: -Infinity,
    };
  }

  /** Returns the cluster's members, with their sidecars' reports and the state of their nodes. */
  async #observe(cluster: MetaMasterCluster, memory: Memory): Promise<Member[]> {
    const { store, readReport, reach } = this.#deps;
    const observed = await observeMembers(cluster, {
      pods: store.listOf("Pod", cluster),
      slices: store.listOf("EndpointSlice", cluster),
      claims: store.listOf("PersistentVolumeClaim", cluster),
      nodeNamed: (node) => store.get("Node", node),
      lag: memory.lag,
      readReport,
    });
    const members = await memory.nodes.examine(observed);
    reach.observe(members);
    return members;
  }

  /**
   * Advances the preflight checks of a cluster that waits to replace a StatefulSet, and reports
   * their result. Returns the milliseconds until the next reconciliation.
   */
  async #awaitCutover({ cluster, memory }: Context, awaited: AwaitedSet): Promise<number> {
    const preflight = await memory.preflight.advance(cluster);
    const state = { cluster, members: [], replicas: 0, runs: { preflight }, oldSet: awaited };
    await this.#writeStatus(memory, { ...state, ...reportOf(cluster, preflight, awaited) });

    // The operator doesn't watch other people's StatefulSets. During a cutover, the service is
    // down until the operator notices the deletion of this one.
    const isBusy = preflight.state === "Running" || unfinishedCommand(cluster) === "cutover";
    return isBusy ? this.#config.busyMs : this.#config.steadyMs;
  }

  /**
   * Applies the spec of a cluster, takes the next step, and updates the status. If the spec is
   * invalid or rejected, it only keeps the cluster running. Returns the milliseconds until the next
   * reconciliation, or undefined if none is needed.
   */
  async #reconcileSpec(context: Context): Promise<number | undefined> {
    const { cluster, members, set, memory } = context;
    const { image } = this.#config;
    if (await memory.volumes.replacer.finish(set)) return this.#config.busyMs;

    const services = this.#deps.store.userServices(namespaceOf(cluster));
    const specProblem = this.#validate(context, services);
    if (specProblem !== undefined) return await this.#maintain(context, specProblem);

    await this.#addFinalizer(cluster);
    if (isLeaveGivenUp(cluster)) await this.#forgetLeave(cluster);

    const plan = await this.#plan(context);
    const { change, next, switchoverError } = plan;

    let changed: boolean;
    try {
      changed = await this.#apply(context, plan);
    } catch (error) {
      if (!(error instanceof RejectedError)) throw error;
      memory.applyBackoff.recordRejection(requestOf(cluster), error.message);
      return await this.#maintain(context, error.message);
    }
    memory.applyBackoff.reset();

    const { action, shown } = memory.switchovers.pace(next, presumedPrimary(members));
    // If an object has just changed, the action may be outdated, so the next reconciliation chooses
    // again.
    if (!changed || action.type === "SetReplicas") await this.#act(context, action, shown);

    const resize = await memory.volumes.update(context, !changed);
    const podErrors = await this.#updatePods(context);
    const rebalance =
      next.type === "Nothing"
        ? await this.#placement.propose(context, memory.replacements)
        : undefined;
    const runs = await this.#reconcileFoundingAndBackups(context);

    await this.#writeStatus(memory, {
      cluster,
      members,
      action: shown,
      replicas: cluster.spec.replicas,
      ...podErrors,
      resize,
      rebalance,
      runs,
      switchoverError,
      rollout: change,
      serviceProblem: serviceProblem(cluster.spec, members, services),
      portProblem: change.ports.problem,
      outdatedSidecar: change.status ? undefined : outdatedSidecar(cluster, change.proven, image),
    });

    return this.#requeueAfterSpecMs(context, changed || action.type !== "Nothing", resize);
  }

  /**
   * Returns why the spec can't be applied, or undefined if it can. Either the spec is invalid,
   * which clears the backoff, or the API server has rejected it and the next attempt is not due.
   */
  #validate(context: Context, services: readonly V1Service[]): string | undefined {
    const { cluster, members, memory } = context;
    const invalid =
      specError(cluster, this.#config.hasCertificate) ??
      closedProxyError(cluster.spec, members, services) ??
      lostTemplateError(context, () => this.#render(cluster));
    if (invalid === undefined) return memory.applyBackoff.rejectionOf(requestOf(cluster));

    memory.applyBackoff.reset();
    return invalid;
  }

  /** Builds the pod template that the spec asks for. */
  #render(cluster: MetaMasterCluster): Rendering {
    return render(cluster, this.#config.image, this.#config.pullSecrets);
  }

  /** Decides which parts of a valid spec are safe to apply now, and chooses the next action. */
  async #plan(context: Context): Promise<Plan> {
    const { cluster, set, memory } = context;
    const switchoverError = requestedSwitchoverError(memory.attempts, context);
    const change = safeChange(context, this.#render(cluster), this.#deps.clock.wallMs());
    const goal = set && {
      ...goalOf(cluster, set, change),
      replicas: memory.founding.allowedReplicas(context, change.replicas),
      volumes: memory.volumes.goalOf(context),
    };

    // After a failed switchover, the next step is chosen only once the status records the error.
    const next =
      goal === undefined || switchoverError !== undefined
        ? nothing
        : await this.#chooseAction(context, goal, withCandidate(context, change));
    const canary = goal && offeredCanary(context, change, goal, next);
    return { change, next, canary, switchoverError };
  }

  /**
   * Returns the time until the next reconciliation after the spec was applied. Returns undefined
   * for an idle cluster that is scaled to zero, unless it has backups or a volume error to watch.
   */
  #requeueAfterSpecMs(context: Context, isBusy: boolean, resize: ResizeState): number | undefined {
    const { cluster, members } = context;
    const isStopped = members.length === 0 && cluster.spec.replicas === 0 && !isBusy;
    if (!isStopped) return this.#requeueAfterMs(context, isBusy);

    const needsPolling = resize.error !== undefined || cluster.spec.backup !== undefined;
    return needsPolling ? this.#config.steadyMs : undefined;
  }

  /**
   * Keeps a cluster running whose spec can't be applied, and reports `specProblem` in its status.
   * It still applies the objects that a failover needs, and takes the next step towards the goal of
   * `maintenanceGoalOf`, such as moving the primary off a drained node. Returns the milliseconds
   * until the next reconciliation.
   */
  async #maintain(context: Context, specProblem: string): Promise<number> {
    const { cluster, members, set, memory } = context;
    if (set !== undefined) {
      await memory.essentials.apply(currentSafePorts(context).cluster, members, specProblem);
    }

    const next = await this.#chooseAction(context, maintenanceGoalOf(cluster, set, members));
    const { action, shown } = memory.switchovers.pace(next, presumedPrimary(members));
    await this.#act(context, action, shown);

    await memory.volumes.updateMarks(context, undefined);
    const podCreationError = await memory.podCreation.checkMissingPods(set, members);
    const runs = await this.#reconcileFoundingAndBackups(context);

    await this.#writeStatus(memory, {
      cluster,
      members,
      action: shown,
      replicas: set?.spec?.replicas ?? cluster.spec.replicas,
      specProblem,
      podCreationError,
      runs,
    });

    // Always check again, because the cause may disappear without a change to this cluster. For
    // example, someone may delete another object that has its name.
    const requeueAfterMs =
      members.length === 0
        ? this.#config.steadyMs
        : this.#requeueAfterMs(context, action.type !== "Nothing");
    return Math.min(requeueAfterMs, memory.applyBackoff.remainingMs);
  }

  /** Chooses the next action, which waits if it would interrupt a member during a backlog. */
  async #chooseAction(context: Context, goal: Goal, canarySet = context.set): Promise<Action> {
    const wanted = await this.#wantedAction(context, goal, canarySet);
    return guardBacklog({ ...context, currentReplicas: goal.currentReplicas }, wanted);
  }

  /**
   * Finds the most urgent action, and checks that a pod it would delete can come back. The
   * replacement of a stalled primary goes first, and skips that check. Each call advances the timer
   * for that replacement, and may ask the standbys for trial PUT requests. `canarySet` is the
   * StatefulSet as it will be when it creates a canary.
   */
  async #wantedAction(context: Context, goal: Goal, canarySet: Context["set"]): Promise<Action> {
    const { cluster, set, memory } = context;
    const { store, clock, writer } = this.#deps;
    const members = withFailedSwitchovers(memory.attempts, context);
    const facts = { cluster, members, ...this.#networkFacts(cluster), nowMs: clock.monotonicMs() };
    const requested = goal.switchover?.target;
    memory.stall = replaceStalledPrimary({ ...facts, requested }, memory.stall.timer);
    await requestTrialPuts(facts, writer);
    // Every other step needs a primary that works, and may wait until a pod can be recreated.
    if (memory.stall.action !== undefined) return memory.stall.action;

    const claims = store.listOf("PersistentVolumeClaim", cluster);
    const all = { ...goal, claims, accounts: store.listOf("ServiceAccount", cluster) };
    const choose = (holdBack: HoldBack): Action =>
      this.#placement.choose(cluster, members, (ranked) => nextAction(ranked, all, holdBack));
    return await memory.replacements.allowedAction(members, set, choose, canarySet);
  }

  /** Returns when to reconcile again: sooner during a change, or while the primary is stalled. */
  #requeueAfterMs({ members, memory }: Context, isBusy: boolean): number {
    const unchangedMs = this.#deps.clock.monotonicMs() - memory.statusChangedMs;
    // Poll often while the stall timer runs, because a flapping connection fails only briefly.
    const isWatched = isBusy || memory.stall.timer !== undefined;
    return requeueInterval(members, { isBusy: isWatched, unchangedMs }, this.#config);
  }

  /**
   * Adds the operator's finalizer if the resource lacks it. The finalizer lets the members stop
   * before Kubernetes deletes their permissions.
   */
  async #addFinalizer(cluster: MetaMasterCluster): Promise<void> {
    const { finalizers = [] } = cluster.metadata;
    if (!finalizers.includes(FINALIZER)) {
      await this.#setFinalizers(cluster, [...finalizers, FINALIZER]);
    }
  }

  /** Removes the mark of `leave`. Fails with status 409 if the resource has changed meanwhile. */
  async #forgetLeave(cluster: MetaMasterCluster): Promise<void> {
    const { resourceVersion } = cluster.metadata;
    const annotations = { [UNFINISHED_ANNOTATION]: null };
    await this.#deps.writer.patch(cluster, { metadata: { annotations, resourceVersion } });
  }

  /**
   * Replaces the resource's finalizers. Fails with status 409 if the resource has changed since it
   * was read, because the patch overwrites the whole list.
   */
  async #setFinalizers(cluster: MetaMasterCluster, finalizers: readonly string[]): Promise<void> {
    const { resourceVersion } = cluster.metadata;
    await this.#deps.writer.patch(cluster, { metadata: { finalizers, resourceVersion } });
  }

  /**
   * Builds and applies all Kubernetes objects of the cluster, and returns whether any changed. The
   * StatefulSet gets the template of `canary` if that is given, and is scaled if `next` is
   * `SetReplicas`. Throws a `RejectedError` if the API server rejects an object, or before any
   * write if one of the cluster's names is someone else's.
   */
  async #apply(context: Context, { next, change, canary }: Plan): Promise<boolean> {
    const { members, set, memory } = context;
    const { image, clusterWide } = this.#config;
    const { cluster } = change.ports;
    const first = memory.founding.allowedReplicas({ cluster, members }, cluster.spec.replicas);
    const replicas = next.type === "SetReplicas" ? next.replicas : (set?.spec?.replicas ?? first);
    const claims = this.#deps.store.listOf("PersistentVolumeClaim", cluster);
    const config = {
      image,
      served: currentPorts(cluster, members, this.#deps.store),
      accounts: accountsOf(members),
      clusterWide,
      replicas,
      budget: budgetTerms(cluster, replicas, members, claims),
      rendering: change.proven,
      existing: set,
    };

    const manifests = clusterObjects(cluster, { ...config, canary });
    await refuseForeignObjects(manifests, this.#deps);
    await memory.founding.writeInitialPermit(context);

    // The API server must accept the template now, even if no pod gets it yet.
    if (set !== undefined && isNewChange(cluster, change)) {
      for (const manifest of clusterObjects(cluster, { ...config, canary: change.candidate })) {
        if (manifest.kind === "StatefulSet") await this.#deps.writer.dryRun(manifest, set);
      }
    }
    const changed = await applyObjects(manifests, this.#deps);
    await deleteRoleBudgets(cluster, this.#deps);
    await this.#applyAliases(cluster);
    return changed;
  }

  /**
   * Applies the EndpointSlices for `spec.primaryService.aliases`, and deletes those of removed
   * ones.
   */
  async #applyAliases(cluster: MetaMasterCluster): Promise<void> {
    const { store, writer } = this.#deps;
    const { service, slices } = this.#networkFacts(cluster);
    // Without the Service, its address is unknown. The watch reports its creation in a moment.
    if (service === undefined) return;

    const wanted = aliasSlices(cluster, service, store.userServices(namespaceOf(cluster)));
    await applyObjects(wanted, this.#deps);
    for (const slice of slices.filter(isAliasSlice)) {
      if (!wanted.some((each) => nameOf(each) === nameOf(slice))) await writer.delete(slice);
    }
  }

  /**
   * Carries out an action, records its events, and updates the remembered switchover attempts. For
   * `SetReplicas` it only records the event, because `#apply` does the scaling. `shown` is what the
   * status shows, which differs from `action` while a refused switchover is retried.
   */
  async #act(context: Context, action: Action, shown: Action): Promise<void> {
    const { cluster, members, memory } = context;
    const { writer, recorder, clock } = this.#deps;
    memory.attempts = attemptsAfter(memory.attempts, { cluster, members }, action, clock.wallMs());

    switch (action.type) {
      case "Nothing":
      case "Wait":
        return;
      case "SetReplicas":
        // The replicas were applied with the StatefulSet.
        await recorder.record(cluster, {
          type: "Normal",
          reason: "Scaling",
          message: action.message,
          step: `${cluster.metadata.generation}`,
        });
        return;
      case "MarkVolume":
      case "MarkCanary": {
        const pod = members.find(({ name }) => name === action.pod)?.pod;
        const annotations =
          action.type === "MarkCanary"
            ? { [CANARY_ANNOTATION]: action.settings }
            : { [VOLUME_OUTDATED_ANNOTATION]: "true" };
        if (pod !== undefined) {
          await writer.patch(pod, { metadata: { uid: pod.metadata?.uid, annotations } });
        }
        return;
      }
      case "DeletePod":
        await this.#deletePod(context, action);
        return;
      case "Switchover":
        await this.#requestSwitchover(context, action, shown);
    }
  }

  /**
   * Records events and deletes a member's pod, with its volume if the action says so. Does nothing
   * until Kubernetes has observed the current StatefulSet, because the pod would come back with the
   * previous template.
   */
  async #deletePod(
    { cluster, members, set }: Context,
    action: Extract<Action, { type: "DeletePod" }>,
  ): Promise<void> {
    const { writer, recorder } = this.#deps;
    const pod = members.find(({ name }) => name === action.pod)?.pod;
    const isObserved = set?.status?.observedGeneration === set?.metadata?.generation;
    if (pod === undefined || !isObserved) return;

    for (const object of [cluster, pod]) {
      await recorder.record(object, {
        type: "Normal",
        reason: "ReplacingPod",
        message: action.message,
        step: pod.metadata?.uid,
      });
    }

    // The volume goes first, so that the next pod waits until the old claim is gone.
    if (action.withVolume === true) await this.#deleteVolume(cluster, action.pod);
    if (action.graceSeconds !== undefined || pod.metadata?.deletionTimestamp === undefined) {
      await writer.delete(pod, action.graceSeconds);
    }
  }

  /** Asks the primary to switch over, and records events unless the request is a repeat. */
  async #requestSwitchover(
    { cluster, members, memory }: Context,
    action: Extract<Action, { type: "Switchover" }>,
    shown: Action,
  ): Promise<void> {
    const primary = presumedPrimary(members);
    if (primary === undefined) return;
    const isSent = await memory.switchovers.request(action.target, primary);
    if (!isSent || shown.type !== "Switchover") return;

    for (const object of [cluster, primary.pod]) {
      await this.#deps.recorder.record(object, {
        type: "Normal",
        reason: "SwitchoverRequested",
        message: action.message,
        step: `${cluster.metadata.generation} ${primary.pod.metadata?.uid}`,
      });
    }
  }

  /** Deletes the PersistentVolumeClaim of a pod, unless it is already being deleted. */
  async #deleteVolume(cluster: MetaMasterCluster, podName: string): Promise<void> {
    const { store, writer } = this.#deps;
    const claim = store
      .listOf("PersistentVolumeClaim", cluster)
      .find((each) => podNameOf(each) === podName);
    if (claim !== undefined && claim.metadata?.deletionTimestamp === undefined) {
      await writer.delete(claim);
    }
  }

  /**
   * Finds out why a pod is missing, and gives the running pods their current settings, labels and
   * annotations. Returns what prevents either, for the status.
   */
  async #updatePods({
    members,
    set,
    memory,
  }: Context): Promise<Pick<ClusterState, "podCreationError" | "podUpdateError">> {
    const podCreationError = await memory.podCreation.checkMissingPods(set, members);
    const podUpdateError = await memory.pods.update(members, set);
    return { podCreationError, podUpdateError };
  }

  /**
   * Decides whether the members may initialize the cluster, and then maintains its backups and
   * drills. Returns their new status. Both wait for the operator's own StatefulSet, which shows
   * that the cluster's names are no one else's.
   */
  async #reconcileFoundingAndBackups({ cluster, members, memory }: Context): Promise<Runs> {
    const set = this.#deps.store.get("StatefulSet", cluster.metadata.name, namespaceOf(cluster));
    if (set === undefined) {
      const { founding, backup, drill } = cluster.status ?? {};
      return { founding, backup, drill };
    }

    const founding = await memory.founding.reconcile({ cluster, members });
    const forJobs = { cluster: withPullSecrets(cluster, this.#config.pullSecrets), members };
    return { ...(await memory.backups.reconcile(forJobs, founding)), founding };
  }

  /**
   * Writes the status if it has changed, and records events for the changes. If only the position
   * of the log has changed, it writes at most once per minute.
   */
  async #writeStatus(memory: Memory, state: ObservedState): Promise<void> {
    const { writer, recorder, clock } = this.#deps;
    const { cluster } = state;
    const known = {
      ...state,
      ...this.#networkFacts(cluster),
      replacement: memory.stall.replacement,
    };
    const status = statusOf({ ...known, attempts: memory.attempts, nowMs: clock.wallMs() });

    const change = statusChangeOf(cluster.status, status);
    const nowMs = clock.monotonicMs();
    const isDue = change === "Significant" || nowMs - memory.statusUpdatedMs >= SLOTS_EVERY_MS;
    if (change === "Nothing" || !isDue) return;

    memory.statusUpdatedMs = nowMs;
    if (change === "Significant") memory.statusChangedMs = nowMs;
    await writer.updateStatus(cluster, status);
    for (const event of eventsOf(cluster.status, status)) await recorder.record(cluster, event);
  }

  /**
   * Writes the conditions that follow from the members' reports, if any has flipped. This keeps
   * them current while a failing request aborts every reconciliation.
   */
  async #updateReports({ cluster, members, set }: Context): Promise<void> {
    const { writer, clock } = this.#deps;
    const replicas = set?.spec?.replicas ?? cluster.spec.replicas;
    const state = { cluster, members, replicas, action: nothing, nowMs: clock.wallMs() };
    const status = withCurrentReports({ ...state, ...this.#networkFacts(cluster) });
    if (status !== undefined) await writer.updateStatus(cluster, status);
  }

  /**
   * Returns the cached facts about the network: the primary's and the users' Services, the
   * EndpointSlices, the zones of the nodes, and the operator's node.
   */
  #networkFacts(
    cluster: MetaMasterCluster,
  ): Pick<ClusterState, "service" | "userServices" | "slices" | "nodeZones" | "operatorNode"> {
    const { store } = this.#deps;
    const service = store.get("Service", `${cluster.metadata.name}-primary`, namespaceOf(cluster));
    const nodeZones = () => usableZones(store.list("Node"), store.listOf("Pod", cluster));
    const slices = store.listOf("EndpointSlice", cluster);
    const userServices = store.userServices(namespaceOf(cluster));
    return { service, userServices, slices, nodeZones, operatorNode: this.#config.node };
  }

  /**
   * Takes the next step in the deletion of a cluster, and reports in the status what it waits for.
   * At the end it removes the finalizer. Returns the milliseconds until the next step, or undefined
   * when it is done.
   */
  async #delete(context: Context): Promise<number | undefined> {
    const { cluster, members, memory } = context;
    const { finalizers = [], name } = cluster.metadata;
    if (!finalizers.includes(FINALIZER)) return undefined;
    const deletion = await continueDeletion(cluster, this.#deps);
    if (deletion !== undefined) {
      const { replicas } = cluster.spec;
      const runs = await this.#reconcileFoundingAndBackups(context);
      await this.#writeStatus(memory, {
        cluster,
        members,
        action: nothing,
        replicas,
        deletion,
        runs,
      });
      return this.#config.busyMs;
    }

    const others = finalizers.filter((each) => each !== FINALIZER);
    try {
      await this.#setFinalizers(cluster, others);
    } catch (error) {
      // The cache may still have the cluster after it is gone.
      if (statusCodeOf(error) === 404) return undefined;
      throw error;
    }
    this.#deps.logger.info(
      { namespace: namespaceOf(cluster), name },
      `Deleted ${name}. Its data stays in the bucket`,
    );
    return undefined;
  }
}

/**
 * Identifies what the user has asked for. It changes with the spec, and with each requested
 * restart.
 */
function requestOf({ metadata }: MetaMasterCluster): string {
  return `${metadata.generation ?? ""} ${restartedAt(metadata) ?? ""}`;
}
