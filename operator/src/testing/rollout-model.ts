import type { V1Pod, V1StatefulSet } from "@kubernetes/client-node";
import { canarySettingsIn } from "../../../api/src/canary-settings.ts";
import { CANARY_ANNOTATION, TEMPLATE_ANNOTATION } from "../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import type { Action } from "../controller/action.ts";
import { offeredCanary, safeChange } from "../controller/canary/safe-change.ts";
import { goalOf, nextAction } from "../controller/next-action.ts";
import type { Member } from "../members/member.ts";
import type { MemberReport } from "../members/status-client.ts";
import { render } from "../objects/cluster-objects.ts";
import { renderedAnnotation, type Rendering } from "../objects/rendering.ts";
import { statefulSet } from "../objects/stateful-set.ts";
import { testCluster } from "./test-cluster.ts";
import { testMember } from "./test-members.ts";

/** What a wrong template does to a pod. A number: the seconds until its master ends. */
export type Symptom =
  | "None"
  | "PodRefused"
  | "NeverStarts"
  | "NeverFollows"
  | "PodNotReady"
  | "NeverServes"
  | number;

const POD_START_S = 2;

interface Pod {
  readonly ordinal: number;
  readonly manifest: V1Pod & { metadata: { annotations: Record<string, string> } };
  readonly revision: string;
  /** When it can take over. */
  readyAt: number;
  isDeleting: boolean;
  isDrained: boolean;
}

/**
 * The operator's decisions, with a small model of Kubernetes and the sidecars in steps of 1 s. The
 * operator has no memory here, as if it restarted at each step.
 */
export class RolloutModel {
  cluster: MetaMasterCluster;
  pods: Pod[] = [];
  action: Action = { type: "Nothing" };
  /** The seconds without writes: all of them, and the most in a row. */
  readonly outage = { total: 0, longest: 0, current: 0 };
  /** How long each master takes to start. */
  startSeconds = 1;
  #set: V1StatefulSet | undefined;
  #candidate: Rendering;
  #applied = "";
  readonly #symptoms = new Map<string, Symptom>();
  #now = 0;
  #term: { readonly pod: Pod; readonly since: number } | undefined;
  #epoch = 0;
  #failedCanary: MemberReport["failedCanary"];

  constructor(spec: object, startSeconds = 1) {
    this.cluster = testCluster(spec, { name: "m" });
    this.#candidate = render(this.cluster, "image");
    this.startSeconds = startSeconds;
    this.run(startSeconds + 5);
    this.outage.total = 0;
    this.outage.longest = 0;
  }

  get primary(): Pod | undefined {
    return this.#term?.pod;
  }

  /** The revision that pods of the current spec have. */
  get revision(): string {
    return this.#candidate.revision;
  }

  change(spec: Partial<MetaMasterCluster["spec"]>, symptom?: Symptom): void {
    this.cluster = { ...this.cluster, spec: { ...this.cluster.spec, ...spec } };
    this.#candidate = render(this.cluster, "image");
    if (symptom !== undefined) this.#symptoms.set(this.revision, symptom);
  }

  run(seconds: number): void {
    for (let step = 0; step < seconds; step++) this.#step();
  }

  /** Runs until nothing has happened for a while, or for at most `seconds`. */
  settle(seconds = 60): void {
    for (let step = 0, quiet = 0; step < seconds && quiet < 4; step++) {
      this.#step();
      const isProving = this.cluster.status?.rollout?.state === "Proving";
      const isWaiting = this.action.type === "Wait" && !this.action.message.includes("last lines");
      const isIdle = (this.action.type === "Nothing" || isWaiting) && !isProving;
      quiet = isIdle && this.outage.current === 0 ? quiet + 1 : 0;
    }
  }

