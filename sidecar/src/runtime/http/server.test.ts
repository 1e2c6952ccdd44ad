import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import type { Position } from "../../log/format/entry.ts";
import { Gate } from "../pod/gate.ts";
import { TestServer, untilAborted } from "./testing/test-server.ts";

const clock = new SystemClock();
const position: Position = { slot: 7, chain: "c0ffee" };
let server: TestServer;

beforeEach(async () => {
  server = new TestServer();
  await server.open();
});

afterEach(() => server.close());

describe("barrier", () => {
  test("returns the slot at which the writes are durable", async () => {
    expect(await server.call("/v1/barrier", { method: "POST" })).toEqual({
      status: 200,
      body: { slot: 7, chain: "c0ffee", waitedMs: 1.5 },
    });
  });

  test("only staged=true waits for staged checkpoints, between two barriers", async () => {
    const { member } = server;
    member.barrierWork = async () => {
      member.asked.push({ barrier: true });
      return { position, waitedMs: 1 };
    };
    const statusOf = async (staged: string): Promise<number> =>
      (await server.call(`/v1/barrier?staged=${staged}`, { method: "POST" })).status;

    expect([await statusOf("yes"), await statusOf("false")]).toEqual([400, 200]);
    expect(member.asked.splice(0)).toEqual([{ barrier: true }]);
    expect(await statusOf("true")).toBe(200);
    expect(member.asked).toEqual([{ barrier: true }, { staged: true }, { barrier: true }]);
  });

  test("times are rounded to microseconds", async () => {
    server.member.barrierWork = () => Promise.resolve({ position, waitedMs: 3.1022000000230037 });
    expect((await server.call("/v1/barrier", { method: "POST" })).body["waitedMs"]).toBe(3.102);
  });

  test("an error has its code, its details and a hint", async () => {
    server.member.barrierWork = () =>
      Promise.reject(
        new MetaMasterError("NotPrimary", "this is a standby", {
          hint: "ask beta",
          details: { role: "Standby" },
        }),
      );
    expect(await server.call("/v1/barrier", { method: "POST" })).toEqual({
      status: 409,
      body: {
        code: "NotPrimary",
        kind: "conflict",
        message: "this is a standby",
        hint: "ask beta",
        details: { role: "Standby" },
      },
    });
  });

  test("a timeout is an error and cancels the barrier", async () => {
    const ended = Promise.withResolvers<unknown>();
    server.member.barrierWork = (signal) => untilAborted(signal, ended.resolve);
    expect(await server.call("/v1/barrier?timeoutSeconds=0.05", { method: "POST" })).toMatchObject({
      status: 504,
      body: { code: "DeadlineExceeded" },
    });
    await ended.promise;
  });

  test("a caller that disconnects cancels its barrier", async () => {
    const ended = Promise.withResolvers<unknown>();
    const begun = Promise.withResolvers<void>();
    server.member.barrierWork = (signal) => {
      begun.resolve();
      return untilAborted(signal, ended.resolve);
    };
    const gone = new AbortController();
    const calling = server.call("/v1/barrier", { method: "POST", signal: gone.signal });
    await begun.promise;
    gone.abort();
    await expect(calling).rejects.toThrow();
    expect(await ended.promise).toMatchObject({ message: "the caller disconnected" });
  });

  test("an unexpected error is a 500 without secrets", async () => {
    server.member.barrierWork = () =>
      Promise.reject(new TypeError("token=abc123 is not a function"));
    const { status, body } = await server.call("/v1/barrier", { method: "POST" });
    expect(status).toBe(500);
    expect(body).toMatchObject({ code: "Unexpected" });
    expect(JSON.stringify(body)).not.toContain("abc123");
  });

  test.each(["-1", "601", "x", ""])("rejects a timeout of %j", async (text) => {
    expect(
      await server.call(`/v1/barrier?timeoutSeconds=${text}`, { method: "POST" }),
    ).toMatchObject({
      status: 400,
      body: { code: "HttpRequestInvalid" },
    });
  });
});

describe("role", () => {
  test("returns the current role", async () => {
    server.member.board.enter("Primary", "serving", { epoch: 3, writable: true });
    expect(await server.call("/v1/role")).toMatchObject({
      status: 200,
      body: {
        member: "alpha",
        role: "Primary",
        version: 2,
        writable: true,
        epoch: 3,
        primary: "alpha",
        reason: "serving",
      },
    });
  });

  test("tells the member whether the master loads, and when the request has ended", async () => {
    for (const query of ["?loading=true", "", "?loading=false"]) {
      await server.call(`/v1/role${query}`);
    }
    expect(await server.call("/v1/role?loading=1")).toMatchObject({ status: 400 });
    expect(server.member.roleRequests.join(" ")).toBe("loading ended loaded ended loaded ended");
  });

  test("a long poll returns on the next change", async () => {
    const polling = server.call("/v1/role?version=1&waitSeconds=60");
    await clock.sleep(20);
    server.member.board.enter("Standby", "follows");
    expect(await polling).toMatchObject({ status: 200, body: { role: "Standby", version: 2 } });
  });

  test("a long poll returns at once if the role has changed before, or if the member was restarted", async () => {
    server.member.board.enter("Standby", "follows");
    expect(await server.call("/v1/role?version=1&waitSeconds=600")).toMatchObject({
      status: 200,
      body: { version: 2 },
    });
    expect(await server.call("/v1/role?version=99&waitSeconds=600")).toMatchObject({
      status: 200,
      body: { version: 2 },
    });
  });

  test("a long poll without a change returns the current role after its timeout", async () => {
    expect(await server.call("/v1/role?version=1&waitSeconds=0.05")).toMatchObject({
      status: 200,
      body: { role: "Syncing", version: 1 },
    });
  });
});

