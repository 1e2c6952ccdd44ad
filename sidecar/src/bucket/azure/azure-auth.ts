import type { Clock } from "../../base/clock.ts";
import { messageOf } from "../../base/errors.ts";
import { azureSecretOf, type AzureSecret } from "../credentials/credential-files.ts";
import { NoCredentials } from "../credentials/credentials-directory.ts";
import { FileCredentials } from "../credentials/file-credentials.ts";
import type { RenewingCredentials } from "../credentials/renewing-credentials.ts";
import { withConnectionDeadline } from "../credentials/token-connections.ts";

/** An account key, a shared access signature (SAS), or a token from Microsoft Entra ID. */
export type AzureCredentials = AzureSecret | { readonly type: "token"; readonly value: string };

const SCOPE = "https://storage.azure.com/.default";

/**
 * Returns the function that gets the credentials for a request. That function uses the credential
 * files if they are configured, else an account key or SAS from the environment, else a token of
 * the pod's or machine's identity. It throws `NoCredentials` if it gets none, or if it needs a
 * token and `accountUrl` is not HTTPS.
 */
export async function azureAuth(
  source: FileCredentials<AzureSecret> | RenewingCredentials,
  accountUrl: string,
  clock: Clock,
): Promise<() => Promise<AzureCredentials>> {
  if (source instanceof FileCredentials) return () => source.get();

  const { AZURE_STORAGE_KEY = "", AZURE_STORAGE_SAS_TOKEN = "" } = process.env;
  if (AZURE_STORAGE_KEY !== "" || AZURE_STORAGE_SAS_TOKEN !== "") {
    const variables = { AZURE_STORAGE_KEY, AZURE_STORAGE_SAS_TOKEN };
    return async () => azureSecretOf({ path: "the environment" }, variables);
  }

  if (!accountUrl.startsWith("https:")) {
    const why = "There is no account key or SAS, and a token needs an https:// endpoint.";
    return () => Promise.reject(new NoCredentials(why));
  }
  const { identityCredential } = await import("./azure-identity.ts");
  return source.from<AzureCredentials>(async () => {
    try {
      const found = await withConnectionDeadline(clock, () => identityCredential().getToken(SCOPE));
      if (found === null) throw new Error("no identity was found");
      const { token: value, expiresOnTimestamp: expiresWallMs } = found;
      return { credentials: { type: "token", value }, expiresWallMs };
    } catch (error) {
      throw new NoCredentials(`Could not get a token from Microsoft Entra ID: ${messageOf(error)}`);
    }
  });
}
