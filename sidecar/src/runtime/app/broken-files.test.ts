import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import {
  closeSync,
  constants,
  mkdirSync,
  mkdtempSync,
  openSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { selfSigned } from "../../base/self-signed.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { CaFile } from "../../bucket/credentials/ca-file.ts";
import {
  gcsCredentialsOf,
  S3_CREDENTIAL_FILES,
  s3CredentialsOf,
} from "../../bucket/credentials/credential-files.ts";
import { CredentialsDirectory } from "../../bucket/credentials/credentials-directory.ts";
import { EncryptionKeys } from "../../bucket/encryption/encryption-keys.ts";
import { FileCredentials } from "../../bucket/credentials/file-credentials.ts";
import { inClusterAccess } from "../kube/kube-access.ts";

// Every file that a member reads again x every way to break it.

interface Opened {
  readonly value: () => Promise<unknown>;
  readonly warning: () => string | undefined;
}

interface Source {
  /** The first one is broken. */
  readonly files: Readonly<Record<string, string>>;
  readonly open: () => Promise<Opened>;
}

let folder: string;
let clock: ManualClock;
/** Ends a read that hangs. */
let release: (() => void) | undefined;

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "mm-files-"));
  clock = new ManualClock();
  release = undefined;
});

afterEach(() => {
  release?.();
  rmSync(folder, { recursive: true, force: true });
});

const { cert } = await selfSigned();
const account = { "ca.crt": cert, token: "token", namespace: "db" };
const user = { type: "authorized_user", client_id: "a", client_secret: "b", refresh_token: "c" };

async function serviceAccount(what: "ca" | "token"): Promise<Opened> {
  const access = await inClusterAccess({ KUBERNETES_SERVICE_HOST: "host" }, folder, clock);
  return { value: () => access[what](), warning: () => access.warning?.() };
}

const sources: Record<string, Source> = {
  "S3 credentials": {
    files: { AWS_ACCESS_KEY_ID: "id", AWS_SECRET_ACCESS_KEY: "secret" },
    open: async () => {
      const directory = new CredentialsDirectory(folder, S3_CREDENTIAL_FILES);
      const files = new FileCredentials(directory, s3CredentialsOf, clock);
      return { value: () => files.get(), warning: () => files.warning };
    },
  },
  "GCS credentials": {
    files: { "credentials.json": JSON.stringify(user) },
    open: async () => {
      const directory = new CredentialsDirectory(folder, ["credentials.json"]);
      const files = new FileCredentials(directory, gcsCredentialsOf, clock);
      return { value: () => files.get(), warning: () => files.warning };
    },
  },
  "the store's CA": {
    files: { "ca.crt": cert },
    open: async () => {
      const file = await CaFile.open(join(folder, "ca.crt"), clock);
      return { value: () => file.current(), warning: () => file.warning };
    },
  },
  "an old encryption key": {
    files: { 1: randomBytes(32).toString("base64"), 2: randomBytes(32).toString("base64") },
    open: async () => {
      rmSync(join(folder, "2"));
      const { id } = (await EncryptionKeys.open(folder, clock)).newest;
      write(sources["an old encryption key"]?.files ?? {});
      const keys = await EncryptionKeys.open(folder, clock);
      const value = async (): Promise<unknown> => {
        // An object with an unknown key makes the member read the directory again.
        await expect(keys.find(randomBytes(8), "stray")).rejects.toMatchObject({
          code: "BucketEncryptionKeyMissing",
        });
        return await keys.find(id, "object");
      };
      return { value, warning: () => keys.warning };
    },
  },
  "the ServiceAccount's CA": { files: account, open: () => serviceAccount("ca") },
  "the ServiceAccount's token": {
    files: Object.assign({ token: "" }, account),
    open: () => serviceAccount("token"),
  },
};

const breakages: Record<string, (path: string) => void> = {
  "is removed": () => undefined,
  "is removed with its directory": () => rmSync(folder, { recursive: true }),
  "is empty": (path) => writeFileSync(path, ""),
  "holds junk": (path) => writeFileSync(path, "\0\u00ff\n{"),
  "holds a damaged certificate": (path) => writeFileSync(path, cert.replace(/\n.{8}/, "\n")),
  "is huge": (path) => writeFileSync(path, "x".repeat(2 << 20)),
  "is a directory": (path) => mkdirSync(path),
  "hangs when it is read": (path) => {
    execFileSync("mkfifo", [path]);
    const writer = openSync(path, constants.O_RDWR);
    release = () => closeSync(writer);
  },
};

function write(files: Source["files"]): void {
  mkdirSync(folder, { recursive: true });
  for (const [name, text] of Object.entries(files)) writeFileSync(join(folder, name), text);
}

const cells = Object.entries(sources).flatMap(([what, source]) =>
  Object.entries(breakages).map(([how, breakFile]) => ({ what, source, how, breakFile })),
);

test.each(cells)("$what: the last good version stays if the file $how", async (cell) => {
  const { files, open } = cell.source;
  write(files);
  const { value, warning } = await open();
  const good = await value();
  const untilWarning = async (isExpected: (text: string | undefined) => boolean): Promise<void> => {
    do {
      clock.advance(5000);
      const asked = value();
      await sleep(2);
      clock.advance(2000);
      expect(await asked).toEqual(good);
    } while (!isExpected(warning()));
  };
  const path = join(folder, Object.keys(files)[0] ?? "");
  rmSync(path);
  cell.breakFile(path);
  await untilWarning((text) => text?.includes("The last good version stays in use") === true);
  rmSync(path, { recursive: true, force: true });
  write(files);
  release?.();
  release = undefined;
  await untilWarning((text) => text === undefined);
});