describe("other calls", () => {
  test("checkpoint, switchover and resume reach the member with their arguments", async () => {
    expect(
      await server.call("/v1/checkpoint?timeoutSeconds=86400", { method: "POST" }),
    ).toMatchObject({
      status: 200,
      body: { slot: 7 },
    });
    const body = JSON.stringify({ to: "beta" });
    expect(await server.call("/v1/switchover", { method: "POST", body })).toMatchObject({
      status: 200,
      body: { primary: "beta", epoch: 4 },
    });
    expect(
      await server.call("/v1/resume", { method: "POST", body: '{"reason":"LogGap"}' }),
    ).toMatchObject({ status: 200 });
    expect(server.member.asked).toEqual([{ to: "beta" }, "LogGap"]);
    expect(
      await server.call("/v1/resume", { method: "POST", body: '{"reason":"x"}' }),
    ).toMatchObject({
      status: 400,
      body: { code: "ResumeReasonMismatch", hint: "say LogGap" },
    });
  });

  test.each([
    ["Standby", false, 200],
    ["Primary", true, 200],
    ["Primary", false, 503],
    ["Halted", false, 503],
  ] as const)(
    "%s (writable: %s): /readyz returns %i, /healthz 200",
    async (role, writable, status) => {
      server.member.board.enter(role, "test", { writable });
      expect((await server.call("/readyz")).status).toBe(status);
      const isPrimary = role === "Primary" && writable;
      expect((await server.call("/primary")).status).toBe(isPrimary ? 200 : 503);
      expect((await server.call("/healthz")).status).toBe(200);
    },
  );

  test("a primary whose master is paused is not ready, and keeps its role", async () => {
    server.member.board.enter("Primary", "test", { writable: true });
    server.member.isPaused = true;
    expect((await server.call("/readyz")).status).toBe(503);
    expect((await server.call("/primary")).status).toBe(503);
    expect((await server.call("/livez")).status).toBe(200);
    expect((await server.call("/v1/role")).body).toMatchObject({ role: "Primary", writable: true });
  });

  test("probes and scrapers can add query parameters", async () => {
    for (const path of ["/healthz?verbose", "/readyz?x=1", "/metrics?name=a", "/v1/status?x=1"]) {
      expect([path, (await fetch(new URL(path, server.url))).status]).not.toEqual([path, 400]);
    }
  });

  test("metrics are text, and HEAD has no body", async () => {
    const answer = await fetch(new URL("/metrics", server.url));
    expect(answer.headers.get("content-type")).toContain("version=0.0.4");
    expect(await answer.text()).toBe("metamaster_epoch 3\n");
    const head = await fetch(new URL("/metrics", server.url), { method: "HEAD" });
    expect([head.status, await head.text()]).toEqual([200, ""]);
  });
});

test("closing the server answers waiting calls with an error", async () => {
  const begun = Promise.withResolvers<void>();
  server.member.barrierWork = (signal) => {
    begun.resolve();
    return untilAborted(signal);
  };
  const polled = Promise.withResolvers<void>();
  const { board } = server.member;
  board.after = (_version, signal) => {
    polled.resolve();
    return untilAborted(signal);
  };
  const waiting = server.call("/v1/barrier", { method: "POST" });
  const polling = server.call("/v1/role?version=1");
  await Promise.all([begun.promise, polled.promise]);
  await server.close();
  expect(await waiting).toMatchObject({ status: 503, body: { code: "MemberStopped" } });
  expect((await polling).status).toBe(503);
});

test("the gate returns once it opens, or 503 after its timeout; `metamaster run` has none", async () => {
  expect(await (await fetch(`${server.url}/v1/gate`)).json()).toMatchObject({
    code: "HttpNotFound",
  });
  const gate = new Gate();
  server.member.gate = gate;
  const shut = await fetch(`${server.url}/v1/gate?waitSeconds=0`);
  expect([shut.status, await shut.json()]).toMatchObject([503, { open: false }]);
  const waiting = fetch(`${server.url}/v1/gate`);
  gate.open();
  const opened = await waiting;
  expect([opened.status, await opened.json()]).toMatchObject([200, { open: true }]);
  gate.close();
  expect((await fetch(`${server.url}/v1/gate?waitSeconds=0`)).status).toBe(503);
});

test("before a stop the kubelet gets 200, also if the member has nothing to do or doesn't answer", async () => {
  expect((await server.call("/v1/pre-stop")).status).toBe(200);
  let isAborted = false;
  server.member.preStop = (signal) => untilAborted(signal, () => (isAborted = true));
  expect((await server.call("/v1/pre-stop")).status).toBe(200);
  expect(isAborted).toBe(true);
});
