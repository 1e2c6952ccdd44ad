/** A client of Kvrocks that keeps its connections open and has no timeout, as many pools do. */
import { eventually } from "../../tools/wait.ts";
import { IMAGE } from "../images.ts";
import type { Adoption } from "./adoption.ts";

/** One connection writes all the time, and another one is idle. Each is replaced when it ends. */
const PROGRAM = `
const { connect } = require("node:net");
const print = (what, connection) => console.log(JSON.stringify({ what, connection, atMs: Date.now() }));
let connections = 0;
function keepOpen(name, requests) {
  const id = ++connections;
  const socket = connect(6666, process.argv[1]);
  let left = requests;
  const send = () => left-- > 0 && socket.write("SET pooled 1\\r\\n");
  socket.on("connect", send);
  socket.on("data", (reply) => {
    print(String(reply) === "+OK\\r\\n" ? name + " wrote" : name + " failed", id);
    setTimeout(send, 50);
  });
  socket.on("error", () => undefined);
  socket.on("close", () => {
    print(name + " closed", id);
    setTimeout(() => keepOpen(name, requests), 100);
  });
}
keepOpen("busy", Infinity);
keepOpen("idle", 1);
`;

interface PoolEvent {
  readonly what: `${"busy" | "idle"} ${"wrote" | "failed" | "closed"}`;
  readonly connection: number;
  readonly atMs: number;
}

/** What the pool saw of a change of the primary, in seconds after its last write to the old one. */
export interface PoolPause {
  readonly busyClosed: number;
  readonly idleClosed: number;
  readonly wroteAgain: number;
}

/** Starts the client on the node of the scenario's other client. */
export async function startPool(user: Adoption, host: string): Promise<void> {
  const container = {
    name: "pool",
    image: IMAGE,
    command: ["/bin/node", "-e", PROGRAM, "--", host],
    resources: { requests: { cpu: "200m" } },
  };
  const nodeName = await user.field("pod/client", ".spec.nodeName");
  const spec = { nodeName, terminationGracePeriodSeconds: 0, containers: [container] };
  const pod = { apiVersion: "v1", kind: "Pod", metadata: { name: "pool" }, spec };
  await user.write("pool.json", JSON.stringify(pod));
  await user.shell("kubectl create -f pool.json; kubectl wait pod/pool --for=condition=Ready");
}

/** Runs a step that changes the primary, and waits until both connections have been replaced. */
export async function poolPauseOf(
  user: Adoption,
  step: () => Promise<unknown>,
): Promise<PoolPause> {
  const [busy, idle] = await eventually("both connections are open", async () => {
    const events = await eventsOf(user);
    const last = ["busy", "idle"].map((name) =>
      events.findLast(({ what }) => what.startsWith(name)),
    );
    return last.every((each) => each?.what.endsWith("wrote"))
      ? last.map((each) => each!.connection)
      : undefined;
  });
  await step();

  return await eventually("the pool writes on a new connection", async () => {
    const events = await eventsOf(user);
    const find = (what: PoolEvent["what"], isOf: (connection: number) => boolean) =>
      events.filter((each) => each.what === what && isOf(each.connection));
    const fromMs = find("busy wrote", (id) => id === busy).at(-1)!.atMs;
    const [busyClosed, idleClosed, wroteAgain] = [
      find("busy closed", (id) => id === busy),
      find("idle closed", (id) => id === idle),
      find("busy wrote", (id) => id > busy!),
    ].map(([first]) => first && (first.atMs - fromMs) / 1000);
    return busyClosed === undefined || idleClosed === undefined || wroteAgain === undefined
      ? undefined
      : { busyClosed, idleClosed, wroteAgain };
  });
}

async function eventsOf(user: Adoption): Promise<PoolEvent[]> {
  const { stdout } = await user.shell("kubectl logs pool --tail=10000");
  return stdout.split("\n").flatMap((line) => (line === "" ? [] : (JSON.parse(line) as PoolEvent)));
}
