import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, statSync } from "node:fs";
import { connect, createServer, type Socket } from "node:net";
import { expect, test } from "@jest/globals";
import { until } from "../../tools/wait.ts";
import { listening, PROGRAM } from "./running-proxy.ts";

// A turn of the proxy's event loop takes long beside thousands of busy clients. Each turn ends with
// its question, so the order of the program's lines shows how many clients one turn has accepted.
test("the proxy accepts many new clients in one turn", async () => {
  const sockets: Socket[] = [];
  const keep = (socket: Socket): Socket => {
    sockets.push(socket.on("error", () => undefined));
    return socket;
  };
  const master = createServer(keep);
  const front = createServer();
  const masterPort = await listening(master, "127.0.0.1");
  const port = await listening(front, "127.0.0.1");
  const { fd } = Reflect.get(front, "_handle") as { fd: number };
  const program = spawn(PROGRAM, [`${masterPort}`, "127.0.0.1"], {
    stdio: ["ignore", "ignore", "ignore", fd, "pipe"],
  });
  front.close();

  try {
    let lines = "";
    const sidecar = keep(program.stdio[4] as Socket).on(
      "data",
      (bytes) => (lines += String(bytes)),
    );
    sidecar.write(`proof ${statSync(PROGRAM).ino}\0${PROGRAM}\0\0check\0\0`);
    await until("the program has its proof", () => lines.includes("alive"));
    const accepted = once(master, "connection") as Promise<[Socket]>;
    keep(connect(port, "127.0.0.1")).write("request");
    const [busy] = await accepted;
    await once(busy, "data");

    program.kill("SIGSTOP");
    await until("the program stands still", () => {
      return readFileSync(`/proc/${program.pid}/stat`, "utf8").includes(") T ");
    });
    lines = "";
    const newcomers = Array.from({ length: 50 }, () => keep(connect(port, "127.0.0.1")));
    await Promise.all(newcomers.map((socket) => once(socket, "connect")));
    await new Promise((resolve) => busy.write("reply", resolve));
    program.kill("SIGCONT");

    await until("the reply asks for its barrier", () => /^1$/m.test(lines));
    expect(lines.split(/^1$/m)[0]?.match(/^\+/gm)).toHaveLength(50);
  } finally {
    program.kill("SIGKILL");
    for (const socket of sockets) socket.destroy();
    master.close();
  }
});
