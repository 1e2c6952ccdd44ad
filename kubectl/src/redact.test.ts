import { expect, test } from "@jest/globals";
import { Redactor } from "./redact.ts";

const S = "xK7swordfish";
const probe = (httpGet: object): object => ({ readinessProbe: { httpGet } });
const containers: readonly object[] = [
  { args: ["--secret-key", S] },
  { args: ["--requirepass", S] },
  { args: [`--anything=${S}`] },
  { args: ["-a", S] },
  { args: [`-p${S}`] },
  { args: [S] },
  { command: ["env", `MYSQL_PWD=${S}`, "mysqld"] },
  { command: ["sh", "-c", `X="${S}"; exec server --requirepass '${S}'`] },
  { env: [{ name: "PLAIN", value: S }] },
  { env: [{ name: "HTTPS_PROXY", value: `http://user:${S}@proxy:3128` }] },
  { env: [{ name: "CONFIG", value: JSON.stringify({ db: { pin: S } }) }] },
  probe({ httpHeaders: [{ name: "X-Api-Key", value: S }] }),
  probe({ path: `/health?k=${S}` }),
  { livenessProbe: { exec: { command: ["redis-cli", "-a", S, "ping"] } } },
  { lifecycle: { preStop: { exec: { command: ["sh", "-c", `mysqladmin -p${S} shutdown`] } } } },
  { aFieldOfTomorrow: { nested: [S] } },
];
const podSpecs = [
  ...containers.map((container) => ({ containers: [{ name: "master", ...container }] })),
  { containers: [], initContainers: [{ args: [S] }] },
  { containers: [], volumes: [{ csi: { volumeAttributes: { key: S } } }] },
];
const inCopy = (spec: object): object => ({
  metadata: { annotations: { "metamaster.io/rendered": JSON.stringify({ template: { spec } }) } },
});

test.each([
  ...podSpecs.flatMap((spec) => [{ spec }, { spec: { template: { spec } } }, inCopy(spec)]),
  { spec: { sidecar: { env: [{ name: "A", value: S }] } } },
  { spec: { primaryService: { annotations: { name: S } } } },
  { metadata: { annotations: { "example.com/dsn": `user=a pw=${S}` } } },
])("the secret in %j is in no object and no text", (object) => {
  const quoting = { status: { conditions: [{ message: `Invalid value: "${S}"` }] } };
  const redactor = new Redactor([quoting, object]);
  expect(JSON.stringify(redactor.object([quoting, object]))).not.toContain("swordfish");
  expect(redactor.text(`started with ${S}.`)).toBe("started with ***.");
});

test.each(["a1b", 'with "quotes" and\nlines', "/looks/like/a/path", "a=b&c;d"])(
  "the password %j is removed from text and from JSON",
  (password) => {
    const redactor = new Redactor({ spec: { containers: [{ args: ["--password", password] }] } });
    expect(redactor.text(`${password} ${JSON.stringify(password)}`)).toBe('*** "***"');
  },
);

test("the sidecar's configuration loses the master's probes", () => {
  const config = `gate: HoldProcess\nprobes:\n  - headers:\n      - "X: ${S}"\ndurability: Async\n`;
  const annotations = { "metamaster.io/config": config };
  expect(new Redactor([]).object({ annotations })).toEqual({
    annotations: { "metamaster.io/config": "gate: HoldProcess\ndurability: Async\n" },
  });
});

test("names, images, paths, resources and references to Secrets stay", () => {
  const container = {
    name: "master",
    image: "example/server:1",
    args: ["--db", "/data/meta", "--verbose"],
    env: [{ name: "FROM", valueFrom: { secretKeyRef: { name: "credentials", key: "token" } } }],
    resources: { limits: { memory: "1Gi" } },
  };
  const cluster = {
    spec: { durability: "OnSync", template: { spec: { containers: [container] } } },
  };
  const redactor = new Redactor(cluster);
  expect(redactor.object(cluster)).toEqual(cluster);
  expect(redactor.text("the master opened /data/meta")).toBe("the master opened /data/meta");
});

test.each([
  ["Authorization: Bearer abc.def", "abc"],
  ["Authorization: Basic dXNlcjpwYXNz", "dXNl"],
  ["got eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiIxIn0.c2lnbmF0dXJl", "eyJ"],
  ["AKIAIOSFODNN7EXAMPLE was used", "AKIA"],
  ["s3://key:pass@bucket/x", "pass"],
  ["https://b.example/x?X-Amz-Signature=0123456789abcdef&x=1", "0123456789"],
  ['{"msg":"x","token":"abcdef"}', "abcdef"],
  ["run --access-key ABCDEFGH --port 1", "ABCDEFGH"],
  ["-----BEGIN RSA PRIVATE KEY-----\nMIIE\n-----END RSA PRIVATE KEY-----", "MIIE"],
])("%s loses its secret", (text, secret) => {
  expect(new Redactor([]).text(text)).not.toContain(secret);
});

test("long text isn't shortened", () => {
  const text = "line of a log\n".repeat(1000);
  expect(new Redactor([]).text(text)).toBe(text);
});
