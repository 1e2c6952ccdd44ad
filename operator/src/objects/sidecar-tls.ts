import type { V1HTTPGetAction, V1Volume, V1VolumeMount } from "@kubernetes/client-node";
import { SCHEME_ANNOTATION } from "../../../api/src/labels.ts";
import { HTTP_PORT, type Spec } from "../../../crds/src/index.ts";

export const TLS_DIRECTORY = "/etc/metamaster-tls";
const VOLUME = "metamaster-tls";

/** A probe of the sidecar. The kubelet doesn't check certificates. */
export function sidecarGet({ sidecar }: Spec, path: string): V1HTTPGetAction {
  return { path, port: HTTP_PORT, scheme: sidecar.tls === undefined ? "HTTP" : "HTTPS" };
}

export function schemeAnnotation({ sidecar }: Spec): Readonly<Record<string, string>> {
  return sidecar.tls === undefined ? {} : { [SCHEME_ANNOTATION]: "https" };
}

export function tlsMounts({ sidecar }: Spec): V1VolumeMount[] {
  return sidecar.tls === undefined
    ? []
    : [{ name: VOLUME, mountPath: TLS_DIRECTORY, readOnly: true }];
}

/** Optional, because a missing Secret must not keep a pod from starting. */
export function tlsVolumes({ sidecar }: Spec): V1Volume[] {
  if (sidecar.tls === undefined) return [];
  const { name: secretName } = sidecar.tls.secretRef;
  return [{ name: VOLUME, secret: { secretName, optional: true } }];
}
