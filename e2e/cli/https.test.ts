import { Agent, request } from "node:https";
import type { IncomingHttpHeaders } from "node:http";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect as connectTls, type ConnectionOptions } from "node:tls";
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from "@jest/globals";
import { StatusClient } from "../../operator/src/members/status-client.ts";
import type { Timer } from "../../sidecar/src/base/clock.ts";
import { SystemClock } from "../../sidecar/src/base/system/system-clock.ts";
import { silent } from "../../sidecar/src/base/testing/silent-logger.ts";
import type { StatusDocument } from "../../api/src/status.ts";
import { CertificateFiles } from "../../sidecar/src/runtime/http/certificate-files.ts";
import { MemberHttp } from "../../sidecar/src/runtime/http/server.ts";
import { TestServer } from "../../sidecar/src/runtime/http/testing/test-server.ts";
import { CertificateAuthority, type TlsFiles } from "../cluster/local/certificates.ts";
import { SecretFolder } from "../servers/secret-folder.ts";
import { until } from "../tools/wait.ts";
import { testProblems } from "../../sidecar/src/base/testing/test-problems.ts";
import type { Problems } from "../../sidecar/src/base/problems.ts";

const SPEED = 100;
const status = { role: "Standby", reason: "r", epoch: 1, since: "2026-01-01T00:00:00Z" };
const pod = {
  metadata: { name: "meta-0", namespace: "storage", labels: { "metamaster.io/cluster": "meta" } },
};

/** The files are reloaded every 0.1 s instead of every 10 s. */
class FastClock extends SystemClock {
  override monotonicMs(): number {
    return super.monotonicMs() * SPEED;
  }

  override after(ms: number, action: () => void): Timer {
    return super.after(ms / SPEED, action);
  }
}

const clock = new FastClock();
let root: string;
let first: CertificateAuthority;
let second: CertificateAuthority;
let member: TlsFiles;
let operator: TlsFiles;
let secret: SecretFolder;
let files: CertificateFiles;
let problems: Problems;
let server: MemberHttp;
let port: number;

beforeAll(async () => {
  root = mkdtempSync(join(tmpdir(), "metamaster-https-"));
  first = await authority("first");
  second = await authority("second");
  member = await issue(first, "member");
  operator = await issue(first, "operator");
});

afterAll(() => rmSync(root, { recursive: true, force: true }));

beforeEach(() => {
  secret = new SecretFolder();
});

afterEach(async () => {
  await server.close();
  secret.remove();
});

async function authority(name: string): Promise<CertificateAuthority> {
  const made = new CertificateAuthority(join(root, name));
  await made.create();
  return made;
}

async function issue(ca: CertificateAuthority, name: string): Promise<TlsFiles> {
  return await ca.issueTls(name, "*.meta.storage.svc");
}

function openssl(args: readonly string[], input?: string): string {
  return execFileSync("openssl", args, { input, encoding: "utf8", stdio: "pipe" });
}

/** A certificate for the same key that ended yesterday. */
function expired(own: TlsFiles): TlsFiles {
  const key = first.path("expired.key");
  writeFileSync(key, own["tls.key"]);
  const subject = ["-subj", "/CN=expired", "-config", first.path("openssl.cnf")];
  const signer = ["-CA", first.path("ca.crt"), "-CAkey", first.path("ca.key"), "-set_serial", "1"];
  const wanted = openssl(["req", "-new", "-key", key, ...subject]);
  return { ...own, "tls.crt": openssl(["x509", "-req", "-days", "-1", ...signer], wanted) };
}

async function serve(initial?: TlsFiles): Promise<void> {
  if (initial !== undefined) secret.set(initial);
  problems = testProblems();
  files = new CertificateFiles(secret.path, { clock, problems });
  const { member: stub } = new TestServer();
  stub.status = () => status as unknown as StatusDocument;
  server = new MemberHttp(
    {
      address: { host: "127.0.0.1", port: 0 },
      access: { from: "Anywhere" },
      certificate: files,
    },
    { clock, logger: silent, member: stub },
  );
  ({ port } = await server.listen());
}

interface Answer {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly body: string;
}

/** Like the kubelet, it doesn't check the member's certificate. */
async function get(path: string, own?: TlsFiles, agent?: Agent): Promise<Answer> {
  const { promise, resolve, reject } = Promise.withResolvers<Answer>();
  const identity = own && { cert: own["tls.crt"], key: own["tls.key"] };
  const sent = request(
    { host: "127.0.0.1", port, path, rejectUnauthorized: false, agent, ...identity },
    (response) => {
      let body = "";
      response.on("data", (chunk: Buffer) => (body += chunk.toString()));
      response.on("end", () =>
        resolve({ status: response.statusCode ?? 0, headers: response.headers, body }),
      );
    },
  );
  sent.on("error", reject);
  sent.end();
  return await promise;
}

async function readAs(own: TlsFiles, target: object = pod): Promise<object | undefined> {
  const identity = { cert: own["tls.crt"], key: own["tls.key"], ca: own["ca.crt"] };
  const client = new StatusClient({ current: async () => identity, problem: undefined });
  return await client.read(`https://127.0.0.1:${port}`, target);
}

