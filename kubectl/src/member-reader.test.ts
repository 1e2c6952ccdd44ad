import { expect, test } from "@jest/globals";
import { statusHeaders } from "../../api/src/status-token.ts";
import { SystemClock } from "../../sidecar/src/base/system/system-clock.ts";
import { Failure, TimeoutFailure } from "./failure.ts";
import { ApiError } from "./kube-api.ts";
import { MemberReader } from "./member-reader.ts";

const answer = JSON.stringify({ role: "Standby", reason: "r", epoch: 1, since: "" });

/** An API server that reaches pods, or doesn't, and the calls that it got. */
class Api {
  readonly namespace = "x";
  readonly calls: string[] = [];
  /** Thrown by requests to pods. */
  proxyError: Error | undefined;
  headers: object | undefined;

  async text(_path: string, options: { readonly headers?: object } = {}): Promise<string> {
    this.headers = options.headers;
    this.calls.push("proxy");
    if (this.proxyError !== undefined) throw this.proxyError;
    return answer;
  }

  async kubectl([command = ""]: readonly string[]): Promise<string> {
    this.calls.push(command);
    return answer;
  }
}

const pod = (name: string): object => ({ metadata: { name } });

test("the request through the API server's proxy has the pod's status token", async () => {
  const api = new Api();
  const target = { metadata: { name: "m-0", uid: "1" } };
  await new MemberReader(api, new SystemClock()).read(target);
  expect(api.headers).toEqual(statusHeaders(target));
});

test("behind a firewall, members are asked through kubectl exec from then on", async () => {
  const api = new Api();
  const reader = new MemberReader(api, new SystemClock());
  api.proxyError = new TimeoutFailure("No answer within 1.5 s.");
  expect((await reader.read(pod("m-0")))?.role).toBe("Standby");
  expect((await reader.read(pod("m-1")))?.role).toBe("Standby");
  expect([api.calls, reader.isSlow]).toEqual([["proxy", "exec", "exec"], true]);
});

test("a member that refuses connections, or is the only silent one, isn't asked again", async () => {
  const api = new Api();
  const reader = new MemberReader(api, new SystemClock());
  api.proxyError = new ApiError(503, '{"message":"dial tcp 10.0.0.1:8400: connection refused"}');
  expect(await reader.read(pod("m-0"))).toBeUndefined();
  expect(await reader.read(pod("m-0"))).toBeUndefined();
  api.proxyError = undefined;
  await reader.read(pod("m-1"));
  api.proxyError = new TimeoutFailure("No answer within 1.5 s.");
  expect(await reader.read(pod("m-2"))).toBeUndefined();
  expect(api.calls).toEqual(["proxy", "proxy", "proxy"]);
  expect([...reader.failures]).toEqual([
    ["m-0", "its sidecar is starting, or has crashed"],
    ["m-2", "it hangs, or its node can't be reached"],
  ]);
});

test.each([
  [new TimeoutFailure("Too late."), "it hangs, or its node can't be reached"],
  [new Failure("No answer within reach."), "No answer within reach."],
])("the type of an error says whether a member hangs: %s", async (error, reason) => {
  const api = new Api();
  const reader = new MemberReader(api, new SystemClock());
  await reader.read(pod("m-0"));
  api.proxyError = error;
  await reader.read(pod("m-1"));
  expect(reader.failures.get("m-1")).toBe(reason);
});

test("a sidecar that has stopped because its pod is being deleted has not crashed", async () => {
  const api = new Api();
  const reader = new MemberReader(api, new SystemClock());
  api.proxyError = new ApiError(503, '{"message":"dial tcp 10.0.0.1:8400: connection refused"}');
  await reader.read({ metadata: { name: "m-0", deletionTimestamp: new Date(0) } });
  expect(reader.failures.get("m-0")).toBe("its pod is being deleted");
});

test("a missing permission is named", async () => {
  const api = new Api();
  const reader = new MemberReader(api, new SystemClock());
  api.proxyError = new ApiError(403, '{"message":"forbidden"}');
  await reader.read(pod("m-0"));
  expect(reader.failures.get("m-0")).toContain("get pods/proxy");
});

test("a member with HTTPS is asked through kubectl exec, because the API server has no certificate", async () => {
  const api = new Api();
  const reader = new MemberReader(api, new SystemClock());
  const annotations = { "metamaster.io/scheme": "https" };
  expect((await reader.read({ metadata: { name: "m-0", annotations } }))?.role).toBe("Standby");
  expect([api.calls, reader.isSlow]).toEqual([["exec"], true]);
});
