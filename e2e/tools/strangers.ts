import { randomBytes } from "node:crypto";
import { connect, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";

/** A port on 127.0.0.1, or the path of a Unix socket. */
export interface Target {
  readonly at: number | string;
  readonly isTls?: boolean;
  /** The connections that the server keeps. Strangers open up to twice as many. */
  readonly limit: number;
  /** The address that the strangers come from. */
  readonly from?: (connection: number) => string;
  /** What each connection starts with, before TLS. */
  readonly preamble?: () => Buffer;
  /** The valid request that costs the server the most. */
  readonly request: string;
  /** A valid request whose answer takes long, if there is one. */
  readonly waiting?: string;
}

interface Misbehavior {
  readonly connections: number;
  /** Works below TLS. */
  readonly isRaw?: true;
  readonly act: (socket: Socket, target: Target) => void;
}

export const get = (path: string): string => `GET ${path} HTTP/1.1\r\nHost: localhost\r\n\r\n`;

function sendForever(socket: Socket, bytes: string | Buffer): void {
  socket.write(bytes, (error) => error ?? setImmediate(sendForever, socket, bytes));
}

const junk = randomBytes(64 * 1024);

/** What a stranger can do with a socket. */
export const misbehaviors = {
  "keeps idle connections": { connections: 2600, isRaw: true, act: (socket) => socket.resume() },
  "connects again and again": { connections: 48, act: (socket) => socket.destroy() },
  "sends many requests at once and reads nothing": {
    connections: 64,
    act: (socket, { request }) => socket.write(request.repeat(2 ** 18 / request.length)),
  },
  "sends many requests without a Host at once": {
    connections: 1900,
    act: (socket) => socket.resume().write("GET / HTTP/1.1\r\n\r\n".repeat(220)),
  },
  "sends many barriers with an unknown Expect at once": {
    connections: 1900,
    act: (socket) =>
      socket.resume().write("POST /v1/barrier HTTP/1.1\r\nHost:a\r\nExpect:a\r\n\r\n".repeat(80)),
  },
  "asks again after each answer": {
    connections: 300,
    act: (socket, { request }) => socket.on("data", () => socket.write(request)).write(request),
  },
  "keeps requests waiting": {
    connections: 600,
    act: (socket, { request, waiting = request }) => socket.resume().write(waiting),
  },
  "sends single bytes": { connections: 300, act: (socket) => sendForever(socket.resume(), "\n") },
  "sends empty lines without end": {
    connections: 48,
    act: (socket) => sendForever(socket.resume(), "\r\n".repeat(8000)),
  },
  "sends junk without end": {
    connections: 48,
    isRaw: true,
    act: (socket) => sendForever(socket.resume(), junk),
  },
} as const satisfies Record<string, Misbehavior>;

export type MisbehaviorName = keyof typeof misbehaviors;

/**
 * Misbehaves until `stop`, and opens a closed connection again. `begun` resolves when as many were
 * made as it wants.
 */
export function misbehave(
  name: MisbehaviorName,
  target: Target,
): { readonly begun: Promise<void>; readonly stop: () => void } {
  const { connections: wanted, isRaw, act }: Misbehavior = misbehaviors[name];
  const connections = Math.min(wanted, 2 * target.limit);
  const { at, from = () => "127.0.0.2" } = target;
  const sockets = new Set<Socket>();
  const begun = Promise.withResolvers<void>();
  let isStopped = false;
  let made = 0;
  const open = (index: number): void => {
    if (isStopped) return;
    const isTls = target.isTls === true && isRaw !== true;
    const plain =
      typeof at === "string"
        ? connect(at)
        : connect({ host: "127.0.0.1", port: at, localAddress: from(index), noDelay: true });
    if (target.preamble !== undefined) plain.write(target.preamble());
    const socket = isTls ? connectTls({ socket: plain, rejectUnauthorized: false }) : plain;
    sockets.add(socket);
    plain.once("connect", () => ++made >= connections && begun.resolve());
    for (const each of [plain, socket]) each.on("error", () => undefined);
    socket.once(isTls ? "secureConnect" : "connect", () => act(socket, target));
    socket.once("close", () => {
      sockets.delete(socket);
      // About 2,000 new connections per second, so that this machine doesn't run out of ports.
      setTimeout(open, connections / 2, index).unref();
    });
  };
  for (let index = 0; index < connections; index++) open(index);
  const stop = (): void => {
    isStopped = true;
    for (const socket of sockets) socket.destroy();
  };
  return { begun: begun.promise, stop };
}