test("the operator reads the status; callers without a certificate learn only what probes need", async () => {
  await serve(member);
  expect(await readAs(operator)).toEqual(status);
  for (const path of ["/v1/status", "/v1/role", "/metrics", "/primary"]) {
    const refused = await get(path);
    expect([refused.status, refused.body]).toEqual([403, expect.stringContaining("HttpForbidden")]);
    expect((await get(path, operator)).status).not.toBe(403);
  }
  for (const path of ["/livez", "/healthz", "/v1/pre-stop"]) {
    expect(await get(path)).toMatchObject({ status: 200, body: '{"ok":true}\n' });
  }
  expect(await get("/readyz")).toMatchObject({ status: 503, body: '{"ok":false}\n' });
  expect(JSON.parse((await get("/readyz", operator)).body)).toHaveProperty("role");
  await expect(fetch(`http://127.0.0.1:${port}/v1/status`)).rejects.toThrow("fetch failed");
});

test("each side says why it doesn't accept the other's certificate", async () => {
  await serve(member);
  const stranger = await issue(second, "stranger");
  await expect(readAs(stranger)).rejects.toThrow("can't verify the member's certificate");
  await expect(readAs({ ...stranger, "ca.crt": operator["ca.crt"] })).rejects.toThrow(
    "the member refuses the operator's certificate: the client certificate is not valid here",
  );
  await expect(readAs(expired(operator))).rejects.toThrow("CERT_HAS_EXPIRED");
  const other = { metadata: { ...pod.metadata, namespace: "other" } };
  await expect(readAs(operator, other)).rejects.toThrow("meta-0.meta.other.svc");
  await expect(new StatusClient().read(`https://127.0.0.1:${port}`, pod)).rejects.toThrow(
    "set tls.secretName",
  );
});

test.each(["TLSv1.2", "TLSv1.3"] as const)(
  "a resumed %s session doesn't replace a certificate",
  async (version) => {
    await serve(member);
    let session: Buffer | undefined;
    for (const _ of [1, 2]) {
      const options: ConnectionOptions = {
        host: "127.0.0.1",
        port,
        rejectUnauthorized: false,
        minVersion: version,
        maxVersion: version,
        ...(session === undefined ? {} : { session }),
      };
      let isReused: boolean | undefined;
      const socket = connectTls(options, () => {
        isReused = socket.isSessionReused();
        socket.write("GET /v1/status HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
      });
      socket.on("session", (made) => (session = made));
      let text = "";
      for await (const chunk of socket) text += String(chunk);
      expect([text.split("\r\n")[0], isReused]).toEqual(["HTTP/1.1 403 Forbidden", false]);
    }
  },
);

test("a new certificate and CA take effect without a lost request", async () => {
  await serve(member);
  const agent = new Agent({ keepAlive: true, maxSockets: 1 });
  try {
    expect((await get("/v1/status", operator, agent)).headers.connection).toBe("keep-alive");
    secret.set(await issue(second, "member"));
    const renewed = await issue(second, "operator");
    await until("the new certificate", () => readAs(renewed).catch(() => undefined));
    // The open connection still gets its answer, and then closes.
    expect(await get("/v1/status", operator, agent)).toMatchObject({
      status: 200,
      headers: { connection: "close" },
    });
    expect((await get("/v1/status", operator, agent)).status).toBe(403);
  } finally {
    agent.destroy();
  }
});

test("ca.crt can hold the old and the new CA", async () => {
  const renewed = await issue(second, "operator");
  const both = operator["ca.crt"] + renewed["ca.crt"];
  await serve({ ...member, "ca.crt": both });
  expect(await readAs(operator)).toEqual(status);
  expect(await readAs({ ...renewed, "ca.crt": both })).toEqual(status);
});

test("unusable files don't replace the certificate, and are reported", async () => {
  await serve(member);
  const stranger = await issue(second, "stranger");
  for (const [changed, reason] of [
    [{ ...member, "tls.key": stranger["tls.key"] }, "key values mismatch"],
    [{ ...member, "tls.crt": "nothing" }, "can't be used"],
    [{ ...member, "ca.crt": "nothing" }, "ca.crt has no PEM certificate"],
    [{ ...member, "ca.crt": "" }, "ca.crt in .* is empty"],
    [expired(member), "it has expired. The previous one stays in use"],
  ] as const) {
    secret.set(changed);
    await until(reason, () => new RegExp(reason).test(files.problem ?? ""));
    expect(problems.list()).toMatchObject([{ source: "Certificate", code: "CertificateInvalid" }]);
    expect(await readAs(operator)).toEqual(status);
  }
  secret.set(member);
  await until("no error", () => problems.list().length === 0);
});

test("without a usable certificate probes succeed, and nothing else, until there is one", async () => {
  await serve();
  expect(files.problem).toContain("tls.crt");
  expect((await get("/livez")).status).toBe(200);
  expect((await get("/v1/status", operator)).status).toBe(403);
  await expect(readAs(operator)).rejects.toThrow("can't verify the member's certificate");
  secret.set(member);
  await until("a status", () => readAs(operator).catch(() => undefined));
});

test("connections without a handshake don't keep a new caller out", async () => {
  await serve(member);
  const idle = Array.from({ length: 200 }, () => connect(port, "127.0.0.1"));
  const closed = idle.map(
    (socket) => new Promise<void>((resolve) => socket.once("close", () => resolve())),
  );
  try {
    await Promise.all(idle.map((socket) => new Promise((done) => socket.once("connect", done))));
    expect((await get("/livez")).status).toBe(200);
    await Promise.all(closed.slice(0, 200 - 64));
    const closing = server.close().then(() => "closed");
    expect(await Promise.race([closing, sleep(5000, "open")])).toBe("closed");
  } finally {
    for (const socket of idle) socket.destroy();
  }
});
