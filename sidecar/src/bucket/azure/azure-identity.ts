import {
  DefaultAzureCredential,
  WorkloadIdentityCredential,
  type TokenCredential,
} from "@azure/identity";

/**
 * Creates a client that gets tokens for the pod's workload identity if it has one, and otherwise
 * from Azure's default chain. A member with an account key or SAS doesn't load this file.
 */
export function identityCredential(): TokenCredential {
  // Discovery asks the public cloud about AZURE_AUTHORITY_HOST, which a private network prevents.
  const options = { disableInstanceDiscovery: true };
  // If a workload identity is rejected, the default chain continues and buries the reason.
  return process.env["AZURE_FEDERATED_TOKEN_FILE"] === undefined
    ? new DefaultAzureCredential(options)
    : new WorkloadIdentityCredential(options);
}
