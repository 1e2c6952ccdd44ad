import { IdentityPoolClient, JWT, UserRefreshClient, type AuthClient } from "google-auth-library";
import type { Clock } from "../../base/clock.ts";
import type { GcsCredentials } from "../credentials/credential-files.ts";
import { FileCredentials } from "../credentials/file-credentials.ts";
import { RenewingCredentials } from "../credentials/renewing-credentials.ts";

export interface GcsAuth {
  /** e.g. `https://storage.googleapis.com`, without a slash at its end. */
  readonly endpoint: string;
  /** Headers that authorize a request; cached and renewed by the SDK. */
  headers(): Promise<Readonly<Record<string, string>>>;
}

export interface GcsAuthOptions {
  /** Undefined: the SDK's default, which is Google's store or STORAGE_EMULATOR_HOST. */
  readonly endpoint: string | undefined;
  /** Send credentials to a custom endpoint. Emulators, and so the SDK, need none. */
  readonly authenticateCustomEndpoint: boolean;
  /** From files, or those that the SDK finds. */
  readonly credentials: FileCredentials<GcsCredentials> | RenewingCredentials;
  readonly clock: Clock;
}

/**
 * Finds credentials, universe domain and endpoint with @google-cloud/storage. We don't use the SDK
 * for requests: they can't be aborted, a silent server does not time out, and a failed create has
 * several forms (docs/decisions). Only GCS buckets load the SDK.
 */
export async function openGcsAuth(settings: GcsAuthOptions): Promise<GcsAuth> {
  const { endpoint, authenticateCustomEndpoint, credentials, clock } = settings;
  const { Storage } = await import("@google-cloud/storage");
  const options = endpoint === undefined ? {} : { apiEndpoint: endpoint };
  const { apiEndpoint, customEndpoint } = new Storage(options);
  const headersOf =
    credentials instanceof FileCredentials
      ? clientOf(credentials, clock)
      : credentials.from(() => {
          const { authClient } = new Storage(options);
          return () => authClient.getRequestHeaders(apiEndpoint);
        });
  const anonymous = customEndpoint && !authenticateCustomEndpoint;
  return {
    endpoint: apiEndpoint.replace(/\/+$/, ""),
    headers: async () => {
      if (anonymous) return {};
      const headers = await headersOf();
      return Object.fromEntries(headers.entries());
    },
  };
}

/** The scope of @google-cloud/storage for objects. */
const SCOPE = "https://www.googleapis.com/auth/devstorage.read_write";

/** Creates a new client when the credentials change. The SDK caches and renews its token. */
function clientOf(files: FileCredentials<GcsCredentials>, clock: Clock): () => Promise<Headers> {
  let made: { readonly of: GcsCredentials; readonly headers: () => Promise<Headers> } | undefined;
  return async () => {
    const credentials = await files.get();
    if (made?.of !== credentials) {
      const headers = new RenewingCredentials(clock).from(() => {
        const client = authClientOf(credentials);
        return () => client.getRequestHeaders();
      });
      made = { of: credentials, headers };
    }
    return await made.headers();
  };
}

function authClientOf(credentials: GcsCredentials): AuthClient {
  if (credentials.type === "service_account") {
    const { client_email: email, private_key: key, private_key_id: keyId } = credentials;
    return new JWT({ email, key, ...(keyId === undefined ? {} : { keyId }), scopes: [SCOPE] });
  }
  if (credentials.type === "authorized_user") {
    const {
      client_id: clientId,
      client_secret: clientSecret,
      refresh_token: refreshToken,
    } = credentials;
    return new UserRefreshClient({ clientId, clientSecret, refreshToken });
  }
  const client = new IdentityPoolClient({ ...credentials });
  client.scopes = [SCOPE];
  return client;
}
