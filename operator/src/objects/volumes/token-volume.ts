import type { V1Volume, V1VolumeMount } from "@kubernetes/client-node";
import { fieldRef } from "../metamaster-container.ts";

// The ServiceAccount token. Kubernetes would mount it in every container, but only the sidecar
// needs it, so the operator builds the same volume itself.

const VOLUME = "metamaster-token";
/**
 * The token's lifetime, as in Kubernetes' own volume. The API server accepts a token with this
 * lifetime even after a long outage.
 */
const EXPIRATION_S = 3607;

/** Mounts the token where Kubernetes clients look for it. */
export const tokenMount: V1VolumeMount = {
  name: VOLUME,
  mountPath: "/var/run/secrets/kubernetes.io/serviceaccount",
  readOnly: true,
};

/** The volume with the token, the API server's CA certificate and the pod's namespace. */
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
