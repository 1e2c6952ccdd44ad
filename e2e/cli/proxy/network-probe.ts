/**
 * Carries out the cases of addresses.test.ts, and prints their outcomes as JSON. It must run in a
 * network namespace of its own, because it creates interfaces and listens on all addresses.
 */
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { connect, createServer, type Server } from "node:net";
import { networkInterfaces } from "node:os";
import { SystemClock } from "../../../sidecar/src/base/system/system-clock.ts";
import { silent } from "../../../sidecar/src/base/testing/silent-logger.ts";
import { ManualClock } from "../../../sidecar/src/base/testing/test-clock.ts";
import { testProblems } from "../../../sidecar/src/base/testing/test-problems.ts";
import { DirectConnections } from "../../../sidecar/src/runtime/durability/direct-connections.ts";
import { MasterExposure } from "../../../sidecar/src/runtime/durability/master-exposure.ts";
import { until } from "../../tools/wait.ts";
import { RunningProxy } from "./running-proxy.ts";

/** A client that connects `from` one address `to` another. */
export interface SourceCase {
  readonly from: string;
  readonly to: string;
  /** Where the master listens. */
  readonly listens: string;
  /** The host in `proxy[0].master`. */
  readonly master: string;
  readonly isInPod?: boolean;
}

/** The sockets that listen on a proxied port. */
export interface ExposureCase {
  readonly listeners: readonly string[];
  /** Whether a process of the master has them open. */
  readonly areOfMaster: boolean;
  /** The host in `proxy[0].master`. */
  readonly master: string;
  /** The host in `proxy[0].listen`, if the proxy has the same port as the master. */
  readonly proxyAt?: string;
}

export interface ProbeInput {
  /** The addresses that the machine has besides loopback. */
  readonly addresses: readonly string[];
  readonly sources: readonly SourceCase[];
  readonly exposures: readonly ExposureCase[];
}

export interface ProbeOutput {
  /** The address that the master saw, or else `refused` and the codes of the status's problems. */
  readonly sources: readonly { readonly direct: string; readonly proxied: string }[];
  /** The message of the problem, or "". */
  readonly exposures: readonly string[];
  /** What the search for direct clients reports while remote clients use the proxy. */
  readonly directClients: readonly string[];
  /** The same as in `sources`, for the first client that finds no free local port. */
  readonly withoutPorts: string;
}

const PROXY_PORT = 7000;
const MASTER_PORT = 7001;

function createNetwork(addresses: readonly string[]): void {
  if (Object.keys(networkInterfaces()).length > 0) throw new Error("This network is not new.");
  const commands = [
    "link set lo up",
    "link add near type veth peer name far",
    "link set near up",
    "link set far up",
    ...addresses.map((each) => `address add ${each} dev near ${each.includes(":") ? "nodad" : ""}`),
  ];
  execFileSync("ip", ["-batch", "-"], { input: commands.join("\n") });
}

/** Starts a master that tells each client the address from which it has connected. */
async function startMaster(host: string, ipv6Only = false): Promise<Server> {
  const server = createServer((socket) => {
    socket.on("error", () => undefined).resume();
    socket.write(socket.remoteAddress?.replace("::ffff:", "") ?? "");
  });
  await once(server.listen({ host, port: MASTER_PORT, ipv6Only }), "listening");
  return server.unref();
}

/** Returns what the master says to a new client, or `refused`. The client stays connected. */
function greeting(from: string | undefined, to: string, port: number): Promise<string> {
  return new Promise((resolve) => {
    const socket = connect({
      host: to,
      port,
      ...(from === undefined ? {} : { localAddress: from }),
    });
    socket.on("data", (bytes) => resolve(String(bytes))).on("error", () => resolve("refused"));
  });
}

/** Returns the master's greeting, or for a refused client also the problems that follow. */
async function explained(text: string, proxy: RunningProxy): Promise<string> {
  if (text !== "refused") return text;
  await until("the status has a problem", () => proxy.problemCodes.length > 0);
  return `refused: ${proxy.problemCodes.join(", ")}`;
}

