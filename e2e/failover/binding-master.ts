/**
 * `binding-master.ts 9.7|10.5 DIRECTORY` writes rows with that version of RocksDB, and prints its
 * progress like the test master in C++. With 9.7 it syncs each row. The binding of 10.5 can't sync,
 * so it calls the barrier.
 */
import { writeSync } from "node:fs";
import { openWithNativeBinding, openWithNxteditionBinding } from "../rocksdb/bindings.ts";

interface Rows {
  has(key: string): Promise<boolean>;
  add(key: string): Promise<void>;
}

async function syncedRows(directory: string): Promise<Rows> {
  const database = await openWithNxteditionBinding(directory);
  return {
    has: async (key) => (await database.getMany([key]))[0] === key,
    add: (key) => database.batch([{ type: "put", key, value: key }], { sync: true }),
  };
}

async function rowsWithBarrier(directory: string): Promise<Rows> {
  const database = await openWithNativeBinding(directory);
  return {
    has: async (key) => (await database.get(key))?.toString() === key,
    add: async (key) => {
      await database.put(key, key);
      const response = await fetch(`${process.env["METAMASTER_URL"]}/v1/barrier`, {
        method: "POST",
      });
      const text = await response.text();
      if (!response.ok) throw new Error(`The barrier failed: ${text}`);
    },
  };
}

const [version, directory = ""] = process.argv.slice(2);
const rows = await (version === "9.7" ? syncedRows : rowsWithBarrier)(directory);
let row = 0;
while (await rows.has(`row${row + 1}`)) row++;
writeSync(1, `open ${row}\n`);
for (;;) {
  await rows.add(`row${++row}`);
  writeSync(1, `ack ${row} \n`);
}
