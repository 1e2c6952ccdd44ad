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

export interface GcsAuth {
  /** e.g. `https://storage.googleapis.com`, without a slash at its end. */
  readonly endpoint: string;
  /** Headers that authorize a request. */
  headers(): Promise<AuthHeaders>;
}

export interface GcsAuthOptions {
  /** Undefined: the SDK's default, which is Google's store or STORAGE_EMULATOR_HOST. */
  readonly endpoint: string | undefined;
  /** Send credentials to a custom endpoint. Emulators, and so the SDK, need none. */
  readonly authenticateCustomEndpoint: boolean;
  /** Undefined: the SDK finds the credentials. */
  readonly files: FileCredentials<GcsCredentials> | undefined;
  readonly tokens: RenewingCredentials;
  readonly clock: Clock;
}

/**
 * Finds credentials, universe domain and endpoint with @google-cloud/storage. We don't use the SDK
 * for requests: they can't be aborted, a silent server does not time out, and a failed create has
 * several forms (docs/decisions). Only GCS buckets load the SDK.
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

/** Some of Google's clients don't say when their token expires. It usually lasts an hour. */
const UNKNOWN_LIFE_MS = 600_000;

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
