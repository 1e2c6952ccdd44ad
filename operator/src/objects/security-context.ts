import type { V1SecurityContext } from "@kubernetes/client-node";
import type { Spec } from "../../../crds/src/index.ts";
import { masterContainerOf, userPodSpec } from "./user-pod.ts";

/** What root needs to signal the master's processes and to read and write its files. */
const CAPABILITIES = ["CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "SYS_PTRACE"];

const HARDENED: V1SecurityContext = {
  allowPrivilegeEscalation: false,
  readOnlyRootFilesystem: true,
  seccompProfile: { type: "RuntimeDefault" },
};

/**
 * Builds the sidecar's security context. The sidecar runs as the master's user, because it stops
 * the master's processes and shares its files. If that user is root or is set only in the master's
 * image, the sidecar runs as root with few capabilities.
 */
export function sidecarSecurity(spec: Spec): V1SecurityContext {
  const { user, group } = masterUser(spec);
  if (user === undefined || user === 0) {
    return {
      ...HARDENED,
      runAsUser: 0,
      runAsNonRoot: false,
      capabilities: { drop: ["ALL"], add: CAPABILITIES },
    };
  }
  return {
    ...HARDENED,
    runAsUser: user,
    ...(group === undefined ? {} : { runAsGroup: group }),
    runAsNonRoot: true,
    capabilities: { drop: ["ALL"] },
  };
}

/**
 * Returns the master's user and group IDs, where the template sets them. The container's settings
 * override the pod's.
 */
function masterUser(spec: Spec): { readonly user?: number; readonly group?: number } {
  const pod = userPodSpec(spec).securityContext;
  const container = masterContainerOf(spec)?.securityContext;
  const user = container?.runAsUser ?? pod?.runAsUser;
  const group = container?.runAsGroup ?? pod?.runAsGroup;
  return { ...(user === undefined ? {} : { user }), ...(group === undefined ? {} : { group }) };
}
