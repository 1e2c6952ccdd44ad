/**
 * A small key-value service with one RocksDB. Only one call concerns replication: before it
 * acknowledges a write, it requests a barrier from the sidecar at METAMASTER_URL. An acknowledged
 * write therefore survives the loss of this machine.
 *
 * node main.js --db DIR --port PORT [--host ADDRESS]
 */
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { parseArgs } from "node:util";
import RocksDB from "rocksdb-native";
import { BarrierClient, SharedBarrier } from "./barrier.ts";

const VALUE_BYTES_MAX = 1024 * 1024;
const LIST_LIMIT_MAX = 10_000;

function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** Reads the body of a request as text. Throws if it exceeds `VALUE_BYTES_MAX`. */
async function readBody(incoming: IncomingMessage): Promise<string> {
  const chunks: Buffer[] = [];
  let size = 0;
  for await (const chunk of incoming as AsyncIterable<Buffer>) {
    size += chunk.length;
    if (size > VALUE_BYTES_MAX) {
      throw new Error(`the value is larger than ${VALUE_BYTES_MAX} bytes`);
    }
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString("utf8");
}

/** Sends `body` as a JSON response. */
function answer(response: ServerResponse, status: number, body: unknown): void {
  response
    .writeHead(status, { "content-type": "application/json" })
    .end(`${JSON.stringify(body)}\n`);
}

/** Returns one page of keys and values, as selected by the URL's `after` and `limit`. */
async function list(db: RocksDB, url: URL): Promise<{ rows: [string, string][] }> {
  const limit = Math.min(Number(url.searchParams.get("limit") ?? 1000), LIST_LIMIT_MAX);
  const rows: [string, string][] = [];
  for await (const { key, value } of db.iterator(
    { gt: url.searchParams.get("after") ?? "" },
    { limit },
  )) {
    rows.push([key.toString(), value.toString()]);
  }
  return { rows };
}

/**
 * Logs a failed write, throws, and exits the process once the response is closed. After such a
 * failure, for example on a full disk, RocksDB accepts no writes until it is reopened. The sidecar
 * restarts the master, or another member takes over.
 */
function exitUnwritable(error: unknown, response: ServerResponse): never {
  const message = `can't write to the database: ${messageOf(error)}`;
  console.error(`kv-master: ${message}`);
  response.once("close", () => process.exit(1));
  throw new Error(message, { cause: error });
}

/** Handles one HTTP request. It acknowledges a write only after the barrier, if there is one. */
async function serve(
  db: RocksDB,
  barrier: SharedBarrier | undefined,
  incoming: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  const url = new URL(incoming.url ?? "/", "http://localhost");
  if (url.pathname === "/healthz") {
    return answer(response, 200, {
      status: "ok",
      epoch: Number(process.env["METAMASTER_EPOCH"] ?? 0),
    });
  }
  if (url.pathname === "/list") return answer(response, 200, await list(db, url));
  if (!url.pathname.startsWith("/kv/")) {
    return answer(response, 404, { error: "try /kv/KEY, /list or /healthz" });
  }

  const key = decodeURIComponent(url.pathname.slice("/kv/".length));
  if (incoming.method === "PUT" || incoming.method === "DELETE") {
    const value = await readBody(incoming);
    const written = incoming.method === "PUT" ? db.put(key, value) : db.delete(key);
    await written.catch((error: unknown) => exitUnwritable(error, response));
    await barrier?.wait();
    return answer(response, 200, { key });
  }

  const value = await db.get(key);
  return value === null
    ? answer(response, 404, { error: `no key ${key}` })
    : answer(response, 200, { key, value: value.toString() });
}

/** Opens the database, and starts an HTTP server that runs until SIGTERM or SIGINT. */
async function main(): Promise<void> {
  const { values } = parseArgs({
    options: {
      db: { type: "string" },
      port: { type: "string", default: "0" },
      // Only a master without the proxy of `durability: OnReply` needs 0.0.0.0.
      host: { type: "string", default: "127.0.0.1" },
    },
  });
  if (values.db === undefined) {
    throw new Error("--db is missing: pass the directory of the database");
  }

  const db = new RocksDB(values.db);
  await db.ready();

  // With `durability: OnReply` the variable can be empty, because the proxy calls the barrier.
  const sidecar = process.env["METAMASTER_URL"] ?? "";
  const client = sidecar === "" ? undefined : new BarrierClient(sidecar);
  const barrier = client === undefined ? undefined : new SharedBarrier(client);

  const server = createServer((incoming, response) => {
    serve(db, barrier, incoming, response).catch((error: unknown) => {
      answer(response, 503, { error: messageOf(error) });
    });
  });
  server.keepAliveTimeout = 60_000;

  const stop = (): void => {
    server.close(() => {
      client?.close();
      void db.close().then(() => process.exit(0));
    });
    server.closeAllConnections();
  };
  process.on("SIGTERM", stop);
  process.on("SIGINT", stop);

  server.listen(Number(values.port), values.host, () => {
    const address = server.address();
    if (address !== null && typeof address !== "string") {
      const epoch = process.env["METAMASTER_EPOCH"] ?? "-";
      console.log(`kv-master listens on http://${values.host}:${address.port}, epoch ${epoch}`);
    }
  });
}

await main().catch((error: unknown) => {
  console.error(`kv-master: ${messageOf(error)}`);
  process.exitCode = 1;
});
