import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { promisify } from "node:util";
import { afterEach, expect, jest, test } from "@jest/globals";
import { freePort } from "../../../../e2e/tools/free-port.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { healthProbe } from "../master/health-probes.ts";
import { DirectConnections } from "./direct-connections.ts";

const cleanUps: (() => void)[] = [];

afterEach(() => {
  for (const cleanUp of cleanUps.splice(0)) cleanUp();
});

const script = (port: number, then: string): string[] => [
  "-c",
  `exec 3<>/dev/tcp/127.0.0.1/${port}; read -r <&3; ${then}`,
];

type Client = (port: number, direct: DirectConnections) => Promise<number | void>;

const brief: Client = async (port) => void (await promisify(execFile)("bash", script(port, "")));
const lasting: Client = async (port) => {
  const child = spawn("bash", script(port, "echo; read -r"));
  cleanUps.push(() => child.kill());
  await once(child.stdout, "data");
  return child.pid;
};
const clients = {
  "a closed connection": brief,
  "an open connection": async (port, direct) => void (await lasting(port, direct)),
  "a connection of the master": lasting,
  "a connection from before the master's start": async (port, direct) => {
    await brief(port, direct);
    direct.recordMasterStart();
  },
  "a TCP check": async (port) => {
    const probe = healthProbe({ type: "Tcp", host: "127.0.0.1", port }, { env: {}, cwd: "/" });
    await probe(new AbortController().signal);
  },
} satisfies Record<string, Client>;

test.each<[keyof typeof clients, hasProbes: boolean, isNamed: boolean]>([
  ["a closed connection", false, true],
  ["an open connection", false, true],
  ["a closed connection", true, false],
  ["an open connection", true, true],
  ["a connection of the master", false, false],
  ["a connection from before the master's start", false, false],
  ["a TCP check", false, false],
])("%s, with probes of other programs: %s, is named: %s", async (client, hasProbes, isNamed) => {
  const master = createServer((socket) =>
    socket
      .on("error", () => undefined)
      .resume()
      .write("\n"),
  );
  // Closed connections of other tests stay listed for a minute, on the ports that the kernel picks.
  const port = await freePort();
  await once(master.listen(port, "127.0.0.1"), "listening");
  const clock = new ManualClock();
  const pids = [process.pid];
  let lagMs = 0;
  const direct = new DirectConnections({
    clock,
    masters: [{ host: "127.0.0.1", port }],
    probes: { isLocal: hasProbes, isRemote: hasProbes },
    masterPids: () => pids,
    isServing: () => true,
    durableLagMs: () => lagMs,
  });
  cleanUps.push(direct.watchOwnConnections(), () => master.close());
  const pid = await clients[client](port, direct);
  if (typeof pid === "number") pids.push(pid);
  const checkAfter = async (ms: number): Promise<readonly string[]> => {
    clock.advance(ms);
    await direct.check();
    return direct.clients;
  };
  await checkAfter(0);
  expect(await checkAfter(10_000)).toEqual(isNamed ? [`127.0.0.1 to 127.0.0.1:${port}`] : []);
  // Its writes may be on this disk only.
  lagMs = 71_000;
  expect(await checkAfter(61_000)).toHaveLength(isNamed ? 1 : 0);
  lagMs = 0;
  expect(await checkAfter(0)).toHaveLength(client === "an open connection" ? 1 : 0);
});

test("a connection to another address of the master's last run is not named", async () => {
  const port = await freePort();
  const master = createServer((socket) => socket.resume().write("\n"));
  cleanUps.push(() => master.close());
  const direct = new DirectConnections({
    clock: new ManualClock(),
    masters: [{ host: "127.0.0.2", port }],
    probes: { isLocal: false, isRemote: false },
    masterPids: () => [],
    isServing: () => true,
    durableLagMs: () => 0,
  });
  const named = async (): Promise<readonly string[]> => {
    for (let check = 0; check < 2; check++) await direct.check();
    return direct.clients;
  };
  await once(master.listen(port, "0.0.0.0"), "listening");
  await brief(port, direct);
  await once(master.close(), "close");
  direct.recordMasterStart();
  await direct.check();
  await once(master.listen(port, "0.0.0.0"), "listening");
  expect(await named()).toEqual([]);
  await brief(port, direct);
  expect(await named()).toHaveLength(1);
});

test("a connection of this process is recorded with its port before it is established", async () => {
  const port = await freePort();
  const master = createServer((socket) => socket.resume());
  await once(master.listen(port, "127.0.0.1"), "listening");
  const direct = new DirectConnections({
    clock: new ManualClock(),
    masters: [{ host: "127.0.0.1", port }],
    probes: { isLocal: false, isRemote: false },
    masterPids: () => [],
    isServing: () => true,
    durableLagMs: () => 0,
  });
  const record = jest.spyOn(direct, "recordOwnConnection");
  cleanUps.push(direct.watchOwnConnections(), () => master.close());

  const socket = connect(port, "127.0.0.1");
  cleanUps.push(() => socket.destroy());
  await once(socket, "connect");
  expect(record.mock.calls).toEqual([[socket.localPort, port, true]]);
});
