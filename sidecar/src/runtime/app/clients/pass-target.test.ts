import { once } from "node:events";
import { createServer, type AddressInfo } from "node:net";
import { expect, test } from "@jest/globals";
import { formatAddress } from "../../config/address.ts";
import { counterpartOf, testPath } from "./pass-target.ts";

const own = { listen: { host: "*", port: 8402 }, master: { host: "127.0.0.1", port: 6666 } };
const proxy = (host: string, port: number, masterPort = 6666) => ({ host, port, masterPort });

test.each([
  ["listens everywhere", "m2:1", [proxy("*", 9)], false, "m2:9"],
  ["listens on 0.0.0.0", "[2001:db8::2]:1", [proxy("0.0.0.0", 9)], false, "[2001:db8::2]:9"],
  ["has an address for clients", "m2:1", [proxy("192.0.2.7", 9)], false, "192.0.2.7:9"],
  ["is on this machine", "127.0.0.1:1", [proxy("127.0.0.1", 9, 7777)], false, "127.0.0.1:9"],
  ["has a new first port", "m2:1", [proxy("*", 8, 1111), proxy("*", 9)], true, "m2:9"],
  ["listens on its own loopback", "m2:1", [proxy("127.0.0.1", 9)], false, /only on 127/],
  ["has another port, in a pod", "m2:1", [proxy("*", 9, 7777)], true, /no proxy for the port 6666/],
  ["has no proxy", "m2:1", [], false, /no proxy for the port 6666/],
])("where clients go if the new primary %s", (_, peerAddress, proxies, isInPod, outcome) => {
  const find = (): string =>
    formatAddress(
      counterpartOf(own, [own], { member: "m2", epoch: 2, peerAddress, proxies }, isInPod),
    );
  if (typeof outcome === "string") expect(find()).toBe(outcome);
  else expect(find).toThrow(outcome);
});

test("an address that leads to this member's own proxy is refused, and another port isn't", async () => {
  const server = createServer((socket) => socket.destroy()).listen(0, "127.0.0.1");
  await once(server, "listening");
  const target = { host: "127.0.0.1", port: (server.address() as AddressInfo).port };
  const { signal } = new AbortController();
  try {
    for (const host of ["*", "127.0.0.1"]) {
      await expect(testPath(target, { ...target, host }, signal)).rejects.toThrow(/own proxy/);
    }
    expect(await testPath(target, { ...target, host: "127.0.0.2" }, signal)).toEqual(target);
    expect(await testPath(target, { host: "*", port: 1 }, signal)).toEqual(target);
  } finally {
    server.close();
  }
});
