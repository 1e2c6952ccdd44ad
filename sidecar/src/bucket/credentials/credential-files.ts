import type { IdentityPoolClientOptions } from "google-auth-library";
import { isObject, tryParseJson } from "../../base/text/json.ts";
import {
  NoCredentials,
  type CredentialFiles,
  type CredentialsDirectory,
} from "./credentials-directory.ts";

/** File names: the names of the environment variables, or of the file, in the stores' own tools. */
export const S3_CREDENTIAL_FILES = [
  "AWS_ACCESS_KEY_ID",
  "AWS_SECRET_ACCESS_KEY",
  "AWS_SESSION_TOKEN",
];
const GCS_FILE = "credentials.json";
export const GCS_CREDENTIAL_FILES = [GCS_FILE];
export const AZURE_CREDENTIAL_FILES = ["AZURE_STORAGE_KEY", "AZURE_STORAGE_SAS_TOKEN"];

export interface S3Credentials {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string;
}

export function s3CredentialsOf(
  directory: CredentialsDirectory,
  files: CredentialFiles,
): S3Credentials {
  const accessKeyId = directory.required(files, "AWS_ACCESS_KEY_ID");
  const secretAccessKey = directory.required(files, "AWS_SECRET_ACCESS_KEY");
  const sessionToken = files["AWS_SESSION_TOKEN"];
  // Both are sent in headers.
  if (/[^\x20-\x7e]/.test(`${accessKeyId}${sessionToken ?? ""}`))
    throw new NoCredentials(
      `The access key or token in ${directory.path} is not one line of text.`,
    );
  return {
    accessKeyId,
    secretAccessKey,
    ...(sessionToken === undefined || sessionToken === "" ? {} : { sessionToken }),
  };
}

export interface AzureSecret {
  readonly type: "key" | "sas";
  readonly value: string;
}

export function azureSecretOf(
  { path }: Pick<CredentialsDirectory, "path">,
  { AZURE_STORAGE_KEY: key = "", AZURE_STORAGE_SAS_TOKEN: sas = "" }: CredentialFiles,
): AzureSecret {
  if (key === "" && sas === "")
    throw new NoCredentials(`AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN in ${path} is missing.`);
  if (key !== "" && sas !== "")
    throw new NoCredentials(`There is both an account key and a SAS in ${path}. Remove one.`);
  if (key !== "") {
    if (/^[A-Za-z0-9+/]+={0,2}$/.test(key)) return { type: "key", value: key };
    throw new NoCredentials(`AZURE_STORAGE_KEY in ${path} is not an account key in base64.`);
  }
  const query = sas.replace(/^\?/, "");
  if (/^\w+=[^\s?#;]+$/.test(query) && new URLSearchParams(query).has("sig"))
    return { type: "sas", value: query };
  throw new NoCredentials(
    `AZURE_STORAGE_SAS_TOKEN in ${path} is not a SAS. Use only the part of its URL after the "?".`,
  );
}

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

const needed: Readonly<Record<GcsCredentials["type"], readonly string[]>> = {
  service_account: ["client_email", "private_key"],
  authorized_user: ["client_id", "client_secret", "refresh_token"],
  external_account: ["audience", "subject_token_type", "token_url"],
};

/** Errors never quote the content of the file, because it is secret. */
export function gcsCredentialsOf(
  directory: CredentialsDirectory,
  files: CredentialFiles,
): GcsCredentials {
  const path = `${directory.path}/${GCS_FILE}`;
  const value = parse(directory.required(files, GCS_FILE), path);
  const type: unknown = value["type"];
  if (!isType(type)) {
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

function parse(text: string, path: string): Readonly<Record<string, unknown>> {
  // The message of `JSON.parse` would quote the text, which is secret.
  const value = tryParseJson(text);
  if (value === undefined) throw new NoCredentials(`${path} is not valid JSON.`);
  if (!isObject(value)) throw new NoCredentials(`${path} is not a JSON object.`);
  return value;
}

function isType(type: unknown): type is GcsCredentials["type"] {
  return typeof type === "string" && Object.hasOwn(needed, type);
}
