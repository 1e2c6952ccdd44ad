import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { join } from "node:path";
import { expect, jest, test } from "@jest/globals";
import { describeStore } from "../servers/describe-store.ts";
import { FaultProxy } from "../servers/fault-proxy.ts";
import { StoreServer } from "../servers/server.ts";
import { newBucket } from "../servers/stores.ts";
import { until } from "../tools/wait.ts";
import { listKeys, put } from "./key-value.ts";
import { TestCluster } from "./test-cluster.ts";

jest.setTimeout(180_000);

const cluster = new TestCluster();
/** A loopback address of this test alone, which no hosts file names. */
const HOST = `127.53.${randomInt(256)}.${randomInt(1, 255)}`;
const REMOTE_PORT = 18_453;

const TYPE = { address: 1, pointer: 12 };
/** "The name of the question has the address 127.0.0.1" (RFC 1035, 4.1.3). */
const RECORD = Buffer.from("c00c000100010000000000047f000001", "hex");

async function startDns(): Promise<{ isSilent: boolean; readonly unanswered: Set<number> }> {
  const dns = { isSilent: false, unanswered: new Set<number>() };
  const socket = createSocket("udp4", (query, { port, address }) => {
    const type = query.readUInt16BE(query.length - 4);
    const records = type === TYPE.address ? [RECORD] : [];
    query.writeUInt16BE(0x8180, 2);
    query.writeUInt16BE(records.length, 6);
    if (dns.isSilent) dns.unanswered.add(type);
    else socket.send([query, ...records], port, address);
  });
  await once(socket.bind(53, HOST), "listening");
  cluster.endsWithTest({ end: async () => void socket.close() });
  return dns;
}

/** Runs a command with the test's DNS, and as in our image without an `ldd` that can be read. */
async function asInImage(): Promise<readonly string[]> {
  writeFileSync(join(cluster.root, "resolv.conf"), `nameserver ${HOST}\noptions timeout:30\n`);
  const unreadable = createServer().listen(join(cluster.root, "ldd"));
  await once(unreadable, "listening");
  cluster.endsWithTest({ end: async () => void unreadable.close() });
  const mounts = "mount --bind $0/resolv.conf /etc/resolv.conf && mount --bind $0/ldd /usr/bin/ldd";
  return ["unshare", "--mount", "sh", "-c", `${mounts} && exec "$@"`, cluster.root];
}

describeStore("versitygw", "while DNS is silent", () => {
  test("a standby takes over with new connections to the store, and never stands still", async () => {
    const dns = await startDns();
    const wrapper = await asInImage();
    const server = await StoreServer.start("versitygw");
    cluster.endsWithTest({ end: () => server.stop() });
    const proxy = await FaultProxy.start(server.port);
    cluster.endsWithTest({ end: () => proxy.stop() });
    const { url } = await newBucket(server);
    const store = { url, endpoint: proxy.endpoint.replace("127.0.0.1", "store.test") };
    const direct = { NO_PROXY: "*" };
    const alpha = cluster.member("alpha", { store, lease: "15s", environment: direct });
    const environment = { ...direct, METAMASTER_HTTP_REMOTE_ADDRESS: `${HOST}:${REMOTE_PORT}` };
    const beta = cluster.member("beta", { store, lease: "15s", environment });
    alpha.startKeyValueMaster(wrapper);
    await alpha.untilRole("Primary");
    await put(await alpha.masterUrl(), "before", "1");
    beta.startKeyValueMaster(wrapper);
    await beta.untilLogs("passed its conformance check");
    const hasImported = (): boolean =>
      readFileSync(`/proc/${beta.pid}/maps`, "utf8").includes("xxhash");
    expect(hasImported()).toBe(false);

    dns.isSilent = true;
    const client = connect(REMOTE_PORT, HOST).on("error", () => undefined);
    cluster.endsWithTest({ end: async () => void client.destroy() });
    await proxy.set({ kind: "reset" });
    await until("a member needs a new connection", () => dns.unanswered.has(TYPE.address));
    await proxy.set({ kind: "none" });
    alpha.signal("SIGTERM");
    await beta.untilRole("Primary");
    const master = await beta.masterUrl();
    await put(master, "after", "1");
    expect((await beta.cli("checkpoint")).code).toBe(0);
    expect(await listKeys(master)).toEqual(["after", "before"]);
    expect([hasImported(), dns.unanswered.has(TYPE.pointer)]).toEqual([true, false]);
  });
});
