import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { LOADED_PATH, StubSidecar } from "./stub-sidecar.ts";

let sidecar: StubSidecar;
beforeEach(async () => {
  sidecar = new StubSidecar("m1");
  await sidecar.listen(0);
});
afterEach(() => sidecar.close());

const get = (path: string): Promise<Response> => fetch(`${sidecar.url}${path}`);

test.each(["", "?loading=true", "?version=0", "?version=7", "?version=1&waitSeconds=0.01"])(
  "GET /v1/role%s says that the master may write",
  async (query) => {
    const role: unknown = await (await get(`/v1/role${query}`)).json();
    expect(role).toMatchObject({ member: "m1", role: "Primary", writable: true, version: 1 });
  },
);

test("a long poll for a newer role stays open", async () => {
  const poll = get("/v1/role?version=1").then(
    () => "answered",
    () => "closed",
  );
  await get("/v1/role?version=1&waitSeconds=0.1");
  sidecar.close();
  expect(await poll).toBe("closed");
});

test("the master has loaded once it asks without `loading=true`", async () => {
  await get("/v1/role?loading=true");
  expect((await get(LOADED_PATH)).status).toBe(503);
  await get("/v1/role");
  expect((await get(LOADED_PATH)).status).toBe(200);
});
