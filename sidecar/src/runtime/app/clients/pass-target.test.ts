import { expect, test } from "@jest/globals";
import { formatAddress } from "../../config/address.ts";
import { counterpartOf, resolveTarget } from "./pass-target.ts";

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
    formatAddress(counterpartOf(own, [own], { member: "m2", peerAddress, proxies }, isInPod));
  if (typeof outcome === "string") expect(find()).toBe(outcome);
  else expect(find).toThrow(outcome);
});

test.each([
  ["*", 9, true],
  ["127.0.0.1", 9, true],
  ["127.0.0.2", 9, false],
  ["*", 8, false],
])("for a proxy at %s:%i, passing to 127.0.0.1:9 is a loop: %s", async (host, port, isLoop) => {
  const found = resolveTarget({ host: "127.0.0.1", port: 9 }, { host, port });
  if (isLoop) await expect(found).rejects.toThrow(/own proxy/);
  else expect(await found).toEqual({ ips: ["127.0.0.1"], port: 9 });
});
