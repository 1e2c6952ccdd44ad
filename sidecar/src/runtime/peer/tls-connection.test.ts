import { PassThrough } from "node:stream";
import { buffer } from "node:stream/consumers";
import type { TLSSocket } from "node:tls";
import { expect, test } from "@jest/globals";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { TlsConnection } from "./tls-connection.ts";

const MESSAGES = ["first", "", "\u0001\0\0\0\u0001\0\0\0ab", "last"];

function connected() {
  const socket = Object.assign(new PassThrough(), { exportKeyingMaterial: () => Buffer.alloc(16) });
  const connection = new TlsConnection(socket as unknown as TLSSocket, {
    clock: new ManualClock(),
  });
  return { socket, connection };
}

test("the messages are the same wherever two reads end", async () => {
  const sender = connected();
  for (const message of MESSAGES) sender.connection.send(Buffer.from(message));
  const bytes = await buffer(sender.socket.end());

  for (let first = 0; first <= bytes.length; first++) {
    for (let second = first; second <= bytes.length; second++) {
      const { socket, connection } = connected();
      const received: string[] = [];
      connection.receive({
        message: (message) => received.push(Buffer.from(message).toString()),
        closed: (reason) => received.push(reason),
      });
      socket.emit("data", bytes.subarray(0, first));
      socket.emit("data", bytes.subarray(first, second));
      socket.emit("data", bytes.subarray(second));
      expect(received).toEqual(MESSAGES);
    }
  }
});
