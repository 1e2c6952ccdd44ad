/**
 * The floor: the least work that `OnReply` with `waitFor: Standby` needs, behind the real proxy. A
 * round measures ten files, reads the new WAL, computes a checksum, and syncs the bytes to two
 * files, one of them in another process behind TLS. It is a yardstick, and protects nothing.
 *
 * node floor-main.js STEP DIRECTORY MASTER_PORT PORT
 *
 * With the step `Tails`, the two files are the product's tails.
 */
import { fork, spawn } from "node:child_process";
import { once } from "node:events";
import * as fs from "node:fs";
import { createServer, Socket, type AddressInfo } from "node:net";
import { join } from "node:path";
import * as tls from "node:tls";
import { crc32 } from "node:zlib";
import { FileTail } from "../../sidecar/src/member/tail/file-tail.ts";
import { LocalFolders } from "../../sidecar/src/replica/disk/files/local-folders.ts";
import { openSystem } from "../../sidecar/src/runtime/app/system.ts";

const [step, directory = "", masterPort = "", port = "", role] = process.argv.slice(2);
const PROXY = join(import.meta.dirname, "../../sidecar/app/hold-replies");
const TAIL_BYTES = 8 << 20;
/** A piece begins with its length and its checksum. */
const HEADER_BYTES = 8;
const MEASURED_FILES = 10;
const KEY = Buffer.alloc(32, 1);

type Append = (piece: Buffer) => Promise<unknown>;

/** Returns a function that writes a piece to a preallocated file, and syncs it in the same call. */
function openPlainFile(path: string): Append {
  fs.writeFileSync(path, Buffer.alloc(TAIL_BYTES), { flush: true });
  const descriptor = fs.openSync(path, fs.constants.O_RDWR | fs.constants.O_DSYNC);
  let end = 0;
  return (piece) => {
    const position = end + piece.length > TAIL_BYTES ? 0 : end;
    end = position + piece.length;
    return new Promise((resolve, reject) => {
      fs.write(descriptor, piece, 0, piece.length, position, (error) =>
        error === null ? resolve(undefined) : reject(error),
      );
    });
  };
}

/** Returns a function that appends a piece to a tail as the product does. */
async function openProductTail(path: string): Promise<Append> {
  const logger = { debug: console.log, info: console.log, warn: console.log, error: console.log };
  const deps = { ...openSystem(), logger };
  const tail = new FileTail(new LocalFolders(path), TAIL_BYTES, deps);
  await tail.prepare(1);
  let number = 0;
  return (bytes) => tail.append("floor", { number: ++number, bytes }, number - 1);
}

async function openAppender(name: string): Promise<Append> {
  const path = join(directory, name);
  return step === "Tails" ? await openProductTail(path) : openPlainFile(path);
}

/** Syncs each piece that arrives, and confirms it with one byte. */
async function runSuccessor(): Promise<void> {
  process.once("disconnect", () => process.exit());
  const append = await openAppender("successor.tail");
  const server = tls.createServer({ pskCallback: () => KEY, noDelay: true }, (primary) => {
    let received: Buffer = Buffer.alloc(0);
    primary.on("data", (bytes: Buffer) => {
      received = Buffer.concat([received, bytes]);
      if (received.length < HEADER_BYTES + received.readUInt32LE()) return;
      const piece = received;
      received = Buffer.alloc(0);
      if (crc32(piece.subarray(HEADER_BYTES)) !== piece.readUInt32LE(4)) {
        throw new Error("A piece is damaged.");
      }
      void append(piece).then(() => primary.write("+"));
    });
  });
  server.listen(0, "127.0.0.1", () => process.send?.((server.address() as AddressInfo).port));
}

/** Starts the successor and the own tail, and returns a function that runs one round. */
async function prepareRounds(): Promise<() => Promise<void>> {
  const child = fork(import.meta.filename, [...process.argv.slice(2), "successor"]);
  const [successorPort] = (await once(child, "message")) as [number];
  const successor = tls.connect({
    port: successorPort,
    host: "127.0.0.1",
    pskCallback: () => ({ psk: KEY, identity: "floor" }),
    checkServerIdentity: () => undefined,
  });
  successor.setNoDelay();
  const append = await openAppender("primary.tail");

  const names = fs.readdirSync(join(directory, "db")).filter((name) => name.endsWith(".log"));
  const path = join(directory, "db", names.toSorted().at(-1) ?? "");
  const wal = fs.openSync(path, "r");
  let shipped = fs.statSync(path).size;
  return async () => {
    let size = 0;
    // This throws once the master has deleted the WAL, because the floor can't follow another one.
    for (let count = 0; count < MEASURED_FILES; count++) {
      size = Number(fs.lstatSync(path, { bigint: true }).size);
    }
    if (size === shipped) return;

    const piece = Buffer.allocUnsafe(HEADER_BYTES + size - shipped);
    piece.writeUInt32LE(fs.readSync(wal, piece, HEADER_BYTES, size - shipped, shipped));
    piece.writeUInt32LE(crc32(piece.subarray(HEADER_BYTES)), 4);
    shipped = size;
    const confirmed = new Promise((resolve) => successor.once("data", resolve));
    successor.write(piece);
    await Promise.all([append(piece), confirmed]);
  };
}

/** Starts the proxy, and returns the connection on which it asks for barriers. */
async function startProxy(): Promise<Socket> {
  const server = createServer().listen(Number(port), "127.0.0.1");
  await once(server, "listening");
  const { fd } = Reflect.get(server, "_handle") as { readonly fd: number };
  const proxy = spawn(PROXY, [masterPort, "127.0.0.1"], {
    stdio: ["ignore", "ignore", "ignore", fd, "pipe"],
  });
  server.close();
  const connection = proxy.stdio[4];
  if (!(connection instanceof Socket)) throw new Error(`${PROXY} could not be started.`);
  return connection.setEncoding("utf8");
}

/** Answers the proxy's newest question after each round. */
async function runPrimary(): Promise<void> {
  const runRound = await prepareRounds();
  const proxy = await startProxy();
  let newest: string | undefined;
  let isBusy = false;

  async function answerAll(): Promise<void> {
    isBusy = true;
    while (newest !== undefined) {
      const question = newest;
      newest = undefined;
      await runRound();
      proxy.write(`${question} 3000\0\0`);
    }
    isBusy = false;
  }

  proxy.on("data", (text: string) => {
    // The floor trusts every listener, so its proof is a path that always exists.
    if (text.includes("proof\n")) proxy.write(`proof ${fs.statSync("/").ino}\0/\0\0`);
    newest = text.split("\n").findLast((line) => /^\d+$/.test(line)) ?? newest;
    if (!isBusy) void answerAll();
  });
}

await (role === "successor" ? runSuccessor() : runPrimary());
