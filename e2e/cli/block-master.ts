/**
 * The master of a small file system, for data-nodes.test.ts. Its RocksDB has the number of each
 * file's block, and the next free number. The blocks are in a data node's folder.
 *
 * node block-master.ts DATABASE PORT
 */
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import RocksDB from "rocksdb-native";

const NEXT_BLOCK = "#next";
const [path = "", port] = process.argv.slice(2);
const db = new RocksDB(path);
await db.ready();

async function files(): Promise<Record<string, number>> {
  const found: Record<string, number> = {};
  for await (const { key, value } of db.iterator({ gt: NEXT_BLOCK }, { limit: 1000 })) {
    found[key.toString()] = Number(value.toString());
  }
  return found;
}

async function answer(call: string | undefined, body: string): Promise<unknown> {
  if (call === "/create") {
    const block = Number((await db.get(NEXT_BLOCK))?.toString() ?? 1);
    await db.put(NEXT_BLOCK, String(block + 1));
    await db.put(body, String(block));
    return block;
  }
  if (call === "/delete") await db.delete(body);
  if (call !== "/report") return await files();
  // A data node reports its blocks, and is told to delete those that belong to no file.
  const known = Object.values(await files());
  return (JSON.parse(body) as number[]).filter((block) => !known.includes(block));
}

createServer((request, response) => {
  void text(request)
    .then((body) => answer(request.url, body))
    .then((result) => response.end(JSON.stringify(result)));
}).listen(Number(port), "127.0.0.1");
