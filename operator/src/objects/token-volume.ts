import type { V1Volume, V1VolumeMount } from "@kubernetes/client-node";
import { fieldRef } from "./metamaster-container.ts";

// What Kubernetes would mount in every container. Only the sidecar needs it.

const VOLUME = "metamaster-token";
/** As in Kubernetes' own volume. The API server accepts such a token also after a long outage. */
const EXPIRATION_S = 3607;

export const tokenMount: V1VolumeMount = {
  name: VOLUME,
  mountPath: "/var/run/secrets/kubernetes.io/serviceaccount",
  readOnly: true,
};

export const tokenVolume: V1Volume = {
  name: VOLUME,
  projected: {
    sources: [
      { serviceAccountToken: { path: "token", expirationSeconds: EXPIRATION_S } },
      { configMap: { name: "kube-root-ca.crt", items: [{ key: "ca.crt", path: "ca.crt" }] } },
      { downwardAPI: { items: [{ path: "namespace", ...fieldRef("metadata.namespace") }] } },
    ],
  },
};
