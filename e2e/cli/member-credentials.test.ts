import { afterEach, beforeEach, expect, jest, test } from "@jest/globals";
import { describeStore } from "../servers/describe-store.ts";
import { SecretFolder } from "../servers/secret-folder.ts";
import { accessKey, secretKey, StoreServer } from "../servers/server.ts";
import { newBucket } from "../servers/stores.ts";
import { listKeys, put } from "./key-value.ts";
import { TestCluster } from "./test-cluster.ts";
import { until } from "../tools/wait.ts";
import { findProblemFrom } from "../../api/src/problems.ts";

jest.setTimeout(180_000);

const cluster = new TestCluster();
let server: StoreServer | undefined;
let secret: SecretFolder;

beforeEach(() => {
  secret = new SecretFolder();
});

afterEach(async () => {
  await server?.stop();
  secret.remove();
});

describeStore("minio", "credentials in files", () => {
  test("a member waits for valid credentials and keeps them when they are deleted or replaced by wrong ones", async () => {
    server = await StoreServer.start("minio");
    const { url } = await newBucket(server);
    const { path } = secret;
    secret.setKeys(accessKey, "wrong-secret");
    const alpha = cluster.member("alpha", {
      lease: "60s",
      store: { url, endpoint: server.endpoint },
      environment: {
        AWS_ACCESS_KEY_ID: undefined,
        AWS_SECRET_ACCESS_KEY: undefined,
        METAMASTER_BUCKET_CREDENTIALS_DIRECTORY: path,
      },
    });
    alpha.startKeyValueMaster();
    const { message } = await alpha.untilProblem(
      "Sync",
      "BucketAccessDenied",
      /The credentials come from \S+; MetaMaster reloads the files/,
    );
    expect(message).toContain(path);
    secret.setKeys(accessKey, secretKey);
    await alpha.untilRole("Primary");
    const master = await alpha.masterUrl();
    await put(master, "a", "1");
    const { pid } = alpha;
    const untilWarning = (pattern: RegExp): Promise<boolean> =>
      until(`a warning like ${String(pattern)}`, async () => {
        await put(master, "b", "1");
        const found = findProblemFrom(await alpha.problems(), "Files");
        return pattern.test(found === undefined ? "none" : `${found.code}: ${found.message}`);
      });
    secret.set({});
    await untilWarning(/^ReloadFailed: .*AWS_ACCESS_KEY_ID in \S+ is missing/);
    await alpha.untilStatusShows(/^warning .*The last good version stays in use/m);
    secret.setKeys(accessKey, "wrong-secret");
    await untilWarning(/^ReloadFailed: .*The store rejects the new credentials/);
    secret.setKeys(accessKey, secretKey);
    await untilWarning(/^none$/);
    await put(master, "c", "1");
    expect(await listKeys(master)).toEqual(expect.arrayContaining(["a", "c"]));
    expect(alpha.pid).toBe(pid);
    expect((await alpha.status())?.["role"]).toBe("Primary");
    expect(alpha.output).not.toContain("wrong-secret");
    expect(alpha.output).not.toContain(secretKey);
  });
});
