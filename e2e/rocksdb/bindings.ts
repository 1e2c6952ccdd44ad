import { createRequire } from "node:module";
import { installBinding, nxtedition } from "./other-languages.ts";

/** Neither of the two packages has types. */
interface NativeDatabase {
  ready(): Promise<void>;
  put(key: string, value: string): Promise<void>;
  get(key: string): Promise<Buffer | null>;
  flush(): Promise<void>;
  close(): Promise<void>;
}

interface LevelDatabase {
  open(): Promise<void>;
  getMany(keys: string[]): Promise<(string | undefined)[]>;
  batch(writes: object[], options: { sync: boolean }): Promise<void>;
  put(key: string, value: string): Promise<void>;
  close(): Promise<void>;
}

const load = createRequire(import.meta.url);

/** Opens a database with RocksDB 10.5. */
export async function openWithNativeBinding(directory: string): Promise<NativeDatabase> {
  const Database = load("rocksdb-native") as new (path: string) => NativeDatabase;
  const database = new Database(directory);
  await database.ready();
  return database;
}

/** Opens a database with RocksDB 9.7. */
export async function openWithNxteditionBinding(directory: string): Promise<LevelDatabase> {
  const folder = await installBinding(nxtedition);
  const { RocksLevel } = load(`${folder}/node_modules/@nxtedition/rocksdb`) as {
    RocksLevel: new (path: string) => LevelDatabase;
  };
  const database = new RocksLevel(directory);
  await database.open();
  return database;
}

/** Writes rows with RocksDB 10.5, to a table and to the WAL. */
export async function writeWithNativeBinding(directory: string, rows: number): Promise<void> {
  const database = await openWithNativeBinding(directory);
  for (let row = 0; row < rows; row++) {
    await database.put(`key${row}`, `value ${row} `.repeat(row % 50));
    if (row === Math.floor(rows / 2)) await database.flush();
  }
  await database.close();
}

/** Writes rows with RocksDB 9.7. */
export async function writeWithNxteditionBinding(directory: string, rows: number): Promise<void> {
  const database = await openWithNxteditionBinding(directory);
  for (let row = 0; row < rows; row++) {
    await database.put(`key${row}`, `value ${row} `.repeat(row % 50));
  }
  await database.close();
}
