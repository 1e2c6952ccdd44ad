import {
  gcpMetadata,
  IdentityPoolClient,
  JWT,
  UserRefreshClient,
  type AuthClient,
} from "google-auth-library";
import type { Clock } from "../../base/clock.ts";
import type { GcsCredentials } from "../credentials/credential-files.ts";
import type { FileCredentials } from "../credentials/file-credentials.ts";
import type { Issued, RenewingCredentials } from "../credentials/renewing-credentials.ts";
import { withConnectionDeadline } from "../credentials/token-connections.ts";

type AuthHeaders = Readonly<Record<string, string>>;

/** Where to send requests for Google Cloud Storage, and how to authorize them. */
export interface GcsAuth {
  /** The store's address without a slash at its end, such as `https://storage.googleapis.com`. */
  readonly endpoint: string;
  /** Returns the headers that authorize a request, and gets a token first if necessary. */
  headers(): Promise<AuthHeaders>;
}

/** The options of `openGcsAuth`. */
export interface GcsAuthOptions {
  /** A custom endpoint, or undefined for the SDK's default: Google or STORAGE_EMULATOR_HOST. */
  readonly endpoint: string | undefined;
  /** Whether to send credentials to a custom endpoint. The SDK doesn't, as emulators need none. */
  readonly authenticateCustomEndpoint: boolean;
  /** The credential files, or undefined to let the SDK find the credentials. */
  readonly files: FileCredentials<GcsCredentials> | undefined;
  /** The cache for the access tokens that Google issues. */
  readonly tokens: RenewingCredentials;
  readonly clock: Clock;
}

/**
 * Returns the endpoint of Google Cloud Storage, and a function that gets the authorization headers
 * for a request. No token is fetched yet.
 *
 * Google's SDK (`@google-cloud/storage`) finds the credentials, universe domain and endpoint, and
 * only GCS buckets load it. We don't use it for requests, because they can't be aborted, a silent
 * server does not time out, and a failed create has several forms.
 */
export async function openGcsAuth(settings: GcsAuthOptions): Promise<GcsAuth> {
  const { endpoint, authenticateCustomEndpoint, files, tokens, clock } = settings;
  const { Storage } = await import("@google-cloud/storage");
  const options = endpoint === undefined ? {} : { apiEndpoint: endpoint };
  const { apiEndpoint, customEndpoint } = new Storage(options);

  const issue = async (key: GcsCredentials | undefined): Promise<Issued<AuthHeaders>> => {
    // The library would remember for good that the metadata server did not answer.
    gcpMetadata.resetIsAvailableCache();
    const client = key ? authClientOf(key) : await new Storage(options).authClient.getClient();
    const headers = await client.getRequestHeaders(apiEndpoint);
    const expiresWallMs = client.credentials.expiry_date ?? clock.wallMs() + UNKNOWN_LIFE_MS;
    return { credentials: Object.fromEntries(headers.entries()), expiresWallMs };
  };

  let made: { key: GcsCredentials | undefined; headers: GcsAuth["headers"] } | undefined;
  const anonymous = customEndpoint && !authenticateCustomEndpoint;
  return {
    endpoint: apiEndpoint.replace(/\/+$/, ""),
    headers: async () => {
      if (anonymous) return {};
      const key = await files?.get();
      if (made === undefined || made.key !== key) {
        const headers = tokens.from(() => withConnectionDeadline(clock, () => issue(key)));
        made = { key, headers };
      }
      return await made.headers();
    },
  };
}

/** The scope of @google-cloud/storage for objects. */
const SCOPE = "https://www.googleapis.com/auth/devstorage.read_write";

/**
 * The lifetime that we assume if Google's client reports no expiry. A token usually lasts an hour.
 */
const UNKNOWN_LIFE_MS = 600_000;

/** Creates the client of Google's library that gets tokens for this type of credentials. */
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
