import type { V1AppArmorProfile, V1SecurityContext } from "@kubernetes/client-node";
import type { Spec } from "../../../crds/src/index.ts";
import { masterContainerOf, userPodSpec } from "./user-pod.ts";

/** What root needs to signal the master's processes and to read and write its files. */
const CAPABILITIES = ["CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "SYS_PTRACE"];

const HARDENED: V1SecurityContext = {
  allowPrivilegeEscalation: false,
  readOnlyRootFilesystem: true,
  seccompProfile: { type: "RuntimeDefault" },
};

/** The older way to choose a container's AppArmor profile. The container's name follows. */
const APPARMOR_ANNOTATION = "container.apparmor.security.beta.kubernetes.io/";

/**
 * Builds the security context of the containers that must be able to kill the master: the sidecar
 * and the watchdog in a member's pod. They get the master's AppArmor profile, because the default
 * profile forbids them to signal or inspect a process that has another one.
 *
 * An annotation that chooses a profile for this `container` wins, because Kubernetes rejects a pod
 * in which the annotation and the field differ.
 */
export function supervisorSecurity(spec: Spec, container: string): V1SecurityContext {
  const isChosen = appArmorAnnotation(spec, container) !== undefined;
  const appArmorProfile = isChosen ? undefined : masterAppArmorProfile(spec);
  return { ...sidecarSecurity(spec), ...(appArmorProfile && { appArmorProfile }) };
}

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

/**
 * Returns the AppArmor profile of the master's container. Returns undefined if it has the pod's
 * profile or the default, which the other containers get anyway.
 */
function masterAppArmorProfile(spec: Spec): V1AppArmorProfile | undefined {
  const container = masterContainerOf(spec)?.securityContext;
  // A privileged container usually runs unconfined, whichever profile it asks for.
  if (container?.privileged === true) return { type: "Unconfined" };
  if (container?.appArmorProfile !== undefined) return container.appArmorProfile;

  const annotation = appArmorAnnotation(spec, spec.masterContainer);
  if (annotation === "unconfined") return { type: "Unconfined" };
  const localhostProfile = /^localhost\/(.+)/.exec(annotation ?? "")?.[1];
  return localhostProfile === undefined ? undefined : { type: "Localhost", localhostProfile };
}

/** Returns the value of the pod's annotation that chooses a container's AppArmor profile. */
function appArmorAnnotation(spec: Spec, container: string): string | undefined {
  const key = APPARMOR_ANNOTATION + container;
  return spec.template.metadata?.annotations?.[key] ?? spec.inheritedMetadata.annotations[key];
}