function startProxy(master: string, isInPod = false): Promise<RunningProxy> {
  return RunningProxy.start(
    { listen: { host: "*", port: PROXY_PORT }, master: { host: master, port: MASTER_PORT } },
    { fallbackHosts: isInPod ? ["::1"] : [] },
  );
}

async function trySource(each: SourceCase): Promise<ProbeOutput["sources"][number]> {
  // For the comparison, the master must be reachable at the address that the client dials.
  const everywhere = await startMaster("::");
  const direct = await greeting(each.from, each.to, MASTER_PORT);
  everywhere.close();

  const master = await startMaster(each.listens);
  const proxy = await startProxy(each.master, each.isInPod);
  const proxied = await explained(await greeting(each.from, each.to, PROXY_PORT), proxy);
  await proxy.stop();
  master.close();
  return { direct, proxied };
}

async function tryExposure(each: ExposureCase): Promise<string> {
  const servers: Server[] = [];
  for (const host of each.listeners) servers.push(await startMaster(host, servers.length > 0));

  const problems = testProblems();
  const listen =
    each.proxyAt === undefined
      ? { host: "*", port: PROXY_PORT }
      : { host: each.proxyAt, port: MASTER_PORT };
  await new MasterExposure({
    clock: new SystemClock(),
    logger: silent,
    problems,
    proxies: [{ listen, master: { host: each.master, port: MASTER_PORT } }],
    masterPids: () => (each.areOfMaster ? [process.pid] : []),
    isServing: () => true,
  }).check();

  for (const server of servers) server.close();
  return problems.list()[0]?.message ?? "";
}

/** Connects a client to the proxy at each of these addresses, and looks for direct clients. */
async function findDirectClients(hosts: readonly string[]): Promise<readonly string[]> {
  const master = { host: "127.0.0.1", port: MASTER_PORT };
  const clock = new ManualClock();
  const direct = new DirectConnections({
    clock,
    masters: [master],
    probes: { isLocal: false, isRemote: false },
    masterPids: () => [process.pid],
    isServing: () => true,
    durableLagMs: () => 0,
  });
  const ports: number[] = [];
  const onConnection = (port: number, isOpen: boolean): void => {
    ports.push(port);
    direct.recordOwnConnection(port, MASTER_PORT, isOpen);
  };
  const server = await startMaster(master.host);
  const listen = { host: "*", port: PROXY_PORT };
  const proxy = await RunningProxy.start({ listen, master }, { onConnection });
  for (const host of hosts) await greeting(undefined, host, PROXY_PORT);

  // A connection from another address can have the same port, and end earlier.
  for (const port of ports) {
    direct.recordOwnConnection(port, MASTER_PORT, true);
    direct.recordOwnConnection(port, MASTER_PORT, false);
  }
  for (let check = 0; check < 2; check++) {
    clock.advance(5000);
    await direct.check();
  }

  await proxy.stop();
  server.close();
  return direct.clients;
}

async function exhaustPorts(): Promise<string> {
  await startMaster("127.0.0.1");
  const proxy = await startProxy("127.0.0.1");
  writeFileSync("/proc/sys/net/ipv4/ip_local_port_range", "20000 20003");
  // The clients dial different addresses, so only the proxy runs out of ports.
  let text = "";
  for (let client = 1; client <= 10 && text !== "refused"; client++) {
    text = await greeting(undefined, `127.0.1.${client}`, PROXY_PORT);
  }
  const outcome = await explained(text, proxy);
  await proxy.stop();
  return outcome;
}

const input = JSON.parse(process.argv[2] ?? "") as ProbeInput;
createNetwork(input.addresses);

const [firstAddress = ""] = input.addresses[0]?.split("/") ?? [];
const directClients = await findDirectClients([firstAddress, "127.0.0.1"]);
const sources = [];
for (const each of input.sources) sources.push(await trySource(each));
const exposures = [];
for (const each of input.exposures) exposures.push(await tryExposure(each));
const withoutPorts = await exhaustPorts();
const output: ProbeOutput = { sources, exposures, directClients, withoutPorts };
// oxlint-disable-next-line no-restricted-properties -- this is the entry point
process.stdout.write(JSON.stringify(output), () => process.exit());
