import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MemberClient } from "./member-client.ts";
import { TestServer, TOKEN } from "./testing/test-server.ts";

let server: TestServer;

beforeEach(async () => {
  server = new TestServer();
  await server.open();
});

afterEach(() => server.close());

test("returns answers and throws errors like the member", async () => {
  const client = new MemberClient({ url: server.url, token: TOKEN });
  expect(await client.get("/v1/status", 5)).toMatchObject({ member: "alpha" });
  expect(await client.post("/v1/resume", { reason: "LogGap" }, 5)).toEqual({ resumed: "LogGap" });
  await expect(client.post("/v1/resume", { reason: "x" }, 5)).rejects.toMatchObject({
    code: "ResumeReasonMismatch",
    kind: "invalid",
    hint: "say LogGap",
  });
});

test("without the token it can only read, and the error says what to do", async () => {
  const client = new MemberClient({ url: server.url });
  expect(await client.get("/v1/status", 5)).toMatchObject({ member: "alpha" });
  await expect(client.post("/v1/resume", { reason: "LogGap" }, 5)).rejects.toMatchObject({
    code: "HttpForbidden",
    hint: expect.stringContaining("as the member's user or as root"),
  });
});

test("says that no member answers", async () => {
  await server.close();
  await expect(new MemberClient({ url: server.url }).get("/v1/status", 5)).rejects.toMatchObject({
    code: "MemberUnreachable",
    message: expect.stringContaining("ECONNREFUSED"),
  });
  await server.open();
});
