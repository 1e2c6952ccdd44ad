// The master that writes the samples. `POST /<command>/<key>` ends with a barrier.
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import RocksDB from "rocksdb-native";

const FORCE = 2;

const db = new RocksDB(process.argv[2] ?? "") as RocksDB & {
  compactRange(options: object): Promise<void>;
};
await db.ready();

const commands: Readonly<Record<string, (key: string, value: string) => Promise<void>>> = {
  put: (key, value) => db.put(key, value),
  delete: (key) => db.delete(key),
  flush: () => db.flush(),
  compact: () => db.compactRange({ bottommostLevelCompaction: FORCE }),
  fail: () => process.exit(1),
};

async function serve(path: string, body: string): Promise<number> {
  const [, name = "", key = ""] = path.split("/");
  if (name === "healthz") return 200;
  await commands[name]?.(key, body);
  return (await fetch(`${process.env["METAMASTER_URL"]}/v1/barrier`, { method: "POST" })).status;
}

const server = createServer((request, response) => {
  const epoch = Number(process.env["METAMASTER_EPOCH"]);
  void text(request)
    .then((body) => serve(request.url ?? "", body))
    .catch(() => 503)
    .then((status) => response.writeHead(status).end(JSON.stringify({ epoch })));
});
process.on("SIGTERM", () => void db.close().then(() => process.exit(0)));
// `MemberProcess.masterUrl` reads this line.
server.listen(0, "127.0.0.1", () =>
  console.log(`kv-master listens on http://127.0.0.1:${(server.address() as AddressInfo).port},`),
);
