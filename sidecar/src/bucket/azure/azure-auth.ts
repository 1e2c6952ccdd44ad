import type { AccessToken, TokenCredential } from "@azure/identity";
import type { Clock } from "../../base/clock.ts";
import { messageOf } from "../../base/errors.ts";
import { azureSecretOf, type AzureSecret } from "../credentials/credential-files.ts";
import { NoCredentials } from "../credentials/credentials-directory.ts";
import { FileCredentials } from "../credentials/file-credentials.ts";
import type { RenewingCredentials } from "../credentials/renewing-credentials.ts";

export type AzureCredentials = AzureSecret | { readonly type: "token"; readonly value: string };

const SCOPE = "https://storage.azure.com/.default";
/** Azure's library returns its cached token until so shortly before the token expires. */
const RENEW_BEFORE_MS = 300_000;
const RENEW_PAUSE_MS = 10_000;
/** A token must still be valid when its request arrives. */
const EXPIRY_MARGIN_MS = 30_000;

/**
 * Returns the function that gets the credentials for a request: from the files, else a key or SAS
 * from the environment, else a token of the pod's or machine's identity. It throws
 * `NoCredentials`.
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
  const tokenOf = source.from(() => cachedToken(identityCredential, clock));
  return async () => ({ type: "token", value: await tokenOf() });
}

/**
 * Renews the token in the background, so no request waits for it, and an outage of Entra ID matters
 * only once the token has expired.
 */
export function cachedToken(make: () => TokenCredential, clock: Clock): () => Promise<string> {
  let credential: TokenCredential | undefined;
  let token: AccessToken | undefined;
  let pending: Promise<string> | undefined;
  let askedMs = -Infinity;
  const fetchToken = async (): Promise<string> => {
    askedMs = clock.monotonicMs();
    try {
      const next = await (credential ??= make()).getToken(SCOPE);
      if (next === null) throw new Error("no identity was found");
      token = next;
      return next.token;
    } catch (error) {
      throw new NoCredentials(`Could not get a token from Microsoft Entra ID: ${messageOf(error)}`);
    }
  };
  const renew = (): Promise<string> =>
    (pending ??= fetchToken().finally(() => (pending = undefined)));
  return async () => {
    const nowMs = clock.wallMs();
    if (token === undefined || nowMs >= token.expiresOnTimestamp - EXPIRY_MARGIN_MS) return renew();
    const dueMs = token.refreshAfterTimestamp ?? token.expiresOnTimestamp - RENEW_BEFORE_MS;
    if (nowMs >= dueMs && clock.monotonicMs() - askedMs >= RENEW_PAUSE_MS)
      renew().catch(() => undefined);
    return token.token;
  };
}
