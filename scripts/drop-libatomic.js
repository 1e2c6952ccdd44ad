/**
 * The example master's RocksDB is linked with libatomic, but uses none of its symbols (`readelf
 * --dyn-syms`). A system without a compiler often lacks that library, and installing it needs root.
 * So `make deps` replaces its name by one of the same length, which the file needs anyway.
 */
import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";

const file = `node_modules/rocksdb-native/prebuilds/linux-${process.arch}/rocksdb-native.node`;
if (existsSync(file)) {
  const patched = readFileSync(file, "latin1").replace("\0libatomic.so.1\0", "\0libstdc++.so.6\0");
  // A running master has the file mapped.
  writeFileSync(`${file}.new`, patched, "latin1");
  renameSync(`${file}.new`, file);
}
