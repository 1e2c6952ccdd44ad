import { request, type IncomingMessage } from "node:http";
import { afterAll, beforeAll, expect, test } from "@jest/globals";
import { serveUi, type UiServer } from "./ui-server.ts";

const session = { state: () => ({ secret: 1 }), deletion: async () => ({ secret: 2 }) };
const site = { session, page: "<style>p {}</style><script>1</script>" };
let server: UiServer;

beforeAll(async () => void (server = await serveUi(site, 0)));
afterAll(() => server.close());

function call(path: string, headers: object, method = "GET"): Promise<IncomingMessage> {
  const { hostname, port, hash } = new URL(server.url);
  const all = { authorization: `Bearer ${hash.slice(1)}`, ...headers };
  return new Promise((resolve, reject) => {
    const sent = request({ hostname, port, path, method, headers: all, agent: false }, (answer) =>
      resolve(answer.resume()),
    );
    sent.on("error", reject).end();
  });
}

const callers: [caller: string, status: number, headers: object, method?: string][] = [
  ["the page", 200, {}],
  ["the page through a tunnel", 200, { host: "localhost:1234" }],
  ["a call without a token", 403, { authorization: "" }],
  ["a wrong token", 403, { authorization: `Bearer ${"a".repeat(32)}` }],
  ["a rebound name", 403, { host: "attacker.example" }],
  ["a name that begins like loopback", 403, { host: "127.0.0.1.attacker.example" }],
  ["another site", 403, { origin: "https://attacker.example" }],
  ["a preflight", 403, { origin: "https://attacker.example" }, "OPTIONS"],
  ["a POST", 405, {}, "POST"],
];

test.each(
  ["/api/state", "/api/deletion?from=1&to=2"].flatMap((path) =>
    callers.map(([caller, status, headers, method]) => ({ path, caller, status, headers, method })),
  ),
)("$path answers $caller with $status", async ({ path, status, headers, method }) => {
  const answer = await call(path, headers, method);
  expect(answer.statusCode).toBe(status);
  expect(answer.headers["access-control-allow-origin"]).toBeUndefined();
});

test("the page needs no token, and only its own script runs", async () => {
  const { statusCode, headers } = await call("/", { authorization: "" });
  expect(statusCode).toBe(200);
  expect(headers["content-security-policy"]).toMatch(
    /^default-src 'none'; script-src 'sha256-\S+'; style-src 'sha256-\S+'; connect-src 'self';/,
  );
  expect((await call("/", { host: "attacker.example" })).statusCode).toBe(403);
});

test("a port that is in use is an error with a code", async () => {
  const port = Number(new URL(server.url).port);
  await expect(serveUi(site, port)).rejects.toMatchObject({ code: "AddressInUse" });
});
