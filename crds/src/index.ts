export {
  HTTP_PORT,
  LOCAL_HTTP_PORT,
  PEER_PORT,
  proxyPortAt,
  SIDECAR_PORT_LAST,
  KIND,
  MEMBERS_MAX,
  NAME_MAX,
  PLURAL,
  SHORT_NAME,
  SIDECAR_CONTAINER,
  WATCHDOG_CONTAINER,
} from "./constants.ts";
export {
  conditionTypes,
  reasonRows,
  type ConditionType,
  type Phase,
  type Reason,
  type ReasonOf,
} from "./conditions.ts";
export { runKinds, type RunKind, type RunStatus } from "./run-status.ts";
export { customResourceDefinition } from "./crd.ts";
export { resource, type MetaMasterCluster, type ObjectMeta } from "./resource.ts";
export { effectOf } from "./spec-effects.ts";
export { dataVolume, WITHOUT_PROXY, type Spec } from "./spec.ts";
export {
  findCondition,
  type Condition,
  type FoundingStatus,
  type MemberStatus,
  type PreflightStatus,
  type RolloutStatus,
  type Status,
} from "./status.ts";
