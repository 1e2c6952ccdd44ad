/**
 * Carries out one case of crowds.test.ts, and prints its outcome as JSON. It must run in a network
 * namespace of its own, because it changes the settings of TCP and drops packets.
 */
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { connect, createServer, type Socket } from "node:net";
import { networkInterfaces } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { RunningProxy } from "./running-proxy.ts";

const PROXY_PORT = 7000;
const MASTER_PORT = 7001;
const OLD_PORT = 7002;
const OWN = "192.0.2.1";
const MACHINES = 8;

/** The master's connections, by the first request on each. */
const served = new Map<string, Socket>();

function addressOf(machine: number): string {
  return `192.0.2.${11 + machine}`;
}

async function ask(socket: Socket, request: string): Promise<string> {
  socket.write(request);
  return await once(socket, "data").then(String, () => "failed");
}

function clientOn(machine: number, localPort?: number): Socket {
  const from = { localAddress: addressOf(machine), ...(localPort && { localPort }) };
  return connect({ host: OWN, port: PROXY_PORT, ...from }).on("error", () => undefined);
}

/** Returns how many of 1,000 short connections fail, with 400 local ports and no TCP timestamps. */
async function shortConnections(): Promise<object> {
  writeFileSync("/proc/sys/net/ipv4/tcp_timestamps", "0");
  writeFileSync("/proc/sys/net/ipv4/ip_local_port_range", "40000 40399");
  let failed = 0;
  for (let count = 0; count < 1000; count++) {
    // Each machine has ports of its own.
    const socket = clientOn(count % MACHINES, 10_000 + count);
    if ((await ask(socket, "get")) !== "get") failed++;
    socket.destroy();
    await sleep(2);
  }
  return { failed };
}

/** Drops all packets to these machines, and no others. */
function drop(machines: readonly number[]): void {
  const rules = machines.map((each) => `ip daddr ${addressOf(each)} drop`).join("\n");
  const chain = `chain input { type filter hook input priority 0\n${rules}\n}`;
  execFileSync("nft", ["-f", "-"], { input: `flush ruleset\ntable inet test {\n${chain}\n}` });
}

/** Cuts two idle clients off, one for 20 s and one for good, and returns what becomes of them. */
async function lostClients(): Promise<object> {
  const [brief, lost] = [clientOn(0), clientOn(1)] as const;
  await Promise.all([ask(brief, "brief"), ask(lost, "lost")]);

  drop([0, 1]);
  await sleep(20_000);
  drop([1]);
  await sleep(20_000);
  return { brief: await ask(brief, "again"), isLostNoticed: served.get("lost")?.destroyed };
}

/** Returns from where the master sees a remote and a local client that were passed to its proxy. */
async function passedClients(): Promise<object> {
  const master = { host: "127.0.0.1", port: MASTER_PORT };
  const old = await RunningProxy.start({ listen: { host: "*", port: OLD_PORT }, master });
  await old.proxy.quiesce({ keepsPort: true });
  old.proxy.passTo({ ips: ["127.0.0.1"], port: PROXY_PORT }, () => undefined);
  const remote = connect({ host: OWN, port: OLD_PORT, localAddress: addressOf(0) });
  const local = connect({ host: "127.0.0.1", port: OLD_PORT });
  for (const socket of [remote, local]) socket.on("error", () => undefined);
  await Promise.all([ask(remote, "remote"), ask(local, "local")]);
  return { remote: served.get("remote")?.remoteAddress, local: served.get("local")?.remoteAddress };
}

if (Object.keys(networkInterfaces()).length > 0) throw new Error("This network is not new.");
const addresses = [OWN, ...Array.from({ length: MACHINES }, (_, machine) => addressOf(machine))];
const commands = ["link set lo up", ...addresses.map((each) => `address add ${each}/32 dev lo`)];
execFileSync("ip", ["-batch", "-"], { input: commands.join("\n") });

const master = createServer((socket) => {
  socket.once("data", (bytes) => served.set(String(bytes), socket));
  socket.on("error", () => undefined).pipe(socket);
});
await once(master.listen(MASTER_PORT, "127.0.0.1"), "listening");
const proxy = await RunningProxy.start({
  listen: { host: "*", port: PROXY_PORT },
  master: { host: "127.0.0.1", port: MASTER_PORT },
});
const cases = { short: shortConnections, lost: lostClients, passed: passedClients };
const outcome = await cases[process.argv[2] as keyof typeof cases]();
await proxy.stop();
// oxlint-disable-next-line no-restricted-properties -- this is the entry point
process.stdout.write(JSON.stringify(outcome), () => process.exit());
