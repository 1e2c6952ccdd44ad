import type { Catalog } from "./catalog.ts";

/** The errors of requests to Kubernetes, in alphabetical order. */
export const kubeErrorCodes = {
  KubeAccessDenied: {
    kind: "invalid",
    meaning: "The pod's service account lacks a permission.",
    remedy:
      "Check the pod's service account. docs/guides/install.md#permissions-of-the-members lists the rules that it needs.",
  },
  KubeAnswerInvalid: {
    kind: "corrupt",
    meaning:
      "The Kubernetes API sent an unexpected response, or the Lease was not written by MetaMaster.",
    remedy: "Check whether a proxy answers at this address instead of the API server.",
  },
  KubeConflict: {
    kind: "conflict",
    meaning: "Another client changed the Kubernetes object first.",
    remedy: "Nothing to do: MetaMaster reads the object again.",
  },
  KubeNotFound: {
    kind: "invalid",
    meaning: "The Kubernetes API has no such object.",
    remedy:
      "Check the name, and whether the object was deleted. MetaMaster creates a deleted Lease again.",
  },
  KubeNotInCluster: {
    kind: "invalid",
    meaning:
      "The process does not run in a Kubernetes pod, or its service account token is not mounted.",
    remedy: "Run it in a pod and mount the token in its container, or set `election.type: Log`.",
  },
  KubeObjectDeleted: {
    kind: "invalid",
    meaning: "A Secret or ConfigMap that the pod's containers need for their start was deleted.",
    remedy: "Create it again. Until then, don't restart the members or switch over.",
  },
  KubePodNeeded: {
    kind: "transient",
    meaning: "The sidecar would replace its pod, but the pod holds writes that the bucket lacks.",
    remedy:
      "Make the bucket available again, and the pod is replaced. If only new pods can end the outage, for example with new credentials in environment variables, delete the pods of the primary and its successor, and keep their volumes.",
  },
  KubeRequestInvalid: {
    kind: "invalid",
    meaning: "The Kubernetes API rejected a request as invalid.",
    remedy:
      "Check that the names in the configuration are valid in Kubernetes. If they are, please report it with MetaMaster's log output.",
  },
  KubeThrottled: {
    kind: "transient",
    meaning: "The Kubernetes API throttles this client.",
    remedy:
      "MetaMaster retries after the pause that the server asks for. If this persists, check what overloads the API server, and its flow control.",
  },
  KubeTimeout: {
    kind: "transient",
    meaning: "The Kubernetes API did not answer in time.",
    remedy:
      "MetaMaster retries. If this persists, check that this pod can reach the API server and that the server is not overloaded.",
  },
  KubeTlsInvalid: {
    kind: "invalid",
    meaning: "The certificate of the Kubernetes API is not trusted.",
    remedy:
      "Check that the CA in the pod's service account directory signed the server's certificate, and that the certificate has this host name.",
  },
  KubeTokenRejected: {
    kind: "invalid",
    meaning: "The Kubernetes API rejected the token of the pod's service account.",
    remedy:
      "The API server rejected the service account's token. Check that the account exists. If it was recreated, delete this pod, because its token belongs to the old account. Delete standbys before the primary.",
  },
  KubeUnavailable: {
    kind: "transient",
    meaning: "The Kubernetes API returned a server error, or the connection broke.",
    remedy:
      "MetaMaster retries. If this persists, check that this pod can reach the API server and that the server is healthy.",
  },
  KubeWatchExpired: {
    kind: "conflict",
    meaning: "A Kubernetes watch can't resume, because its last resource version has expired.",
    remedy: "Nothing to do: MetaMaster reads the object again and starts a new watch.",
  },
} satisfies Catalog;
