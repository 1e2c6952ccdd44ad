import type { V1EndpointSlice, V1Service, V1StatefulSet } from "@kubernetes/client-node";
import type { MetaMasterCluster, RolloutStatus, RunKind, Status } from "../../../crds/src/index.ts";
import type { Member } from "../members/member.ts";
import type { Action } from "./action.ts";
import type { Rebalance } from "./placement/rebalance.ts";
import type { ResizeState } from "./volumes.ts";

/** Everything that the status of a cluster is computed from. */
export interface ClusterState {
  readonly cluster: MetaMasterCluster;
  readonly members: readonly Member[];
  /** The Service `<name>-primary`, or undefined if it doesn't exist. */
  readonly service: V1Service | undefined;
  /** All EndpointSlices with the cluster's label. */
  readonly slices: readonly V1EndpointSlice[];
  /** The zones of the nodes that could run a member, if nodes can be read. */
  readonly nodeZones?: () => readonly (string | undefined)[];
  /** The node of the operator's pod, from which the members were queried, if it is known. */
  readonly operatorNode?: string | undefined;
  /** The step that the operator takes or waits for. */
  readonly action: Action;
  /** The number of members that should run. While the spec can't be applied, the previous one. */
  readonly replicas: number;
  /** Why the spec isn't applied. */
  readonly specProblem?: string | undefined;
  /** Why Kubernetes can't create missing pods. */
  readonly podCreationError?: string | undefined;
  /** Why running pods can't get the settings, labels and annotations of the spec. */
  readonly podUpdateError?: string | undefined;
  readonly resize?: ResizeState;
  /** The image of the members' sidecars, if this operator would use another one. */
  readonly outdatedSidecar?: string | undefined;
  /** Why the switchover of the spec has failed. */
  readonly switchoverError?: string | undefined;
  /** The switchovers that the operator has tried, so that it doesn't repeat a failed one. */
  readonly attempts?: Status["switchoverAttempts"];
  /** A proposed move of the primary to a better place. It starts once the status records it. */
  readonly rebalance?: Rebalance | undefined;
  /** A proposed replacement of a stalled primary. It starts once the status records it. */
  readonly replacement?: Status["replacement"];
  /** The rollout's new status. Undefined if the spec wasn't applied, which keeps the old status. */
  readonly rollout?: { readonly status: RolloutStatus | undefined };
  /** Why the Service doesn't have the ports of the spec. */
  readonly portProblem?: string | undefined;
  /** Why a Service that the user has created doesn't work for its clients. */
  readonly serviceProblem?: string | undefined;
  /** The Services that users have created in the cluster's namespace. */
  readonly userServices?: readonly V1Service[];
  /** The StatefulSet that the cluster waits to replace. Undefined if it doesn't wait for one. */
  readonly oldSet?: V1StatefulSet | "Gone" | undefined;
  /** The new results of the operator's Jobs. Undefined keeps those of the old status. */
  readonly runs?: Pick<Status, RunKind | "founding" | "preflight">;
  /** What the deletion of the cluster waits for. */
  readonly deletion?: string;
  readonly nowMs: number;
}
