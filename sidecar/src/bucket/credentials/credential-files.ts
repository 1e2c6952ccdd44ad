/**
 * The files in `bucket.credentialsDirectory`, and their parsers. Each file has the name of the
 * environment variable or file that the store's own tools use.
 */
import type { IdentityPoolClientOptions } from "google-auth-library";
import { isObject, tryParseJson } from "../../base/text/json.ts";
import {
  NoCredentials,
  type CredentialFiles,
  type CredentialsDirectory,
} from "./credentials-directory.ts";

/** The names of the credential files for S3. The session token is optional. */
export const S3_CREDENTIAL_FILES = [
  "AWS_ACCESS_KEY_ID",
  "AWS_SECRET_ACCESS_KEY",
  "AWS_SESSION_TOKEN",
];
const GCS_FILE = "credentials.json";
/** The name of the credential file for Google Cloud Storage. */
export const GCS_CREDENTIAL_FILES = [GCS_FILE];
/** The names of the credential files for Azure, of which exactly one must be given. */
export const AZURE_CREDENTIAL_FILES = ["AZURE_STORAGE_KEY", "AZURE_STORAGE_SAS_TOKEN"];

/** An access key in the form that the AWS SDK takes. */
export interface S3Credentials {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string;
}

/** Parses S3 credentials from the files' contents. Throws `NoCredentials` if they are unusable. */
export function s3CredentialsOf(
  directory: CredentialsDirectory,
  files: CredentialFiles,
): S3Credentials {
  const accessKeyId = directory.required(files, "AWS_ACCESS_KEY_ID");
  const secretAccessKey = directory.required(files, "AWS_SECRET_ACCESS_KEY");
  const sessionToken = files["AWS_SESSION_TOKEN"];
  // The key ID and the token are sent in HTTP headers, so they must be printable ASCII.
  if (/[^\x20-\x7e]/.test(`${accessKeyId}${sessionToken ?? ""}`)) {
    throw new NoCredentials(
      `The access key or token in ${directory.path} is not one line of text.`,
    );
  }
  return {
    accessKeyId,
    secretAccessKey,
    ...(sessionToken === undefined || sessionToken === "" ? {} : { sessionToken }),
  };
}

/** An account key in base64, or the query string of a shared access signature (SAS). */
export interface AzureSecret {
  readonly type: "key" | "sas";
  readonly value: string;
}

/**
 * Parses an Azure account key or SAS from the files' contents. Throws `NoCredentials` unless
 * exactly one of them is given and well-formed. `path` is only used in messages.
 */
export function azureSecretOf(
  { path }: Pick<CredentialsDirectory, "path">,
  { AZURE_STORAGE_KEY: key = "", AZURE_STORAGE_SAS_TOKEN: sas = "" }: CredentialFiles,
): AzureSecret {
  if (key === "" && sas === "") {
    throw new NoCredentials(`AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN in ${path} is missing.`);
  }
  if (key !== "" && sas !== "") {
    throw new NoCredentials(`There is both an account key and a SAS in ${path}. Remove one.`);
  }

  if (key !== "") {
    if (/^[A-Za-z0-9+/]+={0,2}$/.test(key)) return { type: "key", value: key };
    throw new NoCredentials(`AZURE_STORAGE_KEY in ${path} is not an account key in base64.`);
  }

  const query = sas.replace(/^\?/, "");
  if (/^\w+=[^\s?#;]+$/.test(query) && new URLSearchParams(query).has("sig")) {
    return { type: "sas", value: query };
  }
  throw new NoCredentials(
    `AZURE_STORAGE_SAS_TOKEN in ${path} is not a SAS. Use only the part of its URL after the "?".`,
  );
}

/** The content of Google's `credentials.json`, for the types that MetaMaster supports. */
export type GcsCredentials = ServiceAccount | AuthorizedUser | ExternalAccount;

interface ServiceAccount {
  readonly type: "service_account";
  readonly client_email: string;
  readonly private_key: string;
  readonly private_key_id?: string;
}

interface AuthorizedUser {
  readonly type: "authorized_user";
  readonly client_id: string;
  readonly client_secret: string;
  readonly refresh_token: string;
}

/** Workload identity federation with a token from a file or a URL. */
interface ExternalAccount extends IdentityPoolClientOptions {
  readonly type: "external_account";
}

/** The string fields that each type of Google's credentials must have. */
const needed: Readonly<Record<GcsCredentials["type"], readonly string[]>> = {
  service_account: ["client_email", "private_key"],
  authorized_user: ["client_id", "client_secret", "refresh_token"],
  external_account: ["audience", "subject_token_type", "token_url"],
};

/**
 * Parses and validates the content of Google's `credentials.json`. Throws `NoCredentials`, with a
 * message that never quotes the content, because it is secret.
 */
export function gcsCredentialsOf(
  directory: CredentialsDirectory,
  files: CredentialFiles,
): GcsCredentials {
  const path = `${directory.path}/${GCS_FILE}`;
  const value = parse(directory.required(files, GCS_FILE), path);
  const type: unknown = value["type"];
  if (!isGcsCredentialsType(type)) {
    throw new NoCredentials(
      `${path} has an unknown type. Supported are ${Object.keys(needed).join(", ")}.`,
    );
  }

  const missing = needed[type].filter(
    (name) => typeof value[name] !== "string" || value[name] === "",
  );
  if (missing.length > 0) throw new NoCredentials(`${path} lacks ${missing.join(", ")}.`);
  if (type === "external_account" && !isObject(value["credential_source"])) {
    throw new NoCredentials(`${path} lacks credential_source.`);
  }
  // oxlint-disable-next-line typescript/no-unsafe-type-assertion -- checked above; the SDK checks the rest
  return value as unknown as GcsCredentials;
}

/** Parses a JSON object. Throws `NoCredentials`, with `path` in the message, for any other text. */
function parse(text: string, path: string): Readonly<Record<string, unknown>> {
  // The message of `JSON.parse` would quote the text, which is secret.
  const value = tryParseJson(text);
  if (value === undefined) throw new NoCredentials(`${path} is not valid JSON.`);
  if (!isObject(value)) throw new NoCredentials(`${path} is not a JSON object.`);
  return value;
}

function isGcsCredentialsType(type: unknown): type is GcsCredentials["type"] {
  return typeof type === "string" && Object.hasOwn(needed, type);
}
