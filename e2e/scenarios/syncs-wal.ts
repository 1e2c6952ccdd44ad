/**
 * A module for the example master, whose binding can't sync. With it, the master syncs its WAL
 * before each reply, as `OnSync` needs.
 */
export const SYNCS_WAL = `
import { readdirSync } from "node:fs";
import { open } from "node:fs/promises";
import { createRequire } from "node:module";
const database = process.argv[process.argv.indexOf("--db") + 1];
const { prototype } = createRequire("/app/")("rocksdb-native");
const { put } = prototype;
prototype.put = async function (...args) {
  await put.apply(this, args);
  const wal = readdirSync(database).filter((name) => name.endsWith(".log")).sort().at(-1);
  const file = await open(database + "/" + wal, "r+");
  await file.datasync().finally(() => file.close());
};`;
