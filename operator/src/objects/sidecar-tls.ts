import type { V1HTTPGetAction, V1Volume, V1VolumeMount } from "@kubernetes/client-node";
import { SCHEME_ANNOTATION } from "../../../api/src/labels.ts";
import { HTTP_PORT, type Spec } from "../../../crds/src/index.ts";

/** Where the Secret of `spec.sidecar.tls` is mounted in the sidecar's container. */
export const TLS_DIRECTORY = "/etc/metamaster-tls";
const VOLUME = "metamaster-tls";

/**
 * Builds the `httpGet` with which a probe or hook calls the sidecar. It uses HTTPS if the spec
 * turns on TLS, which works because the kubelet doesn't check certificates.
 */
export function sidecarGet({ sidecar }: Spec, path: string): V1HTTPGetAction {
  return { path, port: HTTP_PORT, scheme: sidecar.tls === undefined ? "HTTP" : "HTTPS" };
}

/** Returns the pod annotation that says that the sidecar serves HTTPS, or {} without TLS. */
export function schemeAnnotation({ sidecar }: Spec): Readonly<Record<string, string>> {
  return sidecar.tls === undefined ? {} : { [SCHEME_ANNOTATION]: "https" };
}

/** Returns the mount of the sidecar's TLS Secret, or [] without TLS. */
export function tlsMounts({ sidecar }: Spec): V1VolumeMount[] {
  return sidecar.tls === undefined
    ? []
    : [{ name: VOLUME, mountPath: TLS_DIRECTORY, readOnly: true }];
}

/**
 * Returns the volume of the sidecar's TLS Secret, or [] without TLS. It is optional, because a
 * missing Secret must not keep a pod from starting.
 */
export function tlsVolumes({ sidecar }: Spec): V1Volume[] {
  if (sidecar.tls === undefined) return [];
  const { name: secretName } = sidecar.tls.secretRef;
  return [{ name: VOLUME, secret: { secretName, optional: true } }];
}
