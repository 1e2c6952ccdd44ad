/** A policy webhook that is down: every change of a pod in the namespace `default` fails. */
export const deadWebhook = {
  apiVersion: "admissionregistration.k8s.io/v1",
  kind: "ValidatingWebhookConfiguration",
  metadata: { name: "dead" },
  webhooks: [
    {
      name: "dead.example.com",
      admissionReviewVersions: ["v1"],
      sideEffects: "None",
      failurePolicy: "Fail",
      clientConfig: { url: "https://127.0.0.1:1" },
      namespaceSelector: { matchLabels: { "kubernetes.io/metadata.name": "default" } },
      rules: [
        {
          apiGroups: [""],
          apiVersions: ["v1"],
          operations: ["CREATE", "UPDATE"],
          resources: ["pods"],
        },
      ],
    },
  ],
};