  #step(): void {
    this.#now += 1;
    this.#runKubernetes();
    this.#runSidecars();
    const { outage } = this;
    outage.current = this.#isServing ? 0 : outage.current + 1;
    outage.total += Math.sign(outage.current);
    outage.longest = Math.max(outage.longest, outage.current);
    this.#reconcile();
  }

  #symptom({ revision }: Pick<Pod, "revision">): Symptom {
    return this.#symptoms.get(revision) ?? "None";
  }

  #runKubernetes(): void {
    const { replicas = 0, template } = this.#set?.spec ?? {};
    const revision = template?.metadata?.annotations?.[TEMPLATE_ANNOTATION] ?? "";
    this.pods = this.pods.filter(({ isDeleting, ordinal }) => !isDeleting && ordinal < replicas);
    for (let ordinal = 0; ordinal < replicas; ordinal++) {
      if (this.pods.some((pod) => pod.ordinal === ordinal)) continue;
      if (this.#symptom({ revision }) === "PodRefused") continue;
      const manifest = {
        ...template,
        metadata: { annotations: { ...template?.metadata?.annotations } },
      };
      const readyAt = this.#now + POD_START_S;
      this.pods.push({ ordinal, manifest, revision, readyAt, isDeleting: false, isDrained: false });
    }
    this.pods.sort((a, b) => a.ordinal - b.ordinal);
  }

  #canLead(pod: Pod): boolean {
    const follows = !["NeverStarts", "NeverFollows"].includes(String(this.#symptom(pod)));
    return follows && !pod.isDeleting && pod.readyAt <= this.#now;
  }

  get #isServing(): boolean {
    if (this.#term === undefined) return false;
    const symptom = this.#symptom(this.#term.pod);
    const served = this.#now - this.#term.since - this.startSeconds;
    return (
      served >= 0 && (typeof symptom === "number" ? served < symptom : symptom !== "NeverServes")
    );
  }

  #runSidecars(): void {
    if (this.#term === undefined || !this.pods.includes(this.#term.pod)) {
      this.#lead(undefined);
      return;
    }
    const { pod, since } = this.#term;
    const settings = canarySettingsIn(this.#memberOf(pod).pod.metadata?.annotations);
    const symptom = this.#symptom(pod);
    const seconds = this.#now - since;
    const hasEnded = typeof symptom === "number" && seconds >= this.startSeconds + symptom;
    if (settings === undefined || this.#isServing) return;
    const busySeconds = settings.isFixed === true ? 0 : this.startSeconds;
    if (!hasEnded && seconds < busySeconds + settings.timeoutSeconds) return;
    const cause = hasEnded ? "Exited" : "NotServing";
    this.#failedCanary = {
      member: `m-${pod.ordinal}`,
      epoch: this.#epoch,
      cause,
      reason: "it failed",
    };
    this.#lead(settings.fallback);
  }

  /** If `name` can't take over, the newest pod wins the election, which is the worst case. */
  #lead(name: string | undefined): void {
    if (this.#term !== undefined) this.#term.pod.readyAt = this.#now + 1;
    const able = this.pods.filter((pod) => this.#canLead(pod));
    const isPaused = (pod: Pod): boolean =>
      this.#failedCanary?.epoch === this.#epoch && this.#failedCanary.member === `m-${pod.ordinal}`;
    const pod =
      able.find(({ ordinal }) => `m-${ordinal}` === name) ??
      able.filter((each) => !isPaused(each)).toSorted((a, b) => b.readyAt - a.readyAt)[0];
    this.#term = pod && { pod, since: this.#now };
    if (pod !== undefined) this.#epoch += 1;
  }

  #memberOf(pod: Pod): Member {
    const symptom = this.#symptom(pod);
    const since = this.#term?.pod === pod ? this.#term.since : undefined;
    const leading = this.#now - (since ?? 0) < this.startSeconds ? "Promoting" : "Primary";
    const following = this.#canLead(pod) ? "Standby" : "Syncing";
    const role = since === undefined ? following : leading;
    const serving = since !== undefined && this.#isServing;
    const startMs = serving ? this.startSeconds * 500 : undefined;
    const report = {
      role,
      reason: "",
      epoch: this.#epoch,
      since: new Date((since ?? 0) * 1000).toISOString(),
      failedCanary: this.#failedCanary,
      serving: { startMs, problem: serving ? undefined : "it doesn't" },
    } as const;
    const ready = { type: "Ready", status: symptom === "PodNotReady" ? "False" : "True" };
    return testMember(pod.ordinal, symptom === "NeverStarts" ? "Unknown" : role, {
      pod: { ...pod.manifest, status: { conditions: [ready] } },
      report: symptom === "NeverStarts" ? undefined : report,
      revision: pod.revision,
      serving,
      hasError: symptom === "NeverFollows",
      podFailure: symptom === "NeverStarts" ? "it doesn't start" : undefined,
      deleting: pod.isDeleting,
      nodeDrained: pod.isDrained ? "is cordoned" : undefined,
    });
  }

  /** As `Reconciler` does it. */
  #reconcile(): void {
    const { cluster } = this;
    const members = this.pods.map((pod) => this.#memberOf(pod));
    const set = this.#set;
    const change = safeChange({ cluster, members, set }, this.#candidate, this.#now * 1000);
    const goal = set && goalOf(cluster, set, change);
    const action: Action = goal === undefined ? { type: "Nothing" } : nextAction(members, goal);
    const canary = goal && offeredCanary({ cluster, members, set }, change, goal, action);
    const replicas =
      action.type === "SetReplicas" ? action.replicas : (set?.spec?.replicas ?? change.replicas);
    const isChanged = this.#apply(change.proven, canary ?? change.proven, replicas);
    const rollout = change.status === undefined ? {} : { rollout: change.status };
    this.cluster = {
      ...cluster,
      status: { ...(this.#epoch > 0 && { epoch: this.#epoch }), ...rollout },
    };
    this.action = action;
    if (!isChanged) this.#act(action);
  }

  #apply(proven: Rendering, { inputs, template }: Rendering, replicas: number): boolean {
    const before = this.#applied;
    this.#applied = `${proven.inputs} ${inputs} ${replicas}`;
    if (before === this.#applied) return false;
    const annotations = renderedAnnotation(proven);
    this.#set = statefulSet(this.cluster, { template, annotations, replicas });
    return true;
  }

  #act(action: Action): void {
    if (action.type === "Switchover") this.#lead(action.target);
    if (action.type !== "DeletePod" && action.type !== "MarkCanary") return;
    const pod = this.pods.find(({ ordinal }) => `m-${ordinal}` === action.pod);
    if (pod === undefined) throw new Error(`There is no pod ${action.pod}`);
    const { annotations } = pod.manifest.metadata;
    if (action.type === "DeletePod") pod.isDeleting = true;
    else if (action.settings === null) Reflect.deleteProperty(annotations, CANARY_ANNOTATION);
    else annotations[CANARY_ANNOTATION] = action.settings;
  }
}
